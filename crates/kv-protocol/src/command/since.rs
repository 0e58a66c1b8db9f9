//! Which version of the application understands which request.
//!
//! All members apply the same log, so a leader may write a new kind of command only when each of
//! them understands it. The members report their [`APPLICATION_VERSION`], and the lowest one
//! decides (`group/versions.rs`). A node below [`OLDEST_VERSION`] is refused (`peers/release.rs`).
//!
//! # A new kind of request
//!
//! Raise [`APPLICATION_VERSION`] by one, once for all kinds that are added between two releases.
//! Give the new kind a constant with that number here. A Redis command names the constant in its
//! row. Other code asks `Versions::all_understand`. As long as a member runs the previous release,
//! the nodes then refuse such requests with an error that names the member.
//!
//! # After a release
//!
//! Raise [`OLDEST_VERSION`] to the version of that release, and delete the constants up to it.

/// The version of this program.
pub const APPLICATION_VERSION: u16 = 12;

/// The version of the previous release. Every node that takes part understands it.
pub const OLDEST_VERSION: u16 = 10;

/// The name of the previous release.
const OLDEST_RELEASE: &str = "0.6.0";

/// The Redis whose commands and replies the server follows. Clients look for features by it.
pub const COMPATIBLE_REDIS: &str = "8.8.0";

/// The first version that reads users with the rules `db=` and `resetdbs`.
pub const DATABASE_RULES_SINCE: u16 = 11;

/// The first version that compares the shared keys of two shards by a checksum.
pub const SHARED_CHECKSUM_SINCE: u16 = 11;

/// The first version that reads detailed entries, and serves `CHANGES` from the log.
pub const DETAILS_SINCE: u16 = 11;

/// The first version that executes `INCREX`.
pub const INCREX_SINCE: u16 = 12;

/// The first version whose nodes keep the source of an element that a blocking command has taken.
pub const POP_SOURCE_SINCE: u16 = 12;

/// The first version that removes the marks of `CLIENT PAUSE` when the pause is ended.
pub const PAUSE_MARKS_SINCE: u16 = 12;

/// The first version that reads the checkpoints of a blocked `XREAD`.
pub const CHECKPOINTS_SINCE: u16 = 12;

/// The version of the application that all members understand. A stored list may record a version
/// below [`OLDEST_VERSION`], or none. Such a member takes part only after its upgrade.
pub fn lowest_version(members: &raft_core::core::Membership) -> u16 {
    members.application().max(OLDEST_VERSION)
}

/// Says that `node` is refused for its release, and what to do.
pub fn release_refusal(node: &str) -> String {
    format!(
        "{node} runs a release before {OLDEST_RELEASE}, and is refused. Restart it with the newer release: it keeps its data. \
         An upgrade without a pause goes through {OLDEST_RELEASE}"
    )
}
