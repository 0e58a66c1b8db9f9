//! The results of commands that this node has forwarded. Their indices are known only from the
//! leader's answer, which may come after they are applied. So the apply fiber keeps all results
//! while such an answer is outstanding.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Weak;

use crate::core::Index;

use super::error::ProposeError;
use super::event::ProposalReply;
use super::pending::Admission;

/// A client that waits for the results of committed entries.
pub(super) struct Claim<O> {
    pub(super) indices: Range<Index>,
    pub(super) reply: ProposalReply<O>,
}

/// # Invariants
/// `kept` is empty while there are no `clients`.
pub(super) struct Results<O> {
    /// The clients that have forwarded commands, oldest first, each with the applied index before.
    clients: Vec<(Weak<Admission>, Index)>,
    kept: BTreeMap<Index, O>,
    /// Most results in `kept`, beyond those of these clients. At the limit the oldest is dropped,
    /// and its client gets an unknown outcome.
    limit: usize,
    claims: Vec<Claim<O>>,
}

impl<O> Results<O> {
    pub(super) fn new(limit: usize) -> Results<O> {
        Results { clients: Vec::new(), kept: BTreeMap::new(), limit, claims: Vec::new() }
    }

    /// Keeps the results after `applied` as long as the client holds its admission.
    pub(super) fn keep_for(&mut self, client: Weak<Admission>, applied: Index) {
        self.clients.push((client, applied));
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Called with the result of a command that this node did not append.
    pub(super) fn applied(&mut self, index: Index, output: O) {
        if self.has_clients() {
            self.kept.insert(index, output);
        }
    }

    pub(super) fn claim(&mut self, claim: Claim<O>) {
        self.claims.push(claim);
    }

    /// Answers the claims up to `applied`, and drops the results that no client can claim.
    pub(super) fn answer(&mut self, applied: Index) {
        if self.clients.is_empty() && self.claims.is_empty() {
            return;
        }
        let is_due = |claim: &mut Claim<O>| claim.indices.end <= applied + 1 || claim.reply.is_closed();
        for Claim { indices, reply } in self.claims.extract_if(.., is_due) {
            let first = indices.start;
            let outputs: Option<Vec<O>> = indices.map(|index| self.kept.remove(&index)).collect();
            let reason = "the commands are applied, but this node does not have their results";
            reply.send(outputs.map(|all| (first, all)).ok_or(ProposeError::OutcomeUnknown { reason }));
        }
        let mut room = self.limit;
        self.clients.retain(|(client, _)| client.upgrade().map(|it| room += it.commands()).is_some());
        let needed_after = self.clients.first().map_or(applied, |(_, before)| *before);
        self.kept = self.kept.split_off(&(needed_after + 1));
        while self.kept.len() > room {
            self.kept.pop_first();
        }
    }
}
