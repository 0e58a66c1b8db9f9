//! What becomes of a write of the source to a key that the copy has left out. Applied as if the key
//! were missing, it would give the store a part of a value.
//!
//! | the command | result |
//! |---|---|
//! | deletes the key, or flushes its database | is applied, and the key no longer counts as left out |
//! | has only such keys | is not applied |
//! | has other keys, too, or may reach the key in another way | is an error |

use kv_protocol::command::position::hash;
use kv_protocol::source::Link;

use super::spec::{PATTERNS, Spec, WRITE};
use super::{first_pattern, parse_integer};

pub(super) const NEEDS_SKIPPED: &str = "its result may depend on a key that --skip-others has left out";

/// Returns whether the store applies a command of the stream, and forgets the keys that it deletes.
///
/// # Errors
/// The store would have another result than the source.
pub(super) fn admit(link: &mut Link, spec: &Spec, database: u8, words: &[&[u8]]) -> Result<bool, String> {
    if link.skipped.is_empty() || !spec.has(WRITE) {
        return Ok(true);
    }
    let keys = Vec::from_iter(spec.keys_of(&words).map(|(index, _)| (database, hash(words[index]))));
    let before = link.skipped.len();
    let is_named = |own: u8| words[1..].iter().any(|word| parse_integer(word) == Some(own.into()));
    let mut skipped = link.skipped.iter();
    let depends = match spec.name {
        "flushall" | "flushdb" => {
            link.skipped.retain(|(own, _)| spec.name == "flushdb" && *own != database);
            false
        }
        "del" | "unlink" => {
            keys.iter().for_each(|key| _ = link.skipped.remove(key));
            false
        }
        "swapdb" => skipped.any(|(own, _)| is_named(*own)),
        // The target may be in another database.
        "move" | "copy" => skipped.any(|(_, own)| keys.iter().any(|(_, key)| key == own)),
        _ => match keys.iter().filter(|key| link.skipped.contains(key)).count() {
            0 => spec.has(PATTERNS) && first_pattern(&words).is_some(),
            count if count == keys.len() => return Ok(false),
            _ => true,
        },
    };
    let deleted = (before - link.skipped.len()) as u64;
    link.left_out = link.left_out.map(|count| count.saturating_sub(deleted));
    if depends { Err(NEEDS_SKIPPED.to_owned()) } else { Ok(true) }
}
