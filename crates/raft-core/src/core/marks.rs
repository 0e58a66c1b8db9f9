//! `Marks` stand for the entries of a log that are only on disk: their terms and their sizes.

use std::collections::VecDeque;

use super::types::{EntryId, Index, Term};

/// The approximate bytes of entries that one mark covers, unless their term ends before.
pub(super) const MARK_BYTES: u64 = 1 << 20;

/// The last of some entries of one term, with the bytes of the log up to its end.
#[derive(Clone, Copy, Debug)]
struct Mark {
    id: EntryId,
    end: u64,
}

/// The entries in `(base, edge]`.
///
/// # Invariants
/// - There is at least one mark. The first is the base, and the last the edge.
/// - Indices ascend. The entries between two marks have the term of the later one.
#[derive(Clone, Debug)]
pub(crate) struct Marks(VecDeque<Mark>);

impl Marks {
    /// No entries, after `base`.
    pub(crate) fn new(base: EntryId) -> Marks {
        Marks(VecDeque::from([Mark { id: base, end: 0 }]))
    }

    /// The entry before the first one.
    pub(crate) fn base(&self) -> EntryId {
        self.0[0].id
    }

    /// The last entry, or the base if there is none.
    pub(crate) fn edge(&self) -> EntryId {
        self.last().id
    }

    /// The bytes of all entries.
    #[cfg(feature = "replica")]
    pub(crate) fn bytes(&self) -> u64 {
        self.last().end - self.0[0].end
    }

    /// Entries that end a run of one term, in order. The edge is the last of them.
    #[cfg(feature = "replica")]
    pub(crate) fn run_ends(&self) -> impl Iterator<Item = EntryId> + '_ {
        self.0.iter().skip(1).map(|mark| mark.id)
    }

    /// The term of the entry at `index`, if that is the base or one of the entries.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        let mark = self.0.get(self.place_of(index))?;
        (index >= self.base().index).then_some(mark.id.term)
    }

    /// The bytes of the log up to the end of the entry at `index`. Between two marks it is an
    /// estimate, which grows with the index.
    pub(super) fn end_of(&self, index: Index) -> u64 {
        if index >= self.edge().index {
            return self.last().end;
        }
        let place = self.place_of(index);
        let Some(before) = place.checked_sub(1).map(|before| self.0[before]) else { return self.0[0].end };
        let after = self.0[place];
        let each = (after.end - before.end) / (after.id.index - before.id.index);
        after.end - each * (after.id.index - index)
    }

    /// Adds the entry after the edge.
    #[cfg(any(test, feature = "replica"))]
    pub(crate) fn push(&mut self, entry: &super::types::Entry) {
        let last = self.last();
        assert_eq!(entry.id.index, last.id.index + 1, "marked entries are contiguous");
        self.push_run(entry.id, last.end + entry.size() as u64);
    }

    /// Adds the entries after the edge up to `id`, which all have its term. `end` are the bytes of
    /// the log up to it.
    pub(super) fn push_run(&mut self, id: EntryId, end: u64) {
        let last = self.last();
        assert!(id.index > last.id.index, "a run up to {id:?} follows {:?}", last.id);
        let before = self.0.len().checked_sub(2).map(|place| self.0[place]);
        if last.id.term == id.term && before.is_some_and(|before| last.end - before.end < MARK_BYTES) {
            self.0.pop_back();
        }
        self.0.push_back(Mark { id, end });
    }

    /// Makes `base` the base. It is the present one, or one of the entries.
    #[cfg(any(test, feature = "replica"))]
    pub(crate) fn drop_to(&mut self, base: EntryId) {
        let end = self.end_of(base.index);
        self.drop_to_end(base, end);
    }

    /// Makes `base` the base, which may be past the edge. `end` are the bytes of the log up to it.
    pub(super) fn drop_to_end(&mut self, base: EntryId, end: u64) {
        self.0.drain(..self.place_of(base.index + 1));
        self.0.push_front(Mark { id: base, end });
    }

    fn last(&self) -> Mark {
        self.0[self.0.len() - 1]
    }

    /// The place of the first mark at or after `index`.
    fn place_of(&self, index: Index) -> usize {
        self.0.partition_point(|mark| mark.id.index < index)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::core::types::{Entry, EntryKind};

    #[test]
    fn few_marks_know_every_term_and_about_every_size() {
        let id = |index| EntryId { term: 1 + index / 700, index };
        let data = Bytes::from(vec![0; 10_000 - 32]);
        let mut marks = Marks::new(id(10));
        (11..=2000).for_each(|index| {
            marks.push(&Entry { id: id(index), kind: EntryKind::Command, data: data.clone() })
        });
        assert!(marks.0.len() < 25, "{} marks", marks.0.len());
        for base in [10, 11, 699, 1500, 2000] {
            marks.drop_to(id(base));
            for index in 0..2010 {
                let is_known = (base..=2000).contains(&index);
                assert_eq!(marks.term_at(index), is_known.then_some(id(index).term), "{index} after {base}");
                assert_eq!(marks.end_of(index), (index.clamp(base, 2000) - 10) * 10_000);
            }
        }
    }
}
