//! The changes of the members that a program asks for. Each is checked against the list that it
//! changes: the owner fiber appends the result only if that list is still in effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::SendTimeoutError;
use fiber_runtime::sync::oneshot;
use fiber_runtime::time;

use crate::core::{ChangeRefused, Member, Membership, NodeId, PROTOCOL, Role};
use crate::members::changes::{objection_to_change, too_old};
use crate::members::facts::{is_majority, is_recorded, numbers, recorded_address};
use crate::members::{NoAnswer, NodeInfo, Program, Question, Silence};

use super::event::ReplicaEvent;
use super::handle::Replica;
use super::members::{ChangeError, ChangeRequest};
use super::state_machine::StateMachine;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// How long a node may take to answer. It may be about to start.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Round trips that a question may take in addition: it may need a new connection.
const ASK_ROUND_TRIPS: u32 = 6;

impl<S: StateMachine> Replica<S> {
    /// Changes the members with `edit`, and waits until the new list is in effect and committed.
    /// This node must lead. `edit` may be called several times, with the newest list. A learner
    /// with [`Member::promote`] becomes a voter automatically when it has caught up. A leader that
    /// is removed transfers the leadership first. Must be called in a fiber.
    ///
    /// # Errors
    /// [`ChangeError::Unsafe`] if the voters that answer would be no majority, only witnesses would
    /// vote, the cluster would cease to survive the loss of a zone, or a new address does not lead
    /// to its node. [`ChangeError::OutcomeUnknown`], or another reason why nothing was changed.
    pub fn change_members(
        &self,
        edit: impl Fn(&mut Membership),
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        self.change(&edit, false, deadline)
    }

    /// As [`Replica::change_members`], whichever nodes answer and whatever their zones are. The
    /// cluster may then stop until more nodes run.
    ///
    /// # Errors
    /// As [`Replica::change_members`]. A list whose only voters are witnesses is refused, too.
    pub fn force_members(
        &self,
        edit: impl Fn(&mut Membership),
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        self.change(&edit, true, deadline)
    }

    fn change(
        &self,
        edit: &dyn Fn(&mut Membership),
        is_forced: bool,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        loop {
            self.check_leadership()?;
            let base = self.members();
            if !base.is_joint() {
                let mut target = Membership::clone(&base);
                self.shared.stop_on_panic("change-members", || edit(&mut target));
                self.complete(&base, &mut target, is_forced, deadline)?;
                if let Some(reason) = objection_to_change(&self.program(), &base, &target, is_forced) {
                    return Err(ChangeError::Unsafe(reason));
                }
                let may_change = is_forced || self.check_majority(&base, &target, deadline)?;
                if may_change && let Some(members) = self.replace_members(base, target, deadline)? {
                    return Ok(members);
                }
            }
            if time::now() + PAUSE >= deadline {
                return Err(ChangeError::Busy);
            }
            time::sleep(PAUSE);
        }
    }

    fn program(&self) -> Program {
        self.roster().map_or_else(Program::default, |roster| roster.conf().program)
    }

    fn check_leadership(&self) -> Result<(), ChangeError> {
        match self.standing() {
            _ if self.shared.is_stopping() => Err(ChangeError::Stopped),
            (Role::Leader, ..) => Ok(()),
            (_, _, leader) => Err(ChangeError::Refused(ChangeRefused::NotLeader { leader })),
        }
    }

    /// Adds to `target` what an edit need not know: the cluster ID, and the directory of each
    /// member. Asks the nodes at new addresses.
    fn complete(
        &self,
        base: &Membership,
        target: &mut Membership,
        is_forced: bool,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        if target.is_joint() {
            return Err(crate::core::MembershipError::Joint.into());
        }
        if base.cluster() != 0 {
            target.set_cluster(base.cluster());
        }
        for mut member in Membership::clone(target).members().iter().cloned() {
            let before = base.get(member.id);
            let known = self.roster().and_then(|roster| roster.address(member.id));
            let address = recorded_address(&member).or(known.as_ref()).filter(|address| {
                let is_new = |before| ![known.as_ref(), recorded_address(before)].contains(&Some(address));
                !is_forced && before.is_none_or(is_new)
            });
            let node = address.map(|address| self.meet(member.id, address, deadline)).transpose()?.flatten();
            let found = node.map(|node| (node.incarnation, node.application));
            if member.incarnation == 0 {
                let (incarnation, application) =
                    before.map(|it| (it.incarnation, it.application)).or(found).unwrap_or_default();
                member.incarnation = incarnation;
                member.application = member.application.max(application);
            }
            member.protocol = match before {
                Some(before) => member.protocol.max(before.protocol),
                None if is_forced || member.protocol == PROTOCOL => PROTOCOL,
                None => self.ask_protocol(&member, deadline),
            };
            target.set(member);
        }
        Ok(())
    }

    /// Asks the node whose address is to be recorded: a wrong address would cut it off. `None` if
    /// the transport or the release of that node has no such question. Must be called in a fiber.
    ///
    /// # Errors
    /// [`ChangeError::Unsafe`] if no process answers, another node does, or its release is too old.
    pub fn meet(
        &self,
        id: NodeId,
        address: &str,
        deadline: Instant,
    ) -> Result<Option<NodeInfo>, ChangeError> {
        let Some(conf) = self.roster().map(|roster| roster.conf()) else { return Ok(None) };
        let end = self.ask_deadline(deadline);
        let members = self.members();
        let node = loop {
            match self.ask(id, address, end) {
                Ok(node) => break node,
                Err(NoAnswer { kind: Silence::OldRelease, .. }) => return Ok(None),
                Err(_) if time::now() + 2 * PAUSE < end => time::sleep(PAUSE),
                Err(NoAnswer { reason, .. }) => {
                    let joining = format!("first, with {}", conf.program.join);
                    let how = if members.get(id).is_some() { "there first" } else { &joining };
                    let reason = format!("node {id} does not answer at {address} ({reason}). Start it {how}");
                    return Err(ChangeError::Unsafe(reason));
                }
            }
        };
        let stranger = if node.name != conf.name {
            format!("a node of the cluster {:?}", node.name)
        } else if node.data().is_some_and(|data| !data.is_of(self.cluster())) {
            "a node with data of another cluster".to_owned()
        } else if node.id != id {
            format!("node {}", node.id)
        } else if conf.program.is_too_old(node.application, &members) {
            return Err(ChangeError::Unsafe(too_old(id)));
        } else {
            return Ok(Some(node));
        };
        Err(ChangeError::Unsafe(format!("{stranger} answers at {address}, not node {id}")))
    }

    fn ask(&self, id: NodeId, address: &str, deadline: Instant) -> Result<NodeInfo, NoAnswer> {
        let (_, inquirer) = self.guard.as_ref().expect("only a replica with a roster asks");
        inquirer.ask(id, address, &Question::default(), deadline).map(|reply| reply.node)
    }

    /// Asks a new node which protocol its program knows. 0 if it does not answer.
    fn ask_protocol(&self, member: &Member, deadline: Instant) -> u16 {
        let end = self.ask_deadline(deadline);
        let ask = || self.transport.protocol(self.id(), member, end);
        loop {
            match self.shared.stop_on_panic("ask-protocol", ask) {
                Ok(protocol) => return protocol,
                Err(_) if time::now() + PAUSE < end => time::sleep(PAUSE),
                Err(_) => return 0,
            }
        }
    }

    fn ask_deadline(&self, deadline: Instant) -> Instant {
        deadline.min(time::now() + ASK_TIMEOUT + self.longest_round_trip() * ASK_ROUND_TRIPS)
    }

    /// Refuses a change after which nothing could be written. Returns false if it must wait.
    fn check_majority(
        &self,
        base: &Membership,
        target: &Membership,
        deadline: Instant,
    ) -> Result<bool, ChangeError> {
        let voters = target.conf_state().voters;
        if voters.is_empty() || voters == base.conf_state().voters {
            return Ok(true);
        }
        // A new member must answer before it is added.
        let new = target.members().iter().filter(|member| base.get(member.id).is_none());
        let mut answered = BTreeMap::from_iter(new.map(|member| (member.id, member.incarnation)));
        answered.insert(self.id(), self.incarnation());
        // Each node counts as silent at the beginning of an election timeout, until it answers.
        // Only the pauses count: while this node does not run, it hears nobody.
        let mut left = self.config.tick * self.config.core.election_ticks;
        loop {
            for peer in self.shared.status().peers.iter().filter(|peer| peer.recent_active) {
                if voters.contains(&peer.id) && !answered.contains_key(&peer.id) {
                    answered.extend(self.directory_of(peer.id, deadline).map(|it| (peer.id, it)));
                }
            }
            if is_majority(target, |id| answered.contains_key(&id)) {
                // A leader cannot record its own directory, so a sole voter must have the listed
                // one.
                let is_listed = |member: &Member| {
                    member.votes()
                        && answered.get(&member.id).is_some_and(|it| *it == 0 || is_recorded(member, *it))
                };
                return Ok(voters.len() > 1 || target.members().iter().any(is_listed));
            }
            // Only a leader hears the other voters.
            self.check_leadership()?;
            if left.is_zero() || time::now() >= deadline {
                let silent = Vec::from_iter(voters.iter().copied().filter(|id| !answered.contains_key(id)));
                return Err(ChangeError::Unsafe(format!(
                    "{} of {} voters would be left without an answer (node {}), and nothing could be written. \
                     Use {} if that is meant",
                    silent.len(),
                    voters.len(),
                    numbers(silent),
                    self.program().force
                )));
            }
            time::sleep(PAUSE);
            left = left.saturating_sub(PAUSE);
        }
    }

    /// The directory with which a member votes now; 0 if it cannot be asked. A node that was heard
    /// a moment ago may have ended or lost its disk since.
    fn directory_of(&self, id: NodeId, deadline: Instant) -> Option<u64> {
        let Some(roster) = self.roster() else { return Some(0) };
        let own = roster.node_info();
        let data = own.data()?;
        match self.ask(id, &roster.address(id)?, self.ask_deadline(deadline)) {
            Ok(node) => (node.id == id && node.data()?.is_of(data.cluster) && data.counts(&node))
                .then_some(node.incarnation),
            Err(no_answer) => (no_answer.kind == Silence::OldRelease).then_some(0),
        }
    }

    /// Makes `target` the list of members, without a check. `None` if `base` is not the list in
    /// effect.
    pub(super) fn replace_members(
        &self,
        base: Arc<Membership>,
        target: Membership,
        deadline: Instant,
    ) -> Result<Option<Arc<Membership>>, ChangeError> {
        let (reply, client) = oneshot::channel();
        let request = Box::new(ChangeRequest { base, target, deadline, reply });
        match self.events.send_until(ReplicaEvent::ChangeMembers(request), deadline) {
            Ok(()) => {}
            Err(SendTimeoutError::Timeout(_)) => return Err(ChangeError::Busy),
            Err(SendTimeoutError::Closed(_)) => return Err(ChangeError::Stopped),
        }
        client.recv().unwrap_or(Err(ChangeError::OutcomeUnknown { reason: "the replica stopped" }))
    }
}
