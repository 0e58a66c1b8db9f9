//! Handles the queue nodes of `parking_lot`, a thread-local that fibers can neither share nor
//! exchange.
//!
//! `parking_lot` has one node for each thread. While the thread waits for a lock, the node is in a
//! queue, and other threads write to it. Two fibers of a worker that wait at the same time would
//! queue one node twice. But when a thread has destroyed its thread-locals, `parking_lot` makes a
//! node on the stack for each wait. So the threads of workers destroy this one early: then a fiber
//! that waits has a node on its own stack.
//!
//! std's destructor for the node is known from the first thread that registers it. The fiber that
//! makes it registers it, too, and still uses the node for this one wait. That is sound: the memory
//! remains, the destructor of the node only counts, and no other fiber gets this node.
//!
//! Making a node may wait for the lock of a queue. std must not find the node destroyed by another
//! fiber after that, so a fiber keeps its worker while it waits for such a lock. That is short,
//! because only running threads hold such a lock, and only for a few list operations.

use std::ops::Range;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Map;
use crate::engine::scheduler::worker::Worker;

type Destroy = unsafe extern "C" fn(*mut u8);

/// The state of a thread-local of `std` after its destructor has run.
const DESTROYED: u8 = 2;

/// A part of the symbol of the function that waits for the lock of a queue.
pub(super) const QUEUE_LOCK: &[u8] = b"8WordLock9lock_slow";

/// The addresses of the functions in which `parking_lot` waits for the lock of a queue. A fiber
/// must not leave its worker in them.
pub(crate) fn queue_lock_functions() -> &'static [Range<usize>] {
    Map::get().map_or(&[], |map| &map.queue_locks)
}

/// The node of each thread.
pub(super) struct Node {
    offset: usize,
    /// The node's bytes in a new thread.
    fresh: Box<[u8]>,
    /// The address of std's destructor; 0 as long as it is unknown.
    destroy: AtomicUsize,
}

impl Node {
    pub(super) fn new(offset: usize, fresh: Box<[u8]>) -> Node {
        Node { offset, fresh, destroy: AtomicUsize::new(0) }
    }

    /// Handles std's registration of a destructor for `object`, which the calling thread has just
    /// created. If `object` is this node and the thread drives a worker, destroys it and returns
    /// true.
    pub(super) fn has_registered(&self, map: &Map, destroy: Destroy, object: *mut u8) -> bool {
        if map.offset_of(object) != self.offset {
            return false;
        }
        // Relaxed: the value is the address of a function, and publishes no data.
        self.destroy.store(destroy as *const () as usize, Ordering::Relaxed);
        if Worker::with_current(|_| ()).is_none() {
            return false;
        }
        // SAFETY: std's destructor for this value, on its thread. See the module's documentation
        // for the use that follows.
        unsafe { destroy(object) };
        true
    }

    /// Whether `word` is in the calling thread's node.
    pub(super) fn contains(&self, map: &Map, word: usize) -> bool {
        let offset = word.wrapping_sub(map.block().addr());
        (self.offset..self.offset + self.fresh.len()).contains(&offset)
    }

    /// Makes a thread that begins to drive a worker do without its node from now on.
    pub(super) fn leave_out(&self, map: &Map, is_simulated: bool) {
        let place = map.block().wrapping_add(self.offset);
        match self.destroy.load(Ordering::Relaxed) {
            // A simulation may leak a fiber that waits. Its node then stays in the queue after the
            // end of the thread, so not even the first wait may use the thread's node.
            // SAFETY: the place is this thread's, and no queue has the node. It consists of the
            // state, padding, and a value that is not read in this state.
            0 if is_simulated => unsafe { place.write_bytes(DESTROYED, self.fresh.len()) },
            // The node is made anew when it is needed, and `has_registered` destroys it then.
            // SAFETY: the place is this thread's. The thread does not wait for a lock, so no queue
            // has the node; no fiber has used it, or its destructor would be known.
            0 => unsafe { ptr::copy_nonoverlapping(self.fresh.as_ptr(), place, self.fresh.len()) },
            // SAFETY: the address of a `Destroy`, which was std's for this thread-local. It may be
            // called at any time and more than once: it drops a value that is there, and notes that
            // there will be none.
            destroy => unsafe {
                std::mem::transmute::<*const (), Destroy>(ptr::with_exposed_provenance(destroy))(place);
            },
        }
    }
}
