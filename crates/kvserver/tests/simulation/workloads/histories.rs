//! The store follows a source that restarts from older data, or fails over.
//!
//! Invariants: the store always has the first writes of one history, never of two. If the
//! take-over's decision passes and the stream is drained, it has exactly the writes of the master.
//!
//! The source is a model. The relays and the take-over decide by the rules of kvctl.

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_node::for_redis::Commands;
use kv_protocol::source::{Fork, Link, Source, Step};
use kv_transfer::follow::decision::{Facts, History, Stream, decide};

use super::migration::take;
use super::session::{Outcome, Session, ask_healthy};
use crate::client::Value;
use crate::draw::{below, one_in, pause};
use crate::run::Run;
use crate::simulate::concurrently;

/// The bytes of each unit of a stream. So any offset of one history looks valid in another.
const UNIT_BYTES: u64 = 64;

/// The servers in the order of their promotion. The last is the master, and the one before it may
/// not know that yet.
#[derive(Default)]
struct Model {
    servers: Vec<Server>,
    /// The number of the last write.
    writes: u64,
    /// No write, restart or failover happens during a take-over.
    is_paused: bool,
}

#[derive(Clone, Default)]
struct Server {
    id: String,
    fork: Option<Fork>,
    /// The number of each write. `None` is a published message.
    units: Vec<Option<u64>>,
}

impl Server {
    fn history(&self) -> History {
        let offset = self.units.len() as u64 * UNIT_BYTES;
        History {
            id: self.id.clone(),
            offset,
            fork: self.fork.clone(),
            is_master: true,
            ..History::default()
        }
    }

    /// The value of the key `writes`.
    fn data(&self) -> String {
        self.units.iter().flatten().map(|number| text(*number)).collect()
    }

    fn stream_after(&self, offset: u64, most: usize) -> Bytes {
        let mut commands = Commands::new(Vec::new(), 0);
        for unit in self.units.iter().skip((offset / UNIT_BYTES) as usize).take(most) {
            match unit {
                Some(number) => commands.put(&[b"APPEND", b"writes", text(*number).as_bytes()]),
                None => commands.put(&[b"PUBLISH", b"hello", text(0).as_bytes()]),
            }
            .unwrap();
        }
        assert_eq!(commands.out.len() as u64 % UNIT_BYTES, 0);
        commands.out.into()
    }
}

fn text(number: u64) -> String {
    format!("{number:>29}")
}

impl Model {
    fn master(&self) -> Server {
        self.servers.last().unwrap().clone()
    }

    fn go_on(&mut self) {
        let last = self.servers.len() - 1;
        if self.is_paused {
            return;
        } else if one_in(20) {
            // A replica that lags is promoted, or the master restarts from its file.
            let Server { id: former, mut units, .. } = self.master();
            units.truncate(units.len().saturating_sub(below(3) * below(8)));
            let id = format!("history {}", last + 1);
            let fork = Fork { former, offset: units.len() as u64 * UNIT_BYTES, id: id.clone() };
            return self.servers.push(Server { id, fork: Some(fork), units });
        }
        // Bursts let either server overtake the offset of the other.
        let is_former = last > 0 && one_in(2);
        let is_write = one_in(if is_former { 4 } else { 2 });
        for _ in 0..if one_in(5) { 12 } else { 1 } {
            self.writes += 1;
            self.servers[last - usize::from(is_former)].units.push(is_write.then_some(self.writes));
        }
    }

    #[track_caller]
    fn assert_one_history(&self, data: &str) {
        let is_of_one = self.servers.iter().any(|server| server.data().starts_with(data));
        assert!(is_of_one, "no history begins with {:?}", Vec::from_iter(data.split_whitespace()));
    }
}

/// Other clients cannot write, so this workload runs alone.
pub(crate) fn run(run: &Run) {
    let first = Server { id: "history 0".to_owned(), ..Server::default() };
    let model = Spin::new(Model { servers: vec![first], ..Model::default() });
    copy(run, &model, None);
    concurrently(5, |part| {
        let mut session = Session::new(run);
        while run.is_on() {
            match part {
                0 => model.lock(Model::go_on),
                1 => relay(run, &model, false, 1 + below(5)),
                2 => relay(run, &model, one_in(2), 40),
                3 => {
                    if let Outcome::Done(value) = session.ask("GET writes") {
                        model.lock(|model| model.assert_one_history(data_of(&value)));
                    }
                }
                _ => {
                    pause(100..1500);
                    take_over(run, &model);
                }
            }
            pause(1..100);
        }
    });
    while !take_over(run, &model) {}
    let copy = settle(run, &Step::Look).copy;
    assert_eq!(take(run, &Step::End { copy }, Bytes::new()), Ok(None));
    assert_eq!(data_of(&ask_healthy(run, "GET writes")), model.lock(|model| model.master().data()));
    ask_healthy(run, "DEL writes");
}

fn data_of(value: &Value) -> &str {
    if *value == Value::Null { "" } else { value.text() }
}

/// Repeats a step through all faults.
fn settle(run: &Run, step: &Step) -> Source {
    loop {
        match take(run, step, Bytes::new()) {
            Ok(source) => return source.unwrap(),
            Err(_) => pause(50..100),
        }
    }
}

/// Begins a new copy at the start of the master's stream.
fn copy(run: &Run, model: &Spin<Model>, former: Option<u64>) {
    let copy = former.map_or(1, |former| former + 1);
    settle(run, &Step::Begin { copy, former, address: "model".to_owned() });
    let links = vec![Link { id: model.lock(|model| model.master().id), ..Link::default() }];
    settle(run, &Step::Stream { copy, links });
}

/// One session of a relay. One that `is_stale` stays with the former master.
fn relay(run: &Run, model: &Spin<Model>, is_stale: bool, batches: usize) {
    let Ok(Some(source)) = take(run, &Step::Look, Bytes::new()) else { return };
    let index = model.lock(|model| model.servers.len().saturating_sub(1 + usize::from(is_stale)));
    let history = model.lock(|model| model.servers[index].history());
    let (Ok(mut offset), true) = (history.continuation(&source.links), source.is_streaming()) else { return };
    let copy = source.copy;
    // The other relay may move the record meanwhile.
    pause(1..200);
    if let Some(fork) = history.fork.filter(|fork| fork.former == source.links[0].id)
        && take(run, &Step::Fork { copy, link: 0, fork }, Bytes::new()).is_err()
    {
        return;
    }
    for _ in 0..batches {
        let batch = model.lock(|model| model.servers[index].stream_after(offset, 1 + below(200)));
        let step = Step::Apply { copy, link: 0, id: history.id.clone(), offset, is_same_history: true };
        match take(run, &step, batch) {
            Ok(Some(source)) if source.links[0].id == history.id => offset = source.offset(),
            Err(problem) if problem.contains("offset") || problem.contains("stream") => panic!("{problem}"),
            _ => return,
        }
        pause(1..100);
    }
}

/// Goes up to the step that would end the record, and returns whether it has come so far. After a
/// refusal, it begins a new copy.
fn take_over(run: &Run, model: &Spin<Model>) -> bool {
    let look = || {
        let source = settle(run, &Step::Look);
        let history = Some(model.lock(|model| model.master().history()));
        (source.copy, Stream { address: "model".to_owned(), links: source.links, history })
    };
    let (number, stream) = look();
    if decide(&Facts { streams: vec![stream], ..Facts::default() }).refusal().is_some() {
        copy(run, model, Some(number));
        return false;
    }
    model.lock(|model| model.is_paused = true);
    let mut drained = Ok(false);
    while drained == Ok(false) {
        relay(run, model, false, 2);
        drained = look().1.is_drained();
    }
    if drained.is_ok() {
        let mut session = Session::new(run);
        let value = loop {
            match session.ask("GET writes") {
                Outcome::Done(value) => break value,
                _ => pause(50..100),
            }
        };
        assert_eq!(data_of(&value), model.lock(|model| model.master().data()), "a take-over loses writes");
    }
    model.lock(|model| model.is_paused = false);
    drained.is_ok()
}
