//! The terms of the stored log as runs: the term of each entry, without the entries.

use std::collections::VecDeque;

use crate::core::{EntryId, Index, Marks, Run, Term};

/// Terms by index, from some first index to the last.
///
/// # Invariants
/// Runs ascend in index and in term; `first <= last + 1`.
#[derive(Clone, Debug, Default)]
pub(super) struct TermRuns {
    /// (index the run starts at, its term).
    runs: VecDeque<(Index, Term)>,
    first: Index,
    last: Index,
}

impl TermRuns {
    /// An empty log that continues after `last`.
    pub(super) fn after(last: Index) -> TermRuns {
        TermRuns { runs: VecDeque::new(), first: last + 1, last }
    }

    /// The terms of these entries.
    pub(super) fn of(marks: &Marks) -> TermRuns {
        let mut terms = TermRuns::after(marks.base().index);
        for last in marks.run_ends() {
            terms.append(EntryId { term: last.term, index: terms.last + 1 });
            terms.last = last.index;
        }
        terms
    }

    /// Position of the last entry; `None` if no entry is held.
    pub(super) fn last(&self) -> Option<EntryId> {
        let (_, term) = *self.runs.back()?;
        Some(EntryId { term, index: self.last })
    }

    /// Index of the last entry, held or not.
    pub(super) fn last_index(&self) -> Index {
        self.last
    }

    /// The term at `index`, if that entry is held.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        if index < self.first || index > self.last {
            return None;
        }
        let run = self.runs.partition_point(|&(start, _)| start <= index);
        Some(self.runs[run - 1].1)
    }

    /// Cuts at `id.index` if it is not past the end, then appends `id`.
    pub(super) fn append(&mut self, id: EntryId) {
        assert!(id.index <= self.last + 1, "append of {} after {} leaves a gap", id.index, self.last);
        if id.index <= self.last {
            self.cut(id.index);
        }
        if self.runs.back().is_none_or(|&(_, term)| term != id.term) {
            self.runs.push_back((id.index, id.term));
        }
        self.last = id.index;
    }

    /// As [`TermRuns::append`], for all entries of a run.
    pub(super) fn extend(&mut self, run: &Run) {
        self.append(run.first());
        self.last = run.last().index;
    }

    fn cut(&mut self, from: Index) {
        while self.runs.back().is_some_and(|&(start, _)| start >= from) {
            self.runs.pop_back();
        }
        self.first = self.first.min(from);
        self.last = from - 1;
    }

    /// Forgets everything up to and including `index`.
    pub(super) fn compact(&mut self, index: Index) {
        if index < self.first {
            return;
        }
        if index >= self.last {
            *self = TermRuns::after(index.max(self.last));
            return;
        }
        while self.runs.len() > 1 && self.runs[1].0 <= index + 1 {
            self.runs.pop_front();
        }
        self.first = index + 1;
        self.runs[0].0 = index + 1;
    }
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    fn at(term: Term, index: Index) -> EntryId {
        EntryId { term, index }
    }

    #[test]
    fn a_write_of_several_terms_replaces_the_end() {
        let entry =
            |id| crate::core::Entry { id, kind: crate::core::EntryKind::Noop, data: bytes::Bytes::new() };
        let mut runs = TermRuns::after(0);
        let first = Run::pack(&[at(1, 1), at(1, 2), at(2, 3)].map(entry));
        let second = Run::pack(&[at(3, 2), at(3, 3), at(4, 4), at(6, 5), at(6, 6)].map(entry));
        first.iter().chain(&second).for_each(|run| runs.extend(run));
        assert_eq!((0..9).filter_map(|index| runs.term(index)).collect::<Vec<_>>(), [1, 3, 3, 4, 6, 6]);
    }

    #[test]
    fn runs_agree_with_a_plain_list() {
        let mut runs = TermRuns::after(0);
        let mut list: Vec<Term> = Vec::new();
        let mut gone = 0;
        let mut random = SplitMix64::new(7);
        for step in 0..5000u64 {
            let roll = random.next();
            let last = list.len() as u64;
            match roll % 10 {
                0 if last > gone => {
                    gone += 1 + roll / 16 % (last - gone);
                    runs.compact(gone);
                }
                1 | 2 if last > gone => {
                    let index = gone + 1 + roll / 16 % (last - gone);
                    list.truncate(index as usize - 1);
                    list.push(step);
                    runs.append(at(step, index));
                }
                _ => {
                    let term = list.last().copied().unwrap_or(0).max(step / 50);
                    list.push(term);
                    runs.append(at(term, list.len() as u64));
                }
            }
            assert_eq!(runs.last_index(), list.len() as u64);
            for index in 0..list.len() as u64 + 2 {
                let expected = (index > gone).then(|| list.get(index as usize - 1).copied()).flatten();
                assert_eq!(runs.term(index), expected, "step {step}, index {index}, gone {gone}");
            }
        }
    }
}
