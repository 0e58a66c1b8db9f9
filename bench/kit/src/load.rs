//! The load of an RPC client on its server: its parameters, its end, and the measured values. Every
//! contestant uses these functions, with its own calls between them.
//!
//! A *closed* loop has a fixed number of callers. Each waits for its reply before it calls again.
//!
//! ```text
//! let meter = Meter::start(&load);                  connections are open, every one has carried a call
//! let mut began = Instant::now();
//! while meter.may_call(began) {
//!     let whole = call(...);
//!     let ended = Instant::now();
//!     meter.record(began, ended, whole);
//!     began = ended;
//! }
//! meter.report();                                   when all callers have ended
//! ```
//!
//! An *open* loop ([`Pacer`]) starts calls at fixed times, whether earlier ones have returned or
//! not. A wait counts from the time at which its call should have begun. So the effect of a pause
//! on the calls after it is not hidden.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, process};

use crate::splitmix::SplitMix64;
use crate::waits::Waits;
use crate::{Arguments, fail, report};

/// The parameters of a client.
#[derive(Clone, Debug)]
pub struct Load {
    /// The server.
    pub address: SocketAddr,
    /// The server's process ID. Its CPU time is measured, too.
    server: Option<u32>,
    /// Connections; the calls are spread over them evenly.
    pub connections: usize,
    /// Callers at once.
    pub callers: usize,
    /// Bytes of a request and of its reply.
    pub payload: usize,
    /// Number of all calls, instead of a time.
    calls: Option<u64>,
    length: Duration,
    /// Calls per second of an open loop.
    rate: f64,
    /// Bytes of the calls of an additional caller beside the measured ones, on the first
    /// connection; 0 for none.
    pub large: usize,
    /// Whether the payload is text, which can be compressed, instead of noise.
    text: bool,
    /// Most calls of an open loop that may be in flight. Beyond it the server is so far behind that
    /// waits give no more information.
    most: u64,
}

impl Load {
    /// `address= server= connections= callers= payload= calls= millis= rate= most= large= content=`
    pub fn new(arguments: &Arguments) -> Self {
        let Some(Ok(address)) = arguments.text("address").map(str::parse) else {
            fail("address= needs the server's address")
        };
        let count = |name, default| usize::try_from(arguments.number(name, default)).unwrap_or(usize::MAX);
        Load {
            address,
            server: arguments.text("server").map(|_| arguments.number("server", 0) as u32),
            connections: count("connections", 1).max(1),
            callers: count("callers", 1).max(1),
            payload: count("payload", 64),
            calls: arguments.text("calls").map(|_| arguments.number("calls", 0)),
            length: Duration::from_millis(arguments.number("millis", 1000)),
            rate: arguments.number("rate", 1000) as f64,
            large: count("large", 0),
            text: arguments.text("content") == Some("text"),
            most: arguments.number("most", 20_000),
        }
    }

    /// Returns a payload of the requested size.
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = match self.text {
            true => text(self.payload),
            false => noise(self.payload),
        };
        bytes.truncate(self.payload);
        bytes
    }

    /// Returns the payload of the additional caller.
    pub fn large_bytes(&self) -> Vec<u8> {
        noise(self.large)
    }

    /// Whether a reply has the size of the payload and its bytes at both ends. Only the first call
    /// of every connection compares all bytes: with large payloads that would be a third of the
    /// work.
    pub fn is_echo(payload: &[u8], reply: &[u8]) -> bool {
        let part = payload.len().min(64);
        reply.len() == payload.len()
            && reply[..part] == payload[..part]
            && reply[reply.len() - part..] == payload[payload.len() - part..]
    }

    /// The warm-up before the measurement: a fifth of its time, at most a second.
    fn warm_up(&self) -> Duration {
        (self.length / 5).min(Duration::from_secs(1))
    }
}

/// Counts the calls of all callers, from after the warm-up until the end of the measured time, or
/// until a number of calls.
#[derive(Debug)]
pub struct Meter {
    waits: Waits,
    errors: AtomicU64,
    beside: AtomicU64,
    dropped: AtomicU64,
    in_flight: AtomicU64,
    most: u64,
    calls: Option<u64>,
    begun: AtomicU64,
    from: Instant,
    until: Instant,
    server: Option<u32>,
    spent: Mutex<Spending>,
}

/// Processor time of client and server.
#[derive(Clone, Copy, Debug)]
struct Spent {
    client: Duration,
    server: Duration,
}

#[derive(Debug)]
enum Spending {
    /// The values at the start of a measurement of a number of calls.
    Before(Spent),
    /// A thread reads the values at both ends of the measured time.
    Watched(JoinHandle<Spent>),
    Done,
}

impl Spent {
    fn now(server: Option<u32>) -> Spent {
        Spent { client: processor_time(process::id()), server: server.map_or(Duration::ZERO, processor_time) }
    }

    fn since(self, before: Spent) -> Spent {
        Spent {
            client: self.client.saturating_sub(before.client),
            server: self.server.saturating_sub(before.server),
        }
    }
}

impl Meter {
    /// Starts the clock. Call it when all connections are open.
    pub fn start(load: &Load) -> Self {
        let server = load.server;
        let now = Instant::now();
        let (from, until, spending) = match load.calls {
            Some(_) => {
                let for_ever = now + Duration::from_secs(3600);
                (now, for_ever, Spending::Before(Spent::now(server)))
            }
            None => {
                let from = now + load.warm_up();
                let until = from + load.length;
                let watch = move || {
                    thread::sleep(from.saturating_duration_since(Instant::now()));
                    let before = Spent::now(server);
                    thread::sleep(until.saturating_duration_since(Instant::now()));
                    Spent::now(server).since(before)
                };
                (from, until, Spending::Watched(thread::spawn(watch)))
            }
        };
        Meter {
            waits: Waits::default(),
            errors: AtomicU64::new(0),
            beside: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            most: load.most,
            calls: load.calls,
            begun: AtomicU64::new(0),
            from,
            until,
            server,
            spent: Mutex::new(spending),
        }
    }

    /// Whether another call may begin now.
    pub fn may_call(&self, now: Instant) -> bool {
        match self.calls {
            Some(calls) => self.begun.fetch_add(1, Ordering::Relaxed) < calls,
            None => now < self.until,
        }
    }

    /// Records the end of a call; `whole` is false for a wrong reply. Calls that began in the
    /// warm-up or ended after the end do not count, but errors always do.
    pub fn record(&self, began: Instant, ended: Instant, whole: bool) {
        if !whole {
            self.errors.fetch_add(1, Ordering::Relaxed);
        } else if began >= self.from && ended <= self.until {
            self.waits.record(ended - began);
        }
    }

    /// Called before a call of an open loop. `false` if too many are in flight: the call must not
    /// begin, and is counted as dropped.
    pub fn admit(&self) -> bool {
        let admitted = self.in_flight.fetch_add(1, Ordering::Relaxed) < self.most;
        if !admitted {
            self.in_flight.fetch_sub(1, Ordering::Relaxed);
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    /// Records the end of an admitted call that was due at `due`. It counts if it was due in the
    /// measured time, whenever it ends.
    pub fn record_due(&self, due: Instant, ended: Instant, whole: bool) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        if !whole {
            self.errors.fetch_add(1, Ordering::Relaxed);
        } else if due >= self.from && due < self.until {
            self.waits.record(ended.saturating_duration_since(due));
        }
    }

    /// Records the end of a call of the additional caller.
    pub fn note(&self, whole: bool) {
        let counter = if whole { &self.beside } else { &self.errors };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether no admitted call is in flight any more.
    pub fn is_idle(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) == 0
    }

    /// Prints all values. Ends the process with an error if no call succeeded.
    pub fn report(&self) {
        let spending = std::mem::replace(
            &mut *self.spent.lock().unwrap_or_else(PoisonError::into_inner),
            Spending::Done,
        );
        let (spent, took) = match spending {
            Spending::Before(before) => (Spent::now(self.server).since(before), self.from.elapsed()),
            Spending::Watched(thread) => {
                let spent =
                    thread.join().unwrap_or_else(|_| fail("the thread that reads the clocks panicked"));
                (spent, self.until - self.from)
            }
            Spending::Done => fail("the results were printed already"),
        };
        let calls = self.waits.count();
        report("calls", calls as f64, "");
        report("errors", self.errors.load(Ordering::Relaxed) as f64, "");
        report("beside", self.beside.load(Ordering::Relaxed) as f64, "");
        report("dropped", self.dropped.load(Ordering::Relaxed) as f64, "");
        report("took", took.as_secs_f64() * 1000.0, "ms");
        report("rate", calls as f64 / took.as_secs_f64(), "/s");
        self.waits.report();
        let each = |spent: Duration| spent.as_nanos() as f64 / 1000.0 / calls.max(1) as f64;
        report("client", each(spent.client), "us");
        report("client_resident", resident(process::id()), "MB");
        if let Some(server) = self.server {
            report("server", each(spent.server), "us");
            report("server_resident", resident(server), "MB");
        }
    }
}

/// The start times of the calls of an open loop: at a fixed rate.
///
/// Each contestant chooses how to wait for [`next`](Self::next), because late calls count against
/// it.
#[derive(Debug)]
pub struct Pacer {
    start: Instant,
    until: Instant,
    interval: Duration,
    next: u32,
    calls: u64,
}

impl Pacer {
    /// Starts calls at the load's rate, from now on until the meter's end or the number of calls.
    pub fn new(load: &Load, meter: &Meter) -> Self {
        let interval = Duration::from_secs_f64(1.0 / load.rate.max(1.0));
        Pacer {
            start: Instant::now(),
            until: meter.until,
            interval,
            next: 0,
            calls: load.calls.unwrap_or(u64::MAX),
        }
    }

    /// Returns the next call that is due by now, and its number; `None` if none is due.
    pub fn due(&mut self, now: Instant) -> Option<(Instant, usize)> {
        let due = self.next();
        (due <= now && u64::from(self.next) < self.calls).then(|| {
            self.next += 1;
            (due, self.next as usize)
        })
    }

    /// When the next call is due.
    pub fn next(&self) -> Instant {
        self.start + self.interval * self.next
    }

    /// Whether all calls have been made.
    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.until || u64::from(self.next) >= self.calls
    }
}

/// Returns at least `size` bytes that can hardly be compressed.
fn noise(size: usize) -> Vec<u8> {
    let mut random = SplitMix64::new(0);
    (0..size.div_ceil(8)).flat_map(|_| random.next().to_le_bytes()).collect()
}

/// Returns at least `size` bytes of words in random order, which compress to a half or a third.
fn text(size: usize) -> Vec<u8> {
    const WORDS: [&str; 16] = [
        "fiber", "call", "frame", "peer", "deadline", "channel", "the", "of", "a", "is", "and", "to",
        "server", "answers", "before", "while",
    ];
    let mut random = SplitMix64::new(0);
    let mut bytes = Vec::with_capacity(size + 32);
    while bytes.len() < size {
        let number = random.next();
        bytes.extend_from_slice(WORDS[(number >> 60) as usize].as_bytes());
        match number % 8 {
            0 => bytes.extend_from_slice((number >> 32 & 0xffff).to_string().as_bytes()),
            _ => bytes.push(b' '),
        }
    }
    bytes
}

/// Returns the processor time of all threads of a process so far.
pub fn processor_time(process: u32) -> Duration {
    let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else { return Duration::ZERO };
    let nanos = threads.flatten().filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    });
    Duration::from_nanos(nanos.sum())
}

/// Physical memory of a process, in megabytes.
fn resident(process: u32) -> f64 {
    crate::resident_bytes_of(process) as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(words: &[&str]) -> Load {
        let all = ["drive", "address=127.0.0.1:1"].iter().chain(words).map(|word| (*word).to_owned());
        Load::new(&Arguments::parse(all).expect("they are words"))
    }

    #[test]
    fn a_payload_has_the_asked_size_and_a_changed_reply_is_no_echo() {
        for size in [0, 1, 63, 64, 65, 1000] {
            assert_eq!(load(&[&format!("payload={size}"), "content=text"]).bytes().len(), size);
            let payload = load(&[&format!("payload={size}")]).bytes();
            assert_eq!(payload.len(), size);
            assert!(Load::is_echo(&payload, &payload));
            assert!(!Load::is_echo(&payload, &[&payload[..], b"x"].concat()));
            for at in [0, size.saturating_sub(1)].into_iter().filter(|_| size > 0) {
                let mut changed = payload.clone();
                changed[at] ^= 1;
                assert!(!Load::is_echo(&payload, &changed));
            }
        }
    }

    #[test]
    fn a_number_of_calls_ends_a_closed_loop() {
        let meter = Meter::start(&load(&["calls=3"]));
        let now = Instant::now();
        let calls = (0..10).filter(|_| meter.may_call(now)).count();
        assert_eq!(calls, 3);
    }

    #[test]
    fn calls_of_the_warm_up_and_after_the_end_do_not_count() {
        let meter = Meter::start(&load(&["millis=1000"]));
        let ms = Duration::from_millis(1);
        meter.record(meter.from - ms, meter.from + ms, true);
        meter.record(meter.until - ms, meter.until + ms, true);
        assert_eq!(meter.waits.count(), 0);
        meter.record(meter.from, meter.until, true);
        assert_eq!(meter.waits.count(), 1);
    }

    #[test]
    fn calls_are_due_evenly_and_those_that_come_late_are_all_due() {
        let load = load(&["rate=1000", "millis=1000", "most=2"]);
        let meter = Meter::start(&load);
        let mut pacer = Pacer::new(&load, &meter);
        let start = pacer.start;
        let later = start + Duration::from_micros(2500);
        let due: Vec<_> = std::iter::from_fn(|| pacer.due(later)).map(|(due, _)| due - start).collect();
        assert_eq!(due, [0, 1, 2].map(Duration::from_millis));
        assert_eq!([meter.admit(), meter.admit(), meter.admit()], [true, true, false]);
        meter.record_due(meter.from, meter.from + Duration::from_millis(7), true);
        assert!((meter.waits.quantile(0.5) - 7e6).abs() < 7e4, "a wait counts from when its call was due");
        assert!(meter.admit());
    }
}
