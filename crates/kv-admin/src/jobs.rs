//! Reports for the [background jobs](kv_process::background) that run below the node and cannot
//! report themselves, and writes the metric of all jobs. Nothing here waits for the disk, which may
//! hang.

use std::sync::Arc;
use std::time::Duration;

use kv_node::auth::certificates::Certificates;
use kv_node::group::Group;
use kv_process::background::{Failures, Job};
use kv_process::logging;
use kv_process::runtime::spawn_for;
use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, PeerStatus};
use raft_core::replica::Replica;
use raft_core::replica::Roster;

/// Pause between two looks at the jobs.
const PERIOD: Duration = Duration::from_secs(1);

pub struct JobWatch {
    roster: Arc<Roster>,
    group: Arc<Group>,
    certificates: Arc<Certificates>,
}

impl JobWatch {
    pub fn new(roster: &Arc<Roster>, group: &Arc<Group>, certificates: &Arc<Certificates>) -> Arc<JobWatch> {
        Arc::new(JobWatch {
            roster: Arc::clone(roster),
            group: Arc::clone(group),
            certificates: Arc::clone(certificates),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "watch-jobs", |it| it.watch_jobs());
    }

    /// Returns when the node stops.
    fn watch_jobs(&self) {
        let failures = &self.group.failures;
        while !self.group.is_stopping() {
            failures.set(Job::Certificates, self.certificates.certificate_error());
            failures.set(Job::Logging, logging::write_error().map(|error| error.to_string()));
            failures.set(Job::Members, self.roster.upkeep_error());
            if let Some(replica) = self.group.replica.get() {
                let status = replica.status();
                let waiting = note_snapshots(failures, replica, &status.peers);
                if failures.is_lasting(Job::SnapshotSend) {
                    // Another leader may have a snapshot that it can send.
                    self.group.transfer_leadership(waiting.as_slice());
                }
            }
            self.group.stop.tick(PERIOD);
        }
    }
}

/// Returns a peer that waits for a snapshot in vain.
fn note_snapshots(failures: &Failures, replica: &Replica<KvMachine>, peers: &[PeerStatus]) -> Option<NodeId> {
    let snapshots = replica.snapshot_failures();
    failures.set(Job::SnapshotSave, snapshots.save);
    failures.set(Job::SnapshotReceive, snapshots.receive);
    failures.set(Job::SnapshotPrune, snapshots.prune);
    let waiting = peers.iter().find_map(|peer| snapshots.send.get_key_value(&peer.id));
    failures.set(Job::SnapshotSend, waiting.map(|(id, reason)| format!("node {id} needs one, but {reason}")));
    waiting.map(|(id, _)| *id)
}
