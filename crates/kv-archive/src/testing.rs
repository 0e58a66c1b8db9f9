//! Made-up log entries, for the tests of the archive and of backups from a log.
#![allow(clippy::unwrap_used, reason = "only tests run this")]

use kv_protocol::command::effect::{Effect, put_header};
use kv_protocol::command::program::set_back;
use kv_protocol::command::reserved::{RESERVED_DATABASE, SOURCE};
use raft_core::core::{Entry, EntryId, EntryKind, Index};

/// Makes entries from the index `first` on. Each word is an effect, and may have a time in seconds:
/// `set@100 flush back@50 follow detach`. Any other word than these sets a key of its name.
pub fn entries(first: Index, words: &str) -> Vec<Entry> {
    let entry = |(index, word): (Index, &str)| {
        let (what, seconds) =
            word.split_once('@').map_or((word, None), |(what, time)| (what, time.parse().ok()));
        let time_ms = seconds.map(|seconds: u64| seconds * 1000);
        let effect = match what {
            "flush" => Effect::Flush { database: 0 },
            "follow" => {
                Effect::Set { database: RESERVED_DATABASE, key: SOURCE, value: &b"{}"[..], deadline: 0 }
            }
            "detach" => Effect::Remove { database: RESERVED_DATABASE, key: SOURCE },
            key => Effect::Set { database: 0, key: key.as_bytes(), value: &b"1"[..], deadline: 0 },
        };
        let mut data = Vec::new();
        put_header(&mut data, time_ms);
        effect.put(&mut data);
        let data = if what == "back" { set_back(time_ms.unwrap(), false) } else { data.into() };
        Entry { id: EntryId { term: 1, index }, kind: EntryKind::Command, data }
    };
    (first..).zip(words.split_whitespace()).map(entry).collect()
}
