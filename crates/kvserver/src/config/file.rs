//! Conf files: bytes to text, text to lines of `key=value`.
//!
//! Blank lines and lines that begin with `#` say nothing. A comment may have any encoding, for only
//! keys and values are read. Keys may be written in any letter case.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use super::written::{is_blank, is_invisible};
use super::{Assignments, ConfigError, Origin, SECRETS, nodes, read_value};

/// The text of a file as editors of all systems save it: UTF-8 or UTF-16, with or without a
/// byte-order mark. Other bytes become replacement characters, which are refused in keys and
/// values.
pub(super) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // Without a mark: conf files begin with an ASCII character.
        [first, 0, ..] if *first != 0 => decode_utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => decode_utf16(bytes, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Cow<'_, str> {
    let units: Vec<u16> =
        bytes.chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)])).collect();
    String::from_utf16_lossy(&units).into()
}

/// The assignments of a file, and remarks on it.
///
/// A key that is given twice is an error, with two exceptions. A line with an empty value gives way
/// to a later one: `kvserver reference` of 0.2.0 wrote such lines for all optional keys. And files
/// of KVstorageBaseRaft-cpp, which have addresses of nodes and nothing else, may repeat keys: the
/// programs of that project append lines to the file and read the first one of a key.
pub(super) fn parse(path: &Path, text: &str) -> Result<(Assignments, Vec<String>), ConfigError> {
    let mut assignments: Assignments = BTreeMap::new();
    let mut repeated = Vec::new();
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    for (number, line) in text.lines().enumerate() {
        let origin = Origin::File { path: path.to_owned(), line: number + 1 };
        let line = line.trim_matches(is_blank);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let key_and_value = line.split_once('=').map(|(key, value)| (canonical(key), value));
        let Some((key, written)) = key_and_value.filter(|(key, _)| !key.is_empty()) else {
            let is_secret = SECRETS.iter().any(|key| line.to_lowercase().replace('-', "_").contains(key));
            let text = if is_secret { "a line with a password" } else { line };
            return Err(ConfigError::Syntax { origin, text: text.to_owned() });
        };
        if let Some((_, first)) = assignments.get(&key).filter(|(value, _)| !value.is_empty()) {
            repeated.push(ConfigError::Duplicate { origin, key, first: first.clone() });
            continue;
        }
        let value = read_value(&key, written, &origin)?;
        assignments.insert(key, (value, origin));
    }
    let is_original = assignments.keys().all(|key| nodes::is_key_of_original(key));
    if !is_original && !repeated.is_empty() {
        return Err(repeated.swap_remove(0));
    }
    let remarks = repeated.iter().map(|error| format!("{error}; this line is ignored")).collect();
    Ok((assignments, remarks))
}

/// A key as the lists of keys have it: `Tick-MS` is `tick_ms`.
pub(super) fn canonical(key: &str) -> String {
    let key = key.trim_matches(is_blank).to_lowercase().replace('-', "_");
    key.chars().filter(|c| !is_invisible(*c)).collect()
}
