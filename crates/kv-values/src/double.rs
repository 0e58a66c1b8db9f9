//! The text of a floating-point number, for scores and for the numbers of scripts.

use kv_protocol::decimal::digits;

/// Calls `read` with the shortest text that reads as this number, in the form of Redis 7.2 and
/// later.
#[inline]
pub fn with_text<T>(number: f64, read: impl FnOnce(&[u8]) -> T) -> T {
    if let Some(integer) = whole(number) {
        return read(digits(integer, &mut [0; 20]));
    }
    // Most scores need no exponent, and no allocation.
    if (1e-3..1e15).contains(&number.abs()) {
        let mut buffer = zmij::Buffer::new();
        let plain = buffer.format_finite(number).as_bytes();
        let decimals = plain.iter().rev().take_while(|byte| **byte != b'.').count();
        // Only a last 5 is cut off then. `zmij` rounds that to an even digit, and Redis rounds up.
        let is_tie = exact_decimals(number) == decimals + 1;
        if !is_tie && (number.abs() < 1e4 || decimals < 7) {
            return read(plain);
        }
    }
    read(by_exponent(number).as_bytes())
}

/// The number, if it is written as an integer.
#[inline]
fn whole(number: f64) -> Option<i64> {
    Some(number as i64).filter(|integer| *integer as f64 == number && integer.unsigned_abs() <= 1 << 62)
}

/// The decimals of a normal number that is no integer: one for each binary digit after the point.
#[inline]
fn exact_decimals(number: f64) -> usize {
    let exponent = (number.to_bits() >> 52 & 0x7ff) as usize;
    1075 - exponent - (number.to_bits() | 1 << 52).trailing_zeros() as usize
}

/// Chooses between the plain and the scientific notation.
fn by_exponent(number: f64) -> String {
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().expect("it is a number");
    let zeros = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (0..8).contains(&zeros) || (zeros < 0 && (zeros > -7 || exponent.abs() < 4)) {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_ways_to_a_text_choose_the_notation_of_the_long_one() {
        for exponent in -12..20 {
            for mantissa in ["1", "1.5", "-9.999999", "1.2345678", "-1.2345678901", "9.99999999999999"] {
                let number: f64 = format!("{mantissa}e{exponent}").parse().unwrap();
                let is_whole = number.fract() == 0.0 && number.abs() < 4.6e18;
                let expected = if is_whole { (number as i64).to_string() } else { by_exponent(number) };
                assert_eq!(with_text(number, <[u8]>::to_vec), expected.as_bytes(), "{expected}");
            }
        }
    }
}
