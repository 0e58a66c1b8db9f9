//! What the fibers of a node share about its place in the cluster. The roster answers the questions
//! of peers and applies the gate; the agent changes it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Notify, Spin};
use fiber_runtime::{offload, time};

use crate::core::{Body, Message, NodeId, Term};
use crate::members::facts::{
    Conf, Data, Holds, NodeInfo, PeerAddress, Question, Reply, StandIn, ids, is_recorded, recency,
    recorded_address, voting_directory,
};
use crate::members::gate::{self, Votes};
use crate::members::notes::{self, Notes};
use crate::members::situation::{Shortage, Situation};
use crate::members::{Start, random_number};
use crate::wal::{Disk, Identity, is_full};

use super::shared::Shared;

/// Most callers that are kept for the next round. Further ones call again.
const MAX_CALLERS: usize = 64;

/// Writes a file of the directory.
type WriteFile = dyn Fn(&str, &str) -> io::Result<()> + Send + Sync;

/// What a node knows about its place in the cluster: see [`members`](crate::members).
pub struct Roster {
    pub(super) id: NodeId,
    conf: Spin<Arc<Conf>>,
    /// See [`Program::true_incarnations_since`](crate::members::Program::true_incarnations_since).
    since: u16,
    accepts_unnamed_starts: bool,
    pub(super) dir: PathBuf,
    /// The incarnation of a directory that is made during this start.
    pub(super) next_incarnation: u64,
    log: OnceLock<Log>,
    pub(super) state: Spin<State>,
    write: Arc<WriteFile>,
    /// Held while `starts` is written.
    writing: Mutex<()>,
    wake: Notify,
    is_stopping: AtomicBool,
}

/// The open log of the node.
struct Log {
    shared: Arc<Shared>,
    identity: Arc<Identity>,
    incarnation: u64,
}

impl Log {
    fn cluster(&self) -> u64 {
        Some(self.identity.members.cluster()).filter(|it| *it != 0).unwrap_or_else(|| self.shared.cluster())
    }
}

#[derive(Default)]
pub(super) struct State {
    /// Whether the directory has been read.
    pub(super) is_read: bool,
    pub(super) is_damaged: bool,
    /// Whether a round has ended with more than a short wait.
    pub(super) has_decided: bool,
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
    /// When a message has arrived last while the log was not open.
    pub(super) called_at: Option<Instant>,
    /// The highest term of a leader that has sent such a message.
    pub(super) calling_term: Option<Term>,
}

impl Roster {
    /// Makes the roster of a node whose directory `dir` has not been read yet.
    pub fn new<D: Disk>(conf: Conf, dir: PathBuf, disk: Arc<D>) -> Roster {
        let files = dir.clone();
        Roster {
            id: conf.id,
            since: conf.program.true_incarnations_since,
            accepts_unnamed_starts: conf.program.oldest_version == 0,
            conf: Spin::new(Arc::new(conf)),
            dir,
            next_incarnation: random_number(),
            log: OnceLock::new(),
            state: Spin::new(State::default()),
            write: Arc::new(move |name, text| notes::write(&*disk, &files, name, text)),
            writing: Mutex::new(()),
            wake: Notify::new(),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// The settings of the node, with the addresses that its transport was given.
    pub fn conf(&self) -> Arc<Conf> {
        self.conf.lock(|conf| conf.clone())
    }

    /// Takes over the addresses that the program has given to the transport.
    pub(super) fn configure(&self, addresses: impl Iterator<Item = PeerAddress>) {
        let mut conf = Conf::clone(&self.conf());
        conf.nodes.extend(addresses.map(|(id, address)| (id, vec![address])));
        let conf = Arc::new(conf);
        drop(self.conf.lock(|present| std::mem::replace(present, conf)));
    }

    pub(super) fn open(&self, shared: Arc<Shared>, identity: Arc<Identity>, incarnation: u64) {
        assert!(self.log.set(Log { shared, identity, incarnation }).is_ok(), "a roster has one replica");
    }

    /// What this node says about itself.
    pub fn node_info(&self) -> NodeInfo {
        let conf = self.conf();
        let log = self.log.get();
        NodeInfo {
            id: self.id,
            name: conf.name.clone(),
            addresses: conf.nodes.get(&self.id).cloned().unwrap_or_default(),
            incarnation: log.map_or(self.next_incarnation, |log| log.incarnation),
            application: conf.application,
            is_forced: conf.is_forced && conf.occasion.is_none(),
            configured: ids(&conf.founders()),
            zone: conf.zone.clone().unwrap_or_default(),
            is_witness: conf.is_witness,
            holds: match log {
                Some(log) => Holds::Data(Box::new(self.data(log))),
                None if self.state.lock(|state| state.is_damaged) => Holds::Damage,
                None => Holds::Nothing,
            },
        }
    }

    fn data(&self, log: &Log) -> Data {
        let replica = &log.shared;
        // In this order the list is never older than the entry by which others rank it.
        let last = replica.last_entry();
        let (_, term, leader) = replica.standing();
        let members = replica.members();
        let notes = self.state.lock(|state| state.notes.clone());
        // A former directory that stands in for a later one lacks what that one has acknowledged.
        let is_behind = |claim: &StandIn| {
            (claim.node, claim.incarnation) == (self.id, log.incarnation)
                && recency(last) < recency(claim.last)
        };
        Data {
            cluster: log.cluster(),
            ancestors: notes.ancestors.clone(),
            founders: log.identity.members.clone(),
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
            start: notes.start_of(self.id),
            earlier_starts: notes.earlier,
            stand_ins: notes.stand_ins,
            true_incarnations_since: self.since,
        }
    }

    /// Where a node is: where it has answered last, else as the log or the settings say.
    pub fn address(&self, id: NodeId) -> Option<String> {
        let recorded = || recorded_address(self.log.get()?.shared.members().get(id)?).cloned();
        let answered = self.state.lock(|state| state.addresses.get(&id).cloned());
        answered.or_else(recorded).or_else(|| self.conf().address(id).cloned())
    }

    /// Answers a peer. Its start is durable here when this returns.
    ///
    /// # Errors
    /// If the start cannot be recorded.
    pub fn answer(&self, question: Question) -> io::Result<Reply> {
        let caller = question.caller.as_ref().and_then(|(_, caller)| caller.data());
        let is_own = |data: &Data| data.is_of(self.log.get().map_or(0, Log::cluster));
        let conf = self.conf();
        let is_outdated = match question.start.filter(|_| caller.is_none_or(is_own)) {
            Some(start) => !self.note_start(start, caller.map_or(&[], |data| &data.earlier_starts))?,
            None => false,
        };
        if let Some((_, caller)) =
            question.caller.filter(|(to, caller)| *to == self.id && caller.name == conf.name)
            // All nodes may name an address such as 0.0.0.0, at which none can be called back.
            && let Some(address) = caller.addresses.first().filter(|address| conf.address(self.id) != Some(address)).cloned()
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
        let own = self.id;
        // A node without a log takes no messages, and writes nothing.
        if start.node() == own || self.log.get().is_none() {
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
        let is_open = self.log.get().is_some();
        self.state.lock(|state| {
            if !is_open {
                state.called_at = Some(time::now());
            }
            let is_known =
                |start: Start| state.notes.accepts(&start) && !state.outdated.contains(&start.node());
            let is_accepted = is_open && start.map_or(self.accepts_unnamed_starts, is_known);
            state.has_refused |= !is_accepted;
            is_accepted
        })
    }

    /// Notes the messages that arrive before the log is open.
    pub(super) fn note_messages(&self, messages: &[Message]) {
        let is_of_leader =
            |message: &&Message| matches!(message.body, Body::AppendEntries(_) | Body::Heartbeat(_));
        let term = messages.iter().filter(is_of_leader).map(|message| message.term).max();
        self.state.lock(|state| state.calling_term = state.calling_term.max(term));
    }

    /// Whether a message of the directory `incarnation` reaches the replica; 0 if the sender names
    /// none.
    pub fn admits(&self, incarnation: u64, message: &Message) -> bool {
        let Some(Log { shared: replica, .. }) = self.log.get() else { return false };
        let members = replica.members();
        let (votes, listed) = self.state.lock(|state| {
            (state.votes, voting_directory(&members, self.since, &state.notes.stand_ins, message.from))
        });
        let is_listed = listed == incarnation || listed == 0;
        if !is_listed {
            self.state.lock(|state| state.has_refused = true);
        }
        let last = replica.last_entry();
        gate::may_vote(votes, last, message) && (is_listed || gate::passes_unlisted(last, message))
    }

    /// Whether the directory has been read. A node whose log is not open then waits for others.
    pub fn is_read(&self) -> bool {
        self.state.lock(|state| state.is_read)
    }

    /// What an operator should know about the place of this node; mostly empty.
    pub fn note(&self) -> String {
        self.state.lock(|state| state.situation.text.clone())
    }

    /// As [`Roster::note`], and says so if the node is no member or has not asked the others yet.
    pub(super) fn situation(&self) -> Option<String> {
        let is_outside = self.state.lock(|state| state.situation.is_outside);
        Some(self.note()).filter(|note| !note.is_empty()).or_else(|| match self.log.get() {
            None => Some("this node has no data, and asks the other nodes".to_owned()),
            Some(log) => (is_outside || log.shared.members().get(self.id).is_none()).then(|| {
                format!("this node is no member. To add it, use {} at the leader", self.conf().program.add)
            }),
        })
    }

    /// Whether the node has opened its log or is refused, or knows that it must wait for others.
    pub fn has_decided(&self) -> bool {
        self.state.lock(|state| state.has_decided)
    }

    /// The data that the node waits for.
    pub fn shortage(&self) -> Shortage {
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
    pub fn is_replacing(&self) -> bool {
        let Some(log) = self.log.get() else { return true };
        let replica = &log.shared;
        let is_pending = replica
            .members()
            .get(self.id)
            .is_some_and(|own| !is_recorded(own, log.incarnation) || own.promote && !own.votes());
        is_pending || !replica.remembers() || !self.state.lock(|state| state.is_counted)
    }

    /// Ends the rounds of questions. A node whose log is not open stops.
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
