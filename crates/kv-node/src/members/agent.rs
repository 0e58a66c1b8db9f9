//! The fiber that gathers the facts, lets the rules decide, and carries out their step. It decides
//! nothing itself.
//!
//! In a *round* it asks for every node at every address that it knows: from its log, from its conf
//! file, from nodes that have called, and from the answers themselves. It makes rounds until the
//! step is settled, and again when something changes.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{offload, time};
use raft_core::core::{Membership, NodeId, Term};
use raft_core::replica::{Origin, Prepared, Replica, ReplicaError, StateMachine, set_aside};
use raft_core::wal::{Disk, is_damage, is_full};

use super::claims::Round;
use super::facts::{
    Answer, Facts, NoAnswer, NodeInfo, PeerAddress, Question, Reply, StandIn, TRUE_INCARNATIONS, ids, numbers,
};
use super::gate::Votes;
use super::inquiry::inquire;
use super::notes::{self, Notes};
use super::precondition::objection_to_start;
use super::roster::Roster;
use super::rules::{LISTENING, VOTE_FLAG, decide};
use super::situation::Situation;
use super::start::Start;
use super::step::{Loss, PEER_TIMEOUT, Service, Step};
use super::upkeep::{Upkeep, process};

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a change of the list may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two rounds. It doubles while nothing changes.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_WITHOUT_LEADER: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A leader with peers makes a round so often in any case: a member may have become part of another
/// cluster.
const LEADER_PAUSE: Duration = Duration::from_secs(2);

/// What the agent needs from its node: a replica, and a way to the others.
pub trait Host: Send + Sync + 'static {
    type Machine: StateMachine;
    type Disk: Disk;

    fn roster(&self) -> &Roster<Self::Machine>;

    fn disk(&self) -> Arc<Self::Disk>;

    /// Opens or makes the log and the snapshots, with an empty state machine.
    fn prepare(&self, origin: Origin) -> Result<Prepared<Self::Machine, Self::Disk>, ReplicaError>;

    /// Starts the replica. Its messages carry `start`.
    fn start(
        &self,
        prepared: Prepared<Self::Machine, Self::Disk>,
        start: Start,
    ) -> Result<Replica<Self::Machine>, ReplicaError>;

    /// Asks the process at `address`, which should be node `id`. The error is text for operators.
    fn ask(&self, id: NodeId, address: &str, question: &Question, deadline: Instant)
    -> Result<Reply, String>;

    /// Reports to the transport that the process of node `id` is at `address`. The transport learns
    /// addresses by itself, but cannot choose between two directories of a node.
    fn reach(&self, id: NodeId, address: &str);

    /// Asks node `id` to transfer its leadership if it leads in `term` or an earlier one.
    fn end_term(&self, id: NodeId, term: Term, deadline: Instant);

    /// The nodes of the cluster that were refused for their release when
    /// they were last reached.
    fn outdated_nodes(&self) -> Vec<NodeId>;
}

/// Why a node takes no part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Files(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

/// See the module's documentation.
pub struct Agent<H: Host> {
    host: Arc<H>,
    began: Instant,
    /// The last round with a leader, or the start.
    led_at: Instant,
    /// Why the directory cannot be used.
    damage: Option<ReplicaError>,
    /// The answers of the last round.
    answers: Vec<Answer>,
    /// The term, the leader and the members at the last round.
    seen: Option<(Term, Option<NodeId>, Arc<Membership>)>,
    is_settled: bool,
    /// The peers whose conf files named no other node when they last answered.
    lone: BTreeSet<NodeId>,
    /// The contents of the file `peers`.
    peers: Vec<PeerAddress>,
    /// The last warnings about the own place and about the conf file.
    said: [String; 2],
}

impl<H: Host> Agent<H> {
    /// Reads the directory, and starts the replica if `has_data` and the data is whole. The replica
    /// takes part in no election before the first round.
    ///
    /// # Errors
    /// If the directory cannot be used, for another reason than damage.
    pub fn open(host: Arc<H>, has_data: bool) -> Result<Agent<H>, StartError> {
        let now = time::now();
        let said = Default::default();
        let answers = Vec::new();
        let is_settled = false;
        let mut agent = Agent {
            host,
            began: now,
            led_at: now,
            damage: None,
            answers,
            seen: None,
            is_settled,
            lone: BTreeSet::new(),
            peers: Vec::new(),
            said,
        };
        agent.peers = agent.with_files(|disk, dir| notes::read_peers(disk, &dir))?;
        if has_data {
            agent.read_notes()?;
            agent.confirm_recovery()?;
            agent.warn_of_needless_flag();
            // A log of version 0.1 takes its members from here.
            let configured: Vec<NodeId> = agent.roster().conf.nodes.keys().copied().collect();
            match agent.start(Origin::new(Membership::of_voters(&configured))) {
                Err(StartError::Replica(error)) if error.is_damage() => {
                    tracing::error!(
                        target: "kvserver::members::agent",
                        %error,
                        "asking the other nodes for their data"
                    );
                    agent.roster().state.lock(|state| {
                        state.is_damaged = true;
                        state.situation = error.to_string().into();
                    });
                    agent.damage = Some(error);
                }
                result => result?,
            }
        }
        agent.roster().state.lock(|state| state.is_read = true);
        Ok(agent)
    }

    /// Makes the first rounds of a node that need not wait for others, so that its start ends with
    /// a replica or an error: one that joins, or whose conf file has no other node. Call it when
    /// the node answers questions.
    ///
    /// # Errors
    /// As [`Agent::run`].
    pub fn begin(&mut self) -> Result<(), StartError> {
        self.began = time::now();
        let conf = &self.roster().conf;
        if conf.nodes.len() == 1 || conf.joins && self.roster().replica.get().is_none() {
            while self.round()? == Step::Wait(Situation::default()) {
                self.roster().pause(LISTENING / 10);
            }
        }
        Ok(())
    }

    /// Returns when the node stops.
    ///
    /// # Errors
    /// If the node must end.
    pub fn run(mut self) -> Result<(), StartError> {
        let mut pause = FIRST_PAUSE;
        while !self.roster().is_stopping() {
            let has_news = self.has_news();
            let leads =
                self.seen.as_ref().is_some_and(|(_, leader, _)| *leader == Some(self.roster().conf.id));
            self.is_settled &= self.roster().replica.get().is_some_and(Replica::caught_up);
            let has_lone_leader = self.has_lone_leader();
            if has_news
                || has_lone_leader
                || !self.is_settled
                || leads && !self.answers.is_empty() && self.led_at + LEADER_PAUSE <= time::now()
            {
                let is_done = matches!(
                    self.round()?,
                    Step::Found(_) | Step::Enter { .. } | Step::Join(_) | Step::StandIn(_)
                );
                if is_done {
                    continue;
                }
            }
            let has_leader = self.seen.as_ref().is_some_and(|(_, leader, _)| leader.is_some());
            let longest = if has_leader && !has_lone_leader { LONGEST_PAUSE } else { PAUSE_WITHOUT_LEADER };
            pause = if has_news { FIRST_PAUSE } else { (2 * pause).min(longest) };
            // A call that brings no news does not shorten the pause: two nodes would call each
            // other without one.
            let end = time::now() + if self.is_settled { longest } else { pause };
            while time::now() < end && !self.roster().is_stopping() && !self.has_new_caller() {
                self.roster().pause(end.saturating_duration_since(time::now()));
            }
            if self.roster().state.lock(|state| std::mem::take(&mut state.has_refused)) {
                self.is_settled = false;
            }
            time::sleep(FIRST_PAUSE);
        }
        Ok(())
    }

    fn roster(&self) -> &Roster<H::Machine> {
        self.host.roster()
    }

    fn standing(&self) -> Option<(Term, Option<NodeId>, Arc<Membership>)> {
        let replica = self.roster().replica.get()?;
        let (_, term, leader) = replica.standing();
        Some((term, leader, replica.members()))
    }

    /// Whether the leader would bootstrap a second cluster if it came back empty. Followers send no
    /// Raft message before their election timeout, so they must call it within [`LISTENING`].
    fn has_lone_leader(&self) -> bool {
        let leader = self.seen.as_ref().and_then(|(_, leader, _)| *leader);
        leader.is_some_and(|id| id != self.roster().conf.id && self.lone.contains(&id))
    }

    fn has_news(&self) -> bool {
        self.standing() != self.seen || self.has_new_caller()
    }

    /// Whether a caller says something else about its directory than in the last round.
    fn has_new_caller(&self) -> bool {
        let gist = |node: &NodeInfo| {
            (node.incarnation, node.data().map(|data| (data.start, data.remembers, data.stand_ins.len())))
        };
        let is_known = |(id, address): &(NodeId, String), caller: &NodeInfo| {
            let answer = self.answers.iter().find(|answer| (answer.id, &answer.address) == (*id, address));
            // One that cannot be called back is tried in the usual rounds.
            answer.is_some_and(|answer| answer.node().is_none_or(|node| gist(node) == gist(caller)))
        };
        self.roster().state.lock(|state| !state.callers.iter().all(|(key, caller)| is_known(key, caller)))
    }

    fn round(&mut self) -> Result<Step, StartError> {
        self.seen = self.standing();
        self.answers = self.ask_all();
        self.learn()?;
        self.record_peers();
        for node in self.answers.iter().filter_map(Answer::node) {
            if node.configured.len() == 1 {
                self.lone.insert(node.id);
            } else {
                self.lone.remove(&node.id);
            }
        }
        let now = time::now();
        let own = self.roster().node_info();
        if own.data().is_some_and(|data| data.leader.is_some()) {
            self.led_at = now;
        }
        let outdated = self.host.outdated_nodes();
        let called_at = self.roster().state.lock(|state| {
            state.outdated.clone_from(&outdated);
            state.called_at
        });
        let step = decide(Facts {
            conf: &self.roster().conf,
            own: &own,
            answers: &self.answers,
            outdated: &outdated,
            is_called: called_at.is_some_and(|then| now.saturating_duration_since(then) < PEER_TIMEOUT),
            waited: now.saturating_duration_since(self.led_at),
            uptime: now.saturating_duration_since(self.began),
            random: self.roster().next_incarnation,
        });
        self.is_settled = false;
        if !self.roster().is_stopping() {
            self.carry_out(step.clone())?;
        }
        Ok(step)
    }

    /// The time for what takes at most `near` in one data centre.
    fn timeout(&self, near: Duration) -> Duration {
        near + self.roster().replica.get().map(Replica::longest_round_trip).unwrap_or_default() * 4
    }

    fn deadline(&self, near: Duration) -> Instant {
        time::now() + self.timeout(near)
    }

    /// Asks at all known addresses.
    fn ask_all(&self) -> Vec<Answer> {
        let roster = self.roster();
        let own = self.roster().node_info();
        let (callers, answered) =
            roster.state.lock(|state| (std::mem::take(&mut state.callers), state.addresses.clone()));
        let before = self
            .answers
            .iter()
            .filter(|answer| answer.reply.is_ok())
            .map(|answer| (answer.id, answer.address.clone()));
        let heard = callers.into_keys().chain(answered).chain(before).map(|address| (address, false));
        // Without a log, the file stands in for the recorded addresses.
        let filed = self.peers.iter().filter(|_| own.data().is_none()).map(|address| (address.clone(), true));
        let host = Arc::clone(&self.host);
        let caller = own.clone();
        let timeout = self.timeout(ANSWER_TIMEOUT);
        let ask = move |id: NodeId, address: &str| {
            let question = Question {
                start: caller.data().and_then(|data| data.start),
                caller: Some((id, caller.clone())),
            };
            host.ask(id, address, &question, time::now() + timeout).map_err(NoAnswer::from)
        };
        inquire(&roster.conf, &own, heard.chain(filed), &ask)
    }

    /// Keeps the file `peers` up to date. After an error the next round tries again.
    fn record_peers(&mut self) {
        let roster = self.roster();
        let mut peers: Vec<PeerAddress> = match roster.replica.get() {
            Some(replica) => {
                ids(&replica.members()).into_iter().filter_map(|id| Some((id, roster.address(id)?))).collect()
            }
            // An empty node must not forget its cluster when that falls silent.
            None => {
                let lists_own = |answer: &&Answer| {
                    answer
                        .node()
                        .and_then(NodeInfo::data)
                        .is_some_and(|data| data.members.get(roster.conf.id).is_some())
                };
                self.answers
                    .iter()
                    .filter(lists_own)
                    .map(|answer| (answer.id, answer.address.clone()))
                    .collect()
            }
        };
        if peers.is_empty() {
            return;
        }
        peers.retain(|(id, _)| roster.conf.address(*id).is_none());
        if peers == self.peers {
            return;
        }
        match roster.write_file(notes::PEERS, notes::peers_to_text(&peers)) {
            Ok(()) => self.peers = peers,
            Err(error) => tracing::debug!(
                target: "kvserver::members::agent",
                %error,
                "cannot record the addresses of the members"
            ),
        }
    }

    /// Before the first start after a recovery, checks its precondition again. The others do not
    /// learn the new cluster ID by that.
    fn confirm_recovery(&self) -> Result<(), StartError> {
        let text = self.with_files(|disk, dir| notes::read_or_skip(disk, &dir.join(notes::RECOVERED)))?;
        let Some(cluster) = text.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()) else {
            return Ok(());
        };
        let roster = self.roster();
        let own = roster.node_info();
        let answers = self.ask_all();
        let ancestors = roster.ancestors();
        if let Some(reason) =
            objection_to_start(Facts::timeless(&roster.conf, &own, &answers), &ancestors, cluster)
        {
            return Err(StartError::Refused(reason));
        }
        // The count of the start syncs the directory.
        Ok(self.with_files(|disk, dir| notes::remove(disk, &dir.join(notes::RECOVERED)))?)
    }

    fn warn_of_needless_flag(&self) {
        let conf = &self.roster().conf;
        if !conf.is_forced {
            return;
        }
        let danger = match conf.occasion {
            None => ": after the loss of a disk it can make the cluster drop acknowledged writes",
            Some(_) => "",
        };
        tracing::warn!(
            target: "kvserver::members::agent",
            "this start does not need {VOTE_FLAG}. Remove the flag{danger}"
        );
    }

    /// Takes over from the answers where the nodes are, their starts, stand-ins and ancestors.
    fn learn(&self) -> io::Result<()> {
        let roster = self.roster();
        let own = self.roster().node_info();
        let Some(data) = own.data() else { return Ok(()) };
        let facts = Facts::timeless(&roster.conf, &own, &self.answers);
        let peers = facts.peers_of(data.cluster);
        let claims = Round { own: &own, data, peers: &peers }.claims();
        roster.change_notes(true, |notes| {
            notes.set_stand_ins(claims);
            let kin = peers.iter().filter(|peer| peer.data.cluster == data.cluster);
            kin.flat_map(|peer| &peer.data.ancestors).for_each(|cluster| notes.add_ancestor(*cluster));
        })?;
        for peer in &peers {
            if let Some(start) = peer.data.start {
                roster.note_start(start, &peer.data.earlier_starts)?;
            }
        }
        for peer in peers
            .iter()
            .filter(|peer| peer.node.id != own.id)
            .filter_map(|peer| process(data, &peers, peer.node.id))
        {
            self.host.reach(peer.node.id, &peer.answer.address);
            roster.state.lock(|state| state.addresses.insert(peer.node.id, peer.answer.address.clone()));
        }
        Ok(())
    }

    fn carry_out(&mut self, step: Step) -> Result<(), StartError> {
        if !matches!(step, Step::Serve(Service { upkeep: Upkeep::Record(..), .. })) {
            self.roster().state.lock(|state| state.upkeep_error = None);
        }
        match step {
            Step::Wait(situation) => self.show(Votes::None, false, situation),
            Step::Refuse { reason, is_final } => {
                self.show(Votes::None, false, Situation::default());
                if is_final
                    && let Err(error) = self.roster().write_file(notes::REFUSED, format!("{reason}\n"))
                {
                    tracing::warn!(
                        target: "kvserver::members::agent",
                        %error,
                        "cannot record that this directory is refused"
                    );
                }
                return Err(self.damage.take().map_or(StartError::Refused(reason), StartError::Replica));
            }
            Step::Found(members) => {
                tracing::info!(
                    target: "kvserver::members::agent",
                    cluster = format!("{:016x}", members.cluster()),
                    "the cluster is new"
                );
                if members.members().iter().all(|founder| founder.incarnation != 0) {
                    self.warn_of_needless_flag();
                }
                self.create(Origin::new(members), None)?;
            }
            Step::Enter { cluster } => {
                tracing::info!(
                    target: "kvserver::members::agent",
                    "this node waits until it is made a member"
                );
                self.warn_of_needless_flag();
                self.create(Origin::new(Membership::new(cluster, [])), None)?;
            }
            Step::Join(loss) => self.join(loss)?,
            Step::Replace(situation) => self.show(Votes::None, false, situation),
            Step::StandIn(claim) => {
                warn_of(&claim);
                self.roster().change_notes(false, |notes| notes.add_stand_in(claim))?;
            }
            Step::Serve(service) => self.serve(service),
        }
        Ok(())
    }

    fn join(&mut self, Loss { term, founders, stand_in, is_forced }: Loss) -> Result<(), StartError> {
        if !is_forced && self.damage.is_none() {
            self.warn_of_needless_flag();
        }
        if self.damage.take().is_some() {
            let aside = self.with_files(|disk, dir| set_aside(disk, &dir))?;
            tracing::warn!(
                target: "kvserver::members::agent",
                kept = %aside.display(),
                "the data of this node is damaged. It receives the data from the others"
            );
        } else {
            tracing::warn!(
                target: "kvserver::members::agent",
                "the cluster has data and this node has none: its disk was replaced or emptied. It receives the data from the others"
            );
        }
        // The new directory begins in a later term. Its first answer would end this one, too, but
        // with an election timeout.
        for answer in self.answers.iter().filter(|answer| {
            answer.node().and_then(|node| node.data()).is_some_and(|data| data.leader == Some(answer.id))
        }) {
            self.host.reach(answer.id, &answer.address);
            self.host.end_term(answer.id, term, self.deadline(ANSWER_TIMEOUT));
        }
        let mut origin = Origin::new(founders);
        origin.forgotten_term = term;
        origin.votes_at_once = stand_in.is_some();
        stand_in.iter().for_each(warn_of);
        self.create(origin, stand_in)
    }

    fn serve(&mut self, Service { votes, situation, upkeep, is_settled }: Service) {
        self.show(votes, true, situation);
        let Some(replica) = self.roster().replica.get().cloned() else { return };
        self.is_settled = is_settled && replica.cluster() != 0 && replica.caught_up();
        if replica.caught_up() {
            self.compare_conf(&replica.members());
        }
        match upkeep {
            Upkeep::Done | Upkeep::Later => {}
            Upkeep::TransferLeadership(transferee) => replica.transfer_leadership(transferee),
            Upkeep::Record(next, text) => {
                // The list may have changed since the round began. Then the next round decides
                // anew.
                let Some((_, _, before)) = self.seen.clone() else { return };
                let edit = move |members: &mut Membership| {
                    if *members == *before {
                        *members = next.clone();
                    }
                };
                let result = replica.change_members(edit, self.deadline(CHANGE_TIMEOUT));
                if result.is_ok() {
                    tracing::info!(target: "kvserver::members::agent", "{text}");
                }
                let error = result.err().map(|error| format!("{text}: {error}"));
                self.roster().state.lock(|state| state.upkeep_error = error);
            }
        }
    }

    /// Warns once if the conf file names other nodes than the members.
    fn compare_conf(&mut self, members: &Membership) {
        let configured: Vec<NodeId> = self.roster().conf.nodes.keys().copied().collect();
        if !members.is_empty() && ids(members) != configured && self.said[1].is_empty() {
            self.said[1] = format!(
                "the cluster's members are the nodes {}, and the configuration file names {}. The list of members applies. Name them in the configuration \
                 file, so that this node finds them if it loses its disk",
                numbers(ids(members)),
                numbers(configured)
            );
            tracing::warn!(target: "kvserver::members::agent", "{}", self.said[1]);
        }
    }

    /// Publishes the state of the node, and logs a note that lasts.
    fn show(&mut self, votes: Votes, is_counted: bool, situation: Situation) {
        let note = &situation.text;
        if !note.is_empty() && *note != self.said[0] && self.led_at + PEER_TIMEOUT <= time::now() {
            tracing::warn!(target: "kvserver::members::agent", "{note}");
            self.said[0].clone_from(note);
        }
        self.roster().state.lock(|state| {
            state.votes = votes;
            state.is_counted = is_counted;
            state.situation = situation;
        });
    }

    fn read_notes(&self) -> Result<(), StartError> {
        let path = self.roster().dir.join(notes::REFUSED);
        if let Some(reason) = self.with_files(|disk, dir| notes::read(disk, &dir.join(notes::REFUSED)))? {
            let reason = reason.trim();
            let path = path.display();
            return Err(StartError::Refused(format!(
                "{reason}. An earlier start has found that; to check again, remove {path}"
            )));
        }
        let notes = match self.with_files(|disk, dir| notes::read(disk, &dir.join(notes::STARTS))) {
            Ok(text) => text.map_or(Some(Notes::default()), |text| Notes::parse(&text)),
            Err(error) if is_damage(&error) => None,
            Err(error) => return Err(error.into()),
        };
        if notes.is_none() {
            let path = self.roster().dir.join(notes::STARTS);
            tracing::warn!(
                target: "kvserver::members::agent",
                path = %path.display(),
                "the file is damaged, and is rebuilt from what the other nodes report"
            );
        }
        self.roster().state.lock(|state| state.notes = notes.unwrap_or_default());
        Ok(())
    }

    /// Makes a new directory. The claim of a stand-in is durable before the log is.
    fn create(&mut self, mut origin: Origin, stand_in: Option<StandIn>) -> Result<(), StartError> {
        self.with_files(|disk, dir| {
            [notes::REFUSED, notes::STARTS, notes::RECOVERED]
                .iter()
                .try_for_each(|name| notes::remove(disk, &dir.join(name)))
        })?;
        self.roster().state.lock(|state| state.notes = Notes::default());
        self.roster()
            .change_notes(false, |notes| stand_in.into_iter().for_each(|claim| notes.add_stand_in(claim)))?;
        origin.incarnation = self.roster().next_incarnation;
        self.start(origin)
    }

    fn start(&mut self, mut origin: Origin) -> Result<(), StartError> {
        let roster = self.roster();
        let conf = &self.roster().conf;
        origin.cluster = conf.name.clone();
        origin.application = conf.application;
        let prepared = self.host.prepare(origin)?;
        let own = prepared.incarnation();
        let (before, claims) =
            roster.state.lock(|state| (state.notes.start_of(conf.id), state.notes.stand_ins.clone()));
        match roster.change_notes(false, |notes| notes.count_start(conf.id)) {
            // It passes for its last start once more.
            Err(error) if is_full(&error) && before.is_some() => {}
            result => result?,
        }
        let start = roster.state.lock(|state| state.notes.start_of(conf.id)).expect("a start was counted");
        let formers = claims
            .iter()
            .filter(|claim| (claim.node, claim.incarnation) == (conf.id, own))
            .map(|claim| claim.former);
        let prepared = prepared.campaigns_only_as(formers.chain([own]).collect(), TRUE_INCARNATIONS);
        let replica = self.host.start(prepared.guarded_against_forced_leaders(), start)?;
        assert!(roster.replica.set(replica).is_ok(), "a node starts one replica");
        roster.state.lock(|state| state.situation = Situation::default());
        Ok(())
    }

    fn with_files<T: Send + 'static>(&self, work: impl FnOnce(&H::Disk, PathBuf) -> T + Send + 'static) -> T {
        let disk = self.host.disk();
        let dir = self.roster().dir.clone();
        offload(move || work(&disk, dir))
    }
}

fn warn_of(StandIn { survivor, last, .. }: &StandIn) {
    tracing::warn!(
        target: "kvserver::members::agent",
        "this node votes in the place of its lost directory, and the cluster goes on with the data of node {survivor}, up to \
         entry {}. Writes that only lost directories had are lost",
        last.index
    );
}
