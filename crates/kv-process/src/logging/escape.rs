//! Escapes control characters, so that users' data cannot command a terminal or forge a log line.

use std::fmt::Write as _;

/// Returns whether a terminal or an editor acts on `c`: a control character, a line separator, or
/// an override of the writing direction.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes control characters as JSON does, so JSON keeps its meaning. Those in `kept` stay.
pub fn escaped(text: &[u8], kept: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for c in String::from_utf8_lossy(text).chars() {
        match c {
            _ if !is_control(c) || kept.contains(&c) => out.push(c),
            '\n' => out.push_str("\\n"),
            _ => write!(out, "\\u{:04x}", u32::from(c)).expect("a string takes any text"),
        }
    }
    out
}
