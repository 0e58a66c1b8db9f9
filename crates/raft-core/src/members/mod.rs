//! Who a node is, whose data it has, whether it may vote, and where the others are.
//!
//! One pure function answers all of that: `rules::decide`. A fiber of each
//! [`Replica`](crate::replica::Replica) gathers its facts and carries out its steps. A program
//! needs this module only to bring an [`Inquirer`] or a [`Conf`] of its own.
//!
//! ```text
//!   directory, settings ──┐                                ┌─► open the log: found, enter, join
//!                         ├─► Facts ─► decide ─► Step ─────┼─► change the list of members, as the leader
//!   answers of the peers ─┘                                ├─► set the gate for votes
//!        ▲                                                 └─► wait, or refuse
//!        └────────────── the agent asks again until the step is settled
//! ```
//!
//! Safety does not rest on the answers. A member is a node *with a certain directory*, and the
//! gate counts the votes and acknowledgements of that directory only. Any other directory of
//! the node comes in as a new member does: as a learner, by a change in the log. The one exception
//! is a [`StandIn`].
//!
//! | file | job |
//! |---|---|
//! | `facts`, `program` | what a node says about itself, and what it knows when it decides |
//! | `rules`, `step` | from facts to a step |
//! | `situation` | what a node reports while it waits |
//! | `upkeep` | the part of the rules by which a leader keeps the list true |
//! | `refusals` | the part that says which directories must not be used |
//! | `claims` | the part by which the claims of stand-ins spread and end |
//! | `changes` | the part that says which lists of members are allowed |
//! | `precondition` | the part that refuses a needless recovery |
//! | `gate` | which Raft messages reach the replica |
//! | `occasion` | the one situation in which a vote is forced |
//! | [`notes`], `start` | the small files beside the log, and the starts that they record |
//! | `inquiry`, `wire` | asks the other nodes |

pub(crate) mod changes;
pub(crate) mod claims;
pub(crate) mod facts;
pub(crate) mod gate;
pub(crate) mod inquiry;
pub mod notes;
mod occasion;
pub(crate) mod precondition;
mod program;
mod refusals;
pub(crate) mod rules;
pub(crate) mod situation;
mod start;
pub(crate) mod step;
pub(crate) mod upkeep;
pub(crate) mod wire;

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

pub use facts::{Conf, Data, Holds, NoAnswer, NodeInfo, Question, Reply, Silence, StandIn, Zone};
pub use inquiry::{Ask, Inquirer};
pub use occasion::Occasion;
pub use program::Program;
pub use situation::Shortage;
pub use start::Start;

/// Returns a number that no other start, directory or cluster has. Never 0.
pub(crate) fn random_number() -> u64 {
    fiber_runtime::random().max(1)
}
