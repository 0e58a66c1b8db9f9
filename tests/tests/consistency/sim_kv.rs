//! The key-value store in the simulator: sessions, retries and doubled commands across failover,
//! snapshot and restart.
//!
//! Clients number their writes and send the same write again, to other nodes and sometimes twice at
//! once, until they know its outcome. A leader executes a write, and logs its effects. The tests
//! check the five properties of the paper, equal states for equal logs, the linearizability of the
//! whole history, and that every write was applied exactly once.
//!
//! `MOON_SEED=n` runs that seed alone, `MOON_SEEDS=n` runs `n` seeds, and `MOON_LONG=1` ten times
//! the usual number.
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sim::Sim;
use fiber_runtime::time;
use kv_protocol::command::{
    Call, Choice, Command, CommandError, Compare, Outcome, Program, Read, ReadOutcome, Reply, Session, Test,
    Write, program,
};
use kv_store::keyspace::{Store, WriteBatch};
use kv_store::machine::KvMachine;
use kv_store::redis;
use moon_testkit::effort::few_or_all;
use moon_tests::history::{End, History};
use moon_tests::linearizability::{Limits, Verdict, check};
use moon_tests::models::{Kv, KvAction, KvInput, KvOutput};
use raft_core::core::{EntryId, Index, NodeId};
use raft_core::replica::{FrozenState, StateMachine};
use raft_core::sim::cluster::{Options, SimCluster};
use raft_core::sim::machine::SimMachine;
use raft_core::sim::rng::Rng;
use raft_core::sim::seeds::for_each_seed;

/// With six, the runs have about half as many operations again as `swarm` asks for.
const CLIENTS: u64 = 6;
const CHAOS: Duration = Duration::from_secs(4);
const RECOVERY: Duration = Duration::from_secs(15);

/// The real state machine, with the fingerprint that the simulator needs.
struct Machine(KvMachine);

impl StateMachine for Machine {
    type Output = Outcome;

    fn apply(&mut self, id: EntryId, command: Bytes) -> Outcome {
        self.0.try_apply(id, command).unwrap()
    }

    fn apply_run(
        &mut self,
        run: &raft_core::core::Run,
        results: &mut impl Extend<Self::Output>,
    ) -> std::io::Result<()> {
        self.0.apply_run(run, results)
    }

    fn applied(&mut self, index: Index) {
        self.0.applied(index);
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        self.0.freeze()
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        self.0.restore(source)
    }
}

impl SimMachine for Machine {
    fn digest(&self) -> u64 {
        self.0.summary().state_hash
    }
}

/// State that the clients of a run share.
struct Run {
    cluster: Arc<SimCluster<Machine>>,
    /// The read side of each node in its current life.
    stores: Arc<Mutex<BTreeMap<NodeId, Store>>>,
    /// A node executes one write at a time.
    turns: BTreeMap<NodeId, fiber_runtime::sync::Mutex<()>>,
    history: Mutex<History<KvInput, KvOutput>>,
    calm: AtomicBool,
    served: AtomicU64,
}

impl Run {
    /// Has a node execute `body` on its applied state when its clock shows `now`, and append the
    /// effects. The log refuses them unless the node leads and has applied its whole log. Returns
    /// `None` if the entry was refused, or is not applied after `timeout`.
    fn execute<T>(
        &self,
        node: NodeId,
        now: u64,
        timeout: Duration,
        body: impl FnOnce(&mut WriteBatch<'_>) -> T,
    ) -> Option<T> {
        let deadline = time::now() + timeout;
        let _turn = self.turns[&node].lock_until(deadline)?;
        let member = self.cluster.member(node)?;
        let store = self.stores.lock().unwrap()[&node].clone();
        let id = EntryId { term: member.replica.standing().1, index: store.summary().applied_index + 1 };
        let (entry, result) = store.make_entry(id.index, now, body);
        let mut appending = member.replica.append_at(id).append(vec![entry], deadline);
        while time::now() < deadline {
            if let Some(applied) = appending.try_wait() {
                return applied.ok().map(|_| result);
            }
            time::sleep(Duration::from_millis(1));
        }
        None
    }
}

/// One client with its session.
struct Client {
    run: Arc<Run>,
    id: u64,
    rng: Rng,
    began: Instant,
    sequence: u64,
    /// Tokens of appends to the client's own key that were acknowledged, and those that may have
    /// happened.
    acknowledged: Vec<String>,
    attempted: Vec<String>,
}

impl Client {
    /// Sends `write` under its number until its outcome is known. `None` if that took too long.
    fn send(&mut self, sequence: u64, write: Write) -> Option<Outcome> {
        let session = Some(Session { client_id: u128::from(self.id) + 1, sequence });
        let command = Command { session, write };
        for _ in 0..40 {
            let cluster = &self.run.cluster;
            let node =
                cluster.leader().filter(|_| self.rng.chance(0.8)).unwrap_or(*self.rng.pick(cluster.ids()));
            let pause = self.rng.duration(&(Duration::from_millis(2)..Duration::from_millis(60)));
            let now = self.clock();
            if self.rng.chance(0.15) {
                // A delayed copy: it arrives at any time, at any node.
                let run = Arc::clone(&self.run);
                let copy = command.clone();
                let node = *self.rng.pick(run.cluster.ids());
                let delay = self.rng.duration(&(Duration::ZERO..Duration::from_millis(900)));
                fiber_runtime::spawn(move || {
                    time::sleep(delay);
                    run.execute(node, now, Duration::from_millis(300), |batch| batch.execute_write(copy));
                })
                .detach();
            }
            let timeout = self.rng.duration(&(Duration::from_millis(20)..Duration::from_millis(600)));
            if let Some(outcome) =
                self.run.execute(node, now, timeout, |batch| batch.execute_write(command.clone()))
            {
                return Some(outcome);
            }
            time::sleep(pause);
        }
        None
    }

    /// Returns the date of some node. The clocks of the nodes disagree.
    fn clock(&mut self) -> u64 {
        let since = time::now().saturating_duration_since(self.began).as_millis() as u64;
        1_700_000_000_000 + since + self.rng.below(500)
    }

    /// A linearizable read at some node.
    fn read(&mut self, key: &str) -> End<KvOutput> {
        let cluster = &self.run.cluster;
        let node = cluster.leader().filter(|_| self.rng.chance(0.9)).unwrap_or(*self.rng.pick(cluster.ids()));
        let Some(member) = cluster.member(node) else { return End::Failed };
        let store = self.run.stores.lock().unwrap()[&node].clone();
        if member.replica.read_barrier(time::now() + Duration::from_millis(400)).is_err() {
            return End::Failed;
        }
        match store.read(&Read::Get { key: Bytes::copy_from_slice(key.as_bytes()) }) {
            ReadOutcome::Value(value) => End::Returned(KvOutput::Value(value.map(text))),
            other => panic!("a get was answered {other:?}"),
        }
    }

    fn live(&mut self) {
        while self.send(0, Write::OpenSession).is_none() {}
        loop {
            time::sleep(self.rng.duration(&(Duration::from_millis(1)..Duration::from_millis(30))));
            let calm = self.run.calm.load(Ordering::SeqCst);
            if self.rng.chance(0.3) {
                self.append_to_own_key();
            } else if self.rng.chance(0.3) {
                self.run_transaction();
            } else {
                self.use_shared_key();
            }
            if calm {
                self.append_to_own_key();
                break;
            }
        }
        self.check_own_key();
    }

    /// Executes commands of Redis in database 1, where keys expire by clocks that disagree. The
    /// states of the nodes must be equal.
    fn run_transaction(&mut self) {
        let calls = (0..1 + self.rng.below(4)).map(|_| {
            let (key, number) = (format!("x{}", self.rng.below(8)), self.rng.below(2000) + 1);
            let line = match self.rng.below(7) {
                0 | 1 => format!("SET {key} {number} PX {number}"),
                2 => format!("PEXPIRE {key} {number} GT"),
                3 => format!("INCRBY {key} {number}"),
                4 => format!("SCAN 0 COUNT {number}"),
                5 => format!("RENAME {key} x0"),
                _ if number < 200 => "FLUSHDB".to_owned(),
                _ => format!("GETDEL {key}"),
            };
            let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
            Call { database: 1, words }
        });
        let calls: Vec<Call> = calls.collect();
        let program = if self.rng.chance(0.5) {
            // If a command fails, those before it have no effect.
            let compare = Compare { database: 1, key: Bytes::from("x0"), test: Test::Missing };
            Program::Choice(Choice::new(vec![compare], calls.clone(), calls.into_iter().rev().collect()))
        } else {
            Program::Transaction { watched: Vec::new(), calls }
        };
        let now = self.clock();
        if let Some(leader) = self.run.cluster.leader() {
            // Whether it is executed is not known, and does not matter.
            self.run.execute(leader, now, Duration::from_millis(300), |batch| redis::run(batch, &program));
        }
    }

    /// Appends the number of the write to a key that only this client writes.
    fn append_to_own_key(&mut self) {
        self.sequence += 1;
        let token = format!("{};", self.sequence);
        self.attempted.push(token.clone());
        let key = Bytes::from(format!("own{}", self.id));
        match self.send(self.sequence, Write::Append { key, value: Bytes::from(token.clone()) }) {
            Some(Outcome::Length(_)) => self.acknowledged.push(token),
            Some(other) => {
                let found = format!("client {}: append {} was answered {other:?}", self.id, self.sequence);
                self.run.cluster.report("exactly once", found);
            }
            None => {}
        }
    }

    fn use_shared_key(&mut self) {
        let key = format!("r{}", self.rng.below(3));
        let kind = self.rng.below(10);
        self.sequence += u64::from(kind >= 4);
        let value = format!("{}.{};", self.id, self.sequence);
        let bytes = Bytes::from(value.clone());
        let (action, write) = match kind {
            0..4 => (KvAction::Get, None),
            4..6 => (KvAction::Put(value), Some(Write::Put { key: key.clone().into(), value: bytes })),
            6..8 => (KvAction::Append(value), Some(Write::Append { key: key.clone().into(), value: bytes })),
            8 => (
                KvAction::CompareAndSwap { expected: None, value },
                Some(if self.rng.chance(0.5) {
                    set_if_missing(&key, bytes)
                } else {
                    Write::CompareAndSwap { key: key.clone().into(), expected: None, value: bytes }
                }),
            ),
            _ => (KvAction::Delete, Some(Write::Delete { keys: vec![key.clone().into()] })),
        };
        let invoked = self.run.history.lock().unwrap().invoke(self.id, KvInput { key: key.clone(), action });
        let end = match write {
            None => self.read(&key),
            Some(write) => match self.send(self.sequence, write) {
                None => End::Unknown,
                Some(Outcome::Done { .. }) => End::Returned(KvOutput::Done),
                Some(Outcome::Length(length)) => End::Returned(KvOutput::Length(length as usize)),
                Some(Outcome::Count(count)) => End::Returned(KvOutput::Removed(count == 1)),
                Some(Outcome::Swapped { swapped, .. }) => End::Returned(KvOutput::Swapped(swapped)),
                Some(Outcome::Stored { previous: Some(replies), .. }) => {
                    End::Returned(KvOutput::Swapped(has_held(replies)))
                }
                Some(other) => {
                    let found = format!("client {}: write {} was answered {other:?}", self.id, self.sequence);
                    self.run.cluster.report("exactly once", found);
                    End::Unknown
                }
            },
        };
        self.run.history.lock().unwrap().end(invoked, end);
    }

    /// Checks that the own key holds every acknowledged token once and in order, and no token that
    /// was never sent.
    fn check_own_key(&mut self) {
        let key = format!("own{}", self.id);
        let value = loop {
            match self.read(&key) {
                End::Returned(KvOutput::Value(value)) => break value.unwrap_or_default(),
                _ => time::sleep(Duration::from_millis(20)),
            }
        };
        let mut expected = self.acknowledged.iter().peekable();
        let mut attempted = self.attempted.iter();
        for token in value.split_inclusive(';') {
            if expected.peek().is_some_and(|next| *next == token) {
                expected.next();
            }
            if !attempted.any(|sent| sent == token) {
                return self.run.cluster.report(
                    "exactly once",
                    format!("{key} holds {token} twice, out of order, or though it was never sent: {value}"),
                );
            }
        }
        if let Some(lost) = expected.next() {
            let found = format!("{key} lacks {lost}: {value}");
            return self.run.cluster.report("acknowledged writes are never lost", found);
        }
        self.run.served.fetch_add(1, Ordering::SeqCst);
    }
}

/// A compare-and-swap as a transaction with both branches.
fn set_if_missing(key: &str, value: Bytes) -> Write {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let call = |words: &[&Bytes]| Call { database: 0, words: words.iter().copied().cloned().collect() };
    let (set, get) = (Bytes::from("SET"), Bytes::from("GET"));
    let compare = Compare { database: 0, key: key.clone(), test: Test::Missing };
    Write::Choose(Choice::new(vec![compare], vec![call(&[&set, &key, &value])], vec![call(&[&get, &key])]))
}

/// Whether the conditions of a transaction held.
fn has_held(replies: Bytes) -> bool {
    let reply = program::decode_replies(replies).unwrap().remove(0);
    let Reply::Array(parts) = reply else { panic!("a transaction gave {reply:?}") };
    parts[0] == Reply::Integer(1)
}

fn text(bytes: Bytes) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Totals over all runs.
#[derive(Debug, Default)]
struct Totals {
    returned: usize,
    unknown: usize,
    committed: Index,
    crashes: u64,
    installed: u64,
}

fn run(nodes: usize, seed: u64, totals: &mut Totals) -> Result<u64, String> {
    // SAFETY: no fiber waits while it uses a thread-local.
    let sim = unsafe { Sim::with_seed(seed) };
    let result = sim.run(|| {
        let stores: Arc<Mutex<BTreeMap<NodeId, Store>>> = Arc::default();
        let made = Arc::clone(&stores);
        let cluster = SimCluster::new(Options::swarm(nodes, seed), seed, move |node| {
            let machine = KvMachine::new();
            made.lock().unwrap().insert(node, machine.store());
            Machine(machine)
        });
        let run = Arc::new(Run {
            cluster: Arc::clone(&cluster),
            stores,
            turns: cluster.ids().iter().map(|id| (*id, Default::default())).collect(),
            history: Mutex::default(),
            calm: AtomicBool::new(false),
            served: AtomicU64::new(0),
        });
        cluster.start_all();
        for id in 0..CLIENTS {
            let (run, rng) = (Arc::clone(&run), Rng::new(seed, &format!("client {id}")));
            let mut client = Client {
                run,
                id,
                rng,
                began: time::now(),
                sequence: 0,
                acknowledged: Vec::new(),
                attempted: Vec::new(),
            };
            fiber_runtime::spawn(move || client.live()).detach();
        }
        cluster.unleash();
        if cluster.run_for(CHAOS) {
            cluster.heal();
            run.calm.store(true, Ordering::SeqCst);
            let served = || run.served.load(Ordering::SeqCst) == CLIENTS;
            if !cluster.wait_for_agreement(RECOVERY, served) {
                let found = format!(
                    "{} clients were served\n{}",
                    run.served.load(Ordering::SeqCst),
                    cluster.describe()
                );
                cluster.report("progress after healing", found);
            }
        }
        let history = run.history.lock().unwrap().clone();
        let (committed, installed) =
            cluster.with_world(|world| (world.last_committed(), world.snapshots_installed()));
        (cluster.violation(), history, committed, installed, cluster.crashes())
    });
    let (violation, history, committed, installed, crashes) = result;
    if let Some(violation) = violation {
        return Err(violation.to_string());
    }
    let tally = history.tally();
    totals.returned += tally.returned;
    totals.unknown += tally.unknown;
    totals.committed += committed;
    totals.installed += installed;
    totals.crashes += crashes;
    match check::<Kv>(&history, Limits::default()) {
        Verdict::Linearizable => Ok(sim.trace_hash()),
        other => Err(format!("{other}")),
    }
}

fn swarm(nodes: usize, seeds: u64) {
    let mut totals = Totals::default();
    let runs = for_each_seed(seeds, |seed| run(nodes, seed, &mut totals).map(drop));
    println!("{runs} runs of {nodes} nodes: {totals:?}");
    if runs >= 15 {
        // The runs must have enough operations for the checks.
        assert!(totals.returned > runs as usize * 50, "{totals:?}");
        assert!(totals.crashes > runs && totals.installed > runs / 10, "{totals:?}");
    }
}

#[test]
fn three_nodes_apply_every_write_once() {
    swarm(3, few_or_all(3, 20));
}

#[test]
fn five_nodes_apply_every_write_once() {
    swarm(5, few_or_all(2, 15));
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in 0..few_or_all(1, 3) {
        let again = || run(3, seed, &mut Totals::default()).unwrap();
        assert_eq!(again(), again(), "seed {seed}");
    }
}

#[test]
fn older_number_of_a_session_is_refused_and_a_repeated_one_answered() {
    // The same without a cluster: the runs above depend on it.
    let mut machine = KvMachine::new();
    let mut apply = |sequence, write| {
        let session = Some(Session { client_id: 7, sequence });
        machine.execute(1, |batch| batch.execute_write(Command { session, write }))
    };
    let append =
        |value: &str| Write::Append { key: "k".into(), value: Bytes::copy_from_slice(value.as_bytes()) };
    apply(0, Write::OpenSession);
    assert_eq!(apply(1, append("a")), Outcome::Length(1));
    assert_eq!(apply(1, append("a")), Outcome::Length(1));
    assert_eq!(apply(2, append("b")), Outcome::Length(2));
    assert_eq!(apply(1, append("a")), Outcome::Failed(CommandError::StaleSequence));
}
