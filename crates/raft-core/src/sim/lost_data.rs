//! Data directories that are lost or damaged, and nodes with a wrong configuration, while the
//! cluster works.
//!
//! | what happens to a stopped node | what its start must do |
//! |---|---|
//! | its disk is empty | take part without a vote until it has its data back |
//! | a byte of its log or of a snapshot is wrong or unreadable | detect it, unless the byte was never needed; then the same |
//! | it is started as a node of another cluster, or with other members | refuse, and change nothing |
//!
//! One node at a time loses its data, and the next one only when all others have theirs: Raft
//! guarantees no more. Other nodes may crash meanwhile, but keep their disks. The disk of a running
//! node may also lack room for a while: that must only delay it.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use crate::core::{Membership, NodeId, Term};
use crate::replica::{Origin, Replica, ReplicaError, set_aside};

use super::cluster::{SimCluster, lock, place};
use super::machine::{SimMachine, Watched};
use super::{Shortage, SimDisk};

/// Pause between two checks of the other nodes.
const PAUSE: Duration = Duration::from_millis(10);

/// Mean time for which a disk lacks room.
const SHORTAGE: Duration = Duration::from_millis(150);

/// Name of the cluster.
const NAME: &str = "simulated";

/// The damage to the data of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The disk is empty.
    Everything,
    /// A byte is damaged, possibly one that is never needed.
    Byte,
    /// No damage, but the configuration is a wrong one at first.
    Configuration,
}

type Started<M> = Option<Result<Replica<Watched<M>>, ReplicaError>>;

impl<M: SimMachine> SimCluster<M> {
    /// Lets nodes lose their data, one after about every `every`, while the nemesis runs. At least
    /// three nodes are needed. Call it before the first start.
    pub fn lose_data_every(&self, every: Duration) {
        lock(&self.state).losses_every = Some(every);
    }

    /// Returns the origin of a node that has lost nothing. The cluster has a name only if names are
    /// compared in this run.
    pub(super) fn origin(&self) -> Origin {
        let mut origin = Origin::new(Membership::of_voters(self.ids()));
        if lock(&self.state).losses_every.is_some() {
            NAME.clone_into(&mut origin.cluster);
        }
        origin
    }

    /// Whether a node runs and durably has all data that it ever had.
    fn is_whole(&self, node: NodeId) -> bool {
        self.replica(node).is_some_and(|replica| {
            let status = replica.status();
            replica.remembers() && status.persisted_index == status.last_log_index
        })
    }

    /// Takes the data of a node, unless another node does not have its own back.
    pub(super) fn lose_data(self: &Arc<Self>) {
        if !self.ids().iter().all(|node| self.is_whole(*node)) {
            return;
        }
        let node = self.any_node();
        self.crash(node);
        {
            let mut state = lock(&self.state);
            let (loss, seed) = (
                *state.rng.pick(&[Loss::Everything, Loss::Byte, Loss::Byte, Loss::Configuration]),
                state.rng.draw(),
            );
            let slot = &mut state.slots[place(node)];
            slot.loss = Some(loss);
            // A new log needs room.
            slot.disk.set_shortage(None, 0);
            match loss {
                Loss::Everything => {
                    slot.disk = SimDisk::new(seed);
                    slot.disk.set_sync_latency(self.options.faults.sync.start, self.options.faults.sync.end);
                }
                Loss::Byte => damage(&slot.disk, seed),
                Loss::Configuration => {}
            }
        }
        self.start_after_a_while(node);
    }

    /// Lets the disk of a node lack room for a while. The node may crash and start meanwhile.
    pub(super) fn fill_disk(self: &Arc<Self>) {
        let node = self.any_node();
        if self.replica(node).is_none() {
            return;
        }
        let (shortage, successes, pause) = {
            let rng = &mut lock(&self.state).rng;
            let shortage = *rng.pick(&[Shortage::CopyOnWrite, Shortage::Quota, Shortage::Inodes]);
            (shortage, rng.below(4), rng.around(SHORTAGE))
        };
        self.disk(node).set_shortage(Some(shortage), successes);
        time::sleep(pause);
        self.disk(node).set_shortage(None, 0);
    }

    /// Starts a node whose data was damaged or lost, or whose configuration is wrong at first.
    pub(super) fn start_after(
        &self,
        loss: Loss,
        node: NodeId,
        life: u64,
        start: impl Fn(Origin) -> Started<M>,
    ) -> Started<M> {
        let known = self.origin();
        match loss {
            Loss::Everything => start(self.origin_after_loss(node, life)?),
            Loss::Byte => match start(known)? {
                Err(error) if error.is_damage() => {
                    set_aside(&self.disk(node), "node".as_ref()).expect("a simulated disk renames");
                    lock(&self.state).slots[place(node)].loss = Some(Loss::Everything);
                    start(self.origin_after_loss(node, life)?)
                }
                started => Some(started),
            },
            Loss::Configuration => {
                let mut foreign = known.clone();
                "another".clone_into(&mut foreign.cluster);
                if let Ok(replica) = start(foreign)? {
                    replica.stop();
                    self.report("directories are refused", format!("node {node} starts in another cluster"));
                }
                start(known)
            }
        }
    }

    /// Returns the origin of a node that has lost its data. Waits until all others can see in
    /// which terms it may have voted.
    fn origin_after_loss(&self, node: NodeId, life: u64) -> Option<Origin> {
        while self.is_in_life(node, life) {
            let others = self.ids().iter().filter(|other| **other != node);
            let terms: Option<Vec<Term>> = others
                .map(|other| {
                    let replica = self.replica(*other).filter(Replica::remembers)?;
                    Some(replica.status().term)
                })
                .collect();
            if let Some(term) = terms.and_then(|terms| terms.into_iter().max()) {
                let mut origin = self.origin();
                origin.forgotten_term = term.max(1);
                return Some(origin);
            }
            time::sleep(PAUSE);
        }
        None
    }
}

/// Flips a bit in a written part of a file, or makes its sector unreadable.
fn damage(disk: &SimDisk, seed: u64) {
    let files: Vec<_> = disk.paths().into_iter().filter(|path| path.extension().is_some()).collect();
    let Some(path) = files.get(seed as usize % files.len().max(1)) else { return };
    let content = disk.content(path).unwrap_or_default();
    let written: Vec<usize> = (0..content.len()).filter(|byte| content[*byte] != 0).collect();
    if let Some(byte) = written.get((seed >> 16) as usize % written.len().max(1)) {
        match seed >> 63 {
            0 => disk.flip_bit(path, *byte, (seed >> 8) as u32 % 8),
            _ => disk.make_unreadable(path, *byte),
        }
    }
}
