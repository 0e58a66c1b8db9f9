//! Checkpoints: how far the streams of a blocked `XREAD` had come when a leader last saw it.
//!
//! A leader that knows the reader serves it before the next write. But after a failover, a move or
//! a lost reply, no leader knows the reader for a moment, and an entry may be added and removed
//! meanwhile. So the node sends the checkpoints back with the command for the leader to compare.
//!
//! ```text
//!   XREAD CHECKPOINTS bytes BLOCK 0 STREAMS ...
//!   bytes: shard, last move, index, and for each stream: entries added, last ID (two numbers)
//! ```

use bytes::Bytes;
use kv_values::value::stream::{Facts, Id, Stream};

use super::reads::Request;
use super::stream;
use crate::keyspace::departed::Verdict;
use crate::keyspace::write_batch::watch::Position;
use crate::redis::{Words, WriteBatch};

/// Only nodes send this option. A client's command with it has a syntax error, and never blocks.
const OPTION: &str = "checkpoints";

/// Three numbers of eight bytes: the position, or the checkpoint of one stream.
const RECORD_BYTES: usize = 24;

/// Returns the words of an `XREAD` with the present checkpoints of its streams.
pub fn add(batch: &WriteBatch<'_>, words: &[Bytes]) -> Option<Vec<Bytes>> {
    let borrowed = crate::redis::borrow(words);
    let Position { shard, gained, index } = batch.position();
    let mut numbers = vec![shard, gained, index];
    for key in Request::parse(Words(&borrowed)).ok()?.keys {
        let Facts { added, last, .. } = Stream(&stream(batch, key).ok()?).facts();
        numbers.extend([added, last.milliseconds(), last.sequence()]);
    }
    let bytes = Bytes::from_iter(numbers.into_iter().flat_map(u64::to_be_bytes));
    Some([&words[..1], &[OPTION.into(), bytes], &words[1..]].concat())
}

/// Splits the words of an `XREAD` that has checkpoints into these and the client's words.
pub fn split(words: &[Bytes]) -> Option<(&Bytes, Vec<Bytes>)> {
    let [name, option, checkpoints, rest @ ..] = words else { return None };
    (name.eq_ignore_ascii_case(b"xread") && option == OPTION)
        .then(|| (checkpoints, [std::slice::from_ref(name), rest].concat()))
}

/// Whether a stream of an `XREAD` may have got and lost an entry since `checkpoints`.
pub fn may_miss_entry(batch: &WriteBatch<'_>, words: &[&[u8]], checkpoints: &[u8]) -> bool {
    let mut records = checkpoints.as_chunks::<RECORD_BYTES>().0.iter().map(|record| {
        let numbers = record.as_chunks().0;
        [0, 1, 2].map(|index| u64::from_be_bytes(numbers[index]))
    });
    let (Some([shard, gained, index]), Ok(request)) = (records.next(), Request::parse(Words(words))) else {
        return true;
    };
    let since = Position { shard, gained, index };
    request.keys.iter().zip(records).any(|(key, [added, milliseconds, sequence])| {
        // The command itself fails for a key of another type.
        let Ok(collection) = stream(batch, key) else { return false };
        let stream = Stream(&collection);
        let facts = stream.facts();
        let last = Id::new(milliseconds, sequence);
        let newer = last.next().map_or(0, |first| stream.ranks(first, Id::MAX).len()) as u64;
        let exists = batch.get_from(batch.database(), key).is_some();
        // One entry of the log can replace a stream, and that is no removal. The new stream has
        // other counts, unless the old one had none.
        let is_continued = facts.added == added.saturating_add(newer) && (added > 0 || newer == 0);
        match batch.verdict_of_removals(batch.database(), key, since) {
            // Equal counts prove nothing: they may be those of another stream with this name.
            Verdict::Changed | Verdict::Unknown(_) => true,
            Verdict::Unchanged => exists && !is_continued,
        }
    })
}
