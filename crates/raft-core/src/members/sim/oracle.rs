//! What must hold whatever the operator does. It is checked after each round of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::core::Term;

use super::world::Process;
use crate::members::facts::{recorded_address, succeeds};

/// Rounds of writes within which one of two clusters must stop once they are in touch.
const ROUNDS_TO_NOTICE: usize = 10;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Oracle {
    /// The state of each cluster at its last acknowledged write.
    promised: BTreeMap<u64, Vec<u64>>,
    /// The cluster that has acknowledged the first write.
    pub(super) original: Option<u64>,
    /// Rounds in a row in which two clusters that are in touch have both served.
    rounds_of_rivals: usize,
    /// Whether a directory was taken away while the others were not whole, or were no majority;
    /// or the cluster was forced without need; or a member was added to a second cluster.
    pub(super) was_reckless: bool,
    /// The directories that have warned that they vote in the place of a lost one.
    pub(super) stand_ins: BTreeSet<u64>,
    /// The most that each directory has applied.
    applied: BTreeMap<u64, Vec<u64>>,
    /// Whether an older state of a directory has come back that no node can distinguish from the
    /// newest. Then Raft promises nothing, and only the comparison of states is left.
    pub(super) is_rolled_back: bool,
    /// What the survivor had, if the operator has forced the cluster to go on with it.
    pub(super) forced: Option<Vec<u64>>,
    /// The cluster and the term of the survivor's last entry then.
    forced_at: Option<(u64, Term)>,
    /// The first promise that was broken.
    pub(super) fault: Option<String>,
}

impl Oracle {
    /// Notes that `leader` has acknowledged the write at `position` of its journal.
    pub(super) fn acknowledged(&mut self, leader: &Process, position: usize) {
        let cluster = leader.cluster().unwrap();
        let mut numbers = leader.journal.numbers();
        numbers.truncate(position + 1);
        let original = *self.original.get_or_insert(cluster);
        // A node whose conf file names no other, and that no member reaches, founds a cluster.
        let is_alone = leader.replica().unwrap().identity().members.members().len() <= 1;
        if cluster != original && !is_alone && !self.was_reckless {
            self.fail(format!("node {} serves a second cluster", leader.id()));
        }
        self.was_reckless |= cluster != original && leader.replica().unwrap().members().members().len() > 1;
        let before = self.promised.insert(cluster, numbers.clone()).unwrap_or_default();
        if !numbers.starts_with(&before) && !self.may_lose() {
            self.fail(format!("{before:?} was acknowledged, and node {} serves {numbers:?}", leader.id()));
        }
    }

    /// Checks the running `processes` after a round in which the clusters `serving` took a write.
    pub(super) fn observe(&mut self, processes: &[Arc<Process>], serving: &BTreeSet<u64>) {
        for process in processes {
            self.check_directory(process);
            let Some(promised) = process.cluster().and_then(|it| self.promised.get(&it)) else { continue };
            if !self.may_lose() && !process.journal.agrees_with(promised) {
                let id = process.id();
                let numbers = process.journal.numbers();
                self.fail(format!("{promised:?} was acknowledged, and node {id} has {numbers:?}"));
            }
        }
        let serves = |process: &&Arc<Process>| process.cluster().is_some_and(|it| serving.contains(&it));
        let nodes = || processes.iter().filter(serves);
        let has_rivals = serving.len() > 1 && nodes().any(|one| nodes().any(|other| claims(one, other)));
        self.rounds_of_rivals = if has_rivals { self.rounds_of_rivals + 1 } else { 0 };
        if self.rounds_of_rivals > ROUNDS_TO_NOTICE {
            self.fail("two clusters serve, and one has a node of the other as a member".to_owned());
        }
    }

    /// A directory never drops what it has applied, even for a forced leader. Two parts of a
    /// cluster that were both forced cannot distinguish each other's terms from their own.
    fn check_directory(&mut self, process: &Process) {
        let Some(replica) = process.replica() else { return };
        let numbers = process.journal.numbers();
        let before = self.applied.entry(replica.incarnation()).or_default();
        if numbers.starts_with(before) {
            *before = numbers;
        } else if !before.starts_with(&numbers) && !self.is_rolled_back && self.stand_ins.len() <= 1 {
            let found =
                format!("node {} had {before:?}, and has {numbers:?} in the same directory", process.id());
            self.fail(found);
        }
    }

    /// Notes that the operator goes on with the data of `survivor`, after the faults have ended.
    pub(super) fn force(&mut self, survivor: &Process) {
        let cluster = survivor.cluster().unwrap();
        let term = survivor.replica().unwrap().last_entry().term;
        let has_led =
            self.forced_at.replace((cluster, term)).is_some_and(|then| then.0 == cluster && then.1 < term);
        if has_led && !self.is_rolled_back {
            self.fail("a leader was elected by force, and has lost its majority without a fault".to_owned());
        }
        self.forced = Some(survivor.journal.numbers());
    }

    /// Checks the leader of the one cluster that serves in the end.
    pub(super) fn conclude(&mut self, leader: &Process) {
        let numbers = leader.journal.numbers();
        let kept = match (&self.forced, self.was_reckless) {
            (Some(_), false) => return self.fail("a careful operator had to force the cluster".to_owned()),
            _ if self.is_rolled_back => None,
            (Some(survivor), true) => Some(survivor),
            (None, false) => self.original.and_then(|original| self.promised.get(&original)),
            (None, true) => None,
        };
        if let Some(kept) = kept.filter(|kept| !numbers.starts_with(kept)) {
            self.fail(format!("{kept:?} had to be kept, and the leader has {numbers:?}"));
        }
    }

    pub(super) fn fail(&mut self, found: String) {
        self.fault.get_or_insert(found);
    }

    /// Whether a cluster may have lost writes under its own number.
    fn may_lose(&self) -> bool {
        self.is_rolled_back || self.was_reckless && !self.stand_ins.is_empty()
    }
}

/// Whether `one` has `other` as a member and reaches it, and `other` is of a cluster that has begun
/// by mistake, or that `recover` has made. One that has grown otherwise is a cluster by right: the
/// address of a lost member may be used again.
fn claims(one: &Process, other: &Process) -> bool {
    let members = |process: &Process| process.replica().unwrap().members();
    let is_there = |position: &String| one.peer_at(position).is_some_and(|peer| peer.id() == other.id());
    let own = one.cluster().unwrap();
    let theirs = other.cluster().unwrap();
    let has_grown = members(other).members().iter().any(|member| recorded_address(member).is_some());
    let is_reached = members(one).get(other.id()).is_some_and(|member| {
        recorded_address(member)
            .or(one.roster.conf().address(member.id).filter(|_| has_grown))
            .is_some_and(is_there)
    });
    own != theirs && is_reached && (!has_grown || succeeds(theirs, own))
}
