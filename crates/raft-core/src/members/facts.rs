//! What a node says about itself, and everything that it knows when it decides.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::{EntryId, Index, Member, Membership, NodeId, Term};

use super::occasion::Occasion;
use super::program::Program;
use super::start::Start;

/// A node, and a peer port at which it may be.
pub(crate) type PeerAddress = (NodeId, String);

/// What the settings of a node say about its place in the cluster.
#[derive(Clone, Debug, Default)]
pub struct Conf {
    /// The node.
    pub id: NodeId,
    /// The name of the cluster.
    pub name: String,
    /// The addresses of each node, this one included. The first one is for its peers. Once the
    /// cluster exists, they are hints where to ask.
    pub nodes: BTreeMap<NodeId, Vec<String>>,
    /// The members of a new cluster. `None` makes a voter of each of `nodes`.
    pub founders: Option<Membership>,
    /// The version of the application that this program understands.
    pub application: u16,
    /// With a zone, this node as the leader records the zone that each member names.
    pub zone: Option<Zone>,
    /// Whether the node runs as a witness.
    pub is_witness: bool,
    /// Without data, the node never founds a cluster.
    pub joins: bool,
    /// Whether the node may vote without its data, and found a cluster without a minority.
    pub is_forced: bool,
    /// The only occasion on which `is_forced` acts. Without one it acts on all.
    pub occasion: Option<Occasion>,
    /// The program that runs the node.
    pub program: Program,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node.
    pub id: NodeId,
    /// The name of its cluster.
    pub name: String,
    /// Its addresses, as its own settings have them.
    pub addresses: Vec<String>,
    /// The random number of its directory. Without data: the number that its directory will get.
    pub incarnation: u64,
    /// See [`Conf::application`].
    pub application: u16,
    /// Whether it has [`Conf::is_forced`] without an occasion.
    pub is_forced: bool,
    /// The founders of its settings.
    pub configured: Vec<NodeId>,
    /// Its zone.
    pub zone: Zone,
    /// Whether it runs as a witness.
    pub is_witness: bool,
    /// What its directory holds.
    pub holds: Holds,
}

/// Where a node stands, by its own settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zone {
    /// Empty if it has none.
    pub name: String,
    /// Whether the leader should be in this zone.
    pub is_preferred: bool,
}

/// What a directory holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Holds {
    /// No log.
    #[default]
    Nothing,
    /// Files that cannot be used.
    Damage,
    /// A whole log.
    Data(Box<Data>),
}

/// What a node with data knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Data {
    /// The number of its cluster; 0 if it knows none.
    pub cluster: u64,
    /// The clusters of which `recover` has made that one.
    pub ancestors: Vec<u64>,
    /// The members with which the log begins. Empty if it does not know them.
    pub founders: Membership,
    /// The last list in its log.
    pub members: Membership,
    /// Where it reaches them.
    pub addresses: Vec<(NodeId, String)>,
    /// Its present term.
    pub term: Term,
    /// The leader of that term, if it knows one.
    pub leader: Option<NodeId>,
    /// The last entry of its log.
    pub last: EntryId,
    /// Whether it holds everything that its node has ever acknowledged.
    pub remembers: bool,
    /// The stand-ins that it has accepted, oldest first, and its own claim.
    pub stand_ins: Vec<StandIn>,
    /// Its present start.
    pub start: Option<Start>,
    /// The random numbers of the starts before that one, oldest first.
    pub earlier_starts: Vec<u64>,
    /// See [`Program::true_incarnations_since`].
    pub true_incarnations_since: u16,
}

/// A directory that votes in the place of a lost one before the log records it, because no leader
/// can be elected without it.
///
/// Such a vote loses nothing in a cluster of two voters, where the other one has every committed
/// entry, or if no member has an entry. Otherwise the operator must ask for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StandIn {
    /// The member.
    pub node: NodeId,
    /// The incarnation of the lost directory.
    pub former: u64,
    /// The incarnation of the new directory.
    pub incarnation: u64,
    /// The voter that had the newest log.
    pub survivor: NodeId,
    /// The end of that log. The claim is void for a node that has gone on without the stand-in.
    pub last: EntryId,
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
    /// The node that answers.
    pub node: NodeInfo,
    /// Whether the caller's directory is an older copy of itself.
    pub is_outdated: bool,
}

/// The result of asking for a node at one address.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// Whether the own log or conf file names this address. Others come from peers and callers.
    pub(crate) is_expected: bool,
    /// The reply of that node of a cluster of this name, or why there is none.
    pub(crate) reply: Result<Reply, NoAnswer>,
}

/// Why a node has not answered a [`Question`].
#[derive(Clone, Debug)]
pub struct NoAnswer {
    /// The text for operators.
    pub reason: String,
    /// What the silence shows about the node.
    pub kind: Silence,
}

/// The kind of a [`NoAnswer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// The node is down or cut off, or another process has its address.
    Unreachable,
    /// The node runs, but does not accept the login or the TLS settings of the caller.
    Refusal,
    /// The node runs a release that takes part in Raft, but does not know the question.
    OldRelease,
}

impl From<String> for NoAnswer {
    fn from(reason: String) -> NoAnswer {
        NoAnswer { reason, kind: Silence::Unreachable }
    }
}

/// Everything that a node knows when it decides.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    pub(crate) conf: &'a Conf,
    pub(crate) own: &'a NodeInfo,
    /// The answers of one round.
    pub(crate) answers: &'a [Answer],
    /// The nodes that give no answer because their release is too old.
    pub(crate) outdated: &'a [NodeId],
    /// Whether Raft messages have arrived lately, while the node has no replica.
    pub(crate) is_called: bool,
    /// The term of a leader among the senders of those messages.
    pub(crate) calling_term: Option<Term>,
    /// The time since the start, or since the last round with a leader.
    pub(crate) waited: Duration,
    /// The time since the start.
    pub(crate) uptime: Duration,
    /// Drawn at each start; the number of a cluster that has none yet.
    pub(crate) random: u64,
}

/// A node that has answered and has data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer<'a> {
    pub(crate) answer: &'a Answer,
    pub(crate) node: &'a NodeInfo,
    pub(crate) data: &'a Data,
}

impl Conf {
    /// Whether the node may vote without data on this occasion.
    pub(crate) fn forces(&self, occasion: Occasion) -> bool {
        self.is_forced && self.occasion.is_none_or(|named| named == occasion)
    }

    /// The members of a new cluster, before their directories are known.
    pub(crate) fn founders(&self) -> Membership {
        let all = || Membership::of_voters(&Vec::from_iter(self.nodes.keys().copied()));
        self.founders.clone().unwrap_or_else(all)
    }

    /// The peer port of a node.
    #[inline]
    pub(crate) fn address(&self, id: NodeId) -> Option<&String> {
        self.nodes.get(&id)?.first()
    }
}

impl Holds {
    pub(crate) fn data(&self) -> Option<&Data> {
        if let Holds::Data(data) = self { Some(data) } else { None }
    }
}

impl NodeInfo {
    /// What the node knows, if it has data.
    pub fn data(&self) -> Option<&Data> {
        self.holds.data()
    }

    /// Whether its directory gives votes: it has forgotten nothing, or is a stand-in.
    pub(crate) fn can_vote(&self) -> bool {
        let is_own = |claim: &StandIn| (claim.node, claim.incarnation) == (self.id, self.incarnation);
        self.data().is_some_and(|data| data.remembers || data.stand_ins.iter().any(is_own))
    }
}

impl Data {
    /// Whether `recover` has made its cluster of that of `former`, in any number of steps.
    pub(crate) fn succeeds(&self, former: &Data) -> bool {
        self.lineage().any(|cluster| succeeds(cluster, former.cluster))
    }

    /// Whether `recover` has made both clusters of the same one, and neither of the other.
    pub(crate) fn rivals(&self, other: &Data) -> bool {
        self.lineage().any(|own| other.lineage().any(|theirs| are_siblings(own, theirs)))
    }

    fn lineage(&self) -> impl Iterator<Item = u64> {
        self.ancestors.iter().copied().chain([self.cluster])
    }

    /// Whether both may belong to one cluster. One that an earlier release has begun has no
    /// number at first.
    #[inline]
    pub(crate) fn is_of(&self, cluster: u64) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }

    /// The incarnation whose votes count for a member; 0 if any counts.
    pub(crate) fn voting_directory(&self, id: NodeId) -> u64 {
        voting_directory(&self.members, self.true_incarnations_since, &self.stand_ins, id)
    }

    /// Whether it has a log from a cluster without a number, so that nothing shows which cluster
    /// that was. A directory that replaces a lost one gets the number before it remembers.
    pub(crate) fn is_of_unknown_cluster(&self) -> bool {
        self.cluster == 0 && self.remembers && self.last.index > 0
    }

    /// Whether the list has this node with this directory, or its stand-in is this directory.
    pub(crate) fn counts(&self, node: &NodeInfo) -> bool {
        self.members.get(node.id).is_some() && [0, node.incarnation].contains(&self.voting_directory(node.id))
    }
}

impl Answer {
    pub(crate) fn node(&self) -> Option<&NodeInfo> {
        self.reply.as_ref().ok().map(|reply| &reply.node)
    }

    pub(crate) fn is_silent_by(&self, kind: Silence) -> bool {
        self.reply.as_ref().is_err_and(|no_answer| no_answer.kind == kind)
    }
}

impl<'a> Facts<'a> {
    /// The facts of one inquiry, for rules that do not depend on time.
    pub(crate) fn timeless(conf: &'a Conf, own: &'a NodeInfo, answers: &'a [Answer]) -> Facts<'a> {
        Facts {
            conf,
            own,
            answers,
            outdated: &[],
            is_called: false,
            calling_term: None,
            waited: Duration::ZERO,
            uptime: Duration::ZERO,
            random: 0,
        }
    }

    /// The other processes that have answered. A node may reach itself under another address.
    pub(crate) fn others(self) -> impl Iterator<Item = (&'a Answer, &'a NodeInfo)> {
        let answered = self.answers.iter().filter_map(|answer| Some((answer, answer.node()?)));
        answered.filter(move |(_, node)| (node.id, node.incarnation) != (self.own.id, self.own.incarnation))
    }

    /// The other processes that have data, of any cluster.
    pub(crate) fn peers(self) -> impl Iterator<Item = Peer<'a>> {
        self.others().filter_map(|(answer, node)| Some(Peer { answer, node, data: node.data()? }))
    }

    /// The other processes that have data of `cluster`.
    pub(crate) fn peers_of(self, cluster: u64) -> Vec<Peer<'a>> {
        self.peers().filter(|peer| peer.data.is_of(cluster)).collect()
    }
}

/// The incarnation whose votes count for a member: the listed one, or its latest stand-in. 0 if any
/// counts, as in a list below the version `since`.
pub(crate) fn voting_directory(members: &Membership, since: u16, stand_ins: &[StandIn], id: NodeId) -> u64 {
    if members.application() < since {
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
pub(crate) fn recency(last: EntryId) -> (Term, Index) {
    (last.term, last.index)
}

/// Whether the nodes for which `counts` is true are a majority, in both halves of a joint list.
pub(crate) fn is_majority(members: &Membership, counts: impl Fn(NodeId) -> bool) -> bool {
    let quorum = members.quorum();
    let wins = |voters: &[NodeId]| 2 * voters.iter().filter(|id| counts(**id)).count() > voters.len();
    wins(quorum.incoming.voters()) && (!members.is_joint() || wins(quorum.outgoing.voters()))
}

/// Whether the list itself has this directory for the member, or none.
pub(crate) fn is_recorded(member: &Member, incarnation: u64) -> bool {
    [0, incarnation].contains(&member.incarnation)
}

/// The recorded peer port of a member.
pub(crate) fn recorded_address(member: &Member) -> Option<&String> {
    member.addresses.first().filter(|address| !address.is_empty())
}

/// The numbers of the members, in ascending order.
pub(crate) fn ids(members: &Membership) -> Vec<NodeId> {
    members.members().iter().map(|member| member.id).collect()
}

/// Formats numbers as `0, 1, 2`.
pub(crate) fn numbers(nodes: impl IntoIterator<Item = NodeId>) -> String {
    nodes.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

/// The number of the cluster that `recover` makes of the cluster `former`. Its upper half is the
/// lower half of `former`, so every node of either cluster can know which one is the successor.
pub(crate) fn successor(former: u64, random: u64) -> u64 {
    former << 32 | (random & u64::from(u32::MAX)).max(1)
}

/// Whether `recover` has made `cluster` of `former`.
pub(crate) fn succeeds(cluster: u64, former: u64) -> bool {
    former != 0 && cluster != 0 && cluster != former && cluster >> 32 == former & u64::from(u32::MAX)
}

/// Whether `recover` has made both clusters of the same one.
fn are_siblings(one: u64, other: u64) -> bool {
    one != other && one >> 32 == other >> 32 && one >> 32 != 0
}
