//! The commands on bits that differ in an old entry.

use crate::keyspace::WriteBatch;
use crate::redis::{Result, SYNTAX, Words, bits};

pub(super) fn bitcount(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    bits::bitcount(batch, check_range(batch, words, 2)?)
}

pub(super) fn bitpos(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    bits::wanted_bit(words)?;
    bits::bitpos(batch, check_range(batch, words, 3)?)
}

/// Returns the words for today's function. The range from `first` on is ignored unless the key has
/// a string. A wrong offset is reported before too many words.
fn check_range<'a>(batch: &WriteBatch<'_>, words: Words<'a>, first: usize) -> Result<Words<'a>> {
    if batch.get(words.get(1)).and_then(|item| item.value.string_len()).is_none() {
        return Ok(Words(&words.0[..first]));
    }
    if words.len() > first + 3 {
        words.integer(first)?;
        words.integer(first + 1)?;
    }
    Ok(words)
}

/// `BITOP` has four operations.
pub(super) fn bitop(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if !["and", "or", "xor", "not"].iter().any(|name| words.is(1, name)) {
        return Err(SYNTAX);
    }
    bits::bitop(batch, words)
}
