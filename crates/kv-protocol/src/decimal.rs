//! Decimal digits in a buffer on the stack. `format!` takes several times the instructions.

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
