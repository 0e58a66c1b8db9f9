//! Random numbers: for programs, and for choices among workers.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

use super::simulated::SimState;
use crate::random::Random;

/// Returns a random number, for jitter, sampling and identifiers. It is not fit for secrets.
///
/// In a [simulation](crate::sim) the number follows from the seed. Elsewhere each thread has a
/// generator that the operating system seeds.
pub fn random() -> u64 {
    thread_local! {
        // The keys of a `RandomState` come from the operating system.
        static GENERATOR: Random = Random::new(RandomState::new().hash_one(0_u8));
    }
    SimState::with_current(|_, sim| sim.random_u64()).unwrap_or_else(|| GENERATOR.with(Random::next))
}

/// A cheap random number of the calling thread, for choices that need no quality.
/// It uses xorshift64, which takes fewer instructions than `SplitMix64`.
pub(crate) fn thread_random() -> u64 {
    thread_local! {
        static STATE: Cell<u64> = const { Cell::new(0) };
    }
    STATE.with(|state| {
        let mut x = state.get();
        if x == 0 {
            // The address differs from thread to thread, so it serves as the seed.
            x = std::ptr::from_ref(state) as u64 | 1;
        }
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        state.set(x);
        x
    })
}
