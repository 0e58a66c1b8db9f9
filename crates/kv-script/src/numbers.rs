//! Numbers of Lua as Redis writes them, and the random numbers that its scripts get.

use std::io::Write as _;

use kv_values::double::with_text;

/// Appends a number as an argument of a command.
#[inline]
pub(crate) fn put_argument(out: &mut Vec<u8>, number: f64) {
    if number.is_nan() {
        return put_general(out, number, 1);
    }
    with_text(number, |text| out.extend_from_slice(text));
}

/// A number as a reply. Unlike in an argument, zero has a sign and NaN has none.
pub(crate) fn text(number: f64) -> Vec<u8> {
    if number.is_nan() {
        b"nan".to_vec()
    } else if number == 0.0 && number.is_sign_negative() {
        b"-0".to_vec()
    } else {
        with_text(number, <[u8]>::to_vec)
    }
}

/// Appends a number as `%.{digits}g` of C does. `digits` is 1 to 17.
pub(crate) fn put_general(out: &mut Vec<u8>, number: f64, digits: usize) {
    if number.is_sign_negative() {
        out.push(b'-');
    }
    let number = number.abs();
    if !number.is_finite() {
        return out.extend_from_slice(if number.is_nan() { b"nan" } else { b"inf" });
    }
    let whole = number as u64;
    if whole as f64 == number && whole < 10_u64.pow(digits as u32) {
        return put_decimal(out, whole);
    }
    let mut buffer = [0; 32];
    let mut rest = &mut buffer[..];
    write!(rest, "{number:.*e}", digits - 1).expect("17 digits and an exponent fit");
    let length = 32 - rest.len();
    let text = std::str::from_utf8(&buffer[..length]).expect("it is ASCII");
    let (mantissa, exponent) = text.split_once('e').expect("that is its form");
    let exponent: i32 = exponent.parse().expect("it is a number");
    let (first, fraction) = mantissa.split_at(1);
    let mut fraction = fraction.trim_start_matches('.').as_bytes();
    let is_scientific = exponent < -4 || exponent >= digits as i32;
    if exponent < 0 && !is_scientific {
        out.extend_from_slice(&b"0.000"[..1 + exponent.unsigned_abs() as usize]);
        out.extend_from_slice(first.as_bytes());
    } else {
        let (before, after) = fraction.split_at(if is_scientific { 0 } else { exponent as usize });
        out.extend_from_slice(first.as_bytes());
        out.extend_from_slice(before);
        out.extend(after.iter().any(|digit| *digit != b'0').then_some(b'.'));
        fraction = after;
    }
    let significant = fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1);
    out.extend_from_slice(&fraction[..significant]);
    if is_scientific {
        write!(out, "e{exponent:+03}").expect("writing to a Vec does not fail");
    }
}

fn put_decimal(out: &mut Vec<u8>, mut number: u64) {
    let mut digits = [0; 20];
    let mut first = 20;
    while first == 20 || number > 0 {
        first -= 1;
        digits[first] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[first..]);
}

/// A number as an integer, as C casts it on x86: one that does not fit is the least.
pub(crate) fn truncated(number: f64) -> i64 {
    const LARGEST: f64 = 9_223_372_036_854_775_808.0;
    if number.is_nan() || number.abs() >= LARGEST { i64::MIN } else { number as i64 }
}

/// A number as an integer without a sign, as C casts it on x86.
pub(crate) fn truncated_unsigned(number: f64) -> u64 {
    const BEYOND: f64 = 18_446_744_073_709_551_616.0;
    if number.is_nan() {
        1 << 63
    } else if number >= BEYOND {
        0
    } else {
        number as u64
    }
}

/// The generator of `lrand48`: `math.random` must return the same sequence as in Redis.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: i32) -> Random {
        Random((u64::from(seed as u32) << 16) | 0x330e)
    }

    /// A number from 0 to below 1.
    pub(crate) fn next(&mut self) -> f64 {
        const MOST: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1);
        ((self.0 >> 17) % MOST) as f64 / MOST as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_and_cast_as_in_c() {
        let texts = [
            (10.0, "10"),
            (1.5, "1.5"),
            (0.1, "0.10000000000000001"),
            (1.0 / 3.0, "0.33333333333333331"),
            (1e15, "1000000000000000"),
            (9_223_372_036_854_775_807.0 / 7.0, "1.3176245766935393e+18"),
            (-0.0, "-0"),
            (1e100, "1e+100"),
            (1.5e-7, "1.4999999999999999e-07"),
            (-0.0001, "-0.0001"),
        ];
        for (number, expected) in texts {
            let mut text = Vec::new();
            put_general(&mut text, number, 17);
            assert_eq!(text, expected.as_bytes());
        }
        let unsigned = [1.5, 1e19, 2e19, f64::INFINITY].map(truncated_unsigned);
        assert_eq!(unsigned, [1, 10_000_000_000_000_000_000, 0, 0]);
        assert_eq!((truncated(-3.99), truncated(1e300), truncated(f64::NAN)), (-3, i64::MIN, i64::MIN));
    }

    #[test]
    fn every_precision_gives_the_text_of_printf() {
        let lua = mlua::Lua::new();
        let format: mlua::Function = lua.load("return string.format").eval().unwrap();
        let mut random = Random::new(1);
        for round in 0..20_000 {
            let scale = 10_f64.powi((random.next() * 50.0) as i32 - 25);
            let mantissa = [random.next(), (random.next() * 1000.0).floor(), -0.999_999_5, 1.0][round % 4];
            let number = mantissa * scale;
            let digits = 1 + round % 17;
            let mut out = Vec::new();
            put_general(&mut out, number, digits);
            let expected: String = format.call((format!("%.{digits}g"), number)).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{number:e}, {digits} digits");
        }
    }

    /// `math.randomseed(5) return {math.random(100), math.random(100)}` gives 53 and 28.
    #[test]
    fn random_numbers_are_those_of_redis() {
        let mut random = Random::new(5);
        let mut below_100 = || (random.next() * 100.0).floor() as i64 + 1;
        assert_eq!((below_100(), below_100()), (53, 28));
    }
}
