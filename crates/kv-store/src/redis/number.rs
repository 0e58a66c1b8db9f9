//! Numbers in words and values.

use kv_values::float::{Float, Parsed};

use std::borrow::Cow;

use super::{ErrorReply, Reply};
pub(super) use kv_values::double::with_text;
pub use kv_values::value::parse_integer;

pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";

/// The sum of two numbers in the form that `INCRBYFLOAT` stores.
pub(crate) fn add(one: &[u8], other: &[u8]) -> Result<String, ErrorReply> {
    let parse = |text| Float::parse(text).ok_or(NOT_A_FLOAT);
    match (parse(one)?, parse(other)?) {
        (Parsed::Finite(one), Parsed::Finite(other)) => Ok(one.add(other).to_string()),
        _ => Err("ERR increment would produce NaN or Infinity".into()),
    }
}

/// Returns the increment of `INCRBYFLOAT` in decimal digits. It may be a hexadecimal integer.
pub(super) fn increment(word: &[u8]) -> Cow<'_, [u8]> {
    match str::from_utf8(word).ok().and_then(hexadecimal) {
        Some(number) => number.to_string().into_bytes().into(),
        None => word.into(),
    }
}

/// Parses a number of `INCREX`. Only an infinite one [overflows](Float::overflows).
pub(super) fn parse_float(word: &[u8]) -> Option<Float> {
    match Float::parse(&increment(word))? {
        Parsed::Finite(number) => (!number.overflows()).then_some(number),
        Parsed::Infinite if word.starts_with(b"-") => Some(-Float::BEYOND_MAX),
        Parsed::Infinite => Some(Float::BEYOND_MAX),
    }
}

fn hexadecimal(text: &str) -> Option<i128> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    Some(sign * i128::from(u64::from_str_radix(digits.strip_prefix("0x")?, 16).ok()?))
}

/// Whether a number of `INCRBYFLOAT` is finite; `None` if the text is no number.
pub(super) fn is_finite(text: &[u8]) -> Option<bool> {
    Float::parse(text).map(|parsed| matches!(parsed, Parsed::Finite(_)))
}

/// A number as `strtod` of C reads it, but no NaN. One that is out of range is infinite or zero.
pub(super) fn parse_bound(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let hexadecimal = || hexadecimal(text).map(|number| number as f64);
    if text.is_empty() {
        Some(0.0)
    } else {
        text.trim_ascii_start().parse().ok().filter(|it: &f64| !it.is_nan()).or_else(hexadecimal)
    }
}

/// Parses a score: a number as `strtod` of C reads it, without blanks, not NaN and not out of
/// range.
pub(super) fn parse_double(text: &[u8]) -> Option<f64> {
    if let Some(integer) = parse_integer(text) {
        return Some(integer as f64);
    }
    let mut digits = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let number =
        parse_bound(text).filter(|_| text.first().is_some_and(|first| !first.is_ascii_whitespace()))?;
    ((number != 0.0 && number.is_finite()) || !digits.any(|byte| matches!(byte, b'1'..=b'9')))
        .then_some(number)
}

pub(super) fn double(number: f64) -> Reply {
    Reply::Double(with_text(number, |text| Box::<[u8]>::from(text)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_those_of_redis() {
        for (one, other, sum) in [
            ("10.5", "0.1", "10.6"),
            ("0", "-0.1", "-0.1"),
            ("5.0e3", "2.0e2", "5200"),
            ("3", "1.000000000000000005", "4.00000000000000001"),
            ("-1", "1", "0"),
            ("1e-30", "2", "2"),
            ("17179869184", "1.5", "17179869185.5"),
            ("1e30", "1", "1000000000000000000024696061952"),
            ("366", "0.1", "366.10000000000000001"),
            ("1e300", "-1e300", "0"),
            ("-0.9999999999999999999", "0", "-1"),
        ] {
            assert_eq!(add(one.as_bytes(), other.as_bytes()).unwrap(), sum, "{one} + {other}");
        }
        for bad in ["", " 1", "1 ", "abc", "nan", "0x", "99e9223372036854775807"] {
            assert!(add(b"1", bad.as_bytes()).is_err(), "{bad:?}");
        }
        assert!(add(b"1", b"inf").is_err());
    }

    #[test]
    fn ties_zeros_and_infinities_are_written_as_by_redis() {
        assert_eq!(double(1.0 + 0.5_f64.powi(17)), Reply::Double("1.0000076293945313".into()));
        assert_eq!(double(2.0_f64.powi(49) + 0.25), Reply::Double("562949953421312.3".into()));
        for (number, text) in [(-0.0, "0"), (f64::INFINITY, "inf"), (f64::NEG_INFINITY, "-inf")] {
            assert_eq!(double(number), Reply::Double(text.into()));
        }
    }

    #[test]
    fn integers_are_canonical() {
        for (text, value) in [("0", 0), ("-7", -7), ("-9223372036854775808", i64::MIN)] {
            assert_eq!(parse_integer(text.as_bytes()), Some(value));
        }
        for bad in ["", "-", "+1", " 1", "01", "-0", "1.0", "9223372036854775808", "99999999999999999999"] {
            assert_eq!(parse_integer(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
