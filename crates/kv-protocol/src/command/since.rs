//! Which version of the application understands which request.
//!
//! All members apply the same log, so a leader may write a new kind of command only when each of
//! them understands it. The members report their [`APPLICATION_VERSION`], and the lowest one
//! decides (`group/versions.rs`).
//!
//! # A new kind of request
//!
//! Raise [`APPLICATION_VERSION`] by one, once for all kinds that are added between two releases.
//! Give the new kind that number: a Redis command in its row, anything else in
//! [`Write::since`], [`Read::since`] or `Program::since`.
//! As long as a member runs an older release, the nodes then refuse such requests with an error
//! that names it.

use super::{Read, Request, Write};

/// The version of this program. Release 0.6.0 has version 10.
pub const APPLICATION_VERSION: u16 = 11;

/// The version of programs that do not report theirs.
pub const FIRST_APPLICATION_VERSION: u16 = 1;

/// The Redis whose commands and replies the server follows. Clients look for features by it.
pub const COMPATIBLE_REDIS: &str = "7.4.0";

/// The first version that looks up names in the addresses of members.
pub const NAMES_SINCE: u16 = 2;

/// The first version that keeps functions and scripts in keys which clients do not see.
pub const RESERVED_SINCE: u16 = 3;

/// The first version that knows [`Choice`](super::Choice)s.
pub(crate) const CHOICE_SINCE: u16 = 4;

/// The first version that checks the rights of users. An older node would let every client do
/// everything.
pub const USERS_SINCE: u16 = 4;

/// The first version that has the [commands of a load](super::load), and staged collections.
pub const LOADS_SINCE: u16 = 9;

/// The first version that reads transactions of more than
/// [`MAX_SHORT_CALLS`](super::program::MAX_SHORT_CALLS) commands.
pub const LONG_TRANSACTIONS_SINCE: u16 = 5;

/// The first version that reads entries with [`Rules::Corrected`](super::program::Rules).
pub(crate) const CORRECTED_SINCE: u16 = 6;

/// The first version that reads [effects](super::effect).
pub const EFFECTS_SINCE: u16 = 7;

/// The first version that has other types than strings, blocking commands and pub/sub.
pub const TYPES_SINCE: u16 = 7;

/// The first version that can be a shard.
pub const SHARDS_SINCE: u16 = 7;

/// The first version that reads an entry which sets the time of the log back.
pub const SET_BACK_SINCE: u16 = 7;

/// The first version whose leader gives followers read points with its clock.
pub const FOLLOWER_READS_SINCE: u16 = 7;

/// The first version in which the incarnations in a list of members are true. Earlier nodes do not
/// always record a new directory, and announce no stand-in. While one of them is a member, only the
/// rules for terms and withheld votes protect the cluster.
pub const DIRECTORIES_SINCE: u16 = 7;

/// The first version that reads [`Effect::Kept`](super::effect::Effect::Kept).
pub const KEPT_REPLIES_SINCE: u16 = 8;

/// The first version that knows recovered, fenced and lost shards.
pub const REPAIRS_SINCE: u16 = 8;

/// The first version that has commands of Redis 8, such as `HSETEX` and `XACKDEL`.
pub const REDIS_8_SINCE: u16 = 8;

/// The first version that has `DIGEST` and `XIDMPRECORD`.
pub const DIGESTS_SINCE: u16 = 9;

/// The first version that can follow a [source](crate::source).
pub const SOURCES_SINCE: u16 = 8;

/// The first version that keeps the [way back](crate::source::WayBack) out of its backups.
pub const WAY_BACK_SINCE: u16 = 9;

/// The first version that knows packs and idle shards in the archive.
pub const PACKS_SINCE: u16 = 9;

/// The first version that has `CHANGES` and `HOTKEYS`, and reads
/// [`Effect::Evictions`](super::effect::Effect::Evictions).
pub const CHANGES_SINCE: u16 = 10;

/// The first version that can be a member beside a witness.
pub const WITNESSES_SINCE: u16 = 10;

/// How the steps begin that need [`WAY_BACK_SINCE`].
pub(crate) const WAY_BACK_STEP: &[u8] = b"{\"WayBack\"";

/// The first version that reads users with the rules `db=` and `resetdbs`.
pub const DATABASE_RULES_SINCE: u16 = 11;

/// The first version that compares the shared keys of two shards by a checksum.
pub const SHARED_CHECKSUM_SINCE: u16 = 11;

/// The version of the application that all members understand.
pub fn lowest_version(members: &raft_core::core::Membership) -> u16 {
    members.application().max(FIRST_APPLICATION_VERSION)
}

impl Write {
    /// The first version of the application that understands this command.
    pub fn since(&self) -> u16 {
        match self {
            Write::Put { .. }
            | Write::Append { .. }
            | Write::Delete { .. }
            | Write::CompareAndSwap { .. }
            | Write::PutIf { .. }
            | Write::Increment { .. }
            | Write::PutMany { .. }
            | Write::Take { .. }
            | Write::OpenSession => FIRST_APPLICATION_VERSION,
            Write::Choose(_) => CHOICE_SINCE,
        }
    }
}

impl Read {
    /// The first version of the application that understands this question.
    pub fn since(&self) -> u16 {
        match self {
            Read::Get { .. }
            | Read::MultiGet { .. }
            | Read::Exists { .. }
            | Read::Length { .. }
            | Read::Count
            | Read::Scan { .. } => FIRST_APPLICATION_VERSION,
        }
    }
}

impl Request {
    /// The first version of the application that understands this request.
    pub fn since(&self) -> u16 {
        match self {
            Request::Write(command) => command.write.since(),
            Request::Read(read) => read.since(),
        }
    }
}
