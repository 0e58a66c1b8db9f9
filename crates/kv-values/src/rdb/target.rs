//! `Target`: the server that is to load a file. No one form of a file suits all of them.

use std::fmt;
use std::str::FromStr;

/// A release of Redis or of Valkey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    pub(super) is_valkey: bool,
    version: (u8, u8),
}

impl Target {
    /// It has all types but fields with a TTL, and all later servers load its files.
    pub const REDIS_7: Target = Target { is_valkey: false, version: (7, 0) };

    /// The last release with a single append-only file.
    pub const REDIS_6: Target = Target { is_valkey: false, version: (6, 2) };

    /// A release whose files have all types, the TTLs of fields and the functions.
    pub const REDIS_8: Target = Target { is_valkey: false, version: (8, 8) };

    /// Returns the oldest release of the same server, from this one on, that has functions and TTLs
    /// of hash fields.
    pub fn with_all_features(self) -> Target {
        let oldest = if self.is_valkey { (9, 0) } else { (7, 4) };
        Target { version: self.version.max(oldest), ..self }
    }

    /// Whether it is at least one of these releases of Redis and of Valkey.
    fn is_since(self, redis: (u8, u8), valkey: (u8, u8)) -> bool {
        self.version >= if self.is_valkey { valkey } else { redis }
    }

    /// Whether it has functions, and the counters of streams.
    pub(super) fn has_functions(self) -> bool {
        self.is_since((7, 0), (0, 0))
    }

    /// Whether its append-only files are in a directory, with a manifest.
    pub fn has_manifest(self) -> bool {
        self.is_since((7, 0), (0, 0))
    }

    pub(super) fn has_field_expiry(self) -> bool {
        self.is_since((7, 4), (9, 0))
    }

    /// See `DISPUTED_BYTES` in [`compact`](super::compact).
    pub(super) fn pads_listpacks(self) -> bool {
        !self.is_since((8, 8), (9, 1))
    }

    /// Redis 5 and later, and Valkey, read the first one, with any newer encoding that they know.
    /// Valkey reads its own encodings only under its own header.
    pub(super) fn header(self) -> &'static [u8] {
        if self.is_valkey && self.has_field_expiry() { b"VALKEY080" } else { b"REDIS0009" }
    }
}

/// The release whose commands the store has.
impl Default for Target {
    fn default() -> Target {
        Target { is_valkey: false, version: (7, 4) }
    }
}

/// Reads `redis-7.4`, `Valkey 9.0.1` and their like. A name alone is the newest release.
impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        let read = || {
            let text = text.to_ascii_lowercase();
            let is_valkey = text.starts_with("valkey");
            let (name, oldest, newest) = if is_valkey { ("valkey", 7, (9, 1)) } else { ("redis", 5, (8, 8)) };
            let version = match text.strip_prefix(name)?.trim_start_matches(['-', ' ', ':', '_']) {
                "" => newest,
                digits => {
                    let mut numbers = digits.split('.').map(str::parse);
                    (numbers.next()?.ok()?, numbers.next().unwrap_or(Ok(0)).ok()?)
                }
            };
            (version.0 >= oldest).then_some(Target { is_valkey, version })
        };
        read().ok_or_else(|| format!("{text:?} is not a server such as redis-7.0, redis-8.8 or valkey-9.1"))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.{}", if self.is_valkey { "valkey" } else { "redis" }, self.version.0, self.version.1)
    }
}
