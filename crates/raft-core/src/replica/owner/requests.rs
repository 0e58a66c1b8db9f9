//! The proposals and reads of clients, from their arrival until the core has answered them.

use std::time::Instant;

use fiber_runtime::time;

use crate::core::{EntryId, Event, RejectReason, Role, Tag};
use crate::replica::appender::Place;
use crate::replica::apply::ApplyJob;
use crate::replica::error::{ProposeError, ReadError};
use crate::replica::event::Proposal;
use crate::replica::group::{Client, Group};
use crate::replica::pending::Expectation;
use crate::wal::Disk;

use super::Owner;

/// Proposals wait for the log while they have fewer bytes than this.
const MAX_HELD_BYTES: usize = 256 << 10;

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// Passes the proposals to the core, merged as far as their size allows.
    ///
    /// Entries that arrive while others are being written wait for the end of that write: neither
    /// the log nor the followers could start with them earlier. They then share one write, one
    /// frame to each peer and one answer. Large entries do not wait: sending them takes longer than
    /// a sync.
    pub(super) fn propose(&mut self) {
        let is_writing = self.writing > self.persisted && self.core.role() == Role::Leader;
        if is_writing && self.proposals.iter().map(Proposal::bytes).sum::<usize>() < MAX_HELD_BYTES {
            return;
        }
        let now = time::now();
        let mut group = Group::default();
        for mut proposal in std::mem::take(&mut self.proposals) {
            if let Some(place) = proposal.place.take() {
                self.propose_group(std::mem::take(&mut group));
                self.propose_at(&place, proposal, now);
                continue;
            }
            if proposal.deadline <= now {
                // The client may give up at this moment.
                let _ = proposal.reply.send(Err(ProposeError::Overloaded));
                continue;
            }
            group.push(proposal);
            if group.bytes >= self.config.max_merged_bytes {
                self.propose_group(std::mem::take(&mut group));
            }
        }
        self.propose_group(group);
    }

    /// Passes a proposal to the core if it is appended at `place` or not at all.
    fn propose_at(&mut self, place: &Place, proposal: Proposal<O>, now: Instant) {
        let last = self.core.last().index;
        let fits = place.is(EntryId { term: self.core.term(), index: last + 1 }) && proposal.deadline > now;
        // The core refuses it if this node does not lead, and names the leader.
        if !fits && self.core.role() == Role::Leader {
            place.refuse();
            let _ = proposal.reply.send(Err(ProposeError::Overloaded));
            return;
        }
        let mut group = Group::default();
        group.push(proposal);
        self.propose_group(group);
        if self.core.last().index == last {
            place.refuse();
        }
    }

    fn propose_group(&mut self, group: Group<O>) {
        if group.clients.is_empty() {
            return;
        }
        let tag = self.tag();
        self.proposed.insert(tag, group.clients);
        self.core.step(Event::Propose { tag, commands: group.commands });
    }

    /// Passes the reads of this round to the core, as one read.
    pub(super) fn read(&mut self) {
        let now = time::now();
        let mut reads = std::mem::take(&mut self.reads);
        reads.retain(|read| read.deadline > now);
        if !reads.is_empty() {
            let tag = self.tag();
            self.reading.insert(tag, reads);
            self.core.step(Event::Read { tag });
        }
    }

    fn tag(&mut self) -> Tag {
        self.next_tag += 1;
        self.next_tag
    }

    pub(super) fn appended(&mut self, tag: Tag, first: EntryId, count: u64) {
        let clients = self.proposed.remove(&tag).unwrap_or_default();
        debug_assert_eq!(clients.iter().map(|client| client.count).sum::<u64>(), count);
        self.counters.proposals += 1;
        self.counters.proposed += count;
        let mut next = first;
        for Client { count, reply, admission, mut span } in clients {
            let outputs = Vec::with_capacity(count as usize);
            let first = next;
            next.index += count;
            if let Some(span) = &mut span {
                self.traces.appended(span, next.index - 1);
            }
            let expectation = Expectation { first, count, outputs, reply, admission, span };
            self.apply.push(ApplyJob::Expect(expectation));
        }
    }

    pub(super) fn rejected(&mut self, tag: Tag, reason: RejectReason) {
        for mut client in self.proposed.remove(&tag).unwrap_or_default() {
            if let Some(span) = &mut client.span {
                span.fail("not_appended");
            }
            let error = match reason {
                RejectReason::NotLeader { leader } => ProposeError::NotLeader { leader },
                RejectReason::Overloaded => ProposeError::Overloaded,
                RejectReason::Transferring { to } => ProposeError::Transferring { to },
            };
            let _ = client.reply.send(Err(error));
        }
        let error = match reason {
            RejectReason::NotLeader { leader } => ReadError::NotLeader { leader },
            RejectReason::Transferring { to } => ReadError::NotLeader { leader: Some(to) },
            RejectReason::Overloaded => ReadError::Overloaded,
        };
        for read in self.reading.remove(&tag).unwrap_or_default() {
            let _ = read.reply.send(Err(error.clone()));
        }
        self.points.confirmed(tag, self.core.term(), Err(error));
    }

    pub(super) fn read_ready(&mut self, tag: Tag, index: u64) {
        let Some(reads) = self.reading.remove(&tag) else {
            return self.points.confirmed(tag, self.core.term(), Ok(index));
        };
        self.counters.reads += reads.len() as u64;
        let replies = reads.into_iter().map(|read| read.reply);
        if index <= self.shared.applied() {
            replies.for_each(|reply| drop(reply.send(Ok(index))));
        } else {
            self.apply.push(ApplyJob::Read { index, replies: replies.collect() });
        }
    }
}
