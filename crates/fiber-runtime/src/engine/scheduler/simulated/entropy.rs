//! The random numbers that `getrandom` and `HashMap` get in a simulation.
//!
//! They follow from the seed and the number of the step, and not from earlier draws. A static that
//! only the first run of a process initialises therefore changes no later step.

use crate::random::Random;
use crate::splitmix::SplitMix64;
use crate::sys::hash_keys::HashKeys;

pub(crate) struct Entropy {
    seed: u64,
    bytes: Random,
    keys: HashKeys,
}

impl Entropy {
    pub(super) fn new(seed: u64) -> Self {
        let keys = HashKeys::locate().expect("std keeps the keys of HashMap in a thread-local");
        Entropy { seed, bytes: Random::new(seed), keys }
    }

    pub(super) fn begin_step(&self, step: u64) {
        let seed = SplitMix64::mix(self.seed ^ step);
        self.keys.set([seed as usize, self.seed as usize]);
        self.bytes.restart(seed);
    }

    pub(crate) fn next_byte(&self) -> u8 {
        self.bytes.next() as u8
    }
}
