//! Reports for the [background jobs](crate::background) that run below the node and cannot report
//! themselves, and writes the metric of all jobs. Nothing here waits for the disk, which may hang.

use std::time::Duration;

use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, PeerStatus};
use raft_core::replica::{Replica, ReplicaStatus};

use super::Node;
use super::running::hand_over;
use crate::background::{Failures, Job};
use crate::logging;
use crate::metrics::Text;
use crate::metrics::text::labels;

/// Pause between two looks at the jobs.
const PERIOD: Duration = Duration::from_secs(1);

/// Returns when the node stops.
pub(super) fn watch_jobs(node: &Node) {
    let failures = &node.group.failures;
    let mut before = None;
    while !node.is_stopping() {
        failures.set(Job::Certificates, node.certificate_error());
        failures.set(Job::Logging, logging::write_error().map(|error| error.to_string()));
        failures.set(Job::Members, node.roster.upkeep_error());
        if let Some(replica) = node.group.replica.get() {
            let status = replica.status();
            note_progress(failures, before.as_ref().unwrap_or(&status), &status);
            let waiting = note_snapshots(failures, replica, &status.peers);
            if failures.is_lasting(Job::SnapshotSend) {
                // Another leader may have a snapshot that it can send.
                hand_over(node, replica, waiting);
            }
            before = Some(status);
        }
        node.group.stop.tick(PERIOD);
    }
}

/// The log and apply fail if they have work and make no progress.
fn note_progress(failures: &Failures, before: &ReplicaStatus, now: &ReplicaStatus) {
    let durable = now.persisted_index;
    let is_stuck = durable == before.persisted_index && durable < now.last_log_index;
    failures.set(Job::Log, is_stuck.then(|| format!("the disk is full or hangs after entry {durable}")));
    let applied = now.applied_index;
    let is_stuck = applied == before.applied_index && applied < now.commit_index;
    failures.set(Job::Apply, is_stuck.then(|| format!("no progress after entry {applied}")));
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

impl Node {
    pub(super) fn write_jobs(&self, text: &mut Text<'_>) {
        text.family("kv_job_failing", "1 if a background job keeps failing.", "gauge");
        for job in Job::ALL {
            let is_failing = u8::from(self.group.failures.is_lasting(*job));
            // Prometheus has the label `job` for itself.
            text.sample("kv_job_failing", &labels(&[("job_name", job.name())]), is_failing);
        }
        let failed = self.group.replica.get().map_or(0, |replica| replica.snapshot_failures().failed_saves);
        text.counter("kv_raft_snapshots_failed_total", "Own snapshots that could not be saved.", failed);
    }
}
