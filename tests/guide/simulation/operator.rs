//! The operator after the faults. The operator knows which machines are to be members, and
//! otherwise does only what their statuses and their errors say.

use std::time::Duration;

use fiber_runtime::{JoinHandle, time};
use raft_core::core::{Member, Membership, NodeId};
use raft_core::replica::ChangeError;

use crate::draw::{one_in, pick};
use crate::group::Group;
use crate::machine::{Machine, empty_disk};
use crate::service::Node;

/// From the end of the faults until every member serves.
const REPAIR_TIME: Duration = Duration::from_secs(60);

/// How long the operator waits between two steps that a message asks for.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

const START_EMPTY: &str = "move this directory away";
const VOTE: &str = "vote_without_data=";

impl Group {
    /// Ends the faults, and returns when every member serves and has all bookings.
    pub(crate) fn repair(&mut self) {
        self.calm();
        let deadline = time::now() + REPAIR_TIME;
        let mut next_step = time::now() + STEP_INTERVAL;
        while let Err(problem) = self.align_members().and_then(|()| self.check()) {
            assert!(time::now() < deadline, "the group is not repaired: {problem}\n{}", self.describe());
            self.pause(100..300);
            if time::now() >= next_step {
                self.follow_advice();
                next_step = time::now() + STEP_INTERVAL;
            }
        }
        for machine in self.retired.clone() {
            self.destroy(&machine);
        }
    }

    /// Asks the leader for a change, and does not wait for it.
    pub(crate) fn begin_change(
        &mut self,
        edit: impl Fn(&mut Membership) + Send + 'static,
    ) -> Option<JoinHandle<Result<(), ChangeError>>> {
        self.has_changed = true;
        self.leader()?.begin(|node| node.change(edit, time::now() + CHANGE_TIMEOUT))
    }

    /// Returns one change, or all at once, that the members lack to be the machines in service.
    pub(crate) fn next_change(&self) -> Option<impl Fn(&mut Membership) + Send + use<>> {
        let members = self.leader()?.node()?.members();
        let is_unwanted = |id: &NodeId| !self.machines.iter().any(|machine| machine.id == *id);
        let removals = members.members().iter().map(|it| it.id).filter(is_unwanted).map(|id| (id, None));
        let additions = self.machines.iter().filter_map(|machine| {
            let listed = members.get(machine.id);
            let is_right = |it: &Member| (it.votes() || it.promote) && it.witness == machine.is_witness();
            let wanted = (machine.address().to_string(), machine.is_witness());
            (!listed.is_some_and(is_right)).then_some((machine.id, Some(wanted)))
        });
        let mut steps: Vec<_> = removals.chain(additions).collect();
        if steps.is_empty() {
            return None;
        }
        if !one_in(3) {
            steps = vec![pick(&steps)];
        }
        tracing::info!(?steps, "the operator changes the members");
        Some(move |members: &mut Membership| {
            for (id, wanted) in &steps {
                let Some((address, is_witness)) = wanted else {
                    members.remove(*id);
                    continue;
                };
                let mut member = members.get(*id).cloned().unwrap_or_else(|| {
                    let mut member = Member::new(*id);
                    member.addresses = vec![address.clone()];
                    member
                });
                member.witness = *is_witness;
                member.promote = !member.votes();
                members.set(member);
            }
        })
    }

    /// Makes a change of the members, unless none is needed.
    fn align_members(&mut self) -> Result<(), String> {
        self.leader().ok_or("no node leads")?;
        let Some(edit) = self.next_change() else { return Ok(()) };
        let result = self.begin_change(edit).unwrap().join().unwrap();
        tracing::info!(?result, "a change has ended");
        Err(format!("the last change has returned {result:?}"))
    }

    /// Checks that all machines are healthy voters, take a booking, and have all earlier ones.
    fn check(&self) -> Result<(), String> {
        let leader = self.leader().ok_or("no node leads")?;
        let members = leader.node().unwrap().members();
        if members.is_joint() || members.members().len() != self.machines.len() {
            return Err("the members are not the machines".to_owned());
        }
        for machine in &self.machines {
            let is_healthy = |node: Node| node.is_caught_up() && node.members() == members;
            let votes = members.get(machine.id).is_some_and(Member::votes);
            if !(votes && machine.node().is_some_and(is_healthy) && machine.message().is_empty()) {
                return Err(format!("{machine} is not healthy"));
            }
        }
        for machine in self.machines.iter().filter(|machine| !machine.is_witness()) {
            if !self.ledger.book_at([machine.address(); 3]) {
                return Err(format!("{machine} takes no booking"));
            }
            let ledger = self.ledger.clone();
            let compare = move |node| match node {
                Node::Data(replica) => ledger.compare(&replica),
                Node::Witness(_) => unreachable!("a data node runs as a witness"),
            };
            machine.ask(compare).unwrap().map_err(|error| format!("{machine}: {error}"))?;
        }
        Ok(())
    }

    /// Does what the message of one machine says. A process that has exited without advice is
    /// started again, as its supervisor would do.
    fn follow_advice(&mut self) {
        for machine in self.shuffled() {
            let message = machine.message();
            let says = |words: &str| message.contains(words);
            let has_twin = self.machines.iter().any(|other| other.id == machine.id && *other != machine);
            if has_twin && (says("Stop one of the two") || says(START_EMPTY)) {
                tracing::info!(%machine, advice = message, "the operator stops a twin");
                self.destroy(&machine);
            } else if says(START_EMPTY) && !machine.is_running() || says("is a foreign one") {
                tracing::info!(%machine, advice = message, "the operator empties a directory");
                machine.kill();
                machine.insert(empty_disk());
                machine.boot();
            } else if let Some(seats) = self.surviving_seats.filter(|_| says("`recovery::recover` there")) {
                self.ledger.note_recovery(seats);
                if says(VOTE) && one_in(2) {
                    force_vote(&machine);
                } else {
                    self.recover(word_after(&message, "stop node "));
                }
            } else {
                machine.boot();
                continue;
            }
            return;
        }
    }

    /// At times the operator repeats the command, which must do no harm.
    fn recover(&mut self, id: &str) {
        let survivor = self.shuffled().into_iter().find(|it| it.id.to_string() == id).unwrap();
        tracing::info!(%survivor, "the operator recovers a survivor");
        survivor.recover().unwrap();
        if one_in(3) {
            survivor.recover().unwrap();
        }
        survivor.setup.borrow_mut().is_witness = false;
        survivor.boot();
        self.surviving_seats = None;
    }
}

/// Restarts a node with the setting that its status names, and leaves that setting in place.
pub(crate) fn force_vote(machine: &Machine) {
    let message = machine.message();
    tracing::info!(%machine, advice = message, "the operator forces a vote");
    machine.setup.borrow_mut().occasion = Some(word_after(&message, VOTE).to_owned());
    machine.kill();
    machine.boot();
}

#[track_caller]
fn word_after<'a>(message: &'a str, words: &str) -> &'a str {
    let (_, rest) = message.split_once(words).unwrap_or_else(|| panic!("{message:?} lacks {words:?}"));
    rest.split(' ').next().unwrap()
}
