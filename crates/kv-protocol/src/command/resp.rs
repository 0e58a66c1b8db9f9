//! Commands as RESP arrays of bulk strings, for backups and for the values of `CHANGES`.

use crate::decimal;

/// Appends a command.
#[inline]
pub fn put(out: &mut Vec<u8>, words: &[&[u8]]) {
    put_length(out, b'*', words.len());
    words.iter().for_each(|word| put_word(out, word));
}

#[inline]
pub fn put_word(out: &mut Vec<u8>, word: &[u8]) {
    put_length(out, b'$', word.len());
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
}

/// Appends the line that begins an array or a bulk string.
#[inline]
pub fn put_length(out: &mut Vec<u8>, mark: u8, length: usize) {
    out.push(mark);
    out.extend_from_slice(decimal::digits(length as i64, &mut [0; 20]));
    out.extend_from_slice(b"\r\n");
}

/// Returns the commands that [`put`] has written. It ends early at other bytes.
#[inline]
pub fn commands(mut bytes: &[u8]) -> impl Iterator<Item = smallvec::SmallVec<&[u8], 8>> {
    std::iter::from_fn(move || (0..take_length(&mut bytes)?).map(|_| take_word(&mut bytes)).collect())
}

#[inline]
fn take_word<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(bytes)?;
    Some(&bytes.split_off(..length.checked_add(2)?)?[..length])
}

#[inline]
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let line = bytes.split_off(..bytes.iter().position(|byte| *byte == b'\r')? + 2)?;
    let add = |sum: usize, digit: &u8| sum.checked_mul(10)?.checked_add(digit.wrapping_sub(b'0').into());
    line.get(1..line.len() - 2)?.iter().try_fold(0, add)
}
