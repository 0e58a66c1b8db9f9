//! The keys that `std` gives to the next `HashMap` of the calling thread.
//!
//! `std` calls `getrandom` once for each thread, keeps two words in a thread-local, and adds one to
//! the first for each `RandomState`. So a hook of `getrandom` alone cannot give two runs on one
//! thread the same keys. The thread-local has no public name. It is found by its value: 128 random
//! bits, which follow each call of `RandomState::new`.

use std::hash::RandomState;
use std::ptr;

use super::{peek, thread_blocks};

type Keys = [usize; 2];

/// Replaces the keys of its thread, and restores them when it is dropped.
pub(crate) struct HashKeys {
    place: *mut Keys,
    saved: Keys,
}

impl HashKeys {
    /// Returns `None` if this `std` keeps its keys in another way.
    pub(crate) fn locate() -> Option<Self> {
        const WORD: usize = size_of::<usize>();

        let first = draw();
        let mut pairs = thread_blocks().into_iter().flat_map(|block| {
            (block.start.next_multiple_of(WORD)..=block.end - size_of::<Keys>()).step_by(WORD)
        });
        // SAFETY: two aligned words of this thread's blocks, which stay until the thread ends.
        let read = |address: usize| unsafe { [peek(address), peek(address + WORD)] };
        let follows = |address, keys: Keys| read(address) == [keys[0].wrapping_add(1), keys[1]];
        let address = pairs.find(|&address| follows(address, first))?;
        follows(address, draw())
            .then(|| HashKeys { place: ptr::with_exposed_provenance_mut(address), saved: read(address) })
    }

    pub(crate) fn set(&self, keys: Keys) {
        // SAFETY: the place is a `Cell` of two integers. It belongs to this thread, which a
        // `HashKeys` cannot leave.
        unsafe { self.place.write_volatile(keys) };
    }
}

impl Drop for HashKeys {
    fn drop(&mut self) {
        self.set(self.saved);
    }
}

fn draw() -> Keys {
    // The compiler must not move the call's write past the reads of the thread-local.
    let state = std::hint::black_box(RandomState::new as fn() -> RandomState)();
    // SAFETY: a `RandomState` is its two keys, and the compiler checks the size.
    unsafe { std::mem::transmute::<RandomState, Keys>(state) }
}
