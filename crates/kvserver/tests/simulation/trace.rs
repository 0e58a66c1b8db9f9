//! `Trace`: what a run has done. It counts the log messages of nodes, faults and workloads, which
//! shows the paths that the run has reached.
//!
//! `MOON_LOG=debug` prints the messages with their time and host, and `MOON_LOG=trace` adds the
//! requests and replies of the clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Once;
use std::time::{Duration, Instant};

use fiber_runtime::sim::{Host, Sim};
use fiber_runtime::time;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Debug, Default)]
pub(crate) struct Trace {
    /// Of the order in which fibers have run, and of all bytes that clients have received.
    pub(crate) hash: u64,
    /// How often each message was logged.
    pub(crate) counts: BTreeMap<String, u64>,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(crate) fn install() {
    static INSTALL: Once = Once::new();
    let install = || {
        let printed = std::env::var("MOON_LOG").map_or(LevelFilter::OFF, |level| level.parse().unwrap());
        let level = printed.max(LevelFilter::DEBUG);
        let events = filter_fn(move |it| it.is_event() && *it.level() <= level).with_max_level_hint(level);
        let subscriber = tracing_subscriber::registry().with(Recorder { printed }).with(events);
        tracing::subscriber::set_global_default(subscriber).unwrap();
    };
    INSTALL.call_once(install);
}

/// Makes the present moment the start of the run.
pub(crate) fn start_clock() {
    BEGAN.set(Some(time::now()));
}

pub(crate) fn end(sim: &Sim) -> Trace {
    note_received(&sim.trace_hash().to_le_bytes());
    TRACE.take()
}

/// Virtual time since the start of the run.
pub(crate) fn now() -> Duration {
    BEGAN.get().map_or(Duration::ZERO, |began| time::now().saturating_duration_since(began))
}

/// How often this run has logged a message that begins with `start`.
pub(crate) fn count(start: &str) -> u64 {
    TRACE.with_borrow(|trace| trace.count(start))
}

pub(crate) fn note_received(bytes: &[u8]) {
    TRACE.with_borrow_mut(|trace| trace.hash = xxh3_64_with_seed(bytes, trace.hash));
}

impl Trace {
    pub(crate) fn count(&self, start: &str) -> u64 {
        self.counts.iter().filter(|(message, _)| message.starts_with(start)).map(|(_, count)| count).sum()
    }
}

struct Recorder {
    printed: LevelFilter,
}

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_printed = *event.metadata().level() <= self.printed;
        let mut message = String::new();
        let mut fields = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => message = format!("{value:?}"),
            name if is_printed => write!(fields, " {name}={value:?}").unwrap(),
            _ => {}
        });
        if is_printed {
            let host = Host::current().map_or("-".to_owned(), |host| host.name().to_owned());
            println!("{:10.6} {host:5} {message}{fields:.400}", now().as_secs_f64());
        }
        TRACE.with_borrow_mut(|trace| *trace.counts.entry(message).or_default() += 1);
    }
}
