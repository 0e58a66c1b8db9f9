//! The stack-usage probe: how deep the stacks of fibers were used, by name of fiber.
//!
//! A stack of a runtime with the probe on is all zeroes when a fiber starts on it. So the lowest
//! word that is not zero says how deep it was used, whatever the fiber did in between: nothing has
//! to be counted while it runs. When the fiber ends its stack is inspected and zeroed again as far
//! as it was used.
//!
//! An inspection reads the whole unused part of a stack, which takes about a microsecond for each
//! 16 KiB. Used words at the lowest end that are zero are missed, so a mark may be short by the
//! zeroes of one frame. A frame that was reserved but only partly written counts as far as it was
//! written.

use std::collections::HashMap;

use super::{FiberStack, cache};
use crate::engine::fiber::header::Header;
use crate::spin::Spin;

/// The most names that are distinguished. The fibers of further names share one row.
const MAX_NAMES: usize = 1024;
/// The name of the row for further names, and that of the row for fibers without a name.
const OTHERS: &str = "(others)";
const UNNAMED: &str = "(unnamed)";
/// A stack that was used deeper than this is given back to the kernel rather than written full of
/// zeroes.
const MAX_ZEROED: usize = 128 << 10;

/// How deep the fibers of one name and class used their stacks, and how many there are.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    pub(crate) used: usize,
    pub(crate) ended: u64,
    pub(crate) alive: u64,
}

/// Marks by name and class.
#[derive(Default)]
pub(crate) struct Marks(pub(crate) HashMap<(String, u8), Mark>);

impl Marks {
    pub(crate) fn of(&mut self, name: &str, class: u8) -> &mut Mark {
        let is_known = self.0.contains_key(&(name.to_owned(), class));
        let name = if is_known || self.0.len() < MAX_NAMES { name } else { OTHERS };
        self.0.entry((name.to_owned(), class)).or_default()
    }

    pub(crate) fn add(&mut self, fiber: &Header, used: usize) -> &mut Mark {
        let mark = self.of(fiber.name.as_deref().unwrap_or(UNNAMED), fiber.class);
        mark.used = mark.used.max(used);
        mark
    }
}

/// The marks of a runtime's fibers that have ended.
#[derive(Default)]
pub(crate) struct Probe {
    pub(crate) ended: Spin<Marks>,
}

impl Probe {
    /// The fiber has ended: notes how deep it used its stack, and makes the stack ready for the
    /// next.
    #[cold]
    pub(crate) fn note_end(&self, fiber: &Header, stack: &FiberStack) {
        let (from, to) = (stack.guard().end, stack.low() + stack.size());
        let used = used_between(from, to);
        self.ended.lock(|marks| marks.add(fiber, used).ended += 1);
        if used > MAX_ZEROED {
            cache::empty(stack);
        } else {
            // SAFETY: the fiber has ended, so the stack is unused; the range is its upper end.
            unsafe { std::ptr::write_bytes((to - used) as *mut u8, 0, used) };
        }
    }
}

/// Bytes between the lowest word that is not zero and `to`, of the memory from `from` on.
pub(crate) fn used_between(from: usize, to: usize) -> usize {
    // SAFETY: callers pass the ends of a mapped stack that no fiber runs on at the moment. The read
    // is volatile, so that the compiler assumes nothing about the contents.
    let is_zero = |&address: &usize| unsafe { (address as *const u64).read_volatile() } == 0;
    let lowest = (from..to).step_by(size_of::<u64>()).find(|address| !is_zero(address));
    lowest.map_or(0, |lowest| to - lowest)
}
