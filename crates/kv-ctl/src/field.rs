//! A key or a value as one field of a line in a pipe. It has no tab, no line break and no other
//! control character, so no data can pass for another field or another line.

use std::fmt::Write as _;

use bytes::Bytes;
use kv_process::logging::is_control;

/// Escapes backslashes, control characters, and bytes that are not UTF-8.
pub(crate) fn escaped(data: &[u8]) -> String {
    let mut out = String::with_capacity(data.len());
    let hex = |out: &mut String, bytes: &[u8]| {
        bytes.iter().for_each(|byte| write!(out, "\\x{byte:02x}").expect("a string takes any text"));
    };
    for chunk in data.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
                _ if is_control(c) => hex(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => out.push(c),
            }
        }
        hex(&mut out, chunk.invalid());
    }
    out
}

/// The inverse of [`escaped`].
///
/// # Errors
/// A backslash begins no escape.
pub(crate) fn unescaped(text: &str) -> Result<Bytes, String> {
    let unknown = || "with --escaped, a backslash is followed by \\, t, n, r, or x and two digits".to_owned();
    let digit = |byte: &u8| char::from(*byte).to_digit(16).ok_or_else(unknown);
    let mut data = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        let (byte, used) = match rest {
            [] => return Ok(data.into()),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b'x', high, low, ..] => ((digit(high)? * 16 + digit(low)?) as u8, 4),
            [b'\\', ..] => return Err(unknown()),
            [byte, ..] => (*byte, 1),
        };
        data.push(byte);
        rest = &rest[used..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_has_no_separator_and_is_read_back() {
        assert_eq!(escaped("\"größe\" a\tb\\n\n\0".as_bytes()), r#""größe" a\tb\\n\n\x00"#);
        let all: Vec<u8> = (0..=255).collect();
        for data in [&all[..], b"\\x41\\", "\u{85}\u{2028}".as_bytes()] {
            let text = escaped(data);
            assert!(!text.contains(is_control), "{text:?}");
            assert_eq!(unescaped(&text).unwrap(), data);
        }
        assert!(["\\", "\\q", "\\x4", "\\x4g"].iter().all(|text| unescaped(text).is_err()));
    }
}
