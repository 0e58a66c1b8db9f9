//! Text as people save it.

use std::borrow::Cow;

/// Decodes a file as editors of all systems save it: UTF-8 or UTF-16, with or without a byte-order
/// mark. Other bytes become replacement characters, which the readers refuse outside of comments.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    from_utf16(bytes).map_or_else(|| String::from_utf8_lossy(bytes), Cow::Owned)
}

/// Decodes a file if it is UTF-16.
pub fn from_utf16(bytes: &[u8]) -> Option<String> {
    Some(match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // Without a mark: the files begin with an ASCII character.
        [first, 0, ..] if *first != 0 => decode_utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => decode_utf16(bytes, u16::from_be_bytes),
        _ => return None,
    })
}

/// Splits a text at LF, CRLF and CR. A byte-order mark may begin any line of concatenated files.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r')).map(|line| line.trim_start_matches('\u{feff}'))
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<u16> =
        bytes.chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)])).collect();
    String::from_utf16_lossy(&units)
}

/// Whether a value says that there is none. A file with such a name is written `./none`.
pub fn is_none(text: &str) -> bool {
    ["", "none", "null", "off", "no", "false", "disabled"].iter().any(|word| word.eq_ignore_ascii_case(text))
}
