//! Finds the figures of a method without a lock; the number of methods is limited.

use std::hash::Hasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use fiber_runtime::sync::Spin;
use rustc_hash::FxHasher;

use super::histogram::{Histogram, Latencies};
use super::{MethodReport, Outcome};

/// Copies of each figure. A thread writes to one of them, so that workers do not share a cache
/// line.
const SHARDS: usize = 8;

/// Outcomes that are counted separately; see [`Outcome::index`].
pub(super) const OUTCOMES: usize = 32;

/// The figures of one method.
#[derive(Debug)]
pub(super) struct Method {
    service: Box<str>,
    name: Box<str>,
    /// Each is made by the first thread that writes to it.
    shards: Box<[OnceLock<Box<Shard>>; SHARDS]>,
}

// Two cache lines, since the processor fetches them in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard {
    /// Calls begun minus calls ended; below zero if a call ended on another thread than it began.
    in_flight: AtomicU64,
    request_bytes: AtomicU64,
    response_bytes: AtomicU64,
    outcomes: [AtomicU64; OUTCOMES],
    latency: Histogram,
}

impl Method {
    fn new(service: &str, name: &str) -> Method {
        Method { service: service.into(), name: name.into(), shards: Box::default() }
    }

    fn shard(&self) -> &Shard {
        self.shards[shard_of_thread()].get_or_init(Box::default)
    }

    pub(super) fn begin(&self, request_bytes: usize) {
        let shard = self.shard();
        // Relaxed, here and below: statistics order nothing.
        shard.in_flight.fetch_add(1, Ordering::Relaxed);
        if request_bytes > 0 {
            shard.request_bytes.fetch_add(request_bytes as u64, Ordering::Relaxed);
        }
    }

    /// Takes back the beginning of a call that is counted elsewhere.
    pub(super) fn take_back(&self, request_bytes: usize) {
        let shard = self.shard();
        shard.in_flight.fetch_sub(1, Ordering::Relaxed);
        shard.request_bytes.fetch_sub(request_bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn end(&self, outcome: Outcome, took: Duration, response_bytes: usize) {
        let shard = self.shard();
        shard.in_flight.fetch_sub(1, Ordering::Relaxed);
        shard.outcomes[outcome.index()].fetch_add(1, Ordering::Relaxed);
        shard.latency.add(took);
        if response_bytes > 0 {
            shard.response_bytes.fetch_add(response_bytes as u64, Ordering::Relaxed);
        }
    }

    /// Counts a call that did not run.
    pub(super) fn refuse(&self, outcome: Outcome) {
        self.shard().outcomes[outcome.index()].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts messages of a stream.
    pub(super) fn add_bytes(&self, request_bytes: u64, response_bytes: u64) {
        let shard = self.shard();
        shard.request_bytes.fetch_add(request_bytes, Ordering::Relaxed);
        shard.response_bytes.fetch_add(response_bytes, Ordering::Relaxed);
    }

    fn is(&self, service: &str, name: &str) -> bool {
        *self.name == *name && *self.service == *service
    }

    fn read(&self) -> MethodReport {
        let shards = || self.shards.iter().filter_map(OnceLock::get);
        let sum = |figure: fn(&Shard) -> &AtomicU64| {
            shards().fold(0u64, |sum, shard| sum.wrapping_add(figure(shard).load(Ordering::Relaxed)))
        };
        let mut latency = Latencies::default();
        let mut outcomes = [0; OUTCOMES];
        for shard in shards() {
            shard.latency.add_to(&mut latency);
            for (sum, count) in outcomes.iter_mut().zip(&shard.outcomes) {
                *sum += count.load(Ordering::Relaxed);
            }
        }
        let outcomes = outcomes.into_iter().enumerate().filter(|(_, count)| *count > 0);
        MethodReport {
            service: self.service.to_string(),
            method: self.name.to_string(),
            calls: outcomes.map(|(index, count)| (Outcome::of_index(index), count)).collect(),
            // The shards are read one after the other, so that the sum may be a little below zero.
            in_flight: sum(|shard| &shard.in_flight).cast_signed().max(0).cast_unsigned(),
            latency,
            request_bytes: sum(|shard| &shard.request_bytes),
            response_bytes: sum(|shard| &shard.response_bytes),
        }
    }
}

/// Returns the shard of the calling thread: threads get shards in turn.
fn shard_of_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Ordering::Relaxed) % SHARDS;
    }
    // The exiting thread's own shard is gone; any shard gives a correct sum.
    SHARD.try_with(|shard| *shard).unwrap_or(0)
}

/// Methods by name: an open hash table that is written under a lock and read without one.
///
/// # Invariants
/// - At most half of `slots` are filled, so that every search ends at an empty one.
/// - A filled slot never changes.
#[derive(Debug)]
pub(super) struct Table {
    slots: Box<[OnceLock<Method>]>,
    /// Methods in `slots`.
    filled: Spin<usize>,
    most: usize,
    /// Figures of all names without a slot of their own.
    pub(super) other: Method,
}

impl Table {
    pub(super) fn new(most: usize) -> Table {
        let slots = (most.max(1) * 2).next_power_of_two();
        Table {
            slots: (0..slots).map(|_| OnceLock::new()).collect(),
            filled: Spin::new(0),
            most,
            other: Method::new(super::OTHER, super::OTHER),
        }
    }

    /// The slot of a method, or the one where it would be.
    fn search(&self, service: &str, name: &str) -> &OnceLock<Method> {
        let mut hasher = FxHasher::default();
        hasher.write(service.as_bytes());
        hasher.write_u8(b'/');
        hasher.write(name.as_bytes());
        let mut at = hasher.finish() as usize;
        loop {
            let slot = &self.slots[at & (self.slots.len() - 1)];
            match slot.get() {
                Some(method) if !method.is(service, name) => at = at.wrapping_add(1),
                _ => return slot,
            }
        }
    }

    pub(super) fn find(&self, service: &str, name: &str) -> Option<&Method> {
        self.search(service, name).get()
    }

    /// Returns the slot of a method. Makes one if there is room, else returns
    /// [`other`](Self::other).
    pub(super) fn find_or_add(&self, service: &str, name: &str) -> &Method {
        if let Some(method) = self.find(service, name) {
            return method;
        }
        let method = Method::new(service, name);
        self.filled.lock(|filled| {
            let slot = self.search(service, name);
            if let Some(known) = slot.get() {
                return known;
            }
            if *filled >= self.most {
                return &self.other;
            }
            *filled += 1;
            slot.get_or_init(|| method)
        })
    }

    /// Returns the figures of every method that was called, by name, and of all others together if
    /// there were any.
    pub(super) fn read(&self) -> Vec<MethodReport> {
        let mut known: Vec<_> = self.slots.iter().filter_map(OnceLock::get).collect();
        known.sort_by_key(|method| (&method.service, &method.name));
        let mut methods: Vec<_> = known.into_iter().map(Method::read).collect();
        let other = self.other.read();
        if other.in_flight > 0 || !other.calls.is_empty() {
            methods.push(other);
        }
        methods
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_methods_than_agreed_share_one_slot() {
        let table = Table::new(3);
        for n in 0..100 {
            let method = table.find_or_add("s", &format!("m{n}"));
            method.begin(1);
            method.end(Outcome::OK, Duration::ZERO, 0);
        }
        let read = table.read();
        let names: Vec<_> = read.iter().map(|method| method.method.as_str()).collect();
        assert_eq!(names, ["m0", "m1", "m2", super::super::OTHER]);
        assert_eq!(read[3].calls, [(Outcome::OK, 97)]);
    }

    #[test]
    fn names_are_distinguished_by_service_and_method() {
        let table = Table::new(8);
        table.find_or_add("a", "bc").refuse(Outcome::NotSent);
        assert!(table.find("ab", "c").is_none());
        assert!(table.find("a", "bc").is_some());
        assert!(std::ptr::eq(table.find_or_add("a", "bc"), table.find_or_add("a", "bc")));
    }

    #[test]
    fn threads_that_add_the_same_method_get_the_same_slot() {
        let table = Table::new(64);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for round in 0..1000 {
                        let method = table.find_or_add("s", &format!("m{}", round % 50));
                        method.begin(2);
                        method.end(Outcome::OK, Duration::from_micros(5), 3);
                    }
                });
            }
        });
        let read = table.read();
        assert_eq!(read.len(), 50);
        for method in read {
            assert_eq!(method.calls, [(Outcome::OK, 80)]);
            assert_eq!((method.in_flight, method.request_bytes, method.response_bytes), (0, 160, 240));
            assert_eq!(method.latency.count(), 80);
        }
    }
}
