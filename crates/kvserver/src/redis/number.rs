//! Numbers in words and values.

use super::Failure;
use super::float::{Float, Parsed};

const NOT_A_FLOAT: &str = "ERR value is not a valid float";

/// A decimal 64-bit integer as `i64::to_string` writes it: no plus sign, no leading zeros, no
/// spaces.
pub(crate) fn parse_integer(bytes: &[u8]) -> Option<i64> {
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let is_canonical = match digits {
        [b'0'] => bytes.len() == 1,
        [b'1'..=b'9', rest @ ..] => rest.len() < 19 && rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if is_canonical { std::str::from_utf8(bytes).ok()?.parse().ok() } else { None }
}

/// The sum of two numbers in the form that `INCRBYFLOAT` stores.
pub(super) fn add(one: &[u8], other: &[u8]) -> Result<String, Failure> {
    let parse = |text| Float::parse(text).ok_or(NOT_A_FLOAT);
    match (parse(one)?, parse(other)?) {
        (Parsed::Finite(one), Parsed::Finite(other)) => Ok(one.add(other).to_string()),
        _ => Err("ERR increment would produce NaN or Infinity".into()),
    }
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
    fn integers_are_canonical() {
        for (text, value) in [("0", 0), ("-7", -7), ("-9223372036854775808", i64::MIN)] {
            assert_eq!(parse_integer(text.as_bytes()), Some(value));
        }
        for bad in ["", "-", "+1", " 1", "01", "-0", "1.0", "9223372036854775808", "99999999999999999999"] {
            assert_eq!(parse_integer(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
