//! `Commands`: the commands of Redis that repeat a change, or make a value. The manual lists them,
//! so a new one breaks consumers.

use crate::double::with_text;
use crate::value::record::{Record, Records, score, split_deadline};
use crate::value::stream::{Facts, Subject};
use crate::value::{Kind, Value};
use kv_protocol::command::edit::Edit;
use kv_protocol::command::resp;
use kv_protocol::decimal::digits;
use kv_protocol::slots::Slots;

/// Stands for commands that the log does not have. No client gets it.
pub const UNKNOWN: &[u8] = b"*1\r\n$7\r\nUNKNOWN\r\n";

/// `XDEL` with this ID marks a consumer group, which no command copies. No entry has this ID, so
/// the command changes nothing. The node of the reader removes it, or refuses the call.
pub const GROUP_MARK: &[u8] = b"0-0";

/// A command takes no further element from this number of words on.
const MAX_WORDS: usize = 1024;

/// The records of a collection that are decoded at a time.
const STEP_RECORDS: usize = 128;

/// See the module's documentation.
#[derive(Default)]
pub struct Commands {
    bytes: Vec<u8>,
    /// The command that takes further elements: its name, its words, and their number.
    name: &'static str,
    open: Vec<u8>,
    words: usize,
}

/// A number as a word.
pub fn text(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

impl Commands {
    pub fn as_bytes(&mut self) -> &[u8] {
        self.close();
        &self.bytes
    }

    pub fn clear(&mut self) {
        self.close();
        self.bytes.clear();
    }

    pub(super) fn extend(&mut self, commands: &[u8]) {
        self.close();
        self.bytes.extend_from_slice(commands);
    }

    pub fn put(&mut self, words: &[&[u8]]) {
        self.close();
        resp::put(&mut self.bytes, words);
    }

    /// Adds an element to the last command if that has this name, and else begins a command. All
    /// commands are about one key.
    pub fn add(&mut self, name: &'static str, key: &[u8], element: &[&[u8]]) {
        if self.name != name || self.words >= MAX_WORDS {
            self.close();
            self.name = name;
            self.words = 2;
            [name.as_bytes(), key].iter().for_each(|word| resp::put_word(&mut self.open, word));
        }
        self.words += element.len();
        element.iter().for_each(|word| resp::put_word(&mut self.open, word));
    }

    #[inline]
    fn close(&mut self) {
        if !std::mem::take(&mut self.name).is_empty() {
            resp::put_length(&mut self.bytes, b'*', self.words);
            self.bytes.append(&mut self.open);
        }
    }

    pub(super) fn set(&mut self, key: &[u8], value: &[u8], deadline: u64) {
        match deadline {
            0 => self.put(&[b"SET", key, value]),
            _ => self.put(&[b"SET", key, value, b"PXAT", digits(deadline as i64, &mut [0; 20])]),
        }
    }

    pub(super) fn expire(&mut self, key: &[u8], deadline: u64) {
        match deadline {
            0 => self.put(&[b"PERSIST", key]),
            _ => self.put(&[b"PEXPIREAT", key, digits(deadline as i64, &mut [0; 20])]),
        }
    }

    /// Removes the keys of some slots.
    pub fn flush(&mut self, slots: &Slots) {
        if *slots == Slots::all() {
            return self.put(&[b"FLUSHDB"]);
        }
        let ends = slots.ranges().into_iter().flat_map(|range| [text(range.start()), text(range.end())]);
        let words = Vec::from_iter([text("SFLUSH")].into_iter().chain(ends));
        self.put(&Vec::from_iter(words.iter().map(Vec::as_slice)));
    }

    /// Makes a key hold a value with a deadline, from the record `rank` on, until there are about
    /// `bytes`. Returns the rank at which to go on; `None` at the end.
    pub fn value(
        &mut self,
        key: &[u8],
        (value, deadline): (&Value, u64),
        mut rank: usize,
        bytes: usize,
    ) -> Option<usize> {
        let collection = match value {
            Value::Collection(collection) if collection.kind() != Kind::Pieces => collection,
            value => {
                self.set(key, &value.string().unwrap_or_default(), deadline);
                return None;
            }
        };
        if rank == 0 {
            self.put(&[b"DEL", key]);
        }
        while rank < collection.len() {
            // The clone frees the records that it decodes.
            for record in collection.clone().range(rank..collection.len().min(rank + STEP_RECORDS)) {
                self.record(key, collection.kind(), record, 0);
                rank += 1;
                if rank < collection.len() && self.bytes.len() + self.open.len() >= bytes {
                    return Some(rank);
                }
            }
        }
        if deadline != 0 {
            self.expire(key, deadline);
        }
        None
    }

    /// Adds a record at `time`. That of a list becomes its last element.
    fn record(&mut self, key: &[u8], kind: Kind, (field, value): Record<'_>, time: u64) {
        match kind {
            Kind::Hash => match split_deadline(value) {
                (0, value) => self.add("HSET", key, &[field, value]),
                (deadline, _) if deadline <= time => self.add("HDEL", key, &[field]),
                (deadline, value) => {
                    self.add("HSET", key, &[field, value]);
                    self.put(&[b"HPEXPIREAT", key, &text(deadline), b"FIELDS", b"1", field]);
                }
            },
            Kind::List => self.add("RPUSH", key, &[field]),
            Kind::Set => self.add("SADD", key, &[field]),
            Kind::SortedSet => with_text(score(value), |score| self.add("ZADD", key, &[score, field])),
            Kind::Stream => {
                if let Some(Subject::Entry(id)) = Subject::of(field) {
                    let id = text(id);
                    let pairs = Records(value).flat_map(<[&[u8]; 2]>::from);
                    self.put(&Vec::from_iter([b"XADD", key, &id].into_iter().chain(pairs)));
                } else if let Some(facts) = Facts::of((field, value)) {
                    // No other command makes a stream without an entry.
                    self.put(&[b"XGROUP", b"CREATE", key, b"", b"0", b"MKSTREAM"]);
                    self.put(&[b"XGROUP", b"DESTROY", key, b""]);
                    self.put(&[b"XSETID", key, &text(facts.last)]);
                } else if let Some(Subject::Group(_)) = Subject::of(field) {
                    self.put(&[b"XDEL", key, GROUP_MARK]);
                }
            }
            Kind::Pieces => self.extend(UNKNOWN),
        }
    }

    /// Repeats the edits of a collection at `time`. `length` is that of its `Detail::Length`.
    pub(super) fn edits(&mut self, key: &[u8], kind: Kind, edits: &[u8], length: Option<usize>, time: u64) {
        if kind == Kind::List {
            return self.list_edits(key, edits, length.unwrap_or(0));
        }
        // The commands for the entries of a stream also update its facts.
        let mut has_entries = length.is_some();
        let (mut facts, mut added) = (None, None);
        let mut has_groups = false;
        for edit in Edit::joined(edits) {
            if let (Kind::Stream, Edit::Put { field, .. } | Edit::Delete { field }) = (kind, &edit)
                && let Some(subject) = Subject::of(field)
            {
                let Subject::Entry(id) = subject else {
                    has_groups = true;
                    continue;
                };
                has_entries = true;
                added = added.max(matches!(edit, Edit::Put { .. }).then_some(id));
            }
            match (kind, edit) {
                (Kind::Stream, Edit::Put { field, value }) if Facts::of((field, value)).is_some() => {
                    facts = Some((field, value));
                }
                (_, Edit::Put { field, value }) => self.record(key, kind, (field, value), time),
                (Kind::Hash, Edit::Delete { field }) => self.add("HDEL", key, &[field]),
                (Kind::Set, Edit::Delete { field }) => self.add("SREM", key, &[field]),
                (Kind::SortedSet, Edit::Delete { field }) => self.add("ZREM", key, &[field]),
                (Kind::SortedSet, Edit::Remove { ranks }) => {
                    self.put(&[b"ZREMRANGEBYRANK", key, &text(ranks.start), &text(ranks.end - 1)]);
                }
                (Kind::Stream, Edit::Delete { field }) => {
                    if let Some(Subject::Entry(id)) = Subject::of(field) {
                        self.add("XDEL", key, &[&text(id)]);
                    }
                }
                (Kind::Stream, Edit::Remove { .. }) => {}
                _ => self.extend(UNKNOWN),
            }
        }
        if let Some(length) = length {
            self.put(&[b"XTRIM", key, b"MAXLEN", &text(length)]);
        }
        let is_ahead = |facts| Facts::of(facts).zip(added).is_some_and(|(facts, id)| facts.last > id);
        if let Some(facts) = facts.filter(|facts| !has_entries || is_ahead(*facts)) {
            self.record(key, kind, facts, time);
        }
        if has_groups {
            self.put(&[b"XDEL", key, GROUP_MARK]);
        }
    }

    /// Repeats the edits of a list that has `final_length` after them.
    fn list_edits(&mut self, key: &[u8], edits: &[u8], final_length: usize) {
        let growth = |edit: &Edit<'_>| match edit {
            Edit::Remove { ranks } => -ranks.len().cast_signed(),
            _ => 1,
        };
        let mut length = final_length.wrapping_sub_signed(Edit::joined(edits).map(|it| growth(&it)).sum());
        let mut edits = Edit::joined(edits).peekable();
        while let Some(edit) = edits.next() {
            let replaces = |next: &Edit<'_>| matches!((&edit, next), (Edit::Remove { ranks }, Edit::Insert { rank, .. }) if *ranks == (*rank..rank + 1));
            if let Some(Edit::Insert { rank, element }) = edits.next_if(replaces) {
                self.put(&[b"LSET", key, &text(rank), element]);
                continue;
            }
            match &edit {
                Edit::Insert { rank, element } if *rank >= length => self.add("RPUSH", key, &[element]),
                Edit::Insert { rank: 0, element } => self.add("LPUSH", key, &[element]),
                Edit::Remove { ranks } if ranks.start == 0 => self.put(&[b"LPOP", key, &text(ranks.len())]),
                Edit::Remove { ranks } if ranks.end == length => {
                    self.put(&[b"RPOP", key, &text(ranks.len())])
                }
                _ => self.extend(UNKNOWN),
            }
            length = length.wrapping_add_signed(growth(&edit));
        }
    }
}
