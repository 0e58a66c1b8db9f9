//! `Tunable`: a limit that is a constant in the product, and that the simulator makes tiny. So a
//! run of some seconds reaches the code that handles the limit.

/// See the module's documentation.
pub struct Tunable {
    value: usize,
    #[cfg_attr(not(any(test, feature = "sim")), expect(dead_code, reason = "only the simulator reads it"))]
    simulated: &'static [usize],
}

#[cfg(any(test, feature = "sim"))]
thread_local! {
    /// Chooses the values of the simulation on this thread. 0 chooses the first of each limit.
    pub static CHOICE: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Gives each limit its first simulated value, on the thread of a test.
#[cfg(any(test, feature = "sim"))]
pub fn use_small_limits() {
    CHOICE.set(Some(0));
}

impl Tunable {
    /// Each run of the simulator uses one of `simulated`, the same on all nodes.
    #[inline]
    pub const fn new(value: usize, simulated: &'static [usize]) -> Tunable {
        assert!(!simulated.is_empty());
        Tunable { value, simulated }
    }

    #[inline]
    pub fn get(&self) -> usize {
        #[cfg(any(test, feature = "sim"))]
        if let Some(choice) = CHOICE.get() {
            // Each limit makes its own draw.
            let salt = self.simulated.iter().sum::<usize>() as u64;
            let draw = fiber_runtime::sim::SplitMix64::mix(choice.wrapping_mul(2 * salt + 1));
            return self.simulated[draw as usize % self.simulated.len()];
        }
        self.value
    }
}
