//! Stand-ins for stacks, which are just numbers here.

#[path = "../../../src/engine/stack/cache.rs"]
mod cache;

pub(crate) use cache::{StackCache, Trimmed, trim};

use std::ops::Range;

pub(crate) const CLASSES: usize = 1;

/// A single stack exceeds the depot's budget, so the depot empties every stack that it can.
pub(crate) const fn slot_size(_class: u8) -> usize {
    65 << 20
}

pub(crate) const fn stack_size(class: u8) -> usize {
    slot_size(class)
}

/// A stack. Like the shipped one, it is a value without a destructor.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct FiberStack(pub(crate) usize);

impl FiberStack {
    pub(crate) fn class(&self) -> u8 {
        0
    }

    pub(crate) fn guard(&self) -> Range<usize> {
        self.0..self.0
    }

    pub(crate) fn size(&self) -> usize {
        slot_size(0)
    }
}

pub(crate) mod arena {
    //! New stacks, numbered from zero in each iteration.

    use std::cell::Cell;
    use std::io;

    use super::FiberStack;

    thread_local! {
        /// loom runs its threads on one thread of the system.
        pub(crate) static CARVED: Cell<usize> = const { Cell::new(0) };
    }

    pub(crate) fn carve(_class: u8) -> io::Result<FiberStack> {
        Ok(FiberStack(CARVED.replace(CARVED.get() + 1)))
    }

    pub(crate) fn may_batch() -> bool {
        false
    }

    pub(crate) fn carve_batch(_class: u8, _into: &mut Vec<FiberStack>) -> bool {
        unreachable!("there are no batches");
    }

    pub(crate) fn release(_stack: FiberStack) {
        unreachable!("there is always a new stack");
    }
}

pub(crate) mod marks {
    /// Measures nothing.
    #[derive(Default)]
    pub(crate) struct Probe;
}
