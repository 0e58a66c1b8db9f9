//! The loop of the owner fiber. Each round waits for events, and passes them to the core.
//!
//! Ready clients run before a log write or a round of heartbeats begins. Otherwise requests that
//! are already in their sockets would need an fsync of their own. On a busy worker, a round begins
//! about 0.1 ms later.

use std::sync::atomic::Ordering;
use std::time::Instant;

use fiber_runtime::{time, yield_last};

use crate::core::{Event, Message, SnapshotMeta};
use crate::replica::apply::ApplyJob;
use crate::replica::event::ReplicaEvent;
use crate::replica::transfer::TransferEnd;
use crate::wal::Disk;

use super::{Owner, rescue};

/// Events taken from the queue at once.
const MAX_GATHERED_EVENTS: usize = 1024;

/// With this number of requests, the owner waits for no more, because each request already bears
/// only a small share of the fsync.
const ENOUGH_REQUESTS: usize = 256;

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// Runs rounds until the replica is stopped or fails.
    pub(in crate::replica) fn run(mut self) {
        let mut gathered = Vec::new();
        while !self.shared.is_stopping() {
            let next_tick = self.wait(&mut gathered);
            // On a busy worker a yield takes long. Heartbeats that are due must not wait for it.
            if self.expects_more_requests(&gathered) && time::now() < next_tick {
                yield_last();
                self.events.try_recv_many(&mut gathered, MAX_GATHERED_EVENTS);
            }
            self.core.set_time(time::since_boot());
            let now = time::now();
            let ticks = self.ticker.take_due(now);
            // All but the last tick passed before the events arrived.
            for _ in 1..ticks {
                self.core.step(Event::Tick);
            }
            self.shared.take_nudge();
            self.report_progress();
            self.receive(self.shared.take_answers());
            for event in gathered.drain(..) {
                self.handle(event);
            }
            self.requests.propose(&mut self.core, self.writing > self.persisted, now);
            self.requests.read(&mut self.core);
            while let Some(peer) = self.unreachable.pop_first() {
                self.core.step(Event::Unreachable { peer });
            }
            if ticks > 0 {
                self.measure_links();
                self.watch_jobs(ticks);
                self.exchange_snapshots();
                self.core.step(Event::Tick);
            }
            self.points.work(&mut self.core, now);
            self.membership_driver.work(&mut self.core, &self.shared, &*self.transport, now);
            self.carry_out();
            // The effects may have ended the last round of reads, which makes room for the next.
            if self.requests.read(&mut self.core) {
                self.carry_out();
            }
            self.loads.start(&self.core, &self.sender);
            if !self.traces.is_empty() {
                self.traces.advance(self.core.persisted_index(), self.core.commit_index());
            }
            self.flush();
            self.publish();
            self.await_applied();
        }
        self.end(gathered);
    }

    /// Takes the queued events. If there are none, waits for them until the next tick that has an
    /// effect, or the next read point. Returns when that is due.
    fn wait(&mut self, gathered: &mut Vec<ReplicaEvent<O>>) -> Instant {
        let until = self.ticker.plan(self.core.ticks_until_due().min(self.max_planned_ticks));
        let until = self.points.next_renewal(&self.core).map_or(until, |renewal| renewal.min(until));
        if self.unreachable.is_empty() {
            // An error means that the tick is due, or that every handle is dropped. A nudge reports
            // the dropped handles, so the error can be ignored.
            let _ = self.events.recv_many_until(gathered, MAX_GATHERED_EVENTS, until);
        } else {
            self.events.try_recv_many(gathered, MAX_GATHERED_EVENTS);
        }
        until
    }

    /// Whether the worker's other fibers should run before this round, because the round may begin
    /// a log write or a round of heartbeats. Requests that are already in their sockets then take
    /// part in it. Otherwise they would wait for its end, and need their own fsync or heartbeats.
    fn expects_more_requests(&self, gathered: &[ReplicaEvent<O>]) -> bool {
        let held = self.requests.held_proposals();
        let proposes = held > 0 || gathered.iter().any(|event| matches!(event, ReplicaEvent::Propose(_)));
        let reads =
            self.core.waiting_reads() > 0 || gathered.iter().any(|event| matches!(event, ReplicaEvent::Read));
        let may_write = self.writing <= self.shared.persisted();
        let requests = gathered.len() + held + self.shared.next_rounds.readers();
        (proposes && may_write || reads) && requests < ENOUGH_REQUESTS
    }

    /// Reports to the core how far away the farthest voter is, and which links make progress.
    fn measure_links(&mut self) {
        let others = self.core.membership().quorum().voters().filter(|id| *id != self.config.core.id);
        let farthest = others.filter_map(|id| self.transport.round_trip(id)).max();
        self.core.set_round_trip(farthest.unwrap_or_default(), self.config.tick);
        let progress = |id| Some((id, self.transport.progress(id)?));
        for (id, reports) in Vec::from_iter(self.core.tried_links().filter_map(progress)) {
            self.core.set_link_progress(id, reports);
            if let Some(bytes) = self.transport.reported_bytes(id) {
                self.core.set_reported_bytes(id, bytes);
            }
        }
    }

    fn watch_jobs(&mut self, ticks: u32) {
        self.watchdog.look(ticks, &mut self.core, &self.shared);
        if self.shared.apply_hangs() {
            // No window of the core limits these jobs.
            self.apply.discard(ApplyJob::is_abandoned);
        }
    }

    /// Reports the progress of storage and state machine to the core.
    fn report_progress(&mut self) {
        let persisted = self.shared.persisted();
        if persisted > self.persisted {
            self.persisted = persisted;
            self.core.step(Event::Persisted { ticket: persisted });
        }
        let applied = self.shared.applied();
        if applied > self.applied {
            self.applied = applied;
            self.core.step(Event::Applied { index: applied });
        }
    }

    fn handle(&mut self, event: ReplicaEvent<O>) {
        match event {
            ReplicaEvent::Nudge | ReplicaEvent::Read => {}
            ReplicaEvent::Deliver(delivery) => {
                let queued = self.shared.queued_bytes.fetch_sub(delivery.bytes, Ordering::Relaxed);
                assert!(delivery.bytes <= queued, "{} bytes leave a queue of {queued}", delivery.bytes);
                self.receive(delivery.messages);
                if !delivery.spans.is_empty() {
                    self.traces.received(delivery.spans);
                }
            }
            ReplicaEvent::Propose(proposal) => self.requests.add_proposal(proposal),
            ReplicaEvent::ReadMessage(message) => self.points.receive(&mut self.core, message),
            ReplicaEvent::Apply(job) => self.apply.push(job),
            ReplicaEvent::SnapshotSaved(meta) => self.snapshot_saved(meta),
            ReplicaEvent::Loaded(loaded) => {
                let snapshot = self.snapshots.newest_index();
                self.loads.finish(&mut self.core, loaded, snapshot);
            }
            ReplicaEvent::SnapshotLost(id) => self.snapshots.replace(id, &mut self.apply),
            ReplicaEvent::SnapshotNamed(named) => {
                self.snapshots.note_named(named);
                self.snapshots.prune(&self.core);
            }
            ReplicaEvent::SnapshotReceived { from, term, meta, members } => {
                if self.shared.is_witness && !members.is_empty() {
                    self.snapshots.note_fetched(&meta);
                }
                self.core.receive_snapshot(from, term, meta, members);
            }
            ReplicaEvent::SnapshotSent { to, end: TransferEnd { sent, part, damaged } } => {
                self.snapshots.end_transfer(to, sent.is_some(), part);
                if let Some(id) = damaged {
                    self.snapshots.replace(id, &mut self.apply);
                }
                self.core.step(Event::SnapshotSent { to, meta: sent });
                // The transfer may have been the last use of an old snapshot, which can then be
                // removed.
                self.snapshots.prune(&self.core);
            }
            ReplicaEvent::TriggerSnapshot => self.apply.push(ApplyJob::Snapshot { is_needed: false }),
            ReplicaEvent::ReplaceLog(index) => self.begin_rescue(index),
            ReplicaEvent::ReleaseFiles(release) => self.release_files(release),
            ReplicaEvent::Transfer(to) => self.core.step(Event::TransferLeadership { to }),
            ReplicaEvent::TransferTo(request) => self.membership_driver.transfer(request),
            ReplicaEvent::ChangeMembers(request) => self.membership_driver.change(*request),
            ReplicaEvent::Campaign => self.core.step(Event::Campaign),
        }
    }

    fn snapshot_saved(&mut self, meta: SnapshotMeta) {
        self.counters.snapshots_saved += 1;
        self.snapshots.note_durable(&meta);
        self.core.step(Event::SnapshotSaved { meta: meta.clone() });
        self.compact(meta);
        self.apply.push(ApplyJob::Saved);
    }

    /// Lets a follower ask for a snapshot, a witness use it, and a leader answer such requests.
    fn exchange_snapshots(&mut self) {
        self.continue_rescue();
        if self.shared.is_witness {
            if let Some(meta) = self.snapshots.take_fetched(&self.core, self.applied) {
                tracing::info!(index = meta.last.index, "fetched a snapshot");
                self.snapshot_saved(meta);
            }
            self.core.want_snapshot(self.snapshots.wanted().filter(|_| self.rescue.is_none()));
        }
        for (to, wanted) in self.core.take_snapshot_requests() {
            if self.snapshots.offer(to, wanted, self.loads.reader.held_after(), &mut self.apply) {
                self.snapshots.send(to, self.core.term(), &self.core, &mut self.apply, &self.sender);
            }
        }
    }

    fn receive(&mut self, mut messages: Vec<Message>) {
        self.counters.received += messages.len() as u64;
        if self.rescue.is_some() {
            messages.retain(|message| !rescue::has_entries(message));
        }
        for message in messages {
            self.core.step(Event::Message(message));
        }
    }

    /// Publishes whether the core must be notified of the next applied entries. Without this,
    /// entries that the core does not know yet would wait for the next tick.
    fn await_applied(&self) {
        let awaits = self.core.awaits_applied() || self.points.awaits_applied();
        self.shared.await_applied(awaits);
        if awaits && self.shared.applied() > self.applied {
            self.shared.nudge();
        }
    }

    /// Refuses the requests that the core has not received yet. The clients of all other requests
    /// see that their sender was dropped.
    fn end(self, mut left: Vec<ReplicaEvent<O>>) {
        self.shared.set_lease(None);
        self.events.close();
        while self.events.try_recv_many(&mut left, MAX_GATHERED_EVENTS) > 0 {}
        self.requests.stop(left);
        self.shared.end();
    }
}
