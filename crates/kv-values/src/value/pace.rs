//! `Pace`: lets the caller of a long computation on values yield, and stop it.

use std::cell::Cell;
use std::cmp::Ordering;

use kv_protocol::turn::Turn;

/// Comparisons or copies of a record that take about as long as one edit of a tree.
const STEPS: usize = 64;

/// The number of items in the first runs of a sort, which then merges four runs at a time.
const FIRST_RUN: usize = 4096;

/// See the module's documentation.
pub struct Pace<'a> {
    pass: &'a dyn Fn() -> bool,
    steps: Cell<usize>,
    goes_on: Cell<bool>,
}

impl Pace<'_> {
    /// `pass` is called after about the work of one edit, and returns whether to go on.
    #[inline]
    pub fn new(pass: &dyn Fn() -> bool) -> Pace<'_> {
        Pace { pass, steps: Cell::new(0), goes_on: Cell::new(true) }
    }

    /// Counts an edit. `None` if the computation is stopped.
    #[inline]
    pub(super) fn edit(&self) -> Option<()> {
        self.goes_on.set((self.pass)() && self.goes_on.get());
        self.goes_on.get().then_some(())
    }

    /// Counts a comparison or a copy. `None` if the computation is stopped.
    #[inline]
    pub(super) fn step(&self) -> Option<()> {
        self.steps.set(self.steps.get() + 1);
        if self.steps.get().is_multiple_of(STEPS) { self.edit() } else { self.goes_on.get().then_some(()) }
    }

    /// A stable sort that may yield, and that nothing stops.
    #[cold]
    pub fn sort_in_turns<T>(items: &mut [T], order: impl Fn(&T, &T) -> Ordering) {
        let turn = Turn::default();
        let pass = || {
            turn.look();
            true
        };
        Pace::new(&pass).sort(items, order).expect("nothing stops it");
    }

    /// A stable sort. If it is stopped, it takes at most linear time to return `None`.
    pub fn sort<T>(&self, items: &mut [T], order: impl Fn(&T, &T) -> Ordering) -> Option<()> {
        let mut length = FIRST_RUN;
        loop {
            for run in items.chunks_mut(length) {
                self.step()?;
                // It merges the runs that are sorted already.
                run.sort_by(|one, other| {
                    self.step();
                    order(one, other)
                });
            }
            if length >= items.len() {
                return Some(());
            }
            length *= 4;
        }
    }
}
