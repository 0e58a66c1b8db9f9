//! Reads changes from this node's log, and finds the place of a time in it.

use kv_protocol::command::effect;
use kv_protocol::slots::SlotEpoch;
use kv_values::feed::{EntryReader, Listing, Selection};
use raft_core::core::{Entry, EntryKind, Index};

use crate::group::{Group, LogPoint};

/// A listing ends with the revision in which it reaches these bytes.
pub(super) const LISTING_BYTES: usize = 256 << 10;

/// A scan ends with the entry in which it has passed these bytes.
const SCANNED_BYTES: usize = 1 << 20;

/// Why this node returns no changes.
#[derive(Debug)]
pub(super) enum Missing {
    /// It does not have them. Another node may.
    Here,
    /// It has no wanted change before this entry, and lacks the entry. Another node may have it.
    From(Index),
    /// No node has them. The text says why.
    Everywhere(&'static str),
    /// It cannot answer now.
    Now(String),
}

impl<T: ToString> From<T> for Missing {
    fn from(reason: T) -> Missing {
        Missing::Now(reason.to_string())
    }
}

#[derive(Default)]
pub(super) struct Scanned {
    pub(super) listing: Listing,
    pub(super) reached: LogPoint,
    pub(super) has_more: bool,
    /// The next entry changes the slots of the shard: to these, with the place after it.
    pub(super) epoch: Option<(SlotEpoch, LogPoint)>,
    pub(super) commands: usize,
}

/// Checks that this node's log has the history that `point` names.
pub(super) fn check(group: &Group, point: LogPoint) -> Result<(), Missing> {
    const OTHER: Missing = Missing::Everywhere("the cluster has lost writes that this cursor has passed");
    if point.next > group.replica().applied_index() + 1 {
        return Err(OTHER);
    } else if point.name == 0 {
        return Ok(());
    }
    let entries = group.entries_from(point.next - 1)?.ok_or(Missing::Here)?;
    if entries.first().is_some_and(|entry| LogPoint::after(entry) == point) { Ok(()) } else { Err(OTHER) }
}

/// Returns the changes from a place on, up to the revision that reaches `count`.
pub(super) fn scan(
    group: &Group,
    from: LogPoint,
    selection: Selection<'_>,
    count: usize,
) -> Result<Scanned, Missing> {
    let changes = group.store.changes();
    let end = group.replica().applied_index() + 1;
    let mut reader = EntryReader::new(selection);
    let mut scanned = Scanned { reached: from, ..Scanned::default() };
    let mut next = from.next;
    let mut bytes = 0;
    let mut missing = None;
    while next < end && !scanned.has_more {
        let Some(entries) = group.entries_from(next)? else {
            missing = Some(Missing::From(next));
            break;
        };
        let mut last = None;
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Command) {
            let listing = &reader.listing;
            scanned.has_more =
                listing.len() >= count || listing.as_bytes().len() >= LISTING_BYTES || bytes >= SCANNED_BYTES;
            if scanned.has_more {
                break;
            }
            let _permit = (entry.data.len() > LISTING_BYTES).then(|| changes.large_parts.acquire());
            match reader.add(entry.id.index, &entry.data) {
                Ok(None) => {
                    last = Some(entry);
                    bytes += entry.data.len();
                    scanned.commands += 1;
                    continue;
                }
                Ok(Some(epoch)) => scanned.epoch = Some((epoch, LogPoint::after(entry))),
                Err(reason) => missing = Some(Missing::Everywhere(reason)),
            }
            scanned.has_more = true;
            break;
        }
        scanned.reached = last.map_or(scanned.reached, LogPoint::after);
        next += entries.len() as u64;
    }
    scanned.has_more |= missing.is_some();
    match missing {
        // The changes before it come first.
        Some(missing) if scanned.commands == 0 => Err(missing),
        _ => Ok(Scanned { listing: reader.listing, ..scanned }),
    }
}

/// Whether an entry has details, and a time from `time` on.
pub(super) fn is_since(entry: &Entry, time: u64) -> bool {
    matches!(effect::read_entry(&entry.data), Ok(Some((own, effects))) if effects.is_detailed && own.unwrap_or(0) >= time)
}

/// Returns the first entry before `end` from which on this node has the changes since `time`.
pub(super) fn search(group: &Group, time: u64, mut end: Index) -> Result<Index, Missing> {
    let mut first = group.replica().history().first.clamp(1, end);
    while first < end {
        let middle = first.midpoint(end);
        let mut next = middle;
        let is_late = loop {
            let Some(entries) = group.entries_from(next)? else { break false };
            match entries.iter().find(|entry| entry.kind == EntryKind::Command) {
                Some(command) => break is_since(command, time),
                None if entries.is_empty() => break true,
                None => next += entries.len() as u64,
            }
        };
        if is_late { end = middle } else { first = middle + 1 }
    }
    Ok(first)
}
