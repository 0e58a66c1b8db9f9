//! `Trace`: what a run has done. It counts the log messages of nodes, faults and workloads, which
//! shows the paths that the run has reached.
//!
//! `MOON_LOG=debug` prints the messages with their time and host, and `MOON_LOG=trace` adds the
//! requests and replies of the clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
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

/// A log message about the request of a blocking command.
#[derive(Clone)]
pub(crate) struct RequestEvent {
    pub(crate) time: Duration,
    pub(crate) host: String,
    pub(crate) message: String,
    pub(crate) fields: BTreeMap<&'static str, String>,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
    static REQUEST_EVENTS: RefCell<Vec<RequestEvent>> = RefCell::default();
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
    REQUEST_EVENTS.take();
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

/// The messages of this run that have a `request_id`, in their order.
pub(crate) fn request_events() -> Vec<RequestEvent> {
    REQUEST_EVENTS.with_borrow(Clone::clone)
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
        let is_kept = event.fields().any(|field| field.name() == "request_id");
        let mut message = String::new();
        let mut fields = Vec::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => message = format!("{value:?}"),
            name if is_printed || is_kept => fields.push((name, format!("{value:?}"))),
            _ => {}
        });
        let host = || Host::current().map_or("-".to_owned(), |host| host.name().to_owned());
        if is_printed {
            let fields: String = fields.iter().flat_map(|(name, value)| [" ", name, "=", value]).collect();
            println!("{:10.6} {:5} {message}{fields:.400}", now().as_secs_f64(), host());
        }
        if is_kept {
            let fields = fields.into_iter().collect();
            let event = RequestEvent { time: now(), host: host(), message: message.clone(), fields };
            REQUEST_EVENTS.with_borrow_mut(|events| events.push(event));
        }
        TRACE.with_borrow_mut(|trace| *trace.counts.entry(message).or_default() += 1);
    }
}
