//! `Dialect`: what the log may contain beside members of older releases.
//!
//! The code that writes entries asks these questions and compares no versions. When all members run
//! this release, each answer is yes. `executor/old_members.rs` writes entries of older dialects.

use kv_protocol::command::Program;
use kv_protocol::command::since::{
    CHANGES_SINCE, EFFECTS_SINCE, KEPT_REPLIES_SINCE, RESERVED_SINCE, SET_BACK_SINCE, TYPES_SINCE,
};

/// The version of the application that all members understand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dialect(pub(crate) u16);

impl Dialect {
    /// Whether entries carry the time.
    pub(super) fn has_time(self) -> bool {
        self.0 >= Program::SINCE
    }

    /// Whether an entry may set the time of the log back.
    pub(super) fn can_set_time_back(self) -> bool {
        self.0 >= SET_BACK_SINCE
    }

    /// Whether entries have effects and receipts. Otherwise each member executes their commands.
    pub(crate) fn has_effects(self) -> bool {
        self.0 >= EFFECTS_SINCE
    }

    /// Whether entries have keyspace events.
    pub(super) fn has_events(self) -> bool {
        self.0 >= TYPES_SINCE
    }

    /// Whether the leader may evict keys.
    pub(super) fn can_evict(self) -> bool {
        self.0 >= TYPES_SINCE
    }

    /// Whether an entry may say that its removals are evictions.
    pub(super) fn marks_evictions(self) -> bool {
        self.0 >= CHANGES_SINCE
    }

    /// Whether the state has scripts and functions.
    pub(super) fn keeps_scripts(self) -> bool {
        self.0 >= RESERVED_SINCE
    }

    /// Whether the state has the replies to blocked clients.
    pub(super) fn keeps_replies(self) -> bool {
        self.0 >= KEPT_REPLIES_SINCE
    }
}
