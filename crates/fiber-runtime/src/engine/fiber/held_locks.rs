//! The locks of C libraries that a fiber holds.
//!
//! libc knows the owner of a lock only by its thread, which the fibers of a worker share. So the
//! hooks of these locks list here what the running fiber holds. When that fiber is suspended, its
//! list moves to its extras, and each lock gets a [mark](lock_marks) that all threads can see.
//!
//! Allocators take such locks, too. So taking and releasing one allocates nothing, and does not
//! touch the worker.

use std::cell::Cell;

use super::header::Header;
use super::lock_marks::{self, Mark};

/// The most locks on the list. A fiber that holds more keeps its worker until it has released them.
const MOST_LOCKS: usize = 256;

/// The locks of the fiber that runs on a thread.
///
/// # Invariants
/// The values belong to the running fiber if its flags say that it has locks. Otherwise they are
/// left from a fiber that has ended.
struct Held {
    /// The first `length` addresses count. A lock that was taken twice is listed twice.
    locks: [Cell<usize>; MOST_LOCKS],
    length: Cell<usize>,
    /// The number of locks that are not listed, and for which the fiber keeps its worker.
    unlisted: Cell<usize>,
    /// Whether the first unlisted lock has made the fiber keep its worker, and not `no_yield`.
    keeps_worker: Cell<bool>,
}

thread_local! {
    static HELD: Held = const {
        Held {
            locks: [const { Cell::new(0) }; MOST_LOCKS],
            length: Cell::new(0),
            unlisted: Cell::new(0),
            keeps_worker: Cell::new(false),
        }
    };
}

/// Calls `body` with the locks of `fiber`, which is running.
#[inline]
fn with_held<R>(fiber: &Header, body: impl FnOnce(&Held) -> R) -> R {
    HELD.with(|held| {
        if !fiber.flags.has_locks() {
            fiber.flags.set_locks(true);
            held.length.set(0);
            held.unlisted.set(0);
        }
        body(held)
    })
}

impl Held {
    fn listed(&self) -> &[Cell<usize>] {
        &self.locks[..self.length.get()]
    }
}

/// Notes that the running `fiber` has taken `lock`.
#[inline]
pub(crate) fn add(fiber: &Header, lock: usize) {
    with_held(fiber, |held| match held.locks.get(held.length.get()) {
        Some(place) => {
            place.set(lock);
            held.length.update(|length| length + 1);
        }
        None => add_unlisted(fiber),
    });
}

/// Notes that the running `fiber` releases `lock`. Returns false if the list does not have it.
#[inline]
pub(crate) fn remove(fiber: &Header, lock: usize) -> bool {
    with_held(fiber, |held| {
        let listed = held.listed();
        let Some(place) = listed.iter().rfind(|place| place.get() == lock) else { return false };
        place.set(listed[listed.len() - 1].get());
        held.length.set(listed.len() - 1);
        true
    })
}

/// Whether the list of the running `fiber` has `lock`.
pub(crate) fn contains(fiber: &Header, lock: usize) -> bool {
    with_held(fiber, |held| held.listed().iter().any(|place| place.get() == lock))
}

/// Notes that the running `fiber` has taken a lock with which it must not be suspended.
#[cold]
pub(crate) fn add_unlisted(fiber: &Header) {
    with_held(fiber, |held| {
        if held.unlisted.replace(held.unlisted.get() + 1) == 0 {
            held.keeps_worker.set(fiber.flags.hold());
        }
    });
}

/// Undoes one [`add_unlisted`], if there was any.
#[cold]
pub(crate) fn remove_unlisted(fiber: &Header) {
    with_held(fiber, |held| {
        let before = held.unlisted.replace(held.unlisted.get().saturating_sub(1));
        if before == 1 && held.keeps_worker.get() {
            fiber.flags.let_go();
        }
    });
}

/// Sets the locks of `fiber` aside, because it is about to be suspended.
#[cold]
pub(super) fn leave(fiber: &Header) {
    HELD.with(|held| {
        if held.length.get() == 0 {
            return fiber.flags.set_locks(false);
        }
        // An allocation may take and release a lock, which leaves the list as it is.
        let mut aside = fiber.extras().locks.take();
        aside.extend(held.listed().iter().map(Cell::get));
        aside.iter().for_each(|&lock| lock_marks::add(lock, Mark::holder()));
        fiber.extras().locks.set(aside);
        held.length.set(0);
    });
}

/// Takes back what [`leave`] has set aside, when `fiber` is resumed.
#[cold]
pub(super) fn enter(fiber: &Header) {
    let mut aside = fiber.extras().locks.take();
    fiber.flags.set_locks(false);
    for lock in aside.drain(..) {
        add(fiber, lock);
        lock_marks::remove(lock, Mark::holder());
    }
    fiber.extras().locks.set(aside);
}
