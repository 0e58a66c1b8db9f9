//! What a node says about itself, and everything that it knows when it decides.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::core::{EntryId, Index, Member, Membership, NodeId, Term};

use super::occasion::Occasion;
use super::start::Start;

/// A stored list of members with a lower version may have the incarnation of a replaced directory.
/// Until the leader has recorded the upgrade of such a list, any directory of a member counts, and
/// only the rules for terms and withheld votes protect the cluster.
pub(super) const TRUE_INCARNATIONS: u16 = 7;

/// A node, and a peer port at which it may be.
pub(crate) type PeerAddress = (NodeId, String);

/// What the conf file and the command line say.
#[derive(Clone, Debug, Default)]
pub struct Conf {
    pub id: NodeId,
    /// The name of the cluster.
    pub name: String,
    /// The addresses of each node, this one included: peer port, Redis port, HTTP port. They name
    /// the founders of a new cluster. After that they are hints where to ask.
    pub nodes: BTreeMap<NodeId, Vec<String>>,
    /// The version of the application that this program understands.
    pub application: u16,
    pub zone: Zone,
    /// `nodeNwitness` of this node.
    pub is_witness: bool,
    /// `--join`: without data, the node never founds a cluster.
    pub joins: bool,
    /// [`VOTE_FLAG`](super::VOTE_FLAG).
    pub is_forced: bool,
    /// The only occasion on which that flag acts. Without one it acts on all.
    pub occasion: Option<Occasion>,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    pub(crate) id: NodeId,
    /// The name of its cluster.
    pub(crate) name: String,
    /// Its addresses, as its own conf file has them.
    pub(crate) addresses: Vec<String>,
    /// The random number of its directory. Without data: the number that its directory will get.
    pub(crate) incarnation: u64,
    pub(crate) application: u16,
    /// Whether it was given [`VOTE_FLAG`](super::VOTE_FLAG) without an occasion.
    pub(crate) is_forced: bool,
    /// The nodes of its conf file.
    pub(crate) configured: Vec<NodeId>,
    pub(crate) zone: Zone,
    /// Whether it runs as a witness.
    pub(crate) is_witness: bool,
    pub holds: Holds,
}

/// Where a node stands, by its own conf file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zone {
    /// Empty if it has none.
    pub name: String,
    pub is_preferred: bool,
}

/// What a directory holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Holds {
    #[default]
    Nothing,
    /// Files that cannot be used.
    Damage,
    Data(Box<Data>),
}

/// What a node with data knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Data {
    /// The number of its cluster; 0 if it knows none.
    pub(crate) cluster: u64,
    /// The clusters of which `recover` has made that one.
    pub(crate) ancestors: Vec<u64>,
    /// The members with which the log begins. Empty if it does not know them.
    pub(crate) founders: Membership,
    /// The last list in its log.
    pub(crate) members: Membership,
    /// Where it reaches them.
    pub(crate) addresses: Vec<(NodeId, String)>,
    pub(crate) term: Term,
    pub(crate) leader: Option<NodeId>,
    /// The last entry of its log.
    pub(crate) last: EntryId,
    /// Whether it holds everything that its node has ever acknowledged.
    pub(crate) remembers: bool,
    /// The stand-ins that it has accepted, oldest first, and its own claim.
    pub(crate) stand_ins: Vec<StandIn>,
    /// Its present start.
    pub(crate) start: Option<Start>,
    /// The random numbers of the starts before that one, oldest first.
    pub(crate) earlier_starts: Vec<u64>,
}

/// A directory that votes in the place of a lost one before the log records it, because no leader
/// can be elected without it.
///
/// Such a vote loses nothing in a cluster of two voters, where the other one has every committed
/// entry. Otherwise the operator must ask for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StandIn {
    pub(crate) node: NodeId,
    /// The incarnation of the lost directory.
    pub(crate) former: u64,
    pub(crate) incarnation: u64,
    /// The voter that had the newest log.
    pub(crate) survivor: NodeId,
    /// The end of that log. The claim is void for a node that has gone on without the stand-in.
    pub(crate) last: EntryId,
}

/// What a node asks another.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// The caller's start, if it has data.
    pub start: Option<Start>,
    /// The node that the caller expects here, and the caller. `None` if it stays anonymous.
    pub caller: Option<(NodeId, NodeInfo)>,
}

/// The reply to a [`Question`].
#[derive(Clone, Debug, Default)]
pub struct Reply {
    pub node: NodeInfo,
    /// Whether the caller's directory is an older copy of itself.
    pub is_outdated: bool,
}

/// The result of asking for a node at one address.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(super) id: NodeId,
    pub(super) address: String,
    /// Whether the own log or conf file names this address. Others come from peers and callers.
    pub(super) is_expected: bool,
    /// The reply of that node of a cluster of this name, or why there is none.
    pub(super) reply: Result<Reply, NoAnswer>,
}

/// Why a node has not answered a [`Question`].
#[derive(Clone, Debug)]
pub struct NoAnswer {
    /// The text for operators.
    pub reason: String,
    /// Whether the node runs, but does not accept the login or the TLS settings of the caller.
    pub is_refusal: bool,
}

impl From<String> for NoAnswer {
    fn from(reason: String) -> NoAnswer {
        NoAnswer { reason, is_refusal: false }
    }
}

/// Everything that a node knows when it decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) conf: &'a Conf,
    pub(super) own: &'a NodeInfo,
    /// The answers of one round.
    pub(super) answers: &'a [Answer],
    /// The nodes that are refused for their release, and so give no answer.
    pub(super) outdated: &'a [NodeId],
    /// Whether Raft messages have arrived lately, while the node has no replica.
    pub(super) is_called: bool,
    /// The time since the start, or since the last round with a leader.
    pub(super) waited: Duration,
    /// The time since the start.
    pub(super) uptime: Duration,
    /// Drawn at each start; the number of a cluster that has none yet.
    pub(super) random: u64,
}

/// A node that has answered and has data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer<'a> {
    pub(super) answer: &'a Answer,
    pub(super) node: &'a NodeInfo,
    pub(super) data: &'a Data,
}

impl Conf {
    /// Whether the node may vote without data on this occasion.
    pub(super) fn forces(&self, occasion: Occasion) -> bool {
        self.is_forced && self.occasion.is_none_or(|named| named == occasion)
    }

    /// The peer port of a node.
    #[inline]
    pub(super) fn address(&self, id: NodeId) -> Option<&String> {
        self.nodes.get(&id)?.first()
    }
}

impl NodeInfo {
    #[inline]
    pub(crate) fn data(&self) -> Option<&Data> {
        if let Holds::Data(data) = &self.holds { Some(data) } else { None }
    }

    /// Whether its directory gives votes: it has forgotten nothing, or is a stand-in.
    pub(super) fn can_vote(&self) -> bool {
        let is_own = |claim: &StandIn| (claim.node, claim.incarnation) == (self.id, self.incarnation);
        self.data().is_some_and(|data| data.remembers || data.stand_ins.iter().any(is_own))
    }
}

impl Data {
    /// Whether `recover` has made its cluster of that of `former`, in any number of steps.
    pub(super) fn succeeds(&self, former: &Data) -> bool {
        self.lineage().any(|cluster| succeeds(cluster, former.cluster))
    }

    /// Whether `recover` has made both clusters of the same one, and neither of the other.
    pub(super) fn rivals(&self, other: &Data) -> bool {
        self.lineage().any(|own| other.lineage().any(|theirs| are_siblings(own, theirs)))
    }

    fn lineage(&self) -> impl Iterator<Item = u64> {
        self.ancestors.iter().copied().chain([self.cluster])
    }

    /// Whether both may belong to one cluster. One that began with version 0.1 has no number at
    /// first.
    #[inline]
    pub(super) fn is_of(&self, cluster: u64) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }

    /// The incarnation whose votes count for a member; 0 if any counts.
    pub(super) fn voting_directory(&self, id: NodeId) -> u64 {
        voting_directory(&self.members, &self.stand_ins, id)
    }

    /// Whether the list has this node with this directory, or its stand-in is this directory.
    pub(super) fn counts(&self, node: &NodeInfo) -> bool {
        self.members.get(node.id).is_some() && [0, node.incarnation].contains(&self.voting_directory(node.id))
    }
}

impl Answer {
    pub(super) fn node(&self) -> Option<&NodeInfo> {
        self.reply.as_ref().ok().map(|reply| &reply.node)
    }
}

impl<'a> Facts<'a> {
    /// The facts of one inquiry, for rules that do not depend on time.
    pub(super) fn timeless(conf: &'a Conf, own: &'a NodeInfo, answers: &'a [Answer]) -> Facts<'a> {
        Facts {
            conf,
            own,
            answers,
            outdated: &[],
            is_called: false,
            waited: Duration::ZERO,
            uptime: Duration::ZERO,
            random: 0,
        }
    }

    /// The other processes that have answered. A node may reach itself under another address.
    pub(super) fn others(self) -> impl Iterator<Item = (&'a Answer, &'a NodeInfo)> {
        let answered = self.answers.iter().filter_map(|answer| Some((answer, answer.node()?)));
        answered.filter(move |(_, node)| (node.id, node.incarnation) != (self.own.id, self.own.incarnation))
    }

    /// The other processes that have data, of any cluster.
    pub(super) fn peers(self) -> impl Iterator<Item = Peer<'a>> {
        self.others().filter_map(|(answer, node)| Some(Peer { answer, node, data: node.data()? }))
    }

    /// The other processes that have data of `cluster`.
    pub(super) fn peers_of(self, cluster: u64) -> Vec<Peer<'a>> {
        self.peers().filter(|peer| peer.data.is_of(cluster)).collect()
    }
}

/// The incarnation whose votes count for a member: the listed one, or its latest stand-in. 0 if any
/// counts.
pub(super) fn voting_directory(members: &Membership, stand_ins: &[StandIn], id: NodeId) -> u64 {
    if members.application() < TRUE_INCARNATIONS {
        return 0;
    }
    let follow = |directory, stand_in: &StandIn| match (stand_in.node, stand_in.former) == (id, directory) {
        true => stand_in.incarnation,
        false => directory,
    };
    stand_ins.iter().fold(members.get(id).map_or(0, |member| member.incarnation), follow)
}

/// Orders logs as elections do (Raft paper, section 5.4.1).
#[inline]
pub(super) fn recency(last: EntryId) -> (Term, Index) {
    (last.term, last.index)
}

/// Whether the nodes for which `counts` is true are a majority, in both halves of a joint list.
pub(super) fn is_majority(members: &Membership, counts: impl Fn(NodeId) -> bool) -> bool {
    let quorum = members.quorum();
    let wins = |voters: &[NodeId]| 2 * voters.iter().filter(|id| counts(**id)).count() > voters.len();
    wins(quorum.incoming.voters()) && (!members.is_joint() || wins(quorum.outgoing.voters()))
}

/// Whether the list itself has this directory for the member, or none.
pub(super) fn is_recorded(member: &Member, incarnation: u64) -> bool {
    [0, incarnation].contains(&member.incarnation)
}

/// The recorded peer port of a member.
pub(super) fn recorded_address(member: &Member) -> Option<&String> {
    member.addresses.first().filter(|address| !address.is_empty())
}

/// The numbers of the members, in ascending order.
pub(super) fn ids(members: &Membership) -> Vec<NodeId> {
    members.members().iter().map(|member| member.id).collect()
}

/// Formats numbers as `0, 1, 2`.
pub(super) fn numbers(nodes: impl IntoIterator<Item = NodeId>) -> String {
    nodes.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

/// The number of the cluster that `recover` makes of the cluster `former`. Its upper half is the
/// lower half of `former`, so every node of either cluster can know which one is the successor.
pub(super) fn successor(former: u64, random: u64) -> u64 {
    former << 32 | (random & u64::from(u32::MAX)).max(1)
}

/// Whether `recover` has made `cluster` of `former`.
pub(super) fn succeeds(cluster: u64, former: u64) -> bool {
    former != 0 && cluster != 0 && cluster != former && cluster >> 32 == former & u64::from(u32::MAX)
}

/// Whether `recover` has made both clusters of the same one.
fn are_siblings(one: u64, other: u64) -> bool {
    one != other && one >> 32 == other >> 32 && one >> 32 != 0
}
