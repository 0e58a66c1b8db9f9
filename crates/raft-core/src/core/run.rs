//! `Run`: consecutive entries in one buffer. The log, its files and the state machine pass runs, so
//! an entry has neither an allocation nor a count of references of its own.
//!
//! ```text
//!   buffer   payload | payload | payload | payload
//!   ends             ▲         ▲         ▲         ▲
//! ```
//!
//! A run has up to 256 short entries, and a payload of up to 512 bytes is copied once more for it.
//! Messages and the public `Effect` list single entries.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::types::{Entry, EntryId, EntryKind, Index};

/// A longer payload is a run of its own, and is not copied.
const SHORT_BYTES: usize = 512;

/// See [`Run::pack`].
const SHARED_FACTOR: usize = 8;

/// Most entries of a run. Its buffer is freed only with the last of them.
const MAX_ENTRIES: usize = 256;

/// The unused memory of a run is at most its payloads divided by this.
const SLACK_DIVISOR: usize = 32;

/// Consecutive entries of one term and one kind, at least one. A clone shares their memory.
///
/// ```
/// use raft_core::core::{EntryId, Packer};
///
/// let mut packer = Packer::default();
/// packer.push(b"one");
/// packer.push(b"two");
/// let runs = packer.take(EntryId { term: 1, index: 7 });
/// assert_eq!(runs[0].last().index, 8);
/// assert!(runs[0].payloads().eq([b"one", b"two"]));
/// ```
#[derive(Clone, Debug)]
pub struct Run {
    first: EntryId,
    kind: EntryKind,
    buffer: Bytes,
    ends: Ends,
    /// The payloads of `buffer` that belong to the run.
    own: Range<u32>,
}

/// Where each payload of a buffer ends.
#[derive(Clone, Debug)]
enum Ends {
    One(usize),
    Many(Arc<[usize]>),
}

/// Copies commands into runs.
#[derive(Debug, Default)]
pub struct Packer {
    runs: Vec<Run>,
    /// The next run, in memory that is used again.
    buffer: Vec<u8>,
    ends: Vec<usize>,
    len: usize,
}

impl From<Entry> for Run {
    fn from(Entry { id, kind, data }: Entry) -> Run {
        Run { first: id, kind, ends: Ends::One(data.len()), buffer: data, own: 0..1 }
    }
}

#[expect(clippy::len_without_is_empty, reason = "no run is empty")]
impl Run {
    /// Packs entries into runs. Their payloads may be parts of one frame, which a single one would
    /// keep in memory. So only those are shared that are much longer than all short ones.
    pub(crate) fn pack(entries: &[Entry]) -> Vec<Run> {
        let joins = |one: &Entry, next: &Entry| {
            (one.id.term, one.id.index.wrapping_add(1), one.kind) == (next.id.term, next.id.index, next.kind)
                && one.data.len().max(next.data.len()) <= SHORT_BYTES
        };
        let lengths = entries.iter().map(|entry| entry.data.len());
        let short_bytes: usize = lengths.filter(|length| *length <= SHORT_BYTES).sum();
        let pack = |entries: &[Entry]| match entries {
            [only] if only.data.len() >= SHARED_FACTOR * short_bytes => Run::from(only.clone()),
            [only] => Run::from(Entry { data: Bytes::copy_from_slice(&only.data), ..*only }),
            _ => {
                let mut buffer = Vec::with_capacity(entries.iter().map(|entry| entry.data.len()).sum());
                let ends = entries.iter().map(|entry| {
                    buffer.extend_from_slice(&entry.data);
                    buffer.len()
                });
                let ends = Ends::Many(ends.collect());
                let Entry { id: first, kind, .. } = entries[0];
                Run { first, kind, buffer: buffer.into(), ends, own: 0..entries.len() as u32 }
            }
        };
        entries.chunk_by(joins).flat_map(|similar| similar.chunks(MAX_ENTRIES)).map(pack).collect()
    }

    /// The inverse of [`Run::pack`]. The entries share the memory of the runs.
    pub(crate) fn unpack(runs: &[Run]) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(runs.iter().map(Run::len).sum());
        runs.iter().for_each(|run| entries.extend(run.shared_entries()));
        entries
    }

    /// The run's first entry.
    #[inline]
    pub fn first(&self) -> EntryId {
        self.first
    }

    /// The run's last entry.
    #[inline]
    pub fn last(&self) -> EntryId {
        EntryId { index: self.first.index + self.len() as Index - 1, ..self.first }
    }

    /// The kind of its entries.
    pub fn kind(&self) -> EntryKind {
        self.kind
    }

    /// The number of its entries.
    #[inline]
    pub fn len(&self) -> usize {
        (self.own.end - self.own.start) as usize
    }

    /// The memory in which the payloads lie, for [`Bytes::slice_ref`]. A slice keeps all of it.
    #[inline]
    pub fn buffer(&self) -> &Bytes {
        &self.buffer
    }

    /// Returns the payload of each entry.
    #[inline]
    pub fn payloads(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        self.payloads_at(0..self.len())
    }

    /// Returns the payloads of the entries at `positions`, which count from 0.
    ///
    /// # Panics
    /// If it has no such entries.
    #[inline]
    pub fn payloads_at(&self, positions: Range<usize>) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        let buffer = &self.buffer[..];
        self.spans(positions).map(move |span| &buffer[span])
    }

    /// Returns the payload of the entry at a position, from 0.
    ///
    /// # Panics
    /// If it has no such entry.
    #[inline]
    pub fn payload(&self, position: usize) -> &[u8] {
        &self.buffer[self.span(position..position + 1)]
    }

    /// Returns copies of its entries. Each holds only its own payload, so it may be kept.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = Entry> {
        self.shared_entries().map(|entry| Entry { data: Bytes::copy_from_slice(&entry.data), ..entry })
    }

    fn shared_entries(&self) -> impl ExactSizeIterator<Item = Entry> {
        self.spans(0..self.len()).enumerate().map(|(position, span)| Entry {
            id: EntryId { index: self.first.index + position as Index, ..self.first },
            kind: self.kind,
            data: self.buffer.slice(span),
        })
    }

    /// The bytes of its payloads.
    #[cfg(feature = "replica")]
    pub(crate) fn payload_bytes(&self) -> usize {
        self.span(0..self.len()).len()
    }

    /// The sum of [`Entry::size`].
    pub(crate) fn size(&self) -> u64 {
        self.size_from(0)
    }

    /// The sum of [`Entry::size`] for the entries from `position` on.
    pub(super) fn size_from(&self, position: usize) -> u64 {
        let positions = position..self.len();
        (positions.len() * Entry::OVERHEAD + self.span(positions).len()) as u64
    }

    /// Drops the entries before `first` and after `last`. At least one must stay.
    pub(crate) fn narrow(&mut self, first: Index, last: Index) {
        let before = first.saturating_sub(self.first.index);
        let after = self.last().index.saturating_sub(last);
        assert!(before + after < self.len() as Index, "{first}..={last} of the run at {:?}", self.first);
        self.first.index += before;
        self.own = self.own.start + before as u32..self.own.end - after as u32;
    }

    /// Frees its memory. It must not be read any more.
    pub(super) fn free(&mut self) {
        self.buffer = Bytes::new();
        self.ends = Ends::One(0);
    }

    /// Where some of its payloads are in the buffer.
    #[inline]
    fn span(&self, positions: Range<usize>) -> Range<usize> {
        let (start, ends) = self.bounds(positions);
        start..ends.last().map_or(start, |end| *end)
    }

    #[inline]
    fn spans(&self, positions: Range<usize>) -> impl ExactSizeIterator<Item = Range<usize>> + Clone {
        let (mut start, ends) = self.bounds(positions);
        ends.iter().map(move |end| std::mem::replace(&mut start, *end)..*end)
    }

    /// Where the first of some payloads begins, and where each ends.
    #[inline]
    fn bounds(&self, positions: Range<usize>) -> (usize, &[usize]) {
        let all = match &self.ends {
            Ends::One(end) => std::slice::from_ref(end),
            Ends::Many(ends) => ends,
        };
        let own = &all[..self.own.end as usize];
        let (before, rest) = own.split_at(self.own.start as usize + positions.start);
        (before.last().map_or(0, |end| *end), &rest[..positions.len()])
    }
}

impl Packer {
    /// The commands since the last [`Packer::take`].
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a copy of a command.
    #[inline]
    pub fn push(&mut self, command: &[u8]) {
        self.len += 1;
        if command.len() > SHORT_BYTES {
            return self.push_long(command);
        }
        self.buffer.extend_from_slice(command);
        self.ends.push(self.buffer.len());
        if self.ends.len() == MAX_ENTRIES {
            self.end_run();
        }
    }

    /// Returns the commands as the entries from `first` on, and is empty then.
    pub fn take(&mut self, first: EntryId) -> Vec<Run> {
        self.end_run();
        let mut next = first;
        for run in &mut self.runs {
            run.first = next;
            next.index += run.len() as Index;
        }
        self.len = 0;
        std::mem::take(&mut self.runs)
    }

    #[inline(never)]
    fn push_long(&mut self, command: &[u8]) {
        self.end_run();
        self.runs.push(Packer::run_of(Bytes::copy_from_slice(command)));
    }

    #[inline(never)]
    fn end_run(&mut self) {
        if self.ends.is_empty() {
            return;
        }
        let mut run = Packer::run_of(self.take_payloads());
        if self.ends.len() > 1 {
            run.own.end = self.ends.len() as u32;
            run.ends = Ends::Many(self.ends[..].into());
        }
        self.runs.push(run);
        self.ends.clear();
    }

    /// Returns the payloads with little or no unused memory, because the log keeps them.
    fn take_payloads(&mut self) -> Bytes {
        let length = self.buffer.len();
        if self.ends.len() < MAX_ENTRIES {
            return Bytes::copy_from_slice(self.buffer.drain(..).as_slice());
        }
        // The next full run is likely to be as long as this one, and then needs no copy.
        let slack = length / SLACK_DIVISOR;
        let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(length + slack / 2));
        if full.capacity() <= length + slack { full.into() } else { Bytes::copy_from_slice(&full) }
    }

    fn run_of(data: Bytes) -> Run {
        Entry { id: EntryId::default(), kind: EntryKind::Command, data }.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Short and empty payloads, and some long ones after entry 600.
    fn entries() -> Vec<Entry> {
        let length = |index| if index > 600 && index % 7 < 2 { SHORT_BYTES + 1 } else { index % 5 * 128 };
        let entry = |index: usize| Entry {
            id: EntryId { term: 3, index: index as Index },
            kind: EntryKind::Command,
            data: vec![index as u8; length(index)].into(),
        };
        (1..=700).map(entry).collect()
    }

    #[test]
    fn runs_have_the_entries_that_they_were_made_of() {
        let mut entries = entries();
        let mut packer = Packer::default();
        for _ in 0..2 {
            entries.iter().for_each(|entry| packer.push(&entry.data));
            assert_eq!(packer.len(), entries.len());
            assert_eq!(Run::unpack(&packer.take(entries[0].id)), entries);
        }
        entries[10].kind = EntryKind::Noop;
        entries[20].id.term += 1;
        entries.remove(30);
        let runs = Run::pack(&entries);
        assert_eq!(Run::unpack(&runs), entries);
        assert_eq!(runs.iter().map(Run::len).max(), Some(MAX_ENTRIES));
    }

    #[test]
    fn a_full_run_is_copied_unless_it_fills_the_buffer() {
        let mut packer = Packer::default();
        for (length, is_copied) in
            [(90, false), (90, false), (91, false), (30, true), (30, false), (100, true)]
        {
            let command = vec![length as u8; length];
            (1..MAX_ENTRIES).for_each(|_| packer.push(&command));
            let address = packer.buffer.as_ptr();
            packer.push(&command);
            let run = packer.take(EntryId::default()).remove(0);
            assert!(run.payloads().eq([&command[..]; MAX_ENTRIES]));
            assert_eq!(run.buffer.as_ptr() != address, is_copied, "{length}");
            let kept = Vec::from(run.buffer);
            assert!(kept.capacity() <= kept.len() + kept.len() / SLACK_DIVISOR, "{length}");
        }
    }

    #[test]
    fn runs_keep_a_frame_only_if_they_need_most_of_it() {
        for (long, is_kept) in [(100, false), (600, false), (100_000, true)] {
            let frame = Bytes::from(vec![0; 1000 + long]);
            let parts = frame[..1000].chunks(100).chain([&frame[1000..]]);
            let entry = |(index, part)| Entry {
                id: EntryId { term: 1 + index / 10, index },
                kind: EntryKind::Command,
                data: frame.slice_ref(part),
            };
            let runs = Run::pack(&Vec::from_iter((0..).zip(parts).map(entry)));
            assert_eq!((runs.len(), !frame.is_unique()), (2, is_kept), "{long}");
        }
    }

    #[test]
    fn a_narrowed_run_has_the_sizes_of_its_own_entries() {
        let entries = entries();
        for (first, last) in [(0, 9), (1, 1), (4, 200), (256, 999)] {
            let mut run = Run::pack(&entries).remove(0);
            run.narrow(first, last);
            let own = &entries[first.max(1) as usize - 1..last.min(256) as usize];
            assert!(run.entries().eq(own.iter().cloned()));
            assert_eq!(run.size(), own.iter().map(|entry| entry.size() as u64).sum());
            assert_eq!(run.size_from(run.len()), 0);
        }
    }
}
