//! The executor in the simulator: leaders change, links break and foreign entries take places, all
//! with entries in flight. The histories of transactions and scripts must be strictly serializable.
//!
//! Each operation reads two or three keys, and a write appends its number to each of them. So the
//! final values show the order of all writes, and each reply shows which of them it saw.

use std::cell::Cell;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sim::{Sim, random_u64};
use fiber_runtime::{spawn, time};
use raft_core::core::{Member, Membership, Message, NodeId, Standing};
use raft_core::replica::{Dropped, Origin, Replica, ReplicaConfig, Transport, TransportError};
use raft_core::sim::SimDisk;
use raft_core::snapshot::{SnapshotAck, SnapshotChunk};

use super::{Config, Dates, Group, Host, Scripts, Terms};
use crate::command::{APPLICATION_VERSION, Call, Command, KvError, Program, ReadMode, Reply, Write};
use crate::keyspace::Bounds;
use crate::machine::KvMachine;

thread_local! {
    /// A fault on purpose: replies do not wait for the commit.
    pub(super) static REPLIES_EARLY: Cell<bool> = const { Cell::new(false) };
}

const KEYS: [&str; 3] = ["a", "b", "c"];
const SCRIPT: &str = "local seen = {} for n, key in ipairs(KEYS) do seen[n] = redis.call('get', key) \
    if ARGV[1] then redis.call('append', key, ARGV[1]) end end return seen";

/// All nodes have the same date, and tell it at once.
struct Machine {
    id: NodeId,
    started: Instant,
}

impl Host for Machine {
    fn date(&self) -> u64 {
        1_800_000_000_000 + (time::now() - self.started).as_millis() as u64
    }

    fn dates(&self, _: &Membership, _: u64, _: Instant) -> Dates {
        let (own, date) = (self.id, self.date());
        Box::new((0..3).map(NodeId).filter(move |id| *id != own).map(move |id| (id, Some(date))))
    }

    fn full_disk(&self) -> Option<String> {
        None
    }

    fn has_lost(&self, _: NodeId) -> bool {
        false
    }
}

#[derive(Default)]
struct Network {
    nodes: OnceLock<Vec<Arc<Group>>>,
    cut_off: Mutex<Option<NodeId>>,
}

/// Holds no node, so that they stop with the test.
struct Wire(std::sync::Weak<Network>);

impl Transport for Wire {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        let network = self.0.upgrade().ok_or(Dropped)?;
        let peer = Arc::clone(&network.nodes.get().ok_or(Dropped)?[message.to.0 as usize]);
        if network.cut_off.lock().unwrap().is_none_or(|id| id != message.to && id != message.from) {
            let deliver = move || {
                time::sleep(millis(1, 15));
                peer.replica().deliver(message);
            };
            spawn(deliver).detach();
        }
        Ok(())
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, _: Instant) -> Result<SnapshotAck, TransportError> {
        Err(TransportError { to: chunk.to, reason: "the logs stay whole".to_owned() })
    }
}

fn below(bound: usize) -> usize {
    random_u64() as usize % bound
}

fn millis(least: usize, most: usize) -> Duration {
    Duration::from_millis((least + below(most - least)) as u64)
}

/// What a client has done. Its number is its place in the history.
#[derive(Debug)]
struct Record {
    keys: Vec<usize>,
    writes: bool,
    began: Instant,
    /// When it ended, and what it saw. Without that it is refused, or its outcome is unknown.
    seen: Option<(Instant, Vec<Vec<usize>>)>,
    is_refused: bool,
}

/// With `has_types`, a transaction adds its number to a collection of each type, and reads their
/// lengths last.
fn program(number: usize, keys: &[usize], writes: bool, has_types: bool) -> Program {
    let call = |words: Vec<&str>| Call {
        database: 0,
        words: words.iter().map(|word| Bytes::from(word.to_string())).collect(),
    };
    let (mark, count) = (format!("{number} "), keys.len().to_string());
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
    let others = additions.into_iter().filter(|_| writes).chain(lengths).filter(|_| has_types);
    let others =
        others.map(|line| call(line.split(' ').map(|word| if word == "#" { &mark } else { word }).collect()));
    Program::Transaction {
        watched: Vec::new(),
        calls: keys.map(|key| call(vec!["GET", key])).chain(appends).chain(others).collect(),
    }
}

fn numbers(reply: &Reply) -> Vec<usize> {
    let Reply::Bulk(text) = reply else { return Vec::new() };
    std::str::from_utf8(text).unwrap().split_whitespace().map(|number| number.parse().unwrap()).collect()
}

/// Sends a batch of operations to a node, and records what becomes of them.
fn send(node: &Group, history: &Mutex<Vec<Record>>, plans: Vec<(Vec<usize>, bool)>, has_types: bool) {
    let (first, began) = (history.lock().unwrap().len(), time::now());
    let batch: Vec<Program> = plans
        .iter()
        .zip(first..)
        .map(|((keys, writes), number)| program(number, keys, *writes, has_types))
        .collect();
    history.lock().unwrap().extend(plans.into_iter().map(|(keys, writes)| Record {
        keys,
        writes,
        began,
        seen: None,
        is_refused: true,
    }));
    let terms = Terms {
        origin: Default::default(),
        deadline: began + Duration::from_secs(600),
        reply_bytes: usize::MAX,
        read_mode: ReadMode::Quorum,
    };
    let answers = node.execute(&batch, terms).unwrap_or_else(|error| vec![Err(error); batch.len()]);
    for ((record, answer), program) in history.lock().unwrap()[first..].iter_mut().zip(answers).zip(&batch) {
        record.is_refused = matches!(answer, Err(KvError::NotAppended { .. }));
        match answer {
            Ok(Reply::Array(replies)) => {
                if has_types && matches!(program, Program::Transaction { .. }) {
                    let lengths = &replies[replies.len() - 5..];
                    let is_same =
                        |length: &Reply| matches!(length, Reply::Integer(_)) && *length == lengths[0];
                    assert!(lengths.iter().all(is_same), "an element is lost or doubled: {lengths:?}");
                }
                record.seen = Some((time::now(), replies[..record.keys.len()].iter().map(numbers).collect()))
            }
            Err(KvError::NotAppended { .. } | KvError::OutcomeUnknown { .. }) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Runs clients and faults. The last record is a read of all keys after both have ended.
fn history(seed: u64) -> Vec<Record> {
    let (network, history, started) =
        (Arc::<Network>::default(), Arc::<Mutex<Vec<Record>>>::default(), time::now());
    // Every fourth run has members of 0.2.0.
    let has_types = seed % 4 != 3;
    let start = |id: u64| {
        let mut config = ReplicaConfig::new(NodeId(id), (0..3).map(NodeId).collect(), "/data");
        config.core.seed = random_u64();
        let application = if has_types { APPLICATION_VERSION } else { 6 };
        let member = |id| {
            let mut member = Member::new(NodeId(id)).with(Standing::Voter);
            member.application = application;
            member
        };
        let origin = Origin::new(Membership::new(1, (0..3).map(member)));
        let group = Config {
            id: NodeId(id),
            application,
            bounds: Bounds::WIDEST,
            prefers_lease: false,
            election_timeout: Duration::from_millis(300),
        };
        let group = Group::start(group, Machine { id: NodeId(id), started }, Scripts::new(Arc::default()));
        let (machine, wire) =
            (KvMachine::behind(group.store.clone()), Arc::new(Wire(Arc::downgrade(&network))));
        let replica = Replica::prepare(origin, config, machine, Arc::new(SimDisk::new(seed)))
            .unwrap()
            .start(wire)
            .unwrap();
        assert!(group.replica.set(replica).is_ok());
        group
    };
    let nodes = network.nodes.get_or_init(|| (0..3).map(start).collect()).clone();
    let end = time::now() + Duration::from_secs(6);
    let client = |_| {
        let (nodes, history) = (nodes.clone(), Arc::clone(&history));
        spawn(move || {
            while time::now() < end {
                let plan =
                    |_| (Vec::from_iter((below(3)..).take(2 + below(2)).map(|key| key % 3)), below(4) > 0);
                send(&nodes[below(3)], &history, (0..1 + below(3)).map(plan).collect(), has_types);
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
                vec![Command::from(Write::Delete { keys: Vec::new() }).encode()],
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
        send(&nodes[below(3)], &history, vec![(vec![0, 1, 2], false)], has_types);
    }
    for node in nodes {
        node.close();
        node.replica().clone().stop();
    }
    std::mem::take(&mut history.lock().unwrap())
}

/// Looks for one order of all operations that explains each reply and keeps the order in time.
fn check(history: &[Record]) -> Result<(), String> {
    let orders = &history.last().unwrap().seen.as_ref().unwrap().1;
    // Which operations must come before each one.
    let mut before: Vec<Vec<usize>> = vec![Vec::new(); history.len()];
    orders.iter().flat_map(|order| order.windows(2)).for_each(|pair| before[pair[1]].push(pair[0]));
    for (number, record) in history.iter().enumerate() {
        let copies = |key: &usize| orders[*key].iter().filter(|other| **other == number).count();
        let expected = match record.seen {
            _ if !record.writes || record.is_refused => 0,
            Some(_) => 1,
            None => copies(&record.keys[0]).min(1),
        };
        if record.keys.iter().any(|key| copies(key) != expected) {
            return Err(format!("operation {number} is not applied {expected} times: {record:?}"));
        }
        let is_earlier =
            |other: &usize| history[*other].seen.as_ref().is_some_and(|(ended, _)| *ended < record.began);
        before[number].extend((0..number).filter(is_earlier));
        for (key, seen) in record.keys.iter().zip(record.seen.iter().flat_map(|(_, seen)| seen)) {
            let next = orders[*key].get(seen.len()).copied();
            if !orders[*key].starts_with(seen) || (record.writes && next != Some(number)) {
                return Err(format!("operation {number} saw a value that never was: {record:?}"));
            }
            before[number].extend(seen.last());
            next.filter(|next| *next != number).into_iter().for_each(|next| before[next].push(number));
        }
    }
    let mut is_placed = vec![false; history.len()];
    while let Some(next) =
        (0..history.len()).find(|one| !is_placed[*one] && before[*one].iter().all(|other| is_placed[*other]))
    {
        is_placed[next] = true;
    }
    is_placed
        .iter()
        .position(|is_placed| !is_placed)
        .map_or(Ok(()), |first| Err(format!("no order has a place for operation {first}")))
}

/// Returns the verdict on a seed, and how many operations were answered.
fn run(seed: u64) -> Result<usize, String> {
    let history = Sim::new(seed).run(move || history(seed));
    check(&history).map(|()| history.iter().filter(|record| record.seen.is_some()).count())
}

#[test]
fn histories_are_strictly_serializable_while_leaders_change() {
    let seeds = if std::env::var_os("MOON_LONG").is_some() { 200 } else { 12 };
    let answered: usize =
        (0..seeds).map(|seed| run(seed).unwrap_or_else(|problem| panic!("seed {seed}: {problem}"))).sum();
    assert!(answered > 100 * seeds as usize, "only {answered} operations were answered");
}

#[test]
fn a_reply_before_its_commit_is_found() {
    REPLIES_EARLY.set(true);
    assert!((0..40).any(|seed| run(seed).is_err()));
}
