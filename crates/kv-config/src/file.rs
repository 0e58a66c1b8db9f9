//! Conf files: text to lines of `key=value`.
//!
//! Blank lines and lines that begin with `#` say nothing. A comment may have any encoding, for only
//! keys and values are read. Keys may be written in any letter case.

use std::collections::BTreeMap;
use std::path::Path;

use kv_protocol::text::lines;

use crate::written::{canonical, is_blank};
use crate::{Assignments, ConfigError, Origin, is_key, mistakes, nodes, read_value};

/// The assignments of a file, and remarks on it.
///
/// A key that is given twice is an error, with two exceptions. A line with an empty value gives way
/// to a later one: `kvserver reference` of 0.2.0 wrote such lines for all optional keys. And files
/// of KVstorageBaseRaft-cpp, which have addresses of nodes and nothing else, may repeat keys: the
/// programs of that project append lines to the file and read the first one of a key.
pub(crate) fn parse(path: &Path, text: &str) -> Result<(Assignments, Vec<String>), ConfigError> {
    let mut assignments: Assignments = BTreeMap::new();
    let mut repeated = Vec::new();
    let mut lines = lines(text).map(|line| line.trim_matches(is_blank)).enumerate();
    while let Some((number, line)) = lines.next() {
        let origin = Origin::File { path: path.to_owned(), line: number + 1 };
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let key_and_value = line.split_once('=').map(|(key, value)| (canonical(key), value));
        let is_word = |key: &str| !key.is_empty() && !key.contains([' ', '\t', ':']);
        // A secret in base64 ends with `=`, and must not be shown as an unknown key.
        let is_secret = line.ends_with('=') && line.contains(char::is_uppercase);
        let rest = lines.by_ref().map(|(_, line)| line);
        let (key, written) = match key_and_value {
            Some((key, written)) if is_key(&key) => (key, written),
            Some((key, _)) if is_word(&key) && !is_secret => {
                return Err(mistakes::unknown_key(&key, origin, rest));
            }
            _ => return Err(mistakes::bad_line(line, origin, rest)),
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
