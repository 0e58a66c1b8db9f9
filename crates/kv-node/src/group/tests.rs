//! The executor in the simulator: leaders change, links break and foreign entries take indices, all
//! with entries in flight. The histories of transactions and scripts must be strictly serializable.
//!
//! Each operation reads two or three keys, and a write appends its number to each of them.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::{spawn, time};
use kv_protocol::command::{APPLICATION_VERSION, Call, Error, Program, ReadMode, Reply};
use raft_core::core::NodeId;

use super::options::Forwarding;
use super::testing::{Network, Record, below, check, millis, numbers};
use super::{Group, RequestOptions};
use crate::testing::simulation;

thread_local! {
    /// A fault on purpose: replies do not wait for the commit.
    pub(super) static REPLIES_EARLY: Cell<bool> = const { Cell::new(false) };
}

const KEYS: [&str; 3] = ["a", "b", "c"];
const SCRIPT: &str = "local seen = {} for n, key in ipairs(KEYS) do seen[n] = redis.call('get', key) \
    if ARGV[1] then redis.call('append', key, ARGV[1]) end end return seen";

/// A transaction adds its number to a collection of each type, and reads their lengths last.
fn program(number: usize, keys: &[usize], writes: bool) -> Program {
    let call = |words: Vec<&str>| Call {
        database: 0,
        words: words.iter().map(|word| Bytes::from(word.to_string())).collect(),
    };
    let mark = format!("{number} ");
    let count = keys.len().to_string();
    let keys = keys.iter().map(|key| KEYS[*key]);
    if below(3) == 0 {
        let start = [if writes { "EVAL" } else { "EVAL_RO" }, SCRIPT, &count];
        return Program::Single(call(
            start.into_iter().chain(keys).chain(writes.then_some(&*mark)).collect(),
        ));
    }
    let appends = keys.clone().filter(|_| writes).map(|key| call(vec!["APPEND", key, &mark]));
    let additions = ["RPUSH l #", "SADD s #", "HSET h # #", "ZADD z 1 #", "XADD x * # #"];
    let lengths = ["LLEN l", "SCARD s", "HLEN h", "ZCARD z", "XLEN x"];
    let others = additions.into_iter().filter(|_| writes).chain(lengths);
    let others =
        others.map(|line| call(line.split(' ').map(|word| if word == "#" { &mark } else { word }).collect()));
    Program::Transaction {
        watched: Vec::new(),
        calls: keys.map(|key| call(vec!["GET", key])).chain(appends).chain(others).collect(),
    }
}

/// Sends a batch of operations to a node, and records what becomes of them.
fn send(node: &Group, history: &Mutex<Vec<Record>>, plans: Vec<(Vec<usize>, bool)>) {
    let first = history.lock().unwrap().len();
    let began = time::now();
    let batch: Vec<Program> =
        plans.iter().zip(first..).map(|((keys, writes), number)| program(number, keys, *writes)).collect();
    history.lock().unwrap().extend(plans.into_iter().map(|(keys, writes)| Record {
        keys,
        writes,
        began,
        seen: None,
        is_refused: true,
    }));
    let options = RequestOptions {
        may_share: false,
        forwarding: Forwarding::Off,
        origin: Default::default(),
        deadline: began + Duration::from_secs(600),
        reply_bytes: usize::MAX,
        read_mode: ReadMode::Quorum,
    };
    let answers = node.execute(&batch, options).unwrap_or_else(|error| vec![Err(error); batch.len()]);
    for ((record, answer), program) in history.lock().unwrap()[first..].iter_mut().zip(answers).zip(&batch) {
        record.is_refused = matches!(answer, Err(Error::NotExecuted { .. }));
        match answer {
            Ok(Reply::Array(replies)) => {
                if matches!(program, Program::Transaction { .. }) {
                    let lengths = &replies[replies.len() - 5..];
                    let is_same =
                        |length: &Reply| matches!(length, Reply::Integer(_)) && *length == lengths[0];
                    assert!(lengths.iter().all(is_same), "an element is lost or doubled: {lengths:?}");
                }
                record.seen = Some((time::now(), replies[..record.keys.len()].iter().map(numbers).collect()))
            }
            Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Runs clients and faults. The last record is a read of all keys after both have ended.
fn history(seed: u64) -> Vec<Record> {
    let history = Arc::<Mutex<Vec<Record>>>::default();
    let network = Network::start(seed, APPLICATION_VERSION, 0);
    let nodes = network.nodes();
    let end = time::now() + Duration::from_secs(6);
    let client = |_| {
        let nodes = nodes.clone();
        let history = Arc::clone(&history);
        spawn(move || {
            while time::now() < end {
                let plan =
                    |_| (Vec::from_iter((below(3)..).take(2 + below(2)).map(|key| key % 3)), below(4) > 0);
                send(&nodes[below(3)], &history, (0..1 + below(3)).map(plan).collect());
                time::sleep(millis(0, 120));
            }
        })
    };
    let clients: Vec<_> = (0..8).map(client).collect();
    while time::now() < end {
        time::sleep(millis(100, 700));
        let Some(leader) = nodes[below(3)].replica().standing().2 else { continue };
        let replica = nodes[leader.0 as usize].replica();
        match below(4) {
            0 => *network.cut_off.lock().unwrap() = Some(leader),
            1 => *network.cut_off.lock().unwrap() = None,
            2 => replica.transfer_leadership(NodeId(below(3) as u64)),
            _ => drop(replica.propose(
                vec![kv_store::machine::KvMachine::new().store().make_entry(1, 1, |_| ()).0],
                time::now() + millis(1, 50),
            )),
        }
    }
    *network.cut_off.lock().unwrap() = None;
    clients.into_iter().for_each(|client| client.join().unwrap());
    time::sleep(Duration::from_secs(2));
    while history.lock().unwrap().last().is_none_or(|last| last.began < end || last.seen.is_none()) {
        assert!(time::now() < end + Duration::from_secs(60), "the cluster does not answer");
        time::sleep(millis(10, 20));
        send(&nodes[below(3)], &history, vec![(vec![0, 1, 2], false)]);
    }
    network.stop();
    std::mem::take(&mut history.lock().unwrap())
}

/// Returns the verdict on a seed, and how many operations were answered.
fn run(seed: u64) -> Result<usize, String> {
    let history = simulation(seed).hooks(false).run(move || history(seed));
    check(&history).map(|()| history.iter().filter(|record| record.seen.is_some()).count())
}

#[test]
fn histories_are_strictly_serializable_while_leaders_change() {
    let usual = moon_testkit::effort::few_or_all(3, 12);
    let seeds = if std::env::var_os("MOON_LONG").is_some() { 200 } else { usual };
    let answered: usize =
        (0..seeds).map(|seed| run(seed).unwrap_or_else(|problem| panic!("seed {seed}: {problem}"))).sum();
    assert!(answered > 100 * seeds as usize, "only {answered} operations were answered");
}

#[test]
fn a_reply_before_its_commit_is_found() {
    REPLIES_EARLY.set(true);
    assert!((0..40).any(|seed| run(seed).is_err()));
}

#[test]
fn no_panic_is_hidden_in_a_simulation() {
    fn fail() {
        panic!("a broken invariant");
    }
    let faults: [fn(); 3] = [
        || drop(spawn(fail).join()),
        || drop(std::panic::catch_unwind(fail)),
        || drop(spawn(|| kv_values::contain::contain(fail)).join()),
    ];
    for fault in faults {
        let run = || {
            let network = Network::start(0, APPLICATION_VERSION, 0);
            fault();
            time::sleep(Duration::from_millis(1));
            network.stop();
        };
        let failure = std::panic::catch_unwind(|| simulation(0).run(run)).unwrap_err();
        let text = failure.downcast_ref::<String>().unwrap();
        assert!(text.contains("a broken invariant"), "{text}");
    }
}
