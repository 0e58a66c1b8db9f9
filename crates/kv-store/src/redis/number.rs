//! Numbers in words and values.

use std::borrow::Cow;

use kv_protocol::decimal::digits;

use super::float::{Float, Parsed};
use super::{ErrorReply, Reply, WriteBatch};
pub use crate::value::parse_integer;

pub(super) const NOT_A_FLOAT: &str = "ERR value is not a valid float";

/// The sum of two numbers in the form that `INCRBYFLOAT` stores.
pub(super) fn add(one: &[u8], other: &[u8]) -> Result<String, ErrorReply> {
    let parse = |text| Float::parse(text).ok_or(NOT_A_FLOAT);
    match (parse(one)?, parse(other)?) {
        (Parsed::Finite(one), Parsed::Finite(other)) => Ok(one.add(other).to_string()),
        _ => Err("ERR increment would produce NaN or Infinity".into()),
    }
}

/// Returns the increment of `INCRBYFLOAT` in decimal digits. It may be a hexadecimal integer,
/// except in old entries.
pub(super) fn increment<'a>(batch: &WriteBatch<'_>, word: &'a [u8]) -> Cow<'a, [u8]> {
    match str::from_utf8(word).ok().and_then(hexadecimal).filter(|_| !batch.is_old()) {
        Some(number) => number.to_string().into_bytes().into(),
        None => word.into(),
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

/// The same for a score, which has no blanks and is within the range.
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

/// Calls `read` with the shortest text that reads as this number, in the form of Redis 7.2 and
/// later.
#[inline]
pub(super) fn with_text<T>(number: f64, read: impl FnOnce(&[u8]) -> T) -> T {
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
    Some(number as i64).filter(|integer| *integer as f64 == number && integer.unsigned_abs() < 1 << 62)
}

/// The decimals of a normal number that is no integer: one for each binary digit after the point.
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
    fn the_short_ways_to_a_text_choose_the_notation_of_the_long_one() {
        for exponent in -12..20 {
            for mantissa in ["1", "1.5", "-9.999999", "1.2345678", "-1.2345678901", "9.99999999999999"] {
                let number: f64 = format!("{mantissa}e{exponent}").parse().unwrap();
                let is_whole = number.fract() == 0.0 && number.abs() < 4.6e18;
                let expected = if is_whole { (number as i64).to_string() } else { by_exponent(number) };
                assert_eq!(with_text(number, <[u8]>::to_vec), expected.as_bytes(), "{expected}");
            }
        }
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
