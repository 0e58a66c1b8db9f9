//! The requests of clients and the answers of the store. All protocol servers and the log use these
//! types.
//!
//! - [`mod@write`]: requests that go through the log; [`read`]: those that do not; [`program`]: all
//!   other commands of Redis; [`choice`]: transactions of clerks.
//! - [`backend`]: the interface between the protocol servers and the node; [`health`]: which
//!   members are up.
//! - [`codec`]: the binary form of all of them: in log entries, in the session tables of snapshots,
//!   and in the frames that followers forward to the leader.

pub mod write;

pub mod read;

pub mod backend;

pub mod health;

pub mod codec;

mod origin;

pub mod position;

pub mod program;

pub(crate) mod reply;

pub mod choice;

pub mod change;

pub(crate) mod effect;

pub(crate) mod edit;

pub(crate) mod elsewhere;

pub(crate) mod events;

pub(crate) mod random;

pub(crate) mod reserved;

pub(crate) mod stop;

pub(crate) mod cursor;

pub(crate) mod glob;

pub(crate) mod inline;

mod binary_form;

pub(crate) mod since;

#[cfg(test)]
mod tests;

pub use backend::{
    Activity, Backend, BackupStatus, DatabaseCounts, KvError, Member, NodeStatus, Refusal, Request, Response,
    Role, decode_answers, decode_requests, encode_answers, encode_requests,
};
pub use change::{Change, Event};
pub use choice::{Choice, Compare, Relation, Test};
pub use codec::DecodeError;
pub use health::{Health, MemberHealth};
pub(crate) use origin::Origin;
pub use program::{Call, Program, Reply, Watched};
pub use read::{KeyPage, Read, ReadMode, ReadOutcome, ScanPage};
pub use since::{APPLICATION_VERSION, FIRST_APPLICATION_VERSION};
pub use write::{Command, CommandError, Condition, Limits, Outcome, Session, Write};
