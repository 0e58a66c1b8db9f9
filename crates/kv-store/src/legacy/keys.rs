//! The commands on keys that differ in an old entry.

use kv_protocol::command::glob;
use kv_protocol::command::position::{POSITION_BITS, hash};
use kv_protocol::command::program::Reply;

use crate::keyspace::WriteBatch;
use crate::redis::keys::{STEP_WORK, copy_database, copy_to, measured_key};
use crate::redis::{Result, Words, count, flag};

/// What `MEMORY USAGE` adds to a key and its value.
const OVERHEAD_BYTES: usize = 32;

/// Matches a pattern of `KEYS` or `SCAN`. The steps count no work.
pub(super) fn matches(batch: &WriteBatch<'_>, pattern: &[u8], key: &[u8]) -> bool {
    glob::matches_within(pattern, key, |steps| {
        batch.take_turn(steps * STEP_WORK);
        true
    })
}

/// `COPY` counts the value as work, even if the new key is too long.
pub(super) fn copy(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let Some(database) = copy_database(batch, words)? else { return Ok(flag(false)) };
    batch.count_work(batch.get(words.get(1)).map_or(0, |item| item.value.len()));
    batch.without_work(|batch| copy_to(batch, words.get(1), database, words.get(2)))?;
    Ok(flag(true))
}

/// `RANDOMKEY` chooses by the time of the entry, so that all nodes return the same key.
pub(super) fn randomkey(batch: &mut WriteBatch<'_>, _: Words<'_>) -> Result {
    let index = hash(&batch.now().to_be_bytes()) >> (64 - POSITION_BITS);
    let mut position = index;
    let mut has_wrapped = false;
    loop {
        let mut page = batch.scan(position, 100);
        if let Some(chosen) = (index as usize).checked_rem(page.keys.len()) {
            return Ok(Reply::Bulk(page.keys.swap_remove(chosen)));
        }
        if page.next.is_none() && (has_wrapped || index == 0) {
            return Ok(Reply::Null);
        }
        has_wrapped |= page.next.is_none();
        position = page.next.unwrap_or(0);
    }
}

pub(super) fn memory_usage(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = measured_key(words)?;
    Ok(batch.get(key).map_or(Reply::Null, |item| count(key.len() + item.value.len() + OVERHEAD_BYTES)))
}
