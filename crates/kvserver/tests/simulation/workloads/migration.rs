//! The store as the replica of a master, and as the master of a replica.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_node::for_redis::Commands;
use kv_protocol::source::{Link, Source, Step};

use super::session::{Outcome, Session, ask_healthy};
use crate::client::Value;
use crate::draw::{below, pause, pick};
use crate::redis_replica::{SILENCE, replicate};
use crate::run::Run;
use crate::simulate::{SETTLE_TIME, concurrently, within};

const COPY: u64 = 7;
const ID: &str = "master";

/// A replica of any node gets a copy with all acknowledged writes, then whole transactions in
/// order, and at last the newest state.
pub(crate) fn serve_replica(run: &Run) {
    let acknowledged = AtomicU64::new(0);
    let count = || acknowledged.load(Ordering::Relaxed);
    concurrently(2, |part| {
        let mut session = Session::new(run);
        while run.is_on() {
            if part > 0 {
                drop(replicate(&pick(&run.cluster.machines()), "? -1", count(), |_| run.is_on()));
            } else if let Outcome::Done(both) = session.ask("MULTI\nINCR lasting\nINCR expiring\nEXEC") {
                acknowledged.store(both.items()[0].number() as u64, Ordering::Relaxed);
            }
            pause(1..300);
        }
    });
    let goes_on = |commands: &[String]| {
        if commands.is_empty() {
            ask_healthy(run, "DEL lasting expiring\nSET replicated 1");
        }
        !commands.contains(&"SET replicated".to_owned())
    };
    replicate(&pick(&run.cluster.data_members(0)), "? -1", count(), goes_on).unwrap();
}

/// Each command of the master is applied once, no key expires meanwhile, and the store takes over
/// only at the master's offset. Other clients cannot write, so this workload runs alone.
pub(crate) fn follow_master(run: &Run) {
    let settle = |step: Step| within(SETTLE_TIME, || take(run, &step, Bytes::new()));
    let source = settle(Step::Begin { copy: COPY, former: None, address: ID.to_owned() }).unwrap();
    settle(Step::Stream { copy: COPY, links: vec![Link { id: ID.to_owned(), ..Link::default() }] });
    let unit = transaction(source.frozen_ms + 1);
    concurrently(3, |part| if part == 0 { read(run) } else { relay(run, &unit) });
    let offset = settle(Step::Offer { copy: COPY }).unwrap().offset();
    let count = Value::Text((offset / unit.len() as u64).to_string());
    assert!(offset > 0 && ask_healthy(run, "MGET lasting expiring").items() == [count.clone(), count]);
    let node = pick(&run.cluster.data_members(0));
    let refusal = replicate(&node, &format!("{ID} {offset}"), 0, |_| false).unwrap_err();
    assert!(refusal.to_string().starts_with("-NOMASTERLINK"), "a master that lacks a byte gets {refusal}");
    let goes_on = |commands: &[String]| !commands.contains(&"UNLINK expiring".to_owned());
    replicate(&node, &format!("{ID} {}", offset + 1), 0, goes_on).unwrap();
    assert_eq!(ask_healthy(run, "DEL lasting expiring").number(), 1);
}

/// The master repeats it for ever. The deadline has long passed for all clocks but the log's.
fn transaction(deadline: u64) -> Vec<u8> {
    let mut commands = Commands::new(Vec::new(), 0);
    for line in ["MULTI", "INCR lasting", "INCR expiring", &format!("PEXPIREAT expiring {deadline}"), "EXEC"]
    {
        commands.put(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap();
    }
    commands.out
}

pub(super) fn take(run: &Run, step: &Step, stream: Bytes) -> Result<Option<Source>, String> {
    let replies = run.cluster.clerk(0).replies(&[step.program(["key".into(), stream])]);
    Source::of_reply(&replies.map_err(|error| error.to_string())?[0])
}

/// Sends parts of the stream, of which another relay may have applied any.
fn relay(run: &Run, unit: &[u8]) {
    let mut offset = 0;
    while run.is_on() {
        let step = Step::Apply { copy: COPY, link: 0, id: ID.to_owned(), offset, is_same_history: true };
        match take(run, &step, unit.repeat(1 + below(20)).into()) {
            Ok(source) => offset = source.unwrap().offset(),
            Err(problem) => assert!(!problem.contains("offset") && !problem.contains("stream"), "{problem}"),
        }
        pause(1..200);
    }
}

fn read(run: &Run) {
    let mut session = Session::new(run);
    while run.is_on() {
        if let Outcome::Done(both) = session.ask("MGET lasting expiring") {
            assert_eq!(both.items()[0], both.items()[1]);
        }
        let client = session.client();
        client.send("INCR lasting");
        let reply = client.receive(SILENCE);
        assert!(!reply.is_ok_and(|reply| reply.error_code().is_none()), "a client has written");
        session.close();
        pause(1..400);
    }
}
