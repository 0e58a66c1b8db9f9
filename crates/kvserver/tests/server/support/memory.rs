//! A backend that is the state machine without a log: what the servers need of a node, without a
//! node.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fiber_runtime::sync::Mutex;
use kvserver::command::program::{Rules, decode_replies, entry_with, stamped};
use kvserver::command::{
    Backend, Command, DatabaseCounts, KvError, Member, NodeStatus, Outcome, Program, ReadMode, Refusal,
    Reply, Request, Response, Role, Write,
};
use kvserver::metrics::{Registry, Text};
use kvserver::store::KvMachine;
use raft_core::core::NodeId;

/// Longest value, in bytes.
const VALUE_BYTES: usize = 16 << 20;

/// The state machine. Executes batches in order, one at a time.
#[derive(Default)]
pub(crate) struct Memory {
    machine: Mutex<KvMachine>,
    /// The date of the first request. The clock stands still, so a TTL is exact.
    start_ms: OnceLock<u64>,
    /// Batches executed so far.
    pub(crate) batches: AtomicUsize,
    /// How clients wanted their reads, in the order of the batches.
    pub(crate) read_modes: Mutex<Vec<ReadMode>>,
    /// What the servers count.
    pub(crate) registry: Registry,
    /// Answers every request as a node without a leader would.
    pub(crate) leaderless: AtomicBool,
    /// Answers requests through the others, and does not have the users itself.
    pub(crate) is_behind: AtomicBool,
    /// Runs with `forward=on`.
    pub(crate) forwards: AtomicBool,
    /// Refuses programs, as a node does while another member runs the first release.
    pub(crate) refuses_programs: AtomicBool,
}

impl Memory {
    fn now(&self) -> u64 {
        let system = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        *self.start_ms.get_or_init(system)
    }

    /// Lets keys expire that have reached their deadline.
    fn end_keys(&self, machine: &mut KvMachine) {
        let now = self.now();
        if machine.summary().next_deadline <= now {
            apply(machine, stamped(now, &Write::Delete { keys: Vec::new() }.into()));
        }
    }
}

/// The error that a test asks for with a word of a command.
fn fate(word: &[u8]) -> Option<KvError> {
    match word {
        b"fate:overloaded" => Some(KvError::refused(Refusal::Overloaded)),
        b"fate:unknown" => Some(KvError::OutcomeUnknown { reason: "the test wants it".into() }),
        _ if word.starts_with(b"fate:elsewhere") => {
            Some(KvError::NotAppended { reason: Refusal::NotLeader, leader: Some(NodeId(2)) })
        }
        _ => None,
    }
}

/// Applies an entry as the next one of the log.
fn apply(machine: &mut KvMachine, entry: Bytes) -> Outcome {
    let index = machine.summary().applied_index + 1;
    let outcome = machine.apply_command(index, entry);
    machine.publish(index);
    outcome
}

impl Backend for Memory {
    fn execute(&self, batch: Vec<Request>, _: Instant) -> Vec<Result<Response, KvError>> {
        self.batches.fetch_add(1, Ordering::Relaxed);
        if self.leaderless.load(Ordering::Relaxed) {
            return batch.iter().map(|_| Err(KvError::refused(Refusal::NoLeader))).collect();
        }
        let mut machine = self.machine.lock();
        self.end_keys(&mut machine);
        let execute = |request| {
            Ok(match request {
                Request::Write(command) => Response::Written(apply(&mut machine, Command::encode(&command))),
                Request::Read(read) => Response::Read(machine.store().read(&read)),
            })
        };
        batch.into_iter().map(execute).collect()
    }

    fn execute_some(
        &self,
        batch: &[Request],
        deadline: Instant,
        _: usize,
        mode: ReadMode,
    ) -> Vec<Result<Response, KvError>> {
        self.read_modes.lock().push(mode);
        self.execute(batch.to_vec(), deadline)
    }

    fn takes_programs(&self) -> bool {
        !self.refuses_programs.load(Ordering::Relaxed)
    }

    fn run(
        &self,
        programs: &[Program],
        _: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Result<Reply, KvError>> {
        self.read_modes.lock().push(mode);
        self.batches.fetch_add(1, Ordering::Relaxed);
        if self.leaderless.load(Ordering::Relaxed) {
            return vec![Err(KvError::refused(Refusal::NoLeader)); programs.len()];
        }
        if !self.takes_programs() {
            return vec![Err(KvError::Invalid { message: "a member is too old".into() })];
        }
        let error = |program: &Program| {
            program.calls().iter().flat_map(|call| &call.words).find_map(|word| fate(word))
        };
        let programs =
            match programs.iter().enumerate().find_map(|(index, program)| Some((index, error(program)?))) {
                Some((0, error)) => return vec![Err(error)],
                index => &programs[..index.map_or(programs.len(), |(index, _)| index)],
            };
        let outcome = apply(
            &mut self.machine.lock(),
            entry_with(Rules::Corrected, self.now(), VALUE_BYTES, reply_bytes, programs),
        );
        let Outcome::Stored { previous: Some(replies), .. } = outcome else { panic!("{outcome:?}") };
        let replies = decode_replies(replies).expect("the machine has encoded them");
        replies.into_iter().map(Ok).collect()
    }

    fn users(&self) -> Option<Bytes> {
        self.knows_users().then(|| self.machine.lock().store().view().users()).flatten()
    }

    fn knows_users(&self) -> bool {
        !self.is_behind.load(Ordering::Relaxed)
    }

    fn forwards(&self) -> bool {
        self.forwards.load(Ordering::Relaxed)
    }

    fn status(&self) -> NodeStatus {
        let member = |id: u64| Member {
            id,
            rpc: format!("127.0.0.1:{}", 7000 + id),
            resp: format!("127.0.0.1:{}", 7100 + id),
            http: format!("127.0.0.1:{}", 7200 + id),
        };
        NodeStatus {
            id: 1,
            version: "test".into(),
            role: Role::Follower,
            term: 3,
            leader_id: Some(2),
            keys: self.machine.lock().summary().keys,
            members: (0..3).map(member).collect(),
            ..NodeStatus::default()
        }
    }

    fn databases(&self) -> Vec<DatabaseCounts> {
        self.machine.lock().summary().databases.to_vec()
    }

    fn metrics(&self, out: &mut String) {
        self.registry.encode(out);
        Text::new(out).gauge("raft_term", "Current term.", 3);
    }

    fn ready(&self) -> Result<(), String> {
        if self.leaderless.load(Ordering::Relaxed) { Err("no leader".into()) } else { Ok(()) }
    }
}
