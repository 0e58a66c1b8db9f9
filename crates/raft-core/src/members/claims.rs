//! How the claims of [stand-ins](StandIn) spread among the nodes, and when they end. Pure, as all
//! rules.
//!
//! A claim says "B votes in the place of A". Once the log has recorded B, it may record A again. A
//! node that has missed the time between still has the claim, which would now shut A out.

use crate::core::NodeId;

use super::facts::{Data, NodeInfo, Peer, StandIn, recency, voting_directory};

/// A node with its data, and the peers of its cluster that have answered in one round.
#[derive(Clone, Copy)]
pub(crate) struct Round<'a> {
    pub(crate) own: &'a NodeInfo,
    pub(crate) data: &'a Data,
    pub(crate) peers: &'a [Peer<'a>],
}

impl<'a> Round<'a> {
    /// Returns the claims that the node holds after this round, oldest first.
    pub(crate) fn claims(self) -> Vec<StandIn> {
        let mut known = self.data.stand_ins.clone();
        known.retain(|claim| claim.node == self.own.id || !self.is_void(claim, self.data));
        for claim in self.peers.iter().flat_map(|peer| peer.data.stand_ins.iter().rev()) {
            if self.precedes_own(&known, claim) {
                known.insert(0, *claim);
            }
        }
        if self.data.remembers {
            self.forget_recorded(&mut known);
        }
        for peer in self.peers {
            for claim in &peer.data.stand_ins {
                if self.accepts(&known, peer, claim) {
                    known.push(*claim);
                }
            }
        }
        known
    }

    /// Returns what a node knows, without its void claims.
    pub(crate) fn without_void_claims(self, holder: &Data) -> Data {
        let mut data = holder.clone();
        data.stand_ins.retain(|claim| !self.is_void(claim, holder));
        data
    }

    fn nodes(self) -> impl Iterator<Item = (&'a NodeInfo, &'a Data)> {
        self.peers.iter().map(|peer| (peer.node, peer.data)).chain([(self.own, self.data)])
    }

    /// Whether a claim has ended without the knowledge of `holder`. The witness is the leader, or
    /// else the survivor of the claim if it has had a leader since.
    fn is_void(self, claim: &StandIn, holder: &Data) -> bool {
        let listed = |data: &Data| data.members.get(claim.node).map(|member| member.incarnation);
        let processes = || self.nodes().filter(|(node, _)| node.id == claim.node);
        if processes().any(|(_, data)| data.stand_ins.contains(claim)) {
            return false;
        }
        let is_recorded = holder
            .stand_ins
            .iter()
            .chain([claim])
            .all(|it| (it.node, Some(it.former)) != (claim.node, listed(holder)));
        if is_recorded && processes().any(|(node, _)| Some(node.incarnation) != listed(holder)) {
            return true;
        }
        let leader =
            self.nodes().find(|(node, data)| data.leader == Some(node.id) && data.term >= holder.term);
        let survivor = self.nodes().find(|(node, data)| {
            node.id == claim.survivor && holder.counts(node) && data.last.term > claim.last.term
        });
        leader.or(survivor).is_some_and(|(_, witness)| {
            listed(witness) == listed(holder) && !witness.stand_ins.contains(claim)
        })
    }

    /// Whether this directory stands in for the stand-in of `claim`. It counts only by both claims.
    fn precedes_own(self, known: &[StandIn], claim: &StandIn) -> bool {
        let own = self.own;
        let first = known.iter().find(|it| it.node == own.id);
        let is_linked = |directory| {
            known.iter().any(|it| it.node == own.id && [it.former, it.incarnation].contains(&directory))
        };
        claim.node == own.id
            && first.is_some_and(|it| it.former == claim.incarnation)
            && !is_linked(claim.former)
    }

    /// Drops the claims for members whose directory is recorded and has its vote.
    fn forget_recorded(self, known: &mut Vec<StandIn>) {
        let all = known.clone();
        let is_open = |id| {
            self.data.members.get(id).is_some_and(|member| {
                member.promote || all.iter().any(|it| (it.node, it.former) == (id, member.incarnation))
            })
        };
        known.retain(|claim| is_open(claim.node));
    }

    /// Whether the node, which holds the claims `known`, takes over a claim from a peer.
    fn accepts(self, known: &[StandIn], peer: &Peer<'_>, claim: &StandIn) -> bool {
        let Round { own, data, .. } = self;
        let listed = voting_directory(&data.members, data.true_incarnations_since, known, claim.node);
        let is_new = claim.node != own.id && listed == claim.former && listed != 0 && !known.contains(claim);
        // Two voters commit nothing without the survivor, however long the log of a learner is.
        let is_party = |id: NodeId| id == claim.node || id == claim.survivor;
        let is_vouched = peer.node.id == claim.survivor && data.members.quorum().voters().all(is_party);
        let is_current = is_vouched || recency(data.last) <= recency(claim.last).max(recency(peer.data.last));
        let is_overtaken = known.iter().any(|it| {
            it.node == claim.node && it.incarnation == claim.former && recency(it.last) > recency(claim.last)
        });
        is_new && is_current && !is_overtaken && !self.is_void(claim, data)
    }
}
