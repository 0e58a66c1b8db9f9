//! When a collection is edited in place. The second edit of a key in a set begins an [`EditRun`],
//! and further ones extend it. So a set copies each node of a tree about once.

use super::Pending;
use crate::keyspace::change_set::{Content, Step};
use crate::keyspace::edit_run::EditRun;
use crate::keyspace::hashes;
use crate::keyspace::item::Item;
use crate::keyspace::key::HashedKey;
use crate::value::{Collection, Kind, Value};

/// The number of the change whose version a command has borrowed. Valid until that command changes
/// the key.
pub(crate) struct Loan(usize);

/// The memory for the edits of the next commands. A command has at most two collections open.
pub(super) type Spares = [Vec<u8>; 2];

/// A longer list of edits is not kept for the next command.
const SPARE_BYTES: usize = 4 << 10;

impl Pending {
    /// Returns an empty list for edits, if possible with memory.
    #[inline(always)]
    pub(in crate::keyspace) fn take_spare(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.spare_edits[usize::from(self.spare_edits[0].capacity() == 0)])
    }

    #[inline(always)]
    pub(in crate::keyspace) fn keep_spare(&mut self, mut edits: Vec<u8>) {
        if edits.capacity() <= SPARE_BYTES {
            edits.clear();
            self.spare_edits[usize::from(self.spare_edits[0].capacity() > 0)] = edits;
        }
    }

    /// Takes the collection of a key out of its run, with its deadline. `None` unless the key holds
    /// the newest version of a run at `time`.
    #[inline(always)]
    pub(in crate::keyspace) fn lend(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        kind: Kind,
        time: u64,
    ) -> Option<(Collection, u64, Loan)> {
        let number = self.editable(database, key)?;
        let step = *self.last_step(number, kind, time)?;
        let run = self.open.run_mut(&step);
        Some((run.lend()?, run.deadline, Loan(number)))
    }

    /// Takes back a collection without changes.
    #[inline]
    pub(in crate::keyspace) fn give_back(&mut self, Loan(number): Loan, collection: Collection) {
        let step = self.lent_step(number, collection.kind());
        self.open.run_mut(&step).give_back(collection);
    }

    /// Sets a key to the collection that `edits` have made of what it has held at `time`. That is
    /// not empty, and has no field that expires. A `loan` saves the search for the key.
    #[inline]
    pub(in crate::keyspace) fn put_edited(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        (edited, deadline, loan): (Collection, u64, Option<Loan>),
        edits: &[u8],
        time: u64,
    ) {
        let is_first_change = loan.as_ref().is_some_and(|Loan(number)| *number < self.entry.changes);
        let step = match loan {
            Some(Loan(number)) => Some(self.continue_run(number, self.lent_step(number, edited.kind()))),
            None => self.next_step(database, key, edited.kind(), time),
        };
        let Some(mut step) = step else {
            return self.put(database, key, Some(Item { value: Value::Collection(edited), deadline }));
        };
        let run = self.open.run_mut(&step);
        assert_eq!(run.deadline, deadline, "an edit keeps the deadline");
        step.version = run.push(edits, edited);
        if is_first_change {
            debug_assert_eq!(self.in_open_entry(database, key), None, "changed during a loan");
            self.push(database, key, Content::Edited(step));
        } else {
            self.set(database, key, Content::Edited(step));
        }
    }

    /// The step of a change that has a [`Loan`].
    #[inline]
    fn lent_step(&self, number: usize, kind: Kind) -> Step {
        match self.open.changes[number].content {
            Content::Edited(step) if self.open.run(&step).goes_on(step.version, kind) => step,
            _ => unreachable!("the key of change {number} has changed during a loan"),
        }
    }

    /// Notes that the open entry edits the version of a change in place. Returns its `step`.
    #[inline]
    fn continue_run(&mut self, number: usize, step: Step) -> Step {
        if number < self.entry.changes {
            self.entry.replaced.push(number);
        }
        step
    }

    /// The number of the change in the open set that says what a key holds.
    #[inline(always)]
    fn editable(&self, database: u8, key: HashedKey<'_>) -> Option<usize> {
        self.in_open_set(database, key, 0)
            .filter(|number| self.open.changes[*number].index >= self.emptied_at(database))
    }

    /// The step of a change, if the open entry may edit its version in place.
    #[inline(always)]
    fn last_step(&self, number: usize, kind: Kind, time: u64) -> Option<&Step> {
        let change = &self.open.changes[number];
        let Content::Edited(step) = &change.content else { return None };
        let is_needed = change.index < self.entry.index
            && (!step.is_plain || hashes::is_compared(change.index..self.entry.index));
        let run = self.open.run(step);
        (!is_needed && run.goes_on(step.version, kind) && !(1..=time).contains(&run.deadline)).then_some(step)
    }

    /// Returns the step that follows the change of a key in the open set, in its run or in a new
    /// one. It lacks its version.
    #[inline(never)]
    fn next_step(&mut self, database: u8, key: HashedKey<'_>, kind: Kind, time: u64) -> Option<Step> {
        let number = self.editable(database, key)?;
        if let Some(&step) = self.last_step(number, kind, time) {
            return Some(self.continue_run(number, step));
        }
        let item = self.open.change(number).item().filter(|item| !item.has_expired(time))?;
        let Value::Collection(base) = item.value else { return None };
        if base.kind() != kind || base.next_expiry() != 0 {
            return None;
        }
        let is_sealed = number < self.entry.changes;
        self.open.runs.push(Some(EditRun::new(base, item.deadline)));
        Some(Step { run: self.open.runs.len() - 1, version: 0, is_plain: is_sealed, replaced_at: u64::MAX })
    }
}
