//! Splits a line into words as Redis does: an inline command, or the first line of a library.

use std::ops::Range;

/// Splits an inline command into words and appends where they are. Quoted words are unescaped in
/// place, which always makes them shorter, so no memory is needed. `None` if the quotes are
/// not balanced.
pub fn split_words(buffer: &mut [u8], line: Range<usize>, spans: &mut Vec<Range<usize>>) -> Option<()> {
    let mut read = line.start;
    loop {
        while read < line.end && is_blank(buffer[read]) {
            read += 1;
        }
        if read == line.end {
            return Some(());
        }
        let start = read;
        let mut write = read;
        while read < line.end && !is_blank(buffer[read]) {
            match buffer[read] {
                quote @ (b'"' | b'\'') => {
                    read = unquote(buffer, read + 1..line.end, quote, &mut write)?;
                    // A closing quote ends the word: "a"b is a mistake, not a word.
                    if read < line.end && !is_blank(buffer[read]) {
                        return None;
                    }
                }
                byte => {
                    buffer[write] = byte;
                    write += 1;
                    read += 1;
                }
            }
        }
        spans.push(start..write);
    }
}

/// The words of a line as an inline command has them, quoted or not; `None` if a quote is not
/// closed.
pub fn split_line(line: &[u8]) -> Option<Vec<String>> {
    let mut line = line.to_vec();
    let mut spans = Vec::new();
    let whole = 0..line.len();
    split_words(&mut line, whole, &mut spans)?;
    Some(spans.into_iter().map(|span| String::from_utf8_lossy(&line[span]).into_owned()).collect())
}

/// Unescapes up to the closing `quote`, writing from `write` on; returns the offset behind the
/// quote.
fn unquote(buffer: &mut [u8], text: Range<usize>, quote: u8, write: &mut usize) -> Option<usize> {
    let mut read = text.start;
    while read < text.end {
        let rest = &buffer[read..text.end];
        let (byte, used) = match *rest {
            [byte, ..] if byte == quote => return Some(read + 1),
            [b'\\', b'\'', ..] if quote == b'\'' => (b'\'', 2),
            [b'\\', b'x', high, low, ..]
                if quote == b'"' && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex_digit(high) << 4 | hex_digit(low), 4)
            }
            [b'\\', escaped, ..] if quote == b'"' => match escaped {
                b'n' => (b'\n', 2),
                b'r' => (b'\r', 2),
                b't' => (b'\t', 2),
                b'b' => (8, 2),
                b'a' => (7, 2),
                other => (other, 2),
            },
            [byte, ..] => (byte, 1),
            [] => break,
        };
        buffer[*write] = byte;
        *write += 1;
        read += used;
    }
    None
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\0' | 0x0b | 0x0c)
}

fn hex_digit(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => digit - b'A' + 10,
    }
}
