//! Floating-point numbers of 80 bits, as Redis has them on x86-64: what `INCRBYFLOAT` calculates
//! with.
//!
//! They are made of integers here, so that every processor gives the same sum. A number is a
//! mantissa of 64 bits, whose highest bit is set, times a power of two. Results are rounded to the
//! nearest one, of two to the even one.

use std::cmp::Ordering;

use kv_protocol::decimal::fixed_point;
use smallvec::SmallVec;

/// Bytes of a number in text, with more Redis refuses it.
const MAX_TEXT: usize = 5119;

/// Decimal exponents beyond these are no numbers of 80 bits.
const EXPONENTS: std::ops::RangeInclusive<i64> = -4950..=4932;

/// Digits behind the point that are written.
const DIGITS: u32 = 17;

/// A finite number.
#[derive(Clone, Copy, Debug)]
pub struct Float {
    is_negative: bool,
    /// 0 for zero, else at least 2^63.
    mantissa: u64,
    exponent: i32,
}

/// What a text means.
#[derive(Clone, Copy, Debug)]
pub enum Parsed {
    Finite(Float),
    Infinite,
}

impl Float {
    pub const ZERO: Float = Float { is_negative: false, mantissa: 0, exponent: 0 };

    /// The largest number of 80 bits. The exponent of this type has room for larger ones.
    pub const MAX: Float = Float { is_negative: false, mantissa: u64::MAX, exponent: 16320 };

    /// Stands for infinity: the sum with any number of 80 bits [overflows](Float::overflows).
    pub const BEYOND_MAX: Float = Float { exponent: 2 * Float::MAX.exponent, ..Float::MAX };

    /// Reads a number in decimal notation.
    pub fn parse(text: &[u8]) -> Option<Parsed> {
        let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= MAX_TEXT)?;
        // It checks the syntax, which is the same.
        let about: f64 = text.parse().ok()?;
        if about.is_nan() {
            return None;
        }
        let is_negative = text.starts_with('-');
        let text = text.trim_start_matches(['+', '-']);
        if text.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Some(Parsed::Infinite);
        }
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = Natural::default();
        for digit in whole.bytes().chain(fraction.bytes()) {
            digits.multiply(10, u32::from(digit - b'0'));
        }
        if digits.is_zero() {
            return Some(Parsed::Finite(Float { is_negative, mantissa: 0, exponent: 0 }));
        }
        let exponent = exponent.parse::<i64>().ok()?.checked_sub(fraction.len() as i64)?;
        if !EXPONENTS.contains(&exponent.saturating_add(digits.bits() as i64 * 3 / 10)) {
            return None;
        }
        let mut divisor = Natural::from(1);
        for _ in 0..exponent.unsigned_abs() {
            if exponent > 0 { digits.multiply(10, 0) } else { divisor.multiply(10, 0) }
        }
        Some(Parsed::Finite(Float::quotient(is_negative, digits, &divisor)))
    }

    fn quotient(is_negative: bool, mut dividend: Natural, divisor: &Natural) -> Float {
        // A quotient of 66 or 67 bits, then its remainder as the lowest bit.
        let shift = divisor.bits() as i32 + 66 - dividend.bits() as i32;
        let mut scaled = divisor.clone();
        if shift >= 0 {
            dividend.shift(shift as u32)
        } else {
            scaled.shift(shift.unsigned_abs())
        }
        let (bits, is_exact) = match (dividend.short(), scaled.short()) {
            (Some(dividend), Some(divisor)) => (dividend / divisor, dividend.is_multiple_of(divisor)),
            _ => dividend.divide(scaled),
        };
        Float::rounded(is_negative, bits << 1 | u128::from(!is_exact), -shift - 1)
    }

    /// The number nearest to `bits` times a power of two. The lowest bit may stand for others below
    /// it.
    fn rounded(is_negative: bool, bits: u128, exponent: i32) -> Float {
        if bits == 0 {
            return Float { is_negative: false, mantissa: 0, exponent: 0 };
        }
        let surplus = 64 - bits.leading_zeros() as i32;
        if surplus <= 0 {
            let mantissa = (bits as u64) << -surplus;
            return Float { is_negative, mantissa, exponent: exponent + surplus };
        }
        let mantissa = round(bits, surplus as u32);
        let exponent = exponent + surplus;
        match u64::try_from(mantissa) {
            Ok(mantissa) => Float { is_negative, mantissa, exponent },
            Err(_) => Float { is_negative, mantissa: 1 << 63, exponent: exponent + 1 },
        }
    }

    pub fn add(self, other: Float) -> Float {
        if self.mantissa == 0 || other.mantissa == 0 {
            return if self.mantissa == 0 { other } else { self };
        }
        let (large, small) = if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        let one = u128::from(large.mantissa) << 62;
        let other = u128::from(small.mantissa) << 62;
        let distance = (large.exponent - small.exponent) as u32;
        let shifted = other.checked_shr(distance).unwrap_or(0);
        let is_exact = shifted.checked_shl(distance).unwrap_or(0) == other;
        let other = shifted | u128::from(!is_exact);
        let exponent = large.exponent - 62;
        if large.is_negative == small.is_negative {
            return Float::rounded(large.is_negative, one + other, exponent);
        }
        let is_negative = if one >= other { large.is_negative } else { small.is_negative };
        Float::rounded(is_negative, one.abs_diff(other), exponent)
    }

    pub fn is_less(self, other: Float) -> bool {
        let difference = self.add(-other);
        difference.is_negative && difference.mantissa != 0
    }

    /// Whether the number would be infinite with 80 bits.
    pub fn overflows(self) -> bool {
        self.exponent > Float::MAX.exponent
    }
}

impl std::ops::Neg for Float {
    type Output = Float;

    fn neg(self) -> Float {
        Float { is_negative: !self.is_negative, ..self }
    }
}

impl From<f64> for Float {
    /// The number must be finite.
    fn from(number: f64) -> Float {
        let exponent = (number.to_bits() >> 52 & 0x7ff) as i32;
        let mantissa = (number.to_bits() % (1 << 52)) | u64::from(exponent > 0) << 52;
        Float::rounded(number < 0.0, mantissa.into(), exponent.max(1) - 1075)
    }
}

/// With up to 17 digits behind the point, and no zeros at the end.
impl std::fmt::Display for Float {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut buffer = [0; 40];
        let long;
        let text = if self.exponent >= 0 {
            let mut whole = Natural::from(self.mantissa);
            whole.shift(self.exponent.unsigned_abs());
            long = whole.digits();
            &long
        } else {
            const ONE: u128 = 10_u128.pow(DIGITS);
            let units = round(u128::from(self.mantissa) * ONE, self.exponent.unsigned_abs());
            let text = fixed_point((units / ONE) as u64, (units % ONE) as u64, DIGITS, &mut buffer);
            text.trim_end_matches('0').trim_end_matches('.')
        };
        if self.is_negative && text != "0" {
            f.write_str("-")?;
        }
        f.write_str(text)
    }
}

/// `bits` without the lowest `surplus` ones, rounded.
fn round(bits: u128, surplus: u32) -> u128 {
    if surplus > 127 {
        return 0;
    }
    let kept = bits >> surplus;
    let half = 1_u128 << (surplus - 1);
    let rest = bits & ((1 << surplus) - 1);
    kept + u128::from(rest > half || (rest == half && kept & 1 == 1))
}

/// A natural number of any size: digits to the base 2^32, the lowest first, the highest not 0.
#[derive(Clone, Debug, Default)]
struct Natural(SmallVec<u32, 6>);

impl From<u64> for Natural {
    fn from(number: u64) -> Natural {
        let mut natural = Natural(SmallVec::from([number as u32, (number >> 32) as u32]));
        natural.trim();
        natural
    }
}

impl Natural {
    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    fn bits(&self) -> u32 {
        self.0.last().map_or(0, |last| self.0.len() as u32 * 32 - last.leading_zeros())
    }

    /// The number, if it has at most 128 bits.
    fn short(&self) -> Option<u128> {
        let add = |number: u128, digit: &u32| number << 32 | u128::from(*digit);
        (self.0.len() <= 4).then(|| self.0.iter().rev().fold(0, add))
    }

    /// Returns a quotient of at most 68 bits, and whether it is exact.
    fn divide(mut self, mut divisor: Natural) -> (u128, bool) {
        divisor.shift(67);
        let mut quotient = 0;
        for _ in 0..68 {
            quotient <<= 1;
            if self.compare(&divisor) != Ordering::Less {
                self.subtract(&divisor);
                quotient |= 1;
            }
            self.multiply(2, 0);
        }
        (quotient, self.is_zero())
    }

    fn multiply(&mut self, factor: u32, mut carry: u32) {
        for digit in &mut self.0 {
            let product = u64::from(*digit) * u64::from(factor) + u64::from(carry);
            *digit = product as u32;
            carry = (product >> 32) as u32;
        }
        if carry > 0 {
            self.0.push(carry);
        }
    }

    fn shift(&mut self, bits: u32) {
        if self.is_zero() {
            return;
        }
        let mut carry = 0;
        if !bits.is_multiple_of(32) {
            for digit in &mut self.0 {
                let shifted = u64::from(*digit) << (bits % 32);
                *digit = shifted as u32 | carry;
                carry = (shifted >> 32) as u32;
            }
        }
        if carry > 0 {
            self.0.push(carry);
        }
        self.0.splice(..0, (0..bits / 32).map(|_| 0));
    }

    fn compare(&self, other: &Natural) -> Ordering {
        self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Subtracts a number that is not larger.
    fn subtract(&mut self, other: &Natural) {
        let mut borrow = false;
        for (index, digit) in self.0.iter_mut().enumerate() {
            let (less, first) = digit.overflowing_sub(other.0.get(index).copied().unwrap_or(0));
            let (less, second) = less.overflowing_sub(u32::from(borrow));
            *digit = less;
            borrow = first || second;
        }
        self.trim();
    }

    /// Returns the number in decimal notation.
    fn digits(mut self) -> String {
        const GROUP: u64 = 1_000_000_000;
        let mut groups = Vec::new();
        while !self.is_zero() {
            let mut rest = 0;
            for digit in self.0.iter_mut().rev() {
                let value = rest << 32 | u64::from(*digit);
                *digit = (value / GROUP) as u32;
                rest = value % GROUP;
            }
            self.trim();
            groups.push(rest);
        }
        let first = groups.pop().unwrap_or(0).to_string();
        groups.iter().rev().fold(first, |text, group| text + &format!("{group:09}"))
    }
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    #[test]
    fn a_double_keeps_its_digits() {
        for number in [13.361_389_338_970_184, -179.999_999_9, 0.000_002_682_209_014_892_578, 85.0, 0.0] {
            let expected = format!("{number:.17}");
            assert_eq!(Float::from(number).to_string(), expected.trim_end_matches('0').trim_end_matches('.'));
        }
    }

    #[test]
    fn the_long_division_agrees_with_that_of_short_numbers() {
        let mut random = SplitMix64::new(1);
        for round in 0..1000 {
            let mut dividend = Natural::from(random.next());
            dividend.shift(40);
            let divisor = if round % 10 == 0 { 1 << 39 } else { 1 << 39 | random.next() >> 10 };
            let short = dividend.short().unwrap();
            let expected = (short / u128::from(divisor), short.is_multiple_of(divisor.into()));
            assert_eq!(dividend.divide(divisor.into()), expected, "{short} / {divisor}");
        }
    }
}
