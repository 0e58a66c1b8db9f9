//! `Hidden`: the counts of the [reserved keys](super::reserved), which `INFO` and the status
//! subtract from those of their database.

use super::reserved::{self, EVALUATED, REPLY, SCRIPT, STAGED};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hidden {
    /// How many of [`Summary::keys`](super::Summary::keys) clients do not see.
    pub keys: u64,
    /// The scripts that `EVALSHA` finds.
    pub scripts: u64,
    /// The replies that are kept for blocked clients.
    pub kept_replies: u64,
    /// The collections that a load has staged.
    pub staged_keys: u64,
}

impl Hidden {
    /// Counts a reserved key that comes, with `sign` 1, or that goes, with -1.
    #[cold]
    pub(crate) fn count(&mut self, key: &[u8], sign: i64) {
        let is_of = |kind| reserved::name(kind, key).is_some_and(|name| !name.is_empty());
        for (count, is_counted) in [
            (&mut self.keys, true),
            (&mut self.scripts, is_of(SCRIPT) || is_of(EVALUATED)),
            (&mut self.kept_replies, is_of(REPLY)),
            (&mut self.staged_keys, is_of(STAGED)),
        ] {
            *count = count.checked_add_signed(sign * i64::from(is_counted)).expect("it goes after it came");
        }
    }
}
