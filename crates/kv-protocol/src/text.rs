//! Text as people save it.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Decodes a file as editors of all systems save it: UTF-8 or UTF-16, with or without a byte-order
/// mark. Other bytes become replacement characters, which the readers refuse outside of comments.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    encoding(bytes).decode_with_bom_removal(bytes).0
}

/// As [`decode`], but returns `None` if a character is damaged.
pub fn decode_whole(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (text, has_errors) = encoding(bytes).decode_with_bom_removal(bytes);
    (!has_errors).then_some(text)
}

/// Whether a file that begins with these bytes is UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    encoding(start) != UTF_8
}

fn encoding(start: &[u8]) -> &'static Encoding {
    match (Encoding::for_bom(start), start) {
        (Some((marked, _)), _) => marked,
        // A file without a byte-order mark begins with an ASCII character.
        (None, [1..=255, 0, ..]) => UTF_16LE,
        (None, [0, 1..=255, ..]) => UTF_16BE,
        (None, _) => UTF_8,
    }
}

/// Splits a text at LF, CRLF and CR. A byte-order mark may begin any line of concatenated files.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r')).map(|line| line.trim_start_matches('\u{feff}'))
}

/// Whether a value says that there is none. A file with such a name is written `./none`.
pub fn is_none(text: &str) -> bool {
    ["", "none", "null", "off", "no", "false", "disabled"].iter().any(|word| word.eq_ignore_ascii_case(text))
}
