//! Carries out the effects of a round: writes to the log, messages, and jobs of the apply fiber.

use std::sync::atomic::Ordering;

use crate::core::{Effect, EntryId, NodeId, RejectReason, Role, Run, SnapshotMeta, Tag, Term};
use crate::replica::apply::ApplyJob;
use crate::replica::disk_use::Release;
use crate::replica::error::ReplicaError;
use crate::replica::group::Client;
use crate::replica::pending::Expectation;
use crate::replica::reads::Round;
use crate::wal::{Disk, Job, PackedWrite};

use super::Owner;

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    pub(super) fn carry_out(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        effects.extend(self.core.take_packed_effects());
        // Must happen before any message is sent that needs an answer.
        self.shared.let_answers_wait(!self.core.awaits_heartbeat_answers());
        // Must happen before any message is sent that helps another leader.
        self.shared.set_lease(self.core.lease_until());
        // Must happen before any other node can show what is committed.
        self.shared.set_commit_index(self.core.commit_index());
        // Must happen after that, and before any message is sent that names another voter.
        self.shared.set_leads_alone(self.core.leads_alone());
        if let Some(observer) = &self.config.observer {
            observer.stepped(&Vec::from_iter(effects.iter().map(unpacked)));
        }
        for (effect, runs) in effects.drain(..) {
            match effect {
                Effect::Persist { ticket, hard_state, snapshot, must_sync, .. } => {
                    assert!(ticket > self.writing, "write {ticket} follows write {}", self.writing);
                    let installed = snapshot.clone();
                    if !runs.is_empty() {
                        self.writing = ticket;
                    }
                    let write = PackedWrite { hard_state, snapshot, runs };
                    self.wal.push(Job::Persist { ticket, write, must_sync });
                    if let Some(meta) = installed {
                        self.snapshots.note_durable(&meta);
                        self.compact(meta);
                    }
                }
                Effect::Send(message) => self.outgoing.entry(message.to).or_default().push(message),
                Effect::Apply { .. } => self.advance_state(ApplyJob::Entries(runs)),
                Effect::Restore { meta } => self.advance_state(ApplyJob::Restore(meta)),
                Effect::SendSnapshot { to, term } => {
                    self.snapshots.send(to, term, &self.core, &mut self.apply, &self.sender)
                }
                Effect::Appended { tag, first, count } => self.appended(tag, first, count),
                Effect::Rejected { tag, reason } => self.rejected(tag, reason),
                Effect::ReadReady { tag, index } => self.read_ready(tag, index),
                Effect::RoleChanged { role, term, leader } => self.role_changed(role, term, leader),
                Effect::Fatal(invariant) => self.shared.fail(ReplicaError::Invariant(invariant)),
            }
        }
        self.effects = effects;
        self.send();
    }

    fn send(&mut self) {
        let traces = if self.traces.is_empty() { Vec::new() } else { self.traces.contexts() };
        while let Some((to, messages)) = self.outgoing.pop_first() {
            let count = messages.len() as u64;
            match self.transport.send_traced(to, messages, &traces) {
                Ok(()) => self.counters.sent += count,
                Err(_) => {
                    self.counters.dropped += count;
                    self.unreachable.insert(to);
                }
            }
        }
    }

    fn appended(&mut self, tag: Tag, first: EntryId, count: u64) {
        let clients = self.requests.take_clients(tag);
        let proposed: u64 = clients.iter().map(|client| client.admission.commands() as u64).sum();
        assert_eq!(proposed, count, "the entries from {first:?} on are not those of proposal {tag}");
        self.counters.proposals += 1;
        self.counters.proposed += count;
        let mut next = first;
        for Client { reply, admission, mut span, wants_results } in clients {
            let count = admission.commands() as u64;
            let outputs = wants_results.then(|| Vec::with_capacity(count as usize));
            let first = next;
            next.index += count;
            if let Some(span) = &mut span {
                self.traces.appended(span, next.index - 1);
            }
            self.expected.push(Expectation { first, count, applied: 0, outputs, reply, admission, span });
        }
    }

    /// Queues a job that decides proposals, after the clients that wait for them.
    fn advance_state(&mut self, job: ApplyJob<O>) {
        if !self.expected.is_empty() {
            self.apply.push(ApplyJob::Expect(std::mem::take(&mut self.expected)));
        }
        self.apply.push(job);
    }

    fn rejected(&mut self, tag: Tag, reason: RejectReason) {
        let error = self.requests.reject(tag, reason);
        self.points.confirmed(tag, self.core.term(), Err(error));
    }

    fn read_ready(&mut self, tag: Tag, index: u64) {
        let Some(Round { reply, readers }) = self.requests.take_reads(tag) else {
            return self.points.confirmed(tag, self.core.term(), Ok(index));
        };
        self.shared.count_reads(readers as u64);
        if index <= self.shared.applied() {
            reply.send(Ok(index));
        } else {
            self.apply.push(ApplyJob::Read { index, reply });
        }
    }

    /// Lets the log remove what a snapshot covers and the core does not need.
    pub(super) fn compact(&mut self, meta: SnapshotMeta) {
        self.loads.reader.keep_after(self.core.stored_after());
        self.loads.reader.keep_history(self.shared.wants_history.load(Ordering::Relaxed));
        self.wal.push(Job::Compact { meta });
    }

    /// See [`Replica::release_files`](crate::replica::Replica::release_files).
    pub(super) fn release_files(&mut self, release: Release) {
        let newest = self.snapshots.release(release, &self.core);
        if let Some(meta) = newest.filter(|_| release == Release::All) {
            self.loads.reader.keep_after(meta.last.index);
            self.wal.push(Job::Compact { meta });
        }
    }

    fn role_changed(&mut self, role: Role, term: Term, leader: Option<NodeId>) {
        self.counters.role_changes += 1;
        self.traces.end_term();
        self.shared.snapshot_failures.lock(|failures| {
            failures.receive = None;
            failures.send.clear();
        });
        let id = self.config.core.id;
        tracing::info!(%id, ?role, term, leader = leader.map(|leader| leader.0), "role changed");
        if self.shared.is_witness && role == Role::Leader {
            tracing::info!(%id, term, "this witness leads until a data node has its log");
        }
        self.shared.publish(|status| {
            status.role = role;
            status.term = term;
            status.leader = leader;
        });
    }

    pub(super) fn flush(&mut self) {
        self.wal.flush();
        // Set before the attempt: if the apply fiber makes room right after it, the owner is
        // nudged.
        self.shared.apply_is_full.store(true, Ordering::SeqCst);
        let is_full = self.apply.flush();
        if !is_full {
            self.shared.apply_is_full.store(false, Ordering::SeqCst);
        }
    }
}

/// Returns an effect with its entries.
fn unpacked((effect, runs): &(Effect, Vec<Run>)) -> Effect {
    let mut effect = effect.clone();
    effect.entries_mut().into_iter().for_each(|entries| *entries = Run::unpack(runs));
    effect
}
