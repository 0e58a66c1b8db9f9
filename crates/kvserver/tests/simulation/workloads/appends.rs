//! Numbered appends and reads: in pipelines, `MULTI`, Lua and `ONCE`, by the Rust client, and as
//! local reads. [`history`] has the invariant.
//!
//! Two pipelines *race* if they are sent at one moment, and each reads the key that the other
//! writes. That shows a read which moves before or after a write of its own pipeline.

use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_client::{Clerk, ClerkError};

use super::history::{self, End, Operation};
use super::session::{Outcome, Session, ask_healthy};
use crate::client::Value;
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;
use crate::trace;

/// Two for each tag.
const KEYS: usize = 2 * TAGS.len();

/// Bytes of one appended number.
const WIDTH: usize = 6;

/// The bound of local reads.
const STALENESS: Duration = Duration::from_millis(800);

/// The period with which pipelines race.
const BEAT: Duration = Duration::from_millis(500);

const APPEND_BOTH: &str =
    "return {redis.call('APPEND', KEYS[1], ARGV[1]), redis.call('APPEND', KEYS[2], ARGV[1])}";

struct Appends<'a> {
    run: &'a Run,
    history: Spin<Vec<Operation>>,
    /// The longest value of each key that was read. All others are prefixes of it.
    longest: Spin<[String; KEYS]>,
}

pub(super) fn run(run: &Run) {
    let appends = Appends { run, history: Spin::default(), longest: Spin::default() };
    concurrently(7, |client| match client {
        0 => appends.use_clerk(),
        1 => appends.read_locally(),
        2 if !run.evicts => appends.retry_once(),
        3 => appends.race(),
        _ => appends.send_pipelines(),
    });
    let order = |key| {
        let value = ask_healthy(run, &format!("GET {}", name(key)));
        appends.note_read(key, value.text());
        value.text().split_terminator(',').map(|number| number.parse().unwrap()).collect()
    };
    let orders: Vec<Vec<usize>> = (0..KEYS).map(order).collect();
    history::check(&appends.history.lock(std::mem::take), &orders).unwrap();
}

fn name(key: usize) -> String {
    format!("{}append{}", TAGS[key / 2], key % 2)
}

fn suffix(number: usize) -> String {
    format!("{number:05},")
}

fn single_request(key: usize, number: usize, writes: bool) -> String {
    if writes { format!("APPEND {} {}", name(key), suffix(number)) } else { format!("GET {}", name(key)) }
}

impl Appends<'_> {
    fn send_pipelines(&self) {
        let mut session = Session::new(self.run);
        while self.run.is_on() {
            let tag = below(TAGS.len());
            self.send(&mut session, pick(&[1, 1, 1, 2, 4, 12]), |_| self.draw_request(tag));
            pause(1..400);
        }
    }

    /// Each of two connections writes one key of a tag, and reads both keys before and after that.
    fn race(&self) {
        concurrently(2, |own| {
            let mut session = Session::new(self.run);
            while self.run.is_on() {
                let beat = (trace::now().as_millis() / BEAT.as_millis()) as u32 + 1;
                time::sleep(BEAT * beat - trace::now());
                let first = 2 * (beat as usize % TAGS.len());
                let length = pick(&[2, 6, 9]);
                let write = below(length);
                self.send(&mut session, length, |position| {
                    let writes = position == write;
                    let key = first + if writes || one_in(4) { own } else { 1 - own };
                    let number = self.begin_single(key, writes);
                    (number, single_request(key, number, writes))
                });
            }
        });
    }

    /// Sends a pipeline of `length` requests. `draw` begins an operation, and returns its text.
    fn send(&self, session: &mut Session<'_>, length: usize, draw: impl Fn(usize) -> (usize, String)) {
        let life = session.client().life.clone();
        let began = trace::now();
        let requests: Vec<_> = (0..length).map(draw).collect();
        let outcomes = session.pipeline(&requests.iter().map(|(_, text)| &**text).collect::<Vec<_>>());
        // A frozen node cannot know for how long a request has waited in its socket.
        let latest = if life.has_run_since(began) { self.latest_effect() } else { Duration::MAX };
        let mut after = None;
        let mut needs = None;
        for ((number, _), outcome) in requests.into_iter().zip(outcomes) {
            let writes = self.history.lock(|history| {
                history[number].after = after;
                history[number].needs = needs;
                history[number].writes
            });
            after = Some(number);
            // A write without a reply may have been rejected, too.
            let may_be_rejected = self.run.evicts || trace::count("fault full-disk") > 0;
            if writes && (outcome == Outcome::Refused || (outcome == Outcome::Unknown && !may_be_rejected)) {
                needs = Some(number);
            }
            self.end(number, outcome, latest);
        }
    }

    /// The manual's bound for a write whose client gives up now.
    fn latest_effect(&self) -> Duration {
        trace::now() + self.run.longest_request()
    }

    fn draw_request(&self, tag: usize) -> (usize, String) {
        let keys = if one_in(3) { vec![2 * tag, 2 * tag + 1] } else { vec![2 * tag + below(2)] };
        let names: Vec<String> = keys.iter().copied().map(name).collect();
        let first = keys[0];
        let writes = !one_in(3);
        let number = self.begin(Operation { keys, writes, began: trace::now(), ..Operation::default() });
        let suffix = suffix(number);
        let text = match (&names[..], writes) {
            ([_], _) => single_request(first, number, writes),
            ([one, two], true) if one_in(2) => {
                format!("MULTI\nAPPEND {one} {suffix}\nAPPEND {two} {suffix}\nEXEC")
            }
            (both, true) => {
                // A long script is stopped after its writes, and runs again.
                let rounds = if one_in(20) { 20_000 } else { 0 };
                let script =
                    format!("local reply = (function() {APPEND_BOTH} end)() for _ = 1, {rounds} do end");
                format!("EVAL \"{script} return reply\" 2 {} {suffix}", both.join(" "))
            }
            (both, false) => format!("MGET {}", both.join(" ")),
        };
        (number, text)
    }

    /// Sends each write until it has a reply, whatever the outcome of an attempt is.
    fn retry_once(&self) {
        let mut session = Session::new(self.run);
        while self.run.is_on() {
            let key = below(KEYS);
            let number = self.begin_single(key, true);
            let request =
                format!("ONCE {}once{number} 3600 APPEND {} {}", TAGS[key / 2], name(key), suffix(number));
            let mut outcome = session.ask(&request);
            while !matches!(outcome, Outcome::Done(_)) {
                tracing::debug!("ONCE is retried");
                pause(10..200);
                outcome = session.ask(&request);
            }
            self.end(number, outcome, Duration::MAX);
            pause(1..400);
        }
    }

    /// Several fibers use the clerk at one moment, so that their requests share calls.
    fn use_clerk(&self) {
        let clerk = self.run.cluster.clerk(below(self.run.cluster.layout.shards));
        while self.run.is_on() {
            concurrently(pick(&[1, 1, 3, 8]), |_| self.ask_clerk(&clerk));
            pause(1..600);
        }
    }

    fn ask_clerk(&self, clerk: &Clerk) {
        let key = below(KEYS);
        let writes = !one_in(3);
        let number = self.begin_single(key, writes);
        let result = if writes {
            clerk.append(name(key), suffix(number)).map(|length| Value::Integer(length as i64))
        } else {
            let text = |value: bytes::Bytes| Value::Text(String::from_utf8(value.into()).unwrap());
            clerk.get(name(key)).map(|value| value.map_or(Value::Null, text))
        };
        tracing::trace!(number, ?result, "clerk");
        let outcome = match result {
            Ok(value) => Outcome::Done(value),
            Err(ClerkError::NotAppended { .. }) => Outcome::Refused,
            Err(ClerkError::OutcomeUnknown { .. }) => Outcome::Unknown,
            Err(ClerkError::Invalid { message }) => Outcome::of(Value::Error(message)),
            Err(error) => panic!("the clerk gets {error}"),
        };
        self.end(number, outcome, self.latest_effect());
    }

    /// A local read is like a linearizable one that began earlier by its bound, and that follows
    /// the earlier operations of its connection.
    fn read_locally(&self) {
        let mut session = Session::new(self.run);
        let key = below(KEYS);
        // The clock of a node may be slow by 1 %.
        let bound = STALENESS.mul_f64(1.011);
        while self.run.is_on() {
            session.ask(&format!("READONLY STALE {}", STALENESS.as_millis()));
            let mut after = None;
            while self.run.is_on() && session.is_connected() {
                let writes = one_in(8);
                let began = if writes { trace::now() } else { trace::now().saturating_sub(bound) };
                let number =
                    self.begin(Operation { keys: vec![key], writes, began, after, ..Operation::default() });
                let outcome = session.ask(&single_request(key, number, writes));
                if matches!(outcome, Outcome::Done(_)) {
                    after = Some(number);
                }
                self.end(number, outcome, Duration::MAX);
                pause(pick(&[0..1, 1..400]));
            }
            pause(10..100);
        }
    }

    fn begin_single(&self, key: usize, writes: bool) -> usize {
        self.begin(Operation { keys: vec![key], writes, began: trace::now(), ..Operation::default() })
    }

    fn begin(&self, operation: Operation) -> usize {
        self.history.lock(|history| {
            history.push(operation);
            history.len() - 1
        })
    }

    fn end(&self, number: usize, outcome: Outcome, latest: Duration) {
        let keys = self.history.lock(|history| history[number].keys.clone());
        let seen = |(key, value): (&usize, &Value)| match value {
            Value::Integer(length) => *length as usize / WIDTH - 1,
            value => {
                self.note_read(*key, value.text());
                value.text().len() / WIDTH
            }
        };
        let end = match outcome {
            Outcome::Done(reply) => {
                let values = if keys.len() == 1 { std::slice::from_ref(&reply) } else { reply.items() };
                assert_eq!(values.len(), keys.len(), "operation {number} gets {reply:?}");
                End::Done { at: trace::now(), seen: keys.iter().zip(values).map(seen).collect() }
            }
            Outcome::Refused | Outcome::Rejected => End::NotExecuted,
            Outcome::Unknown => End::Unknown { latest },
        };
        self.history.lock(|history| history[number].end = end);
    }

    fn note_read(&self, key: usize, value: &str) {
        let longest = self.longest.lock(|longest| longest[key].clone());
        if !longest.starts_with(value) {
            assert!(value.starts_with(&longest), "{} was read as {value} and as {longest}", name(key));
            self.longest.lock(|longest| longest[key] = value.to_owned());
        }
    }
}
