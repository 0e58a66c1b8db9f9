//! The requests of clients and the answers of the store. All protocol servers and the log use these
//! types.
//!
//! - [`mod@write`]: requests that go through the log; [`read`]: those that do not; [`program`]: all
//!   other commands of Redis; [`choice`]: transactions of clerks.
//! - [`backend`]: the interface between the protocol servers and the node; [`health`]: which
//!   members are up.
//! - [`codec`]: the binary form of all of them: in log entries, in the session tables of snapshots,
//!   and in the frames that followers forward to the leader.

pub use backend::{
    Activity, Backend, BackupStatus, DatabaseCounts, KvError, Member, NodeStatus, Refusal, Request, Response,
    Role, decode_answers, decode_requests, encode_answers, encode_requests,
};
pub use change::{Change, Event};
pub use choice::{Choice, Compare, Relation, Test};
pub use codec::DecodeError;
pub use health::{Health, MemberHealth};
pub use kv_protocol::command::{APPLICATION_VERSION, FIRST_APPLICATION_VERSION};
pub use program::{Call, Program, Reply, Watched};
pub use read::{KeyPage, Read, ReadMode, ReadOutcome, ScanPage};
pub use write::{Command, CommandError, Condition, Limits, Outcome, Session, Write};

/// Requests that go through the log.
pub mod write {
    pub use kv_protocol::command::write::{
        Command, CommandError, Condition, Limits, MAX_KEY_BYTES, MAX_KEYS_PER_COMMAND, MAX_VALUE_BYTES,
        Outcome, Session, Write,
    };
}

/// Requests that do not go through the log.
pub mod read {
    pub use kv_protocol::command::read::{
        KeyPage, MAX_SCAN_BYTES, MAX_SCAN_KEYS, Read, ReadMode, ReadOutcome, ScanPage,
    };
}

/// The interface between the protocol servers and the node.
pub mod backend {
    pub use kv_protocol::command::backend::{
        Activity, BackupStatus, DatabaseCounts, MAX_BATCH_REQUESTS, Member, NodeStatus, Request, Response,
        Role,
    };
    pub use kv_protocol::command::{Refusal, decode_requests, encode_requests};

    pub use kv_listeners::backend::Backend;
    pub use kv_listeners::backend::error::{KvError, decode_answers, encode_answers};
}

/// Which members are up.
pub mod health {
    pub use kv_protocol::command::health::{Health, MemberHealth};
}

/// The binary form of requests and answers.
pub mod codec {
    pub use kv_protocol::command::codec::{
        DecodeError, Reader, VERSION, put_bytes, put_optional, put_signed, put_varint,
    };
}

/// The order in which `SCAN` returns keys.
pub mod position {
    pub use kv_protocol::command::position::{POSITION_BITS, position};
}

/// The commands and transactions of Redis clients.
pub mod program {
    pub use kv_protocol::command::program::{
        Call, DATABASES, MAX_CALLS, MAX_PROGRAMS, MAX_SHORT_CALLS, Program, Reply, Rules, Watched, bounded,
        decode_programs, decode_replies, encode_programs, encode_replies, entry, entry_with, stamped,
    };
}

/// The transactions of clerks.
pub mod choice {
    pub use kv_protocol::command::choice::{
        Choice, Compare, MAX_CHOICE_REPLY_BYTES, MAX_COMPARES, Relation, Test,
    };
}

/// The changes that a watch reports.
pub mod change {
    pub use kv_protocol::command::change::{Change, Event};
}
