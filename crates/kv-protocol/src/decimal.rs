//! Decimal digits in a buffer on the stack. `format!` takes several times the instructions.

/// The two digits of each number below 100.
static PAIRS: [[u8; 2]; 100] = {
    let mut pairs = [[0; 2]; 100];
    let mut number = 0;
    while number < 100 {
        pairs[number as usize] = [b'0' + number / 10, b'0' + number % 10];
        number += 1;
    }
    pairs
};

/// Writes an integer in decimal, and returns that part of `buffer`.
#[inline]
pub fn digits(number: i64, buffer: &mut [u8; 20]) -> &[u8] {
    let mut first = put_before(buffer, number.unsigned_abs());
    if number < 0 {
        first -= 1;
        buffer[first] = b'-';
    }
    &buffer[first..]
}

/// Writes decimal digits at the end of `buffer`, and returns where they begin.
#[inline]
pub fn put_before(buffer: &mut [u8], mut number: u64) -> usize {
    let mut first = buffer.len();
    while number >= 1000 {
        let four = (number % 10_000) as usize;
        first -= 4;
        buffer[first..first + 4].copy_from_slice([PAIRS[four / 100], PAIRS[four % 100]].as_flattened());
        number /= 10_000;
    }
    while number > 0 || first == buffer.len() {
        first -= 1;
        buffer[first] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    first
}

/// Writes a number and the `units` of the last of its `decimals` into `buffer`.
#[inline]
pub fn fixed_point(whole: u64, units: u64, decimals: u32, buffer: &mut [u8; 40]) -> &str {
    // The point replaces the 1 that keeps the leading zeros.
    let point = put_before(buffer, 10_u64.pow(decimals) + units);
    buffer[point] = b'.';
    let first = put_before(&mut buffer[..point], whole);
    str::from_utf8(&buffer[first..]).expect("digits are ASCII")
}

/// Reads eight decimal digits at once.
#[inline]
pub(crate) fn parse_eight(digits: [u8; 8]) -> Option<u64> {
    const EACH: u64 = u64::MAX / 255;
    let ones = u64::from_le_bytes(digits) ^ (EACH * u64::from(b'0'));
    // Adding 6 carries into the upper half of each byte above 9.
    if (ones | ones.wrapping_add(EACH * 6)) & (EACH * 0xf0) != 0 {
        return None;
    }
    let pairs = (ones * 10 + (ones >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    Some((fours * 10_000 + (fours >> 32)) & 0xffff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::parse_integer;

    #[test]
    fn integers_of_each_length_are_written_and_read_as_by_std() {
        let round = (0..19).map(|power| 10_i64.pow(power));
        let numbers = round.flat_map(|it| [it - 1, it, -it, i64::MAX / it, i64::MIN / it]);
        for number in numbers {
            let text = number.to_string().into_bytes();
            assert_eq!(digits(number, &mut [0; 20]), text);
            for (position, byte) in (0..text.len()).flat_map(|it| (0..=u8::MAX).map(move |byte| (it, byte))) {
                let mut text = text.clone();
                text[position] = byte;
                let read = str::from_utf8(&text).ok().and_then(|it| it.parse::<i64>().ok());
                assert_eq!(parse_integer(&text), read.filter(|it| it.to_string().as_bytes() == text));
            }
        }
    }
}
