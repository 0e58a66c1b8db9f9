//! `Faults` stands between a Redis listener and its node, and lets commands fail as a test asks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fiber_runtime::sync::Spin;
use kv_listeners::api::Run;
use kv_node::group::{Answers, RequestOptions};
use kv_node::shards::Port;
use kv_protocol::command::{Error, Program, ReadMode, Refusal};
use raft_core::core::NodeId;

/// The faults of one listener, and the batches that it has passed on.
#[derive(Default)]
pub(crate) struct Faults {
    /// Refuses every batch as a node without a leader does.
    pub(crate) is_leaderless: AtomicBool,
    read_modes: Spin<Vec<ReadMode>>,
}

impl Faults {
    /// Returns the read mode of each batch so far.
    pub(crate) fn read_modes(&self) -> Vec<ReadMode> {
        self.read_modes.lock(|modes| modes.clone())
    }

    pub(super) fn before(self: Arc<Faults>, node: Box<dyn Run>) -> Box<dyn Run> {
        Box::new(Faulty { faults: self, node })
    }
}

struct Faulty {
    faults: Arc<Faults>,
    node: Box<dyn Run>,
}

impl Run for Faulty {
    fn run(&self, programs: &[Program], options: &RequestOptions, port: Port) -> Answers {
        self.faults.read_modes.lock(|modes| modes.push(options.read_mode));
        if self.faults.is_leaderless.load(Ordering::Relaxed) {
            return vec![Err(Error::refused(Refusal::NoLeader)); programs.len()].into();
        }
        match programs.iter().enumerate().find_map(|(index, program)| Some((index, fate(program)?))) {
            Some((0, error)) => vec![Err(error)].into(),
            Some((index, _)) => self.node.run(&programs[..index], options, port),
            None => self.node.run(programs, options, port),
        }
    }
}

/// Returns the error that a test asks for with a word of a command.
fn fate(program: &Program) -> Option<Error> {
    let program = program.to_public();
    program.calls().iter().flat_map(|call| &call.words).find_map(|word| match &word[..] {
        b"fate:overloaded" => Some(Error::refused(Refusal::Overloaded)),
        b"fate:unknown" => Some(Error::OutcomeUnknown { reason: "the test wants it".into() }),
        b"fate:elsewhere" => Some(Error::NotExecuted { reason: Refusal::NotLeader, leader: Some(NodeId(0)) }),
        _ => None,
    })
}
