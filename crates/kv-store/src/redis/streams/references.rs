//! The commands that remove or release entries with regard to the groups that refer to them:
//! `XDELEX`, `XACKDEL`, `XNACK`, and trimming with `DELREF` or `ACKED`.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use kv_values::value::Kind;
use kv_values::value::stream::{Id, Pending, Stream};

use super::groups::group;
use super::{edit, id, save_deletion};
use crate::keyspace::write_batch::CHANGE_WORK;
use crate::redis::collections::{Opened, at_least, change, open, remove_ranks, within};
use crate::redis::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count};

/// The replies for one entry.
const NOT_FOUND: Reply = Reply::Integer(-1);
const DELETED: Reply = Reply::Integer(1);
const STILL_NEEDED: Reply = Reply::Integer(2);

/// What becomes of the pending entries of groups when an entry is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum References {
    /// `KEEPREF`
    Kept,
    /// `DELREF`
    Deleted,
    /// `ACKED`: it is removed only if all groups have read and acknowledged it.
    Acknowledged,
}

impl References {
    pub(super) fn of(word: &[u8]) -> Option<References> {
        let all = [
            ("keepref", References::Kept),
            ("delref", References::Deleted),
            ("acked", References::Acknowledged),
        ];
        all.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, own)| own)
    }

    /// Deals with the references to an entry. Returns whether it may be removed.
    fn settle(self, batch: &WriteBatch<'_>, opened: &mut Opened<'_>, id: Id) -> bool {
        match self {
            References::Kept => true,
            References::Acknowledged => !is_needed(batch, Stream(opened), id),
            References::Deleted => {
                release_all(batch, opened, id, id);
                true
            }
        }
    }
}

fn is_needed(batch: &WriteBatch<'_>, stream: Stream<'_>, id: Id) -> bool {
    let mut groups = stream.groups().take_while(|_| change(batch));
    groups.any(|(name, group)| group.last_delivered < id || stream.pending(name, id).is_some())
}

/// Removes the pending entries of all groups from `first` to `last`.
fn release_all(batch: &WriteBatch<'_>, opened: &mut Opened<'_>, first: Id, last: Id) {
    let groups = Stream(opened).groups().take_while(|_| change(batch));
    let groups: Vec<_> = groups.map(|(name, _)| name.to_vec()).collect();
    for group in groups.iter().take_while(|_| change(batch)) {
        let ranks = Stream(opened).pending_ranks(group, None, first, last);
        let mut consumers = BTreeSet::new();
        for consumer in Stream(opened).owners(ranks.clone()) {
            batch.count_work(CHANGE_WORK);
            if !consumers.contains(consumer) {
                consumers.insert(consumer.to_vec());
            }
        }
        remove_ranks(batch, opened, ranks);
        for consumer in consumers.iter().take_while(|_| change(batch)) {
            let ranks = Stream(opened).pending_ranks(group, Some(consumer), first, last);
            remove_ranks(batch, opened, ranks);
        }
    }
}

/// Does so for the first `count` entries of a stream.
pub(super) fn release_first(batch: &WriteBatch<'_>, opened: &mut Opened<'_>, count: usize) {
    let stream = Stream(opened);
    let end = stream.ranks(Id::ZERO, Id::MAX).start + count;
    let last = (count > 0).then(|| stream.ids(end - 1..end).next()).flatten();
    if let Some(last) = last {
        let first = stream.first();
        release_all(batch, opened, first, last);
    }
}

/// Removes the first `most` entries that no group needs, and that are before `end`. Counts them.
pub(super) fn trim_acknowledged(
    batch: &WriteBatch<'_>,
    opened: &mut Opened<'_>,
    most: usize,
    end: Option<Id>,
) -> usize {
    let before = opened.collection.clone();
    let stream = Stream(&before);
    let delivered =
        stream.groups().take_while(|_| change(batch)).map(|(_, group)| group.last_delivered).min();
    let mut left = stream.ranks(Id::ZERO, delivered.unwrap_or(Id::MAX));
    if let Some(end) = end {
        left.end = left.end.min(stream.ranks(end, Id::MAX).start);
    }
    let mut pending = PendingIds::of(batch, stream);
    // The ranks are those before the first removal.
    let mut removed = 0;
    while removed < most
        && change(batch)
        && let Some(id) = Stream(&before.clone()).ids(left.clone()).next()
    {
        let needed = pending.first_from(batch, id).map_or(left.end, |id| stream.ranks(id, Id::MAX).start);
        let count = (needed.min(left.end) - left.start).min(most - removed);
        let start = left.start - removed;
        remove_ranks(batch, opened, start..start + count);
        removed += count;
        left.start += count.max(1);
    }
    removed
}

/// The pending IDs of all groups, in ascending order. A walk passes each of them at most once.
struct PendingIds<'a> {
    stream: Stream<'a>,
    /// For each group, a lower bound of its next ID. A bound other than zero is pending there.
    next: BinaryHeap<Reverse<(Id, &'a [u8])>>,
}

impl<'a> PendingIds<'a> {
    fn of(batch: &WriteBatch<'_>, stream: Stream<'a>) -> PendingIds<'a> {
        let groups = stream.groups().take_while(|_| change(batch));
        PendingIds { stream, next: groups.map(|(name, _)| Reverse((Id::ZERO, name))).collect() }
    }

    /// Returns the first pending ID from `from` on, which is that of an entry and never falls.
    fn first_from(&mut self, batch: &WriteBatch<'_>, from: Id) -> Option<Id> {
        while let Some(&Reverse((id, group))) = self.next.peek() {
            if id >= from || !change(batch) {
                return Some(id.max(from));
            }
            self.next.pop();
            let next = self.stream.ids(self.stream.pending_ranks(group, None, from, Id::MAX)).next();
            self.next.extend(next.map(|next| Reverse((next, group))));
        }
        None
    }
}

/// Reads `[KEEPREF|DELREF|ACKED] IDS numids id...` from `index` on, in any order.
fn arguments(words: Words<'_>, index: usize) -> Result<(References, Vec<Id>)> {
    let mut references = None;
    let mut ids = None;
    let mut options = Options::new(words, index);
    while let Some(option) = options.next() {
        match References::of(option.as_str().as_bytes()) {
            Some(own) if references.is_none() => references = Some(own),
            None if option.as_str() == "ids" => {
                let count =
                    at_least(words.get(options.value()?), 1, "ERR Number of IDs must be a positive integer")?;
                ids = Some(
                    options
                        .values(count)
                        .ok_or("ERR The `numids` parameter must match the number of arguments")?,
                );
            }
            _ => return Err(SYNTAX),
        }
    }
    let ids = ids.ok_or("ERR IDS option is required")?.iter().map(|word| id(word, 0));
    Ok((references.unwrap_or(References::Kept), ids.collect::<Result<_>>()?))
}

/// `XDELEX`.
pub(super) fn delete(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    delete_each(batch, words, None)
}

/// `XACKDEL`.
pub(super) fn ack_and_delete(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    delete_each(batch, words, Some(words.get(2)))
}

/// With a `group`, only the entries that are pending there count, and they are acknowledged first.
fn delete_each(batch: &mut WriteBatch<'_>, words: Words<'_>, group: Option<&[u8]>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    let (references, ids) = arguments(words, 2 + usize::from(group.is_some()))?;
    let mut last = None;
    let mut replies = Vec::with_capacity(ids.len());
    for id in ids.into_iter().take_while(|_| change(batch)) {
        let is_meant = group.is_none_or(|group| edit(&mut opened).release(group, id));
        let is_free = is_meant && references.settle(batch, &mut opened, id);
        let is_deleted = is_free && edit(&mut opened).delete(id);
        last = last.max(is_deleted.then_some(id));
        replies.push(match (is_meant, is_free) {
            (true, false) => STILL_NEEDED,
            (true, true) if is_deleted || group.is_some() => DELETED,
            _ => NOT_FOUND,
        });
    }
    save_deletion(batch, opened, last).map(|()| Reply::Array(replies))
}

/// `XNACK`.
pub(super) fn release(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    group(&opened, words)?;
    let deliveries: fn(u64) -> u64 = match &words.get(3).to_ascii_lowercase()[..] {
        b"silent" => |before| before.saturating_sub(1),
        b"fail" => |before| before,
        b"fatal" => |_| i64::MAX as u64,
        _ => return Err("ERR mode must be SILENT, FAIL, or FATAL".into()),
    };
    let mut ids: &[&[u8]] = &[];
    let mut given = None;
    let mut forces = false;
    let mut options = Options::new(words, 4);
    while let Some(option) = options.next() {
        match (option.as_str(), options.left()) {
            ("ids", 1..) => {
                let count =
                    at_least(words.get(options.value()?), 1, "ERR numids must be a positive integer")?;
                ids = options.values(count).ok_or("ERR number of IDs doesn't match numids")?;
            }
            ("retrycount", 1..) => {
                let count = u64::try_from(words.integer(options.value()?)?);
                given = Some(count.map_err(|_| "ERR Invalid RETRYCOUNT value, must be >= 0")?);
            }
            ("force", _) => forces = true,
            (_, left) => {
                return Err(format!(
                    "ERR Unrecognized XNACK option '{:.128}'",
                    words.text(words.len() - left - 1)
                )
                .into());
            }
        }
    }
    let ids = ids.iter().map(|word| id(word, 0)).collect::<Result<Vec<Id>>>()?;
    if ids.is_empty() {
        return Err(SYNTAX);
    }
    let mut released = 0;
    for id in ids {
        if !within(batch, opened.edits.len(), 0) {
            break;
        }
        let stream = Stream(&opened);
        let forced = || (forces && stream.has_entry(id)).then_some(0);
        if let Some(before) = stream.pending(words.get(2), id).map(|it| it.deliveries).or_else(forced) {
            edit(&mut opened).assign(
                words.get(2),
                id,
                &Pending::released(given.unwrap_or(deliveries(before))),
            );
            released += 1;
        }
    }
    opened.save(batch, &[]).map(|()| count(released))
}
