//! `Throttle` delays writes while the log may grow only at a limited rate, because a snapshot is
//! late. `storage/forecast.rs` computes the rate.
//!
//! A batch waits before it reaches the executor, until the rate has paid for the bytes that the log
//! had when the batch arrived. So each write counts with what it really takes on disk, and reads
//! and background tasks pass those that wait.
//!
//! The wait has a bound, so that clients get slower replies and no timeouts. Clients with more
//! bytes in flight than the rate pays for in [`MAX_PAUSE`] therefore exceed the rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use raft_core::core::NodeId;

use super::memory_throttle::Throttled;
use super::{Group, RequestOptions};

/// The longest pause of a batch. It is also limited to a part of the time until the deadline.
const MAX_PAUSE: Duration = Duration::from_secs(1);
const DEADLINE_SHARE: u32 = 4;

/// A batch that waits notices a new rate after this time.
const STEP: Duration = Duration::from_millis(50);

/// After a quiet time, writes pass at once until they have the bytes of this time.
const BURST: Duration = Duration::from_millis(100);

/// How long after the last delayed batch its cause is still reported.
const REPORTED_TIME: Duration = Duration::from_secs(5);

/// A rate that limits nothing.
const UNLIMITED: u64 = u64::MAX;

/// See the module's documentation. All atomics are relaxed: they publish nothing.
pub struct Throttle {
    /// Bytes a second.
    rate: AtomicU64,
    /// Nothing while the rate is unlimited.
    account: Spin<Option<Account>>,
    delayed: AtomicU64,
    /// The node whose disk has set the latest rate.
    cause: AtomicU64,
    /// The node for which a batch has last waited, and when.
    last_delay: Spin<Option<(NodeId, Instant)>>,
}

/// The position of the log up to which the rate has paid, as of the time `at`.
#[derive(Clone, Copy, Debug)]
struct Account {
    paid: u64,
    at: Instant,
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle {
            rate: AtomicU64::new(UNLIMITED),
            account: Spin::new(None),
            delayed: AtomicU64::new(0),
            cause: AtomicU64::new(0),
            last_delay: Spin::new(None),
        }
    }
}

impl Throttle {
    /// Limits the growth of the log to a number of bytes a second for the disk of a node, or ends
    /// the limit.
    pub fn set_rate(&self, limit: Option<(u64, NodeId)>) {
        match limit {
            Some((rate, node)) => {
                self.cause.store(node.0, Ordering::Relaxed);
                self.rate.store(rate.max(1), Ordering::Relaxed);
            }
            None => {
                self.rate.store(UNLIMITED, Ordering::Relaxed);
                self.account.lock(|account| *account = None);
            }
        }
    }

    /// Returns the node for whose disk a batch has waited in the last seconds.
    pub fn delays_for(&self) -> Option<NodeId> {
        let (node, at) = self.last_delay.lock(|last| *last)?;
        (time::now() < at + REPORTED_TIME).then_some(node)
    }

    /// Returns the number of batches that have waited.
    pub(crate) fn delayed(&self) -> u64 {
        self.delayed.load(Ordering::Relaxed)
    }

    /// Waits until the present position of the log is paid for, or until `latest`.
    fn wait(&self, log_position: impl Fn() -> u64, latest: Instant) {
        let target = log_position();
        let next_pause = || {
            let now = time::now();
            self.time_to_pay(target, log_position(), now).min(latest.saturating_duration_since(now))
        };
        let mut pause = next_pause();
        if !pause.is_zero() {
            self.delayed.fetch_add(1, Ordering::Relaxed);
            let delay = (NodeId(self.cause.load(Ordering::Relaxed)), time::now());
            self.last_delay.lock(|last| *last = Some(delay));
        }
        while !pause.is_zero() {
            time::sleep(pause.min(STEP));
            pause = next_pause();
        }
    }

    /// Returns how long the rate takes from `now` on to pay up to `target`.
    fn time_to_pay(&self, target: u64, log_position: u64, now: Instant) -> Duration {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate == UNLIMITED {
            return Duration::ZERO;
        }
        let bytes_in = |time: Duration| (time.as_secs_f64() * rate as f64).ceil() as u64;
        // A debt that no batch may wait for is forgiven.
        let least = log_position.saturating_sub(bytes_in(MAX_PAUSE));
        let most = log_position + bytes_in(BURST);
        let paid = self.account.lock(|account| {
            let account = account.get_or_insert(Account { paid: most, at: now });
            let earned = bytes_in(now.saturating_duration_since(account.at));
            account.paid = account.paid.saturating_add(earned).clamp(least, most);
            account.at = account.at.max(now);
            account.paid
        });
        Duration::from_secs_f64(target.saturating_sub(paid) as f64 / rate as f64)
    }
}

impl Group {
    /// Delays a batch of a client that writes, if the rate of the log is limited or the
    /// [throttle](crate::group::memory_throttle) on memory holds.
    #[inline(always)]
    pub(super) fn throttle_write(&self, options: &RequestOptions) {
        if self.throttle.rate.load(Ordering::Relaxed) != UNLIMITED
            || self.memory.throttle.holds(Throttled::Clients)
        {
            self.wait_for_throttle(options.origin.start_by(options.deadline), options.deadline);
        }
    }

    #[cold]
    fn wait_for_throttle(&self, start_by: Instant, deadline: Instant) {
        let now = time::now();
        // A long batch passes here once for each of its turns, and must keep time for the last one.
        if !self.leads() || deadline < now + self.config.write_time / 2 {
            return;
        }
        let pause = MAX_PAUSE.min(start_by.saturating_duration_since(now) / DEADLINE_SHARE);
        self.throttle.wait(|| self.replica().log_position(), now + pause);
        self.memory.throttle.wait(Throttled::Clients, now + pause);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::testing::simulation;

    /// Writes `count` batches of `bytes` one after the other. Returns the milliseconds of all waits
    /// and of the longest one.
    fn write(throttle: &Throttle, count: u64, bytes: u64) -> (u128, u128) {
        let position = Cell::new(0);
        let waits = (0..count).map(|_| {
            let began = time::now();
            throttle.wait(|| position.get(), began + MAX_PAUSE);
            position.set(position.get() + bytes);
            time::now() - began
        });
        let waits: Vec<Duration> = waits.collect();
        (waits.iter().sum::<Duration>().as_millis(), waits.iter().max().unwrap().as_millis())
    }

    fn limited(rate: u64) -> Throttle {
        let throttle = Throttle::default();
        throttle.set_rate(Some((rate, NodeId(7))));
        throttle
    }

    #[test]
    fn writes_keep_the_rate_in_even_steps_after_a_burst() {
        simulation(0).run(|| {
            let throttle = limited(1_000_000);
            let (all, longest) = write(&throttle, 111, 10_000);
            assert!((999..=1002).contains(&all) && longest <= 11, "{all} ms, {longest} ms");
            assert_eq!(throttle.delayed(), 100);
        });
    }

    #[test]
    fn the_node_for_which_writes_wait_is_named_until_they_pass_again() {
        simulation(0).run(|| {
            let throttle = limited(1_000_000);
            write(&throttle, 2, 10_000);
            assert_eq!(throttle.delays_for(), None, "a limit that delays nothing");
            write(&throttle, 3, 500_000);
            assert_eq!(throttle.delays_for(), Some(NodeId(7)));
            time::sleep(REPORTED_TIME);
            assert_eq!(throttle.delays_for(), None);
        });
    }

    #[test]
    fn a_wait_has_a_bound_however_much_was_written() {
        simulation(0).run(|| {
            let (_, longest) = write(&limited(1_000_000), 5, 1 << 30);
            assert!((999..=1001).contains(&longest), "{longest} ms");
        });
    }

    #[test]
    fn the_end_of_the_limit_ends_a_wait() {
        simulation(0).run(|| {
            let throttle = std::sync::Arc::new(limited(1_000_000));
            let writer = fiber_runtime::spawn({
                let throttle = std::sync::Arc::clone(&throttle);
                move || write(&throttle, 5, 1 << 30)
            });
            time::sleep(Duration::from_millis(120));
            throttle.set_rate(None);
            let (all, _) = writer.join().unwrap();
            assert!((120..=171).contains(&all), "{all} ms");
        });
    }
}
