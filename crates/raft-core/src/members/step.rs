//! `Step`: what the rules decide, and the agent carries out.

use std::time::Duration;

use crate::core::{Membership, Term};

use super::facts::StandIn;
use super::gate::Votes;
use super::situation::Situation;
use super::upkeep::Upkeep;

/// How long silent nodes are waited for before a node goes on without them.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a node does next. Texts are for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask again. The text is empty if the wait is short.
    Wait(Situation),
    /// End the replica.
    Refuse {
        reason: String,
        /// Whether the directory could serve clients if it were started again unnoticed.
        is_final: bool,
    },
    /// Make the directory of a founder of a new cluster.
    Found(Membership),
    /// Make the directory of a node that this cluster has never had.
    Enter { cluster: u64 },
    /// Make a new directory for a member that has lost its own.
    Join(Loss),
    /// Go on with a directory that the list does not have, and give no vote until the leader has
    /// recorded it.
    Replace(Situation),
    /// Let this directory vote in the place of the listed one.
    StandIn(StandIn),
    /// Take part.
    Serve(Service),
}

/// What a member has lost with its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// It has not voted in a later term.
    pub(crate) term: Term,
    /// The members with which the log begins, if a peer knows them, and the number of the cluster.
    pub(crate) founders: Membership,
    pub(crate) stand_in: Option<StandIn>,
    /// Whether it stands in only because of [`Conf::is_forced`](super::Conf::is_forced).
    pub(crate) is_forced: bool,
}

/// How a node takes part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) votes: Votes,
    pub(crate) situation: Situation,
    pub(crate) upkeep: Upkeep,
    /// Whether there is no reason to ask again before something changes.
    pub(crate) is_settled: bool,
}
