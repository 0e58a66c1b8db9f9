//! What the fibers of a node share about its place in the cluster. The roster answers the questions
//! of peers and applies the [`gate`]; the [`agent`](super::agent) changes it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Notify, Spin};
use fiber_runtime::{offload, time};
use raft_core::core::{Message, NodeId};
use raft_core::replica::{Replica, StateMachine};
use raft_core::wal::{Disk, is_full};

use super::facts::{
    Conf, Data, Holds, NodeInfo, Question, Reply, StandIn, is_recorded, recency, recorded_address,
    voting_directory,
};
use super::gate::{self, Votes};
use super::notes::{self, Notes};
use super::random_number;
use super::situation::{Shortage, Situation};
use super::start::Start;

/// Most callers that are kept for the next round. Further ones call again.
const MAX_CALLERS: usize = 64;

/// Writes a file of the directory.
type WriteFile = dyn Fn(&str, &str) -> io::Result<()> + Send + Sync;

/// See the module's documentation.
pub struct Roster<S: StateMachine> {
    pub(super) conf: Conf,
    pub(super) dir: PathBuf,
    /// The incarnation of a directory that is made during this start.
    pub(super) next_incarnation: u64,
    pub(super) replica: OnceLock<Replica<S>>,
    pub(super) state: Spin<State>,
    write: Arc<WriteFile>,
    /// Held while `starts` is written.
    writing: Mutex<()>,
    wake: Notify,
    is_stopping: AtomicBool,
}

#[derive(Default)]
pub(super) struct State {
    /// Whether the directory has been read.
    pub(super) is_read: bool,
    pub(super) is_damaged: bool,
    /// As they are on disk.
    pub(super) notes: Notes,
    pub(super) votes: Votes,
    pub(super) situation: Situation,
    /// Why the last round could not change the list of members.
    pub(super) upkeep_error: Option<String>,
    /// Whether the last round has found that this directory counts.
    pub(super) is_counted: bool,
    /// Where each node has answered last.
    pub(super) addresses: BTreeMap<NodeId, String>,
    /// The nodes that have called since the last round, by their id and address.
    pub(super) callers: BTreeMap<(NodeId, String), NodeInfo>,
    /// The nodes that are refused for their release.
    pub(super) outdated: Vec<NodeId>,
    /// Whether a message was dropped since the last round.
    pub(super) has_refused: bool,
    /// When a message has arrived last while there was no replica.
    pub(super) called_at: Option<Instant>,
}

impl<S: StateMachine> Roster<S> {
    /// Makes the roster of a node whose directory `dir` has not been read yet.
    pub fn new<D: Disk>(conf: Conf, dir: PathBuf, disk: Arc<D>) -> Roster<S> {
        let files = dir.clone();
        Roster {
            conf,
            dir,
            next_incarnation: random_number(),
            replica: OnceLock::new(),
            state: Spin::new(State::default()),
            write: Arc::new(move |name, text| notes::write(&*disk, &files, name, text)),
            writing: Mutex::new(()),
            wake: Notify::new(),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// What this node says about itself.
    pub(super) fn node_info(&self) -> NodeInfo {
        let Conf { id, name, nodes, application, .. } = &self.conf;
        let replica = self.replica.get();
        NodeInfo {
            id: *id,
            name: name.clone(),
            addresses: nodes.get(id).cloned().unwrap_or_default(),
            incarnation: replica.map_or(self.next_incarnation, Replica::incarnation),
            application: *application,
            is_forced: self.conf.is_forced && self.conf.occasion.is_none(),
            configured: nodes.keys().copied().collect(),
            zone: self.conf.zone.clone(),
            is_witness: self.conf.is_witness,
            holds: match replica {
                Some(replica) => Holds::Data(Box::new(self.data(replica))),
                None if self.state.lock(|state| state.is_damaged) => Holds::Damage,
                None => Holds::Nothing,
            },
        }
    }

    fn data(&self, replica: &Replica<S>) -> Data {
        // In this order the list is never older than the entry by which others rank it.
        let last = replica.last_entry();
        let (_, term, leader) = replica.standing();
        let members = replica.members();
        let notes = self.state.lock(|state| state.notes.clone());
        // A former directory that stands in for a later one lacks what that one has acknowledged.
        let is_behind = |claim: &StandIn| {
            (claim.node, claim.incarnation) == (self.conf.id, replica.incarnation())
                && recency(last) < recency(claim.last)
        };
        Data {
            cluster: replica.cluster(),
            ancestors: notes.ancestors.clone(),
            founders: replica.identity().members.clone(),
            addresses: members
                .members()
                .iter()
                .filter_map(|member| Some((member.id, self.address(member.id)?)))
                .collect(),
            members: (*members).clone(),
            term,
            leader,
            last,
            remembers: replica.remembers() && !notes.stand_ins.iter().any(is_behind),
            start: notes.start_of(self.conf.id),
            earlier_starts: notes.earlier,
            stand_ins: notes.stand_ins,
        }
    }

    /// Where a node is: where it has answered last, else as the log or else the conf file says.
    pub(crate) fn address(&self, id: NodeId) -> Option<String> {
        let recorded = || recorded_address(self.replica.get()?.members().get(id)?).cloned();
        let answered = self.state.lock(|state| state.addresses.get(&id).cloned());
        answered.or_else(recorded).or_else(|| self.conf.address(id).cloned())
    }

    /// Answers a peer. Its start is durable here when this returns.
    ///
    /// # Errors
    /// If the start cannot be recorded.
    pub fn answer(&self, question: Question) -> io::Result<Reply> {
        let caller = question.caller.as_ref().and_then(|(_, caller)| caller.data());
        let is_own = |data: &Data| data.is_of(self.replica.get().map_or(0, Replica::cluster));
        let is_outdated = match question.start.filter(|_| caller.is_none_or(is_own)) {
            Some(start) => !self.note_start(start, caller.map_or(&[], |data| &data.earlier_starts))?,
            None => false,
        };
        if let Some((_, caller)) =
            question.caller.filter(|(to, caller)| *to == self.conf.id && caller.name == self.conf.name)
            // All nodes may name an address such as 0.0.0.0, at which none can be called back.
            && let Some(address) = caller.addresses.first().filter(|address| self.conf.address(self.conf.id) != Some(address)).cloned()
        {
            self.state.lock(|state| {
                if state.callers.len() < MAX_CALLERS {
                    state.callers.insert((caller.id, address), caller);
                }
            });
            self.wake.notify_one();
        }
        Ok(Reply { node: self.node_info(), is_outdated })
    }

    /// Records the start of another node. Returns false if its directory is an older copy.
    pub(super) fn note_start(&self, start: Start, earlier: &[u64]) -> io::Result<bool> {
        let own = self.conf.id;
        // A node without a replica takes no messages, and writes nothing.
        if start.node() == own || self.replica.get().is_none() {
            return Ok(true);
        }
        let mut is_newest = true;
        self.change_notes(true, |notes| match notes.is_outdated(&start, earlier) {
            true => is_newest = false,
            false => notes.note(start, own),
        })?;
        Ok(is_newest)
    }

    /// Changes the notes, first on disk. A full disk must not keep a node from making room: then
    /// the change holds in memory if `may_be_lost`, and else not at all.
    pub(super) fn change_notes(&self, may_be_lost: bool, change: impl FnOnce(&mut Notes)) -> io::Result<()> {
        let _writing = self.writing.lock();
        let before = self.state.lock(|state| state.notes.clone());
        let mut notes = before.clone();
        change(&mut notes);
        if notes != before {
            match self.write_file(notes::STARTS, notes.to_text()) {
                Err(error) if !(may_be_lost && is_full(&error)) => return Err(error),
                _ => self.state.lock(|state| state.notes = notes),
            }
        }
        Ok(())
    }

    pub(super) fn write_file(&self, name: &'static str, text: String) -> io::Result<()> {
        let write = Arc::clone(&self.write);
        offload(move || write(name, &text))
    }

    /// Whether a frame of Raft messages from this start may be read.
    pub fn accepts(&self, start: Option<Start>) -> bool {
        let has_replica = self.replica.get().is_some();
        self.state.lock(|state| {
            if !has_replica {
                state.called_at = Some(time::now());
            }
            let is_known =
                |start: Start| state.notes.accepts(&start) && !state.outdated.contains(&start.node());
            let is_accepted = has_replica && start.is_some_and(is_known);
            state.has_refused |= !is_accepted;
            is_accepted
        })
    }

    /// Whether a message of the directory `incarnation` reaches the replica; 0 if the sender names
    /// none.
    pub fn admits(&self, incarnation: u64, message: &Message) -> bool {
        let Some(replica) = self.replica.get() else { return false };
        let members = replica.members();
        let (votes, listed) = self
            .state
            .lock(|state| (state.votes, voting_directory(&members, &state.notes.stand_ins, message.from)));
        let is_listed = listed == incarnation || listed == 0;
        if !is_listed {
            self.state.lock(|state| state.has_refused = true);
        }
        let last = replica.last_entry();
        gate::may_vote(votes, last, message) && (is_listed || gate::passes_unlisted(last, message))
    }

    /// Whether the directory has been read. A node that has no replica then waits for other nodes.
    pub(crate) fn is_read(&self) -> bool {
        self.state.lock(|state| state.is_read)
    }

    /// What an operator should know about the place of this node; mostly empty.
    pub(crate) fn note(&self) -> String {
        self.state.lock(|state| state.situation.text.clone())
    }

    /// The data that the node waits for.
    pub(crate) fn shortage(&self) -> Shortage {
        self.state.lock(|state| state.situation.shortage)
    }

    /// See [`Data::ancestors`].
    pub fn ancestors(&self) -> Vec<u64> {
        self.state.lock(|state| state.notes.ancestors.clone())
    }

    /// Why this node, as the leader, cannot bring the list of members up to date.
    pub fn upkeep_error(&self) -> Option<String> {
        self.state.lock(|state| state.upkeep_error.clone())
    }

    /// Whether this node is a member whose directory is not recorded yet, or does not have its vote
    /// yet. Until then no other disk may be replaced.
    pub(crate) fn is_replacing(&self) -> bool {
        let Some(replica) = self.replica.get() else { return true };
        let is_pending = replica
            .members()
            .get(self.conf.id)
            .is_some_and(|own| !is_recorded(own, replica.incarnation()) || own.promote && !own.votes());
        is_pending || !replica.remembers() || !self.state.lock(|state| state.is_counted)
    }

    /// Ends the agent.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Waits for `length`, or until a peer calls or the node stops.
    pub(super) fn pause(&self, length: Duration) {
        self.wake.wait_until(time::now() + length);
    }
}
