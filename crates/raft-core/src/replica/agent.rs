//! The fiber that gathers the facts, lets the rules decide, and carries out their step. It decides
//! nothing itself.
//!
//! In a *round* it asks for every node at every address that it knows: from its log, from its
//! settings, from nodes that have called, and from the answers themselves. It makes rounds until
//! the step is settled, and again when something changes.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::Receiver;
use fiber_runtime::{FiberBuilder, offload, time};

use crate::core::{Membership, NodeId, Term};
use crate::members::claims::Round;
use crate::members::facts::{Answer, Facts, NodeInfo, PeerAddress, Question, Silence, StandIn, ids, numbers};
use crate::members::gate::Votes;
use crate::members::inquiry::{Inquirer, inquire};
use crate::members::notes::{self, Notes};
use crate::members::precondition::objection_to_start;
use crate::members::rules::{LISTENING, decide};
use crate::members::situation::Situation;
use crate::members::step::{Loss, PEER_TIMEOUT, Service, Step};
use crate::members::upkeep::{Upkeep, process};
use crate::wal::{Disk, WalError, is_damage, is_full};

use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::handle::Replica;
use super::origin::Origin;
use super::prepared::{Prepared, part};
use super::repair::set_aside;
use super::roster::Roster;
use super::state_machine::StateMachine;
use super::{STACK_BYTES, WORKER};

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

/// The queue of the owner fiber.
type Inbox<S> = Receiver<ReplicaEvent<<S as StateMachine>::Output>>;

/// See the module's documentation.
pub(super) struct Agent<S: StateMachine, D: Disk> {
    replica: Replica<S>,
    roster: Arc<Roster>,
    inquirer: Arc<dyn Inquirer>,
    disk: Arc<D>,
    /// The node, until its log is open.
    unopened: Option<(Prepared<S, D>, Inbox<S>)>,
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

impl<S: StateMachine, D: Disk> Agent<S, D> {
    /// Starts the fiber of the agent. If the data is whole, starts the replica before that. It
    /// takes part in no election before the first round.
    pub(super) fn start(
        replica: Replica<S>,
        mut prepared: Prepared<S, D>,
        inbox: Inbox<S>,
    ) -> Result<(), ReplicaError> {
        let (roster, inquirer) = replica.guard.clone().expect("a replica with an agent has a roster");
        let now = time::now();
        let has_log = prepared.storage.is_some();
        let mut agent = Agent {
            replica,
            roster,
            inquirer,
            disk: prepared.disk.clone(),
            began: now,
            led_at: now,
            damage: prepared.damage.take(),
            unopened: Some((prepared, inbox)),
            answers: Vec::new(),
            seen: None,
            is_settled: false,
            lone: BTreeSet::new(),
            peers: Vec::new(),
            said: Default::default(),
        };
        agent.peers = agent.with_files(|disk, dir| notes::read_peers(disk, &dir))?;
        if has_log || agent.damage.is_some() {
            agent.read_notes()?;
            agent.confirm_recovery()?;
            agent.warn_of_needless_flag();
        }
        if has_log {
            agent.open()?;
        }
        let conf = agent.roster.conf();
        let is_alone = conf.nodes.len() == 1 && agent.peers.is_empty() && !conf.joins;
        if let Some(error) = agent.damage.take_if(|_| is_alone && agent.inquirer.addresses().is_empty()) {
            return Err(error);
        }
        if let Some(error) = &agent.damage {
            tracing::error!(%error, "asking the other nodes for their data");
            agent.roster.state.lock(|state| {
                state.is_damaged = true;
                state.situation = error.to_string().into();
            });
        }
        agent.roster.state.lock(|state| state.is_read = true);
        let shared = agent.replica.shared.clone();
        let builder = FiberBuilder::new().name("raft-members").worker(WORKER).stack_size(STACK_BYTES);
        drop(builder.spawn(part(&shared, "members", move || agent.run_to_end())));
        Ok(())
    }

    fn run_to_end(mut self) {
        self.began = time::now();
        let result = self.run();
        let shared = &self.replica.shared;
        if let Err(error) = result {
            shared.fail(error);
        } else if !self.replica.is_open() {
            shared.stop();
            shared.end();
        }
        self.roster.state.lock(|state| state.has_decided = true);
    }

    fn is_stopping(&self) -> bool {
        self.roster.is_stopping() || self.replica.shared.is_stopping()
    }

    /// The replica, if its log is open.
    fn replica(&self) -> Option<&Replica<S>> {
        Some(&self.replica).filter(|replica| replica.is_open())
    }

    /// Returns when the node stops, or must stop.
    fn run(&mut self) -> Result<(), ReplicaError> {
        let mut pause = FIRST_PAUSE;
        while !self.is_stopping() {
            let has_news = self.has_news();
            let leads = self.seen.as_ref().is_some_and(|(_, leader, _)| *leader == Some(self.roster.id));
            self.is_settled &= self.replica().is_some_and(Replica::caught_up);
            let has_lone_leader = self.has_lone_leader();
            if has_news
                || has_lone_leader
                || !self.is_settled
                || leads && !self.answers.is_empty() && self.led_at + LEADER_PAUSE <= time::now()
            {
                let step = self.round()?;
                if step != Step::Wait(Situation::default()) {
                    self.roster.state.lock(|state| state.has_decided = true);
                } else if time::now() < self.began + LISTENING {
                    time::sleep(LISTENING / 10);
                    continue;
                }
                if matches!(step, Step::Found(_) | Step::Enter { .. } | Step::Join(_) | Step::StandIn(_)) {
                    continue;
                }
            }
            let has_leader = self.seen.as_ref().is_some_and(|(_, leader, _)| leader.is_some());
            let longest = if has_leader && !has_lone_leader { LONGEST_PAUSE } else { PAUSE_WITHOUT_LEADER };
            pause = if has_news { FIRST_PAUSE } else { (2 * pause).min(longest) };
            // A call that brings no news does not shorten the pause: two nodes would call each
            // other without one.
            let end = time::now() + if self.is_settled { longest } else { pause };
            while time::now() < end && !self.is_stopping() && !self.has_new_caller() {
                self.roster.pause(end.saturating_duration_since(time::now()));
            }
            if self.roster.state.lock(|state| std::mem::take(&mut state.has_refused)) {
                self.is_settled = false;
            }
            time::sleep(FIRST_PAUSE);
        }
        Ok(())
    }

    fn standing(&self) -> Option<(Term, Option<NodeId>, Arc<Membership>)> {
        let replica = self.replica()?;
        let (_, term, leader) = replica.standing();
        Some((term, leader, replica.members()))
    }

    /// Whether the leader would bootstrap a second cluster if it came back empty. Followers send no
    /// Raft message before their election timeout, so they must call it within [`LISTENING`].
    fn has_lone_leader(&self) -> bool {
        let leader = self.seen.as_ref().and_then(|(_, leader, _)| *leader);
        leader.is_some_and(|id| id != self.roster.id && self.lone.contains(&id))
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
        self.roster.state.lock(|state| !state.callers.iter().all(|(key, caller)| is_known(key, caller)))
    }

    fn round(&mut self) -> Result<Step, ReplicaError> {
        self.seen = self.standing();
        self.answers = self.ask_all();
        self.learn().map_err(self.file_error())?;
        self.record_peers();
        for node in self.answers.iter().filter_map(Answer::node) {
            if node.configured.len() == 1 {
                self.lone.insert(node.id);
            } else {
                self.lone.remove(&node.id);
            }
        }
        let now = time::now();
        let own = self.roster.node_info();
        if own.data().is_some_and(|data| data.leader.is_some()) {
            self.led_at = now;
        }
        let mut outdated = self.inquirer.outdated_nodes();
        let (called_at, calling_term) = self.roster.state.lock(|state| {
            state.outdated.clone_from(&outdated);
            (state.called_at, state.calling_term)
        });
        outdated
            .extend(self.answers.iter().filter(|it| it.is_silent_by(Silence::OldRelease)).map(|it| it.id));
        outdated.dedup();
        let step = decide(Facts {
            conf: &self.roster.conf(),
            own: &own,
            answers: &self.answers,
            outdated: &outdated,
            is_called: called_at.is_some_and(|then| now.saturating_duration_since(then) < PEER_TIMEOUT),
            calling_term,
            waited: now.saturating_duration_since(self.led_at),
            uptime: now.saturating_duration_since(self.began),
            random: self.roster.next_incarnation,
        });
        self.is_settled = false;
        if !self.is_stopping() {
            self.carry_out(step.clone())?;
        }
        Ok(step)
    }

    /// The time for what takes at most `near` in one data centre.
    fn timeout(&self, near: Duration) -> Duration {
        near + self.replica().map(Replica::longest_round_trip).unwrap_or_default() * 4
    }

    fn deadline(&self, near: Duration) -> Instant {
        time::now() + self.timeout(near)
    }

    /// Asks at all known addresses.
    fn ask_all(&self) -> Vec<Answer> {
        let roster = &self.roster;
        let (configured, others): (Vec<_>, Vec<_>) =
            self.inquirer.addresses().into_iter().partition(|it| it.1);
        roster.configure(configured.into_iter().map(|(address, _)| address));
        let own = self.roster.node_info();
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
        let inquirer = Arc::clone(&self.inquirer);
        let caller = own.clone();
        let timeout = self.timeout(ANSWER_TIMEOUT);
        let ask = move |id: NodeId, address: &str| {
            let question = Question {
                start: caller.data().and_then(|data| data.start),
                caller: Some((id, caller.clone())),
            };
            inquirer.ask(id, address, &question, time::now() + timeout)
        };
        inquire(&roster.conf(), &own, heard.chain(others).chain(filed), &ask)
    }

    /// Keeps the file `peers` up to date. After an error the next round tries again.
    fn record_peers(&mut self) {
        let roster = &self.roster;
        let mut peers: Vec<PeerAddress> = match self.replica() {
            Some(replica) => {
                ids(&replica.members()).into_iter().filter_map(|id| Some((id, roster.address(id)?))).collect()
            }
            // An empty node must not forget its cluster when that falls silent.
            None => {
                let lists_own = |answer: &&Answer| {
                    answer
                        .node()
                        .and_then(NodeInfo::data)
                        .is_some_and(|data| data.members.get(roster.id).is_some())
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
        peers.retain(|(id, _)| roster.conf().address(*id).is_none());
        if peers == self.peers {
            return;
        }
        match roster.write_file(notes::PEERS, notes::peers_to_text(&peers)) {
            Ok(()) => self.peers = peers,
            Err(error) => tracing::debug!(
                %error,
                "cannot record the addresses of the members"
            ),
        }
    }

    /// Before the first start after a recovery, checks its precondition again. The others do not
    /// learn the new cluster ID by that.
    fn confirm_recovery(&self) -> Result<(), ReplicaError> {
        let text = self.with_files(|disk, dir| notes::read_or_skip(disk, &dir.join(notes::RECOVERED)))?;
        let Some(cluster) = text.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()) else {
            return Ok(());
        };
        let roster = &self.roster;
        let answers = self.ask_all();
        let own = roster.node_info();
        let ancestors = roster.ancestors();
        if let Some(reason) =
            objection_to_start(Facts::timeless(&roster.conf(), &own, &answers), &ancestors, cluster)
        {
            return Err(ReplicaError::Refused(reason));
        }
        // The count of the start syncs the directory.
        self.with_files(|disk, dir| notes::remove(disk, &dir.join(notes::RECOVERED)))
    }

    fn warn_of_needless_flag(&self) {
        let conf = self.roster.conf();
        if !conf.is_forced {
            return;
        }
        let danger = match conf.occasion {
            None => ": after the loss of a disk it can make the cluster drop acknowledged writes",
            Some(_) => "",
        };
        tracing::warn!("this start does not need {}. Remove the flag{danger}", conf.program.vote);
    }

    /// Takes over from the answers where the nodes are, their starts, stand-ins and ancestors.
    fn learn(&self) -> io::Result<()> {
        let roster = &self.roster;
        let own = self.roster.node_info();
        let Some(data) = own.data() else { return Ok(()) };
        let conf = roster.conf();
        let facts = Facts::timeless(&conf, &own, &self.answers);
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
            self.inquirer.reach(peer.node.id, &peer.answer.address);
            roster.state.lock(|state| state.addresses.insert(peer.node.id, peer.answer.address.clone()));
        }
        Ok(())
    }

    fn carry_out(&mut self, step: Step) -> Result<(), ReplicaError> {
        if !matches!(step, Step::Serve(Service { upkeep: Upkeep::Record(..), .. })) {
            self.roster.state.lock(|state| state.upkeep_error = None);
        }
        match step {
            Step::Wait(situation) => self.show(Votes::None, false, situation),
            Step::Refuse { reason, is_final } => {
                self.show(Votes::None, false, Situation::default());
                if is_final && let Err(error) = self.roster.write_file(notes::REFUSED, format!("{reason}\n"))
                {
                    tracing::warn!(
                        %error,
                        "cannot record that this directory is refused"
                    );
                }
                return Err(self.damage.take().unwrap_or(ReplicaError::Refused(reason)));
            }
            Step::Found(members) => {
                tracing::info!(cluster = format!("{:016x}", members.cluster()), "the cluster is new");
                if members.members().iter().all(|founder| founder.incarnation != 0) {
                    self.warn_of_needless_flag();
                }
                self.create(Origin::new(members), None)?;
            }
            Step::Enter { cluster } => {
                tracing::info!("this node waits until it is made a member");
                self.warn_of_needless_flag();
                self.create(Origin::new(Membership::new(cluster, [])), None)?;
            }
            Step::Join(loss) => self.join(loss)?,
            Step::Replace(situation) => self.show(Votes::None, false, situation),
            Step::StandIn(claim) => {
                warn_of(&claim);
                self.roster
                    .change_notes(false, |notes| notes.add_stand_in(claim))
                    .map_err(self.file_error())?;
            }
            Step::Serve(service) => self.serve(service),
        }
        Ok(())
    }

    fn join(&mut self, Loss { term, founders, stand_in, is_forced }: Loss) -> Result<(), ReplicaError> {
        if !is_forced && self.damage.is_none() {
            self.warn_of_needless_flag();
        }
        if self.damage.take().is_some() {
            let aside = self.with_files(|disk, dir| set_aside(disk, &dir))?;
            tracing::warn!(
                kept = %aside.display(),
                "the data of this node is damaged. It receives the data from the others"
            );
        } else {
            tracing::warn!(
                "the cluster has data and this node has none: its disk was replaced or emptied. It receives the data from the others"
            );
        }
        // The new directory begins in a later term. Its first answer would end this one, too, but
        // with an election timeout.
        for answer in self.answers.iter().filter(|answer| {
            answer.node().and_then(|node| node.data()).is_some_and(|data| data.leader == Some(answer.id))
        }) {
            self.inquirer.reach(answer.id, &answer.address);
            self.inquirer.end_term(answer.id, term, self.deadline(ANSWER_TIMEOUT));
        }
        let mut origin = Origin::new(founders);
        origin.forgotten_term = term;
        origin.votes_at_once = stand_in.is_some();
        stand_in.iter().for_each(warn_of);
        self.create(origin, stand_in)
    }

    fn serve(&mut self, Service { votes, situation, upkeep, is_settled }: Service) {
        self.show(votes, true, situation);
        let Some(replica) = self.replica().cloned() else { return };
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
                let result = replica.replace_members(before, next, self.deadline(CHANGE_TIMEOUT));
                if let Ok(Some(_)) = result {
                    tracing::info!("{text}");
                }
                let error = result.err().map(|error| format!("{text}: {error}"));
                self.roster.state.lock(|state| state.upkeep_error = error);
            }
        }
    }

    /// Warns once if the conf file names other nodes than the members.
    fn compare_conf(&mut self, members: &Membership) {
        let configured: Vec<NodeId> = self.roster.conf().nodes.keys().copied().collect();
        if !members.is_empty() && ids(members) != configured && self.said[1].is_empty() {
            self.said[1] = format!(
                "the cluster's members are the nodes {}, and the configuration file names {}. The list of members applies. Name them in the configuration \
                 file, so that this node finds them if it loses its disk",
                numbers(ids(members)),
                numbers(configured)
            );
            tracing::warn!("{}", self.said[1]);
        }
    }

    /// Publishes the state of the node, and logs a note that lasts.
    fn show(&mut self, votes: Votes, is_counted: bool, situation: Situation) {
        let note = &situation.text;
        if !note.is_empty() && *note != self.said[0] && self.led_at + PEER_TIMEOUT <= time::now() {
            tracing::warn!("{note}");
            self.said[0].clone_from(note);
        }
        self.roster.state.lock(|state| {
            state.votes = votes;
            state.is_counted = is_counted;
            state.situation = situation;
        });
    }

    fn read_notes(&self) -> Result<(), ReplicaError> {
        let notes = self.with_files(|disk, dir| match notes::read(disk, &dir.join(notes::STARTS)) {
            Err(error) if is_damage(&error) => Ok(None),
            text => Ok(text?.map_or(Some(Notes::default()), |text| Notes::parse(&text))),
        })?;
        if notes.is_none() {
            let path = self.roster.dir.join(notes::STARTS);
            tracing::warn!(
                path = %path.display(),
                "the file is damaged, and is rebuilt from what the other nodes report"
            );
        }
        self.roster.state.lock(|state| state.notes = notes.unwrap_or_default());
        Ok(())
    }

    /// Makes a new directory. The claim of a stand-in is durable before the log is.
    fn create(&mut self, origin: Origin, stand_in: Option<StandIn>) -> Result<(), ReplicaError> {
        self.with_files(|disk, dir| {
            [notes::REFUSED, notes::STARTS, notes::RECOVERED]
                .iter()
                .try_for_each(|name| notes::remove(disk, &dir.join(name)))
        })?;
        self.roster.state.lock(|state| state.notes = Notes::default());
        self.roster
            .change_notes(false, |notes| stand_in.into_iter().for_each(|claim| notes.add_stand_in(claim)))
            .map_err(self.file_error())?;
        let conf = self.roster.conf();
        let (prepared, _) = self.unopened.as_mut().expect("a node makes one log");
        let incarnation = self.roster.next_incarnation;
        prepared.origin =
            Origin { cluster: conf.name.clone(), application: conf.application, incarnation, ..origin };
        self.open()
    }

    /// Counts the start, and starts the replica.
    fn open(&mut self) -> Result<(), ReplicaError> {
        let (prepared, inbox) = self.unopened.take().expect("a node opens one log");
        let roster = &self.roster;
        let own = prepared.incarnation();
        let (before, claims) =
            roster.state.lock(|state| (state.notes.start_of(roster.id), state.notes.stand_ins.clone()));
        match roster.change_notes(false, |notes| notes.count_start(roster.id)) {
            // It passes for its last start once more.
            Err(error) if is_full(&error) && before.is_some() => {}
            result => result.map_err(self.file_error())?,
        }
        let start = roster.state.lock(|state| state.notes.start_of(roster.id)).expect("a start was counted");
        self.inquirer.name_start(start);
        let formers = claims.iter().filter(|claim| (claim.node, claim.incarnation) == (roster.id, own));
        let incarnations = formers.map(|claim| claim.former).chain([own]).collect();
        prepared.launch(
            &self.replica,
            inbox,
            Some((incarnations, roster.conf().program.true_incarnations_since)),
        )?;
        roster.state.lock(|state| state.situation = Situation::default());
        Ok(())
    }

    fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&D, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let disk = self.disk.clone();
        let dir = self.roster.dir.clone();
        offload(move || work(&disk, dir)).map_err(self.file_error())
    }

    fn file_error(&self) -> impl FnOnce(io::Error) -> ReplicaError {
        |source| WalError::Io { action: "use the directory", path: self.roster.dir.clone(), source }.into()
    }
}

fn warn_of(StandIn { survivor, last, .. }: &StandIn) {
    tracing::warn!(
        "this node votes in the place of its lost directory, and the cluster goes on with the data of node {survivor}, up to \
         entry {}. Writes that only lost directories had are lost",
        last.index
    );
}
