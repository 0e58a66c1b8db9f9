//! The part of the owner fiber in read points: asks for them, and answers other nodes.
//!
//! Readers wait for the next question, and share it. As many questions are in flight as the core
//! allows rounds of reads. A leader asks its own core. No step takes a fiber.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::time;

use crate::core::{Core, Event, Index, NodeId, Role, Tag, Term};
use crate::replica::config::ReplicaConfig;
use crate::replica::error::ReadError;
use crate::replica::shared::Shared;
use crate::replica::transport::Transport;

use super::ReadPoint;
use super::freshness::Renewal;
use super::question::{self, Proof, ReadBody, ReadMessage};
use super::rounds::{Reply, Round};

/// The tags of reads that this module gives to the core begin here; the owner's never reach it.
const FIRST_TAG: Tag = 1 << 63;

/// The most points that are kept until they are applied. Further ones replace the newest.
const MAX_UNAPPLIED: usize = 256;

/// The readers of one round, which wait for a point.
struct PointRequest {
    trusts_lease: bool,
    reply: Reply<ReadPoint>,
}

/// The circumstances in which a question is valid.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Setting {
    term: Term,
    leader: Option<NodeId>,
    /// See [`question::fingerprint`].
    voters: u64,
}

/// A question in flight.
struct Question {
    serial: u64,
    asked: Instant,
    /// When it was sent last.
    sent: Instant,
    readers: Vec<PointRequest>,
    /// The nodes that were in the leader's term after `asked`. The leader's answer is needed
    /// anyway.
    agreeing: Vec<NodeId>,
    answer: Option<(ReadPoint, Proof)>,
}

/// A read that the core of this leader confirms with a round of heartbeats.
enum Confirming {
    Own { asked: Instant, readers: Vec<PointRequest> },
    Other(ReadMessage),
}

/// See the module's documentation.
///
/// # Invariants
/// All `questions` were asked in `setting`, the oldest first.
pub(in crate::replica) struct Points {
    id: NodeId,
    heartbeat: Duration,
    shared: Arc<Shared>,
    transport: Arc<dyn Transport>,
    /// Readers whose question is void. They share the next one with the new readers.
    waiting: Vec<PointRequest>,
    setting: Option<Setting>,
    questions: VecDeque<Question>,
    /// The serial number of the last question.
    serial: Option<u64>,
    confirming: BTreeMap<Tag, Confirming>,
    next_tag: Tag,
    /// Points that local reads may use once they are applied.
    unapplied: VecDeque<ReadPoint>,
    renewal: Renewal,
    last_asked: Instant,
    /// The time between two questions that local reads need.
    interval: Option<Duration>,
}

impl Points {
    pub(in crate::replica) fn new(
        config: &ReplicaConfig,
        shared: Arc<Shared>,
        transport: Arc<dyn Transport>,
        now: Instant,
    ) -> Points {
        Points {
            id: config.core.id,
            heartbeat: config.tick * config.core.heartbeat_ticks,
            shared,
            transport,
            waiting: Vec::new(),
            setting: None,
            questions: VecDeque::new(),
            serial: None,
            confirming: BTreeMap::new(),
            next_tag: FIRST_TAG,
            unapplied: VecDeque::new(),
            renewal: Renewal::new(now),
            last_asked: now,
            interval: None,
        }
    }

    /// When the next point for local reads is due, unless an answer must come first.
    pub(in crate::replica) fn next_renewal(&self, core: &Core) -> Option<Instant> {
        self.interval
            .filter(|_| self.has_room(core))
            .and_then(|interval| self.last_asked.checked_add(interval))
    }

    /// Whether the owner must be notified of applied entries.
    pub(in crate::replica) fn awaits_applied(&self) -> bool {
        self.interval.is_some() && !self.unapplied.is_empty()
    }

    /// Asks, repeats and publishes. Call it in each round, after its events.
    pub(in crate::replica) fn work(&mut self, core: &mut Core, now: Instant) {
        self.publish_applied();
        self.interval = self.renewal.interval(&self.shared.freshness, core.round_trip(), now);
        self.check_setting(core);
        self.repeat_unanswered(core, now);
        let renews = self.next_renewal(core).is_some_and(|due| due <= now);
        if renews || self.has_readers() && self.has_room(core) {
            self.ask(core);
        }
    }

    /// Handles the message of another node.
    pub(in crate::replica) fn receive(&mut self, core: &mut Core, message: ReadMessage) {
        if message.to != self.id || message.from == self.id {
            return;
        }
        if let ReadBody::Question { voters, wants_round } = message.body {
            return self.answer_question(core, message, voters, wants_round);
        }
        self.check_setting(core);
        let Some(place) = self.questions.iter().position(|question| question.serial == message.serial) else {
            return;
        };
        let (is_leader, is_current) = (core.leader() == Some(message.from), message.term == core.term());
        let question = &mut self.questions[place];
        match message.body {
            ReadBody::Index { index, stamp, proof } if is_leader && is_current => {
                let point = ReadPoint { index, stamp, asked: question.asked };
                if question.answer.is_none_or(|(_, known)| known < proof) {
                    question.answer = Some((point, proof));
                }
                core.learn_commit(index);
            }
            _ if is_leader => return self.give_up(core, place),
            ReadBody::Term if is_current && !question.agreeing.contains(&message.from) => {
                question.agreeing.push(message.from);
            }
            _ => return,
        }
        self.decide(core, place);
    }

    /// Handles the core's answer to a read. Does nothing if the tag is not of this module.
    pub(in crate::replica) fn confirmed(&mut self, tag: Tag, term: Term, result: Result<Index, ReadError>) {
        match (self.confirming.remove(&tag), result) {
            (None, _) => {}
            (Some(Confirming::Own { asked, readers }), Ok(index)) => {
                let point = ReadPoint { index, stamp: self.shared.stamp.take(), asked };
                self.keep(point);
                answer(readers, &Ok(point));
            }
            (Some(Confirming::Own { readers, .. }), Err(error)) => answer(readers, &Err(error)),
            (Some(Confirming::Other(question)), Ok(index)) => {
                let body = ReadBody::Index { index, stamp: self.shared.stamp.take(), proof: Proof::Round };
                self.reply(question, question.term, body);
            }
            (Some(Confirming::Other(question)), Err(_)) => self.reply(question, term, ReadBody::Term),
        }
    }

    fn has_readers(&self) -> bool {
        let rounds = &self.shared.next_rounds;
        !self.waiting.is_empty() || rounds.point.readers() > 0 || rounds.leased_point.readers() > 0
    }

    fn has_room(&self, core: &Core) -> bool {
        (self.questions.len() as u64) < core.read_rounds()
    }

    /// Lets the readers ask again if the term, the leader or the voters have changed.
    fn check_setting(&mut self, core: &Core) {
        if !self.questions.is_empty() && self.setting != Some(setting(core)) {
            self.waiting.extend(self.questions.drain(..).flat_map(|question| question.readers));
        }
    }

    /// Asks for one point, for all readers that wait.
    fn ask(&mut self, core: &mut Core) {
        let mut readers = std::mem::take(&mut self.waiting);
        let rounds = &self.shared.next_rounds;
        for (next, trusts_lease) in [(&rounds.point, false), (&rounds.leased_point, true)] {
            readers.extend(next.take().map(|Round { reply, .. }| PointRequest { trusts_lease, reply }));
        }
        // All these readers have joined before this time.
        let now = time::now();
        self.last_asked = now;
        if core.role() == Role::Leader {
            return self.confirm(core, Confirming::Own { asked: now, readers });
        }
        let Some(leader) = core.leader() else {
            return answer(readers, &Err(ReadError::NotLeader { leader: None }));
        };
        let serial = self.serial.unwrap_or_else(fiber_runtime::random).wrapping_add(1);
        (self.serial, self.setting) = (Some(serial), Some(setting(core)));
        let (members, agreeing) = (core.membership(), vec![self.id, leader]);
        let needs_others = !question::is_majority(members, &agreeing);
        self.questions.push_back(Question { serial, asked: now, sent: now, readers, agreeing, answer: None });
        if !self.send_question(leader, serial, false) {
            return self.give_up(core, self.questions.len() - 1);
        }
        // All are asked, so that a slow or dead one delays nothing.
        for voter in members.quorum().voters().filter(|id| needs_others && ![self.id, leader].contains(id)) {
            self.send_question(voter, serial, false);
        }
    }

    /// Sends the oldest question again if its answers are late. The leader is asked to confirm it,
    /// since this node may not reach the other voters.
    fn repeat_unanswered(&mut self, core: &Core, now: Instant) {
        let (Some(question), Some(leader)) = (self.questions.front_mut(), core.leader()) else { return };
        if now < question.sent + question::resend_timeout(core.round_trip(), self.heartbeat) {
            return;
        }
        question.sent = now;
        let serial = question.serial;
        if !self.send_question(leader, serial, true) {
            self.give_up(core, self.questions.len() - 1);
        }
    }

    /// Returns whether the question was queued.
    fn send_question(&self, to: NodeId, serial: u64, wants_round: bool) -> bool {
        let Setting { term, voters, .. } = self.setting.expect("a question has its setting");
        let body = ReadBody::Question { voters, wants_round };
        self.transport.send_read(ReadMessage { from: self.id, to, term, serial, body }).is_ok()
    }

    /// Ends the question at `place` if its answers suffice. Its point is one for the readers of
    /// earlier questions, too.
    fn decide(&mut self, core: &Core, place: usize) {
        let question = &mut self.questions[place];
        let Some((point, proof)) = question.answer else { return };
        if proof == Proof::Round || question::is_majority(core.membership(), &question.agreeing) {
            self.keep(point);
            answer(self.questions.drain(..=place).flat_map(|question| question.readers), &Ok(point));
        } else if proof == Proof::Lease {
            answer(question.readers.extract_if(.., |reader| reader.trusts_lease), &Ok(point));
        }
    }

    /// Ends the questions up to `place`, because the leader does not answer them.
    fn give_up(&mut self, core: &Core, place: usize) {
        let readers = self.questions.drain(..=place).flat_map(|question| question.readers);
        answer(readers, &Err(ReadError::NotLeader { leader: core.leader() }));
    }

    fn answer_question(&mut self, core: &mut Core, question: ReadMessage, voters: u64, wants_round: bool) {
        if core.role() != Role::Leader || core.term() != question.term {
            return self.reply(question, core.term(), ReadBody::Term);
        }
        match core.read_index() {
            Some(index) if !wants_round && voters == question::fingerprint(core.membership()) => {
                let proof = if core.lease_until().is_some() { Proof::Lease } else { Proof::None };
                // The asker may show this index before the round of the owner ends.
                self.shared.set_commit_index(index);
                let body = ReadBody::Index { index, stamp: self.shared.stamp.take(), proof };
                self.reply(question, core.term(), body);
            }
            _ => self.confirm(core, Confirming::Other(question)),
        }
    }

    fn confirm(&mut self, core: &mut Core, read: Confirming) {
        self.next_tag += 1;
        self.confirming.insert(self.next_tag, read);
        core.step(Event::Read { tag: self.next_tag });
    }

    fn reply(&self, question: ReadMessage, term: Term, body: ReadBody) {
        // The asker repeats a question without an answer.
        let _ = self.transport.send_read(ReadMessage {
            from: self.id,
            to: question.from,
            term,
            body,
            ..question
        });
    }

    /// Keeps a point for local reads.
    fn keep(&mut self, point: ReadPoint) {
        self.unapplied.truncate(MAX_UNAPPLIED - 1);
        self.unapplied.push_back(point);
        self.publish_applied();
    }

    fn publish_applied(&mut self) {
        while let Some(point) = self.unapplied.pop_front_if(|point| point.index <= self.shared.applied()) {
            self.shared.freshness.publish(point);
        }
    }
}

fn setting(core: &Core) -> Setting {
    Setting { term: core.term(), leader: core.leader(), voters: question::fingerprint(core.membership()) }
}

fn answer(readers: impl IntoIterator<Item = PointRequest>, result: &Result<ReadPoint, ReadError>) {
    for reader in readers {
        reader.reply.send(result.clone());
    }
}
