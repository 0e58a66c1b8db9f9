//! Quantities of Kubernetes, such as `10Gi`, as numbers of bytes.

/// Returns the bytes of a quantity; `None` if the text is none.
pub fn bytes(quantity: &str) -> Option<u64> {
    value(quantity).map(|bytes| bytes.ceil() as u64)
}

/// Returns the value of a quantity, rounded to millionths; `None` if the text is none.
pub fn value(quantity: &str) -> Option<f64> {
    let suffixes = [("Ki", "k"), ("Mi", "M"), ("Gi", "G"), ("Ti", "T"), ("Pi", "P"), ("Ei", "E")];
    let units = suffixes.iter().zip(1..).flat_map(|((binary, decimal), power)| {
        [(*binary, 1024_f64.powi(power)), (*decimal, 1000_f64.powi(power))]
    });
    let mut units = units.chain([("n", 1e-9), ("u", 1e-6), ("m", 0.001), ("", 1.0)]);
    let (number, unit) = units.find_map(|(suffix, unit)| Some((quantity.strip_suffix(suffix)?, unit)))?;
    let value = number.parse::<f64>().ok()? * unit;
    (value.is_finite() && value >= 0.0).then_some(value.trunc() + (value.fract() * 1e6).round() / 1e6)
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn all_notations_of_kubernetes_are_read() {
        let known =
            [("10Gi", 10 << 30), ("1.5Mi", 3 << 19), ("2G", 2_000_000_000), ("1e3", 1000), ("1500m", 2)];
        for (text, expected) in known {
            assert_eq!(bytes(text), Some(expected), "{text}");
        }
        assert_eq!(["", "Gi", "10GB", "-1", "inf"].map(bytes), [None; 5]);
    }
}
