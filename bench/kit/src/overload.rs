//! The question `overload`: a server that can do 50 calls a second gets `rate` of them.
//!
//! Server and client share a process, and have one worker each and all default settings. With
//! `short=thread`, a call holds its thread, as a computation does. With `short=pool`, it waits for
//! a connection of a pool. Neither takes CPU time, so other programs hardly change the result.

use std::time::Duration;

use crate::{Arguments, fail, report};

/// How long a call holds its thread with `short=thread`.
pub const HOLD: Duration = Duration::from_millis(20);
/// The connections of the pool.
pub const CONNECTIONS: usize = 2;
/// How long a call needs its connection.
pub const QUERY: Duration = Duration::from_millis(40);
/// The time that each call may take.
pub const DEADLINE: Duration = Duration::from_secs(1);

/// The seconds of load before the measurement, and in it.
const WARM_UP_SECONDS: u32 = 5;
const MEASURED_SECONDS: u32 = 10;

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
pub struct Overload {
    rate: u32,
    /// Whether the pool is short, and not the thread.
    pub uses_pool: bool,
}

impl Overload {
    /// Reads the parameters.
    pub fn new(arguments: &Arguments) -> Overload {
        let uses_pool = match arguments.text("short") {
            Some("pool") | None => true,
            Some("thread") => false,
            Some(other) => fail(&format!("short={other}: neither `pool` nor `thread`")),
        };
        Overload { rate: arguments.number("rate", 100) as u32, uses_pool }
    }

    /// Returns when each call is due, counted from the start.
    pub fn schedule(self) -> impl Iterator<Item = Duration> {
        let calls = 0..self.rate * (WARM_UP_SECONDS + MEASURED_SECONDS);
        calls.map(move |number| Duration::from_secs(1) * number / self.rate)
    }

    /// Prints the result. `in_time` says for each call of the schedule whether it was answered.
    pub fn report(self, in_time: &[bool]) {
        let measured = &in_time[(self.rate * WARM_UP_SECONDS) as usize..];
        let answers = measured.iter().filter(|is_answered| **is_answered).count();
        report("in_time", answers as f64 / f64::from(MEASURED_SECONDS), "calls/s");
    }
}
