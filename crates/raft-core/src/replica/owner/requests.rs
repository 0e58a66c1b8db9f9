//! The proposals and reads of clients, from their arrival until the core has answered them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use crate::core::{Core, EntryId, Event, Index, RejectReason, Role, Run, Tag};
use crate::replica::appender::Broken;
use crate::replica::error::{ProposeError, ReadError};
use crate::replica::event::{Commands, Proposal, ReplicaEvent};
use crate::replica::group::{Client, Group};
use crate::replica::reads::Round;
use crate::replica::shared::Shared;

/// Proposals wait for the log while they have fewer bytes than this.
const MAX_HELD_BYTES: usize = 256 << 10;

/// The requests that wait for the core, or for its answer.
///
/// # Invariants
/// No tag is used twice, and the core appends each proposal at most once.
pub(super) struct Requests<O> {
    shared: Arc<Shared>,
    max_merged_bytes: usize,
    last_tag: Tag,
    /// Proposals that the core has and has not answered yet: it answers in order, within the round.
    proposed: VecDeque<(Tag, Vec<Client<O>>)>,
    /// Rounds of reads that the core has; they wait for a majority.
    reading: BTreeMap<Tag, Round<Index>>,
    /// Proposals that the core does not have yet, see [`Requests::propose`].
    proposals: Vec<Proposal<O>>,
}

impl<O> Requests<O> {
    pub(super) fn new(shared: Arc<Shared>, max_merged_bytes: usize) -> Requests<O> {
        Requests {
            shared,
            max_merged_bytes,
            last_tag: 1,
            proposed: VecDeque::new(),
            reading: BTreeMap::new(),
            proposals: Vec::new(),
        }
    }

    pub(super) fn add_proposal(&mut self, proposal: Proposal<O>) {
        self.proposals.push(proposal);
    }

    /// The number of proposals that the core does not have yet.
    pub(super) fn held_proposals(&self) -> usize {
        self.proposals.len()
    }

    /// Passes the proposals to the core, merged as far as their size allows.
    ///
    /// Entries that arrive while others are being written wait for the end of that write: neither
    /// the log nor the followers could start with them earlier. They then share one write, one
    /// frame to each peer and one answer. Large entries do not wait: sending them takes longer than
    /// a sync.
    pub(super) fn propose(&mut self, core: &mut Core, is_writing: bool, now: Instant) {
        if self.proposals.is_empty() {
            return;
        }
        let may_hold = is_writing && core.role() == Role::Leader;
        if may_hold && self.proposals.iter().map(Proposal::bytes).sum::<usize>() < MAX_HELD_BYTES {
            return;
        }
        let mut group = Group::default();
        let mut proposals = std::mem::take(&mut self.proposals);
        for Proposal { commands, deadline, reply, admission, span } in proposals.drain(..) {
            let client = Client { reply, admission, span, wants_results: true };
            match commands {
                Commands::Numbered { runs, broken, wants_results } => {
                    let client = Client { wants_results, ..client };
                    self.propose_group(core, std::mem::take(&mut group));
                    self.propose_numbered(core, client, runs, &broken, deadline > now);
                }
                // The client may give up at this moment.
                Commands::Anywhere(_) if deadline <= now => client.reply.send(Err(ProposeError::Overloaded)),
                Commands::Anywhere(commands) => group.push(client, commands),
            }
            if group.bytes >= self.max_merged_bytes {
                self.propose_group(core, std::mem::take(&mut group));
            }
        }
        self.propose_group(core, group);
        self.proposals = proposals;
    }

    /// Passes commands to the core if they are appended with their own IDs or not at all.
    fn propose_numbered(
        &mut self,
        core: &mut Core,
        client: Client<O>,
        runs: Vec<Run>,
        broken: &Broken,
        is_in_time: bool,
    ) {
        let last = core.last().index;
        let fits = runs[0].first() == EntryId { term: core.term(), index: last + 1 } && !broken.is_set();
        // The core refuses it if this node does not lead, and names the leader.
        if !(fits && is_in_time) && core.role() == Role::Leader {
            broken.set();
            client.reply.send(Err(ProposeError::Overloaded));
            return;
        }
        let tag = self.tag();
        self.proposed.push_back((tag, vec![client]));
        core.propose_runs(tag, runs);
        if core.last().index == last {
            broken.set();
        }
    }

    fn propose_group(&mut self, core: &mut Core, group: Group<O>) {
        if group.clients.is_empty() {
            return;
        }
        let tag = self.tag();
        self.proposed.push_back((tag, group.clients));
        core.step(Event::Propose { tag, commands: group.commands });
    }

    /// Passes the next round of reads to the core, as one read, unless the earlier rounds fill the
    /// window. Returns whether it has.
    pub(super) fn read(&mut self, core: &mut Core) -> bool {
        if self.reading.len() as u64 >= core.read_rounds() {
            return false;
        }
        let Some(round) = self.shared.next_rounds.barrier.take() else { return false };
        let tag = self.tag();
        let replaced = self.reading.insert(tag, round);
        assert!(replaced.is_none(), "two reads have the tag {tag}");
        core.step(Event::Read { tag });
        true
    }

    /// The readers that the core does not count: it has one read for each round that has begun.
    pub(super) fn uncounted_readers(&self) -> usize {
        let sharing: usize = self.reading.values().map(|round| round.readers - 1).sum();
        sharing + self.shared.next_rounds.barrier.readers()
    }

    fn tag(&mut self) -> Tag {
        self.last_tag += 1;
        self.last_tag
    }

    /// Answers the clients of a rejected proposal or read. Returns the reason as that of a read.
    pub(super) fn reject(&mut self, tag: Tag, reason: RejectReason) -> ReadError {
        for mut client in self.take_proposed(tag).unwrap_or_default() {
            if let Some(span) = &mut client.span {
                span.fail("not_appended");
            }
            let error = match reason {
                RejectReason::NotLeader { leader } => ProposeError::NotLeader { leader },
                RejectReason::Overloaded => ProposeError::Overloaded,
                RejectReason::Transferring { to } => ProposeError::Transferring { to },
            };
            client.reply.send(Err(error));
        }
        let error = match reason {
            RejectReason::NotLeader { leader } => ReadError::NotLeader { leader },
            RejectReason::Transferring { to } => ReadError::NotLeader { leader: Some(to) },
            RejectReason::Overloaded => ReadError::Overloaded,
        };
        if let Some(round) = self.reading.remove(&tag) {
            round.reply.send(Err(error.clone()));
        }
        error
    }

    /// Returns the clients of a proposal that the core has appended.
    pub(super) fn take_clients(&mut self, tag: Tag) -> Vec<Client<O>> {
        self.take_proposed(tag).unwrap_or_else(|| panic!("the oldest proposal does not have the tag {tag}"))
    }

    fn take_proposed(&mut self, tag: Tag) -> Option<Vec<Client<O>>> {
        self.proposed.pop_front_if(|(oldest, _)| *oldest == tag).map(|(_, clients)| clients)
    }

    /// Returns the reads that the core has confirmed. `None` for the tag of a read point.
    pub(super) fn take_reads(&mut self, tag: Tag) -> Option<Round<Index>> {
        self.reading.remove(&tag)
    }

    /// Refuses the proposals that the core does not have yet, those in `left`, and reads.
    pub(super) fn stop(mut self, left: Vec<ReplicaEvent<O>>) {
        for proposal in self.proposals.drain(..) {
            proposal.reply.send(Err(ProposeError::Stopped));
        }
        for event in left {
            if let ReplicaEvent::Propose(proposal) = event {
                proposal.reply.send(Err(ProposeError::Stopped));
            }
        }
    }
}

impl<O> Drop for Requests<O> {
    /// No reader waits for an owner that has ended, also after a panic.
    fn drop(&mut self) {
        self.shared.next_rounds.stop();
    }
}
