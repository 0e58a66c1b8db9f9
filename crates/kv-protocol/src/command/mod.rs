//! The requests of clients and the answers of the store. All protocol servers and the log use these
//! types.
//!
//! - [`mod@write`]: requests that go through the log; [`read`]: those that do not; [`program`]: all
//!   other commands of Redis; [`choice`]: transactions of clerks.
//! - [`backend`]: requests with their responses, and the status of a node; [`health`]: which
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

pub mod input_bytes;
pub mod received;

#[doc(hidden)]
pub mod queued;

pub mod reply;

pub mod choice;

pub mod change;

pub mod effect;

pub mod edit;

pub mod error;

pub mod events;
pub(crate) mod forwarded;

pub mod load;

pub mod random;

pub mod reserved;

pub mod resp;

pub mod span;
pub mod stop;

pub mod strings;

pub mod cursor;

pub mod glob;

pub mod inline;

mod batches;

mod binary_form;

mod call;

mod limits;

pub mod since;

#[cfg(test)]
mod tests;

pub use backend::{Activity, BackupStatus, DatabaseCounts, Member, NodeStatus, Request, Response, Role};
pub use batches::{
    decode_answers, decode_requests, encode_answers, encode_answers_in_parts, encode_requests,
};
pub use change::{Change, Event};
pub use choice::{Choice, Compare, Relation, Test};
pub use codec::DecodeError;
pub use error::{Error, Refusal};
pub use health::{Health, MemberHealth};
pub use origin::Origin;
pub use program::{Call, Program, Reply, Watched};
pub use read::{KeyPage, Read, ReadMode, ReadOutcome, ScanPage};
pub use since::APPLICATION_VERSION;
pub use write::{Command, CommandError, Condition, Limits, Outcome, Session, Write};
