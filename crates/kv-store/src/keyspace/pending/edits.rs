//! When a value is edited in place. The second edit of a key in a set begins an [`EditRun`], and
//! further ones extend it. So a run copies a string or a packed collection once, and the store gets
//! only the last version of a set.

use kv_values::value::{Kind, Value};

use super::Pending;
use crate::keyspace::change_set::{Change, Content, Step};
use crate::keyspace::edit_run::EditRun;
use crate::keyspace::hashes;
use crate::keyspace::item::Item;
use crate::keyspace::key::HashedKey;

/// Where a command has found the value that it edits. Valid until it changes the key.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    /// It has borrowed the version of the change with this number.
    Lent(usize),
    /// The key has held it, without a field that has a TTL.
    Steady,
    /// The key has held it, without a field that has a TTL, since the change with this number in
    /// the open set.
    Follows(usize),
    Other,
}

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

    /// Takes the value of a change out of its run, with its deadline. `None` unless the open
    /// entry may edit it in place at `time`.
    #[inline(always)]
    pub(in crate::keyspace) fn lend(
        &mut self,
        number: usize,
        kind: Kind,
        time: u64,
    ) -> Option<(Value, u64, Origin)> {
        let change = &self.open.changes[number];
        let Content::Edited(step) = change.content else { return None };
        let is_needed = self.is_needed(change);
        let run = self.open.run_mut(&step);
        if is_needed || !run.goes_on(step.version as usize, kind) || (1..=time).contains(&run.deadline) {
            run.rest();
            return None;
        }
        Some((run.lend()?, run.deadline, Origin::Lent(number)))
    }

    /// Takes back a value without changes.
    #[inline]
    pub(in crate::keyspace) fn give_back(&mut self, origin: Origin, value: Value) {
        let Origin::Lent(number) = origin else { return };
        self.lent_run(number, value.kind()).1.give_back(value);
    }

    /// Sets a key to the value that `edits` have made of what it has held. That is no empty
    /// collection, and has no field that expires.
    #[inline(always)]
    pub(in crate::keyspace) fn put_edited(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        (edited, deadline, origin): (Value, u64, Origin),
        edits: &[u8],
    ) {
        let (number, (run, own)) = match origin {
            Origin::Lent(number) => (number, self.lent_run(number, edited.kind())),
            Origin::Follows(number) => (number, self.begin_run(number)),
            Origin::Steady | Origin::Other => {
                let item = Item { value: edited, deadline };
                return self.put_item(database, key, Some(item), matches!(origin, Origin::Steady));
            }
        };
        assert_eq!(own.deadline, deadline, "an edit keeps the deadline");
        let version = own.push(edits, edited).try_into().expect("no entry has 4 GiB");
        let content = Content::Edited(Step { run, version });
        if number >= self.entry.changes {
            return self.replace(number, content, true);
        }
        debug_assert_eq!(self.in_open_entry(database, key), None, "changed during an edit");
        let former = self.open.changes[number];
        if !self.is_needed(&former) {
            self.entry.replaced.push(number);
        }
        self.push(Change { index: self.entry.index, is_plain: true, content, ..former });
    }

    /// The run of a change whose version is lent, with its number.
    #[inline(always)]
    fn lent_run(&mut self, number: usize, kind: Kind) -> (u32, &mut EditRun) {
        if let Content::Edited(step) = self.open.changes[number].content {
            let run = self.open.run_mut(&step);
            if run.goes_on(step.version as usize, kind) {
                return (step.run, run);
            }
        }
        unreachable!("the key of change {number} has changed during an edit")
    }

    /// Begins a run at the version of a change, and returns it with its number.
    #[inline(never)]
    fn begin_run(&mut self, number: usize) -> (u32, &mut EditRun) {
        let Some(Item { value: base, deadline }) = self.open.change(number).item() else {
            unreachable!("the key of change {number} has changed during an edit")
        };
        (self.open.runs.len() as u32, self.open.runs.push_mut(None).insert(EditRun::new(base, deadline)))
    }

    /// Whether the store must get the version of a change although the open entry edits it.
    #[inline(always)]
    fn is_needed(&self, change: &Change) -> bool {
        change.index < self.entry.index
            && (!change.is_plain || hashes::is_compared(change.index..self.entry.index))
    }
}
