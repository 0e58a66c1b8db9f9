//! Who a node is, whose data it has, whether it may vote, and where the others are.
//!
//! One pure function answers all of that: [`rules::decide`]. The rest gathers its facts and carries
//! out its steps. `docs/reference/data-directories.md` has the rules as a table.
//!
//! ```text
//!   directory, conf file ─┐                                ┌─► start the replica: found, enter, join
//!                         ├─► Facts ─► decide ─► Step ─────┼─► change the list of members, as the leader
//!   answers of the peers ─┘                                ├─► set the gate for votes
//!        ▲                                                 └─► wait, or refuse
//!        └────────────── the agent asks again until the step is settled
//! ```
//!
//! Safety does not rest on the answers. A member is a node *with a certain directory*, and the
//! [`gate`] counts the votes and acknowledgements of that directory only. Any other directory of
//! the node comes in as a new member does: as a learner, by a change in the log. The one exception
//! is a [`StandIn`].
//!
//! | file | job |
//! |---|---|
//! | [`facts`] | what a node says about itself, and what it knows when it decides |
//! | [`rules`] | from facts to a step |
//! | [`step`] | what a node does next |
//! | [`situation`] | what a node reports while it waits |
//! | [`upkeep`] | the part of the rules by which a leader keeps the list true |
//! | [`refusals`] | the part that says which directories must not be used |
//! | [`claims`] | the part by which the claims of stand-ins spread and end |
//! | [`witnesses`] | the part that says who may be a witness |
//! | [`gate`] | which Raft messages reach the replica |
//! | [`notes`] | the small files beside the log |
//! | [`start`] | one start of a directory, as the notes record it |
//! | [`inquiry`] | asks the other nodes |
//! | [`occasion`] | the one situation in which a vote is forced |
//! | [`roster`] | the shared state: answers peers, applies the gate |
//! | [`agent`] | the fiber that asks, decides and acts |
//! | [`changes`] | the changes that operators ask for |
//! | [`recover()`] | makes a stopped survivor a cluster of its own |
//! | [`precondition`] | the rules that refuse a needless recovery |
//! | [`kept`] | the files from before a recovery |
//! | [`undo`](mod@undo) | reverts a recovery |
//!
//! Nothing here opens a socket or knows the store. A [`Host`] supplies both, so that the simulator
//! runs this code as it ships.

mod agent;
mod changes;
mod claims;
mod facts;
mod gate;
mod inquiry;
mod kept;
pub mod notes;
mod occasion;
mod precondition;
pub mod recover;
mod refusals;
mod roster;
mod rules;
mod situation;
mod start;
mod step;
pub mod undo;
mod upkeep;
mod witnesses;

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

pub use agent::{Agent, Host, StartError};
pub use changes::{Change, ChangeFailure, change};
pub use facts::{Conf, Holds, NoAnswer, Question, Reply, Zone};
pub(crate) use facts::{Data, NodeInfo, StandIn};
pub use inquiry::Ask;
pub use occasion::Occasion;
pub use recover::{RecoverError, Survivor};
pub use recover::{Recoverable, recover};
pub use roster::Roster;
pub use rules::VOTE_FLAG;
pub use situation::Shortage;
pub use start::Start;
pub use undo::Undone;
pub use undo::{check_unaffected, undo};

/// Returns a number that no other start, directory or cluster has. Never 0.
pub(crate) fn random_number() -> u64 {
    fiber_runtime::random().max(1)
}
