//! The flags and ACL categories of commands, with the names that `COMMAND INFO` shows.

/// Gives each flag a bit, and lists the names of those that `COMMAND` shows.
macro_rules! flags {
    ($($(#[$doc:meta])* $name:ident $($shown:literal)?,)*) => {
        #[allow(non_camel_case_types, clippy::upper_case_acronyms, reason = "it only numbers the constants")]
        enum Bit { $($name),* }
        $($(#[$doc])* pub const $name: u32 = 1 << Bit::$name as u32;)*
        pub(super) const FLAG_NAMES: &[(u32, &str)] = &[$($(($name, $shown),)?)*];
    };
}

flags! {
    /// Set by `write` of the row.
    WRITE "write",
    /// Set by `read` of the row.
    READONLY "readonly",
    /// It may add data, and is then refused beyond `max_memory`.
    DENYOOM "denyoom",
    /// `MONITOR` does not show it.
    ADMIN "admin",
    PUBSUB "pubsub",
    /// Scripts cannot call it.
    NOSCRIPT "noscript",
    /// The command's client may wait.
    BLOCKING "blocking",
    LOADING "loading",
    STALE "stale",
    SKIP_MONITOR "skip_monitor",
    SKIP_SLOWLOG "skip_slowlog",
    FAST "fast",
    /// A client may send it before it has logged in, and whatever its rights are.
    NO_AUTH "no_auth",
    NO_MANDATORY_KEYS "no_mandatory_keys",
    NO_ASYNC_LOADING "no_async_loading",
    /// It is refused in a transaction.
    NO_MULTI "no_multi",
    /// Set by `counted_keys` of the row.
    MOVABLEKEYS "movablekeys",
    ALLOW_BUSY "allow_busy",
    /// It is executed at once in a transaction, and not queued.
    NOT_QUEUED,
    /// Set by `lua` of the row.
    LUA,
    /// The command's values count as hits and misses in `INFO`.
    LOOKUP,
    /// It does not count as a use of its keys, for eviction.
    NO_TOUCH,
    /// It reads the keys that a pattern names.
    PATTERNS,
    /// It may reach keys of another database than the selected one.
    OTHER_DATABASE,
    /// With shards, it is [split](super::Route::MultiShard) by slot.
    MULTI_SHARD,
    /// With shards, it is executed by [all of them](super::Route::All).
    ALL_SHARDS,
    /// With shards, it changes what [they share](super::Route::Shared).
    SHARED,
    /// It reports why a node is behind, so it does not wait for the newest users.
    DIAGNOSTIC,
    /// `COMMAND`, `HELP` and the manual leave it out.
    UNLISTED,
    /// Only clerks have it.
    INTERNAL,
    /// Set by `missing` of the row.
    MISSING,
    /// Set by the catalog: no part of the command needs the store.
    LOCAL,
}

/// Redis serves the command in any state, as this server does with all commands.
pub const ALWAYS: u32 = LOADING | STALE;

/// All ACL categories, in the order of `ACL CAT`.
#[rustfmt::skip]
pub const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
    "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// Returns the bit of an ACL category.
pub fn category(name: &str) -> Option<u32> {
    CATEGORIES.iter().position(|own| own.eq_ignore_ascii_case(name)).map(|index| 1 << index)
}
