//! How people write values: reads one as it was meant, or says why it cannot.
//!
//! | written | read as |
//! |---|---|
//! | `kv  # fast disk` | `kv`: a `#` after a blank begins a comment |
//! | `disk#1`, `o'brien` | as it stands |
//! | `"kv"`, `'kv'`, `“kv”` | `kv` |
//! | `"kv # 1"`, `'say "hi"'`, `'it''s'` | `kv # 1`, `say "hi"`, `it's`: quotes keep everything, a doubled quote is one |
//! | `"kv`, `a"b`, `kv ; fast`, `kv# fast`, `$HOME/kv` | refused: the meaning is not certain |
//!
//! Files, environment variables and `--set` share these rules: an env file of Docker passes quotes
//! and comments on.

/// Reads a value as it was meant.
///
/// # Errors
/// What is wrong with it, and how to write it.
pub(crate) fn read(written: &str) -> Result<String, String> {
    let blank_first = written.starts_with(is_blank);
    let text = written.trim_start_matches(is_blank);
    let (value, in_single_quotes) = match text.chars().next() {
        Some(quote) if is_quote(quote) => (quoted(text, quote)?, quote == '\''),
        Some('#') if blank_first => (String::new(), false),
        _ => (unquoted(text)?, false),
    };
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err("is not UTF-8 text; save the file as UTF-8".to_owned());
    }
    if let Some(odd) = value.chars().find(|c| c.is_control() || is_invisible(*c)) {
        return Err(format!("contains the invisible character {odd:?}"));
    }
    if !in_single_quotes && let Some(name) = variable(&value) {
        return Err(format!(
            "{name} is not replaced by its value here; a real $ needs single quotes: '{value}'"
        ));
    }
    Ok(value)
}

/// Whether the text is only a comment that looks like a value, as in `password = #Xy7kq2`.
pub(crate) fn is_glued_comment(written: &str) -> bool {
    let comment =
        written.trim_start_matches(is_blank).strip_prefix('#').filter(|_| written.starts_with(is_blank));
    comment.is_some_and(|rest| rest.starts_with(|c| !is_blank(c)))
}

/// Whether `read` drops a comment from a text without quotes.
pub(crate) fn has_unquoted_comment(written: &str) -> bool {
    !written.trim_start_matches(is_blank).starts_with(is_quote)
        && written.match_indices('#').any(|(at, _)| written[..at].ends_with(is_blank))
}

/// Writes a value so that `read` returns exactly it.
pub fn quote(value: &str) -> String {
    match read(value) {
        Ok(same) if same == value => value.to_owned(),
        _ => format!("'{}'", value.replace('\'', "''")),
    }
}

/// Blanks and characters without width, which editors and web pages put around text.
pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_invisible(c)
}

/// Characters without width: soft hyphen, zero-width blanks and joiners, marks of direction,
/// byte-order mark.
pub(crate) fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
}

/// Quotes of keyboards and of word processors.
pub fn is_quote(c: char) -> bool {
    matches!(c, '"' | '\'' | '`') || typographic(c).is_some()
}

/// Whether a typographic quote is a double one.
fn typographic(c: char) -> Option<bool> {
    match c {
        '\u{201c}'..='\u{201f}' | '«' | '»' | '\u{ff02}' => Some(true),
        '\u{2018}'..='\u{201b}' | '\u{ff07}' => Some(false),
        _ => None,
    }
}

/// The text between quotes. After the closing one only a comment may follow.
fn quoted(text: &str, open: char) -> Result<String, String> {
    // The programs that write typographic quotes choose between several closing ones.
    let kind = typographic(open);
    let closes = |c: char| if kind.is_some() { typographic(c) == kind } else { c == open };
    let mut value = String::new();
    let mut rest = text[open.len_utf8()..].chars();
    loop {
        match rest.next() {
            None => return Err(format!("{text} begins with {open} and has no closing quote")),
            Some(c) if closes(c) => {
                if !rest.as_str().starts_with(c) {
                    break;
                }
                value.push(c);
                rest.next();
            }
            Some(c) => value.push(c),
        }
    }
    let behind = rest.as_str().trim_start_matches(is_blank);
    if behind.is_empty() || behind.starts_with('#') {
        return Ok(value);
    }
    Err(format!("{text} goes on after the closing quote; a quote inside of quotes is written twice"))
}

/// The text up to a comment, if no part of it may mean something else.
fn unquoted(text: &str) -> Result<String, String> {
    let after_blank = |at: usize| text[..at].ends_with(is_blank);
    let comment = text.match_indices('#').find(|(at, _)| after_blank(*at));
    let value = text[..comment.map_or(text.len(), |(at, _)| at)].trim_end_matches(is_blank);
    let problem = if let Some(sign) =
        [";", "//"].into_iter().find(|sign| value.match_indices(sign).any(|(at, _)| after_blank(at)))
    {
        format!("has {sign} after a blank, but comments begin with #")
    } else if value.match_indices('#').any(|(at, _)| value[at + 1..].starts_with(is_blank)) {
        "has a # without a blank before it; a comment needs one".to_owned()
    } else if let Some((_, quote)) =
        value.char_indices().find(|(at, c)| is_quote(*c) && !is_apostrophe(value, *at, *c))
    {
        format!("contains the quote {quote}")
    } else {
        return Ok(value.to_owned());
    };
    Err(format!("{value} {problem}; if it belongs to the value, write '{}'", value.replace('\'', "''")))
}

/// Whether a quote stands between letters, as in `o'brien`.
fn is_apostrophe(value: &str, at: usize, quote: char) -> bool {
    let before = value[..at].chars().next_back();
    let after = value[at + quote.len_utf8()..].chars().next();
    let in_word = |neighbour: Option<char>| neighbour.is_some_and(char::is_alphanumeric);
    matches!(quote, '\'' | '\u{2019}') && in_word(before) && in_word(after)
}

/// The first `$NAME` or `${NAME}` of a value.
fn variable(value: &str) -> Option<&str> {
    let (at, _) = value.match_indices('$').find(|(at, _)| {
        value[at + 1..].starts_with(|c: char| c.is_ascii_alphabetic() || c == '_' || c == '{')
    })?;
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '{' | '}');
    let end = value[at + 1..].find(|c: char| !is_part(c)).map_or(value.len(), |length| at + 1 + length);
    Some(&value[at..end])
}

/// A key as the lists of keys have it: `Tick-MS` is `tick_ms`.
pub(crate) fn canonical(key: &str) -> String {
    let key = key.trim_matches(is_blank).to_lowercase().replace('-', "_");
    key.chars().filter(|c| !is_invisible(*c)).collect()
}
