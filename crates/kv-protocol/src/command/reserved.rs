//! Keys of the last database in which the server keeps its own data. Clients do not see them, and
//! no command that removes all keys removes them.
//!
//! ```text
//!   kind        name       value
//!   users                  all users, see `acl`
//!   library     name       code
//!   function    name       digest of the code, rights, name of the library; the name is in lower case
//!   script      digest     the text of SCRIPT LOAD
//!   evaluated   digest     generation, and the text of EVAL; without a name, the counts of all
//!   setting     name       the number of CONFIG SET, or a mark
//!   shard       own, map   see `slots`
//!   source                 the Redis server that the store follows, see `source`
//!   wayback                the Redis server that the store has taken over from, see `source`
//!   reply       request ID what a blocked client has taken, until its node has it
//!   staged      number     a collection that `kvctl` has loaded in part, see `load`
//! ```
//!
//! These data are keys so that snapshots and the log need no format for them.

use bytes::Bytes;
use smallvec::SmallVec;

use super::call::DATABASES;

/// All such keys begin with this.
pub const RESERVED: &[u8] = b"\xffmoon\xff";

/// The database of the reserved keys.
pub const RESERVED_DATABASE: u8 = DATABASES - 1;

/// The key that holds the users.
pub const USERS: &[u8] = b"\xffmoon\xffusers";

/// The keys that hold the [`Ownership`](crate::slots::Ownership) and the
/// [`Map`](crate::slots::Map).
pub const OWNERSHIP: &[u8] = b"\xffmoon\xffshard\xffown";
pub const MAP: &[u8] = b"\xffmoon\xffshard\xffmap";

/// The key that holds the [`Source`](crate::source::Source).
pub const SOURCE: &[u8] = b"\xffmoon\xffsource";

/// The key that holds the [`WayBack`](crate::source::WayBack).
pub const WAY_BACK: &[u8] = b"\xffmoon\xffwayback";

const SHARD: &str = "shard";
pub const LIBRARY: &str = "library";
pub const FUNCTION: &str = "function";
pub const SCRIPT: &str = "script";
pub const EVALUATED: &str = "evaluated";
pub const SETTING: &str = "setting";
pub const REPLY: &str = "reply";
pub const STAGED: &str = "staged";

/// The marks with the times until and since which the cluster has readers of `CHANGES`, in
/// milliseconds since 1970. The readers move the first one ahead.
pub const READERS_SETTING: &str = "changes-readers";
pub const READERS_SINCE_SETTING: &str = "changes-since";

/// The mark that is 1 while the cluster has Sentinel clients.
pub const SENTINEL_SETTING: &str = "sentinel";

/// The marks with the end and the length of the last `CLIENT PAUSE`, in milliseconds.
pub const PAUSE_END_SETTING: &str = "pause-end";
pub const PAUSE_LENGTH_SETTING: &str = "pause-length";

/// The mark that is 1 if that pause holds reads, too.
pub const PAUSE_ALL_SETTING: &str = "pause-all";

/// The marks: what a cluster notes about its own clients. They are stored as settings, but no user
/// sets them, and they are not [data](is_data).
const MARKS: [&str; 6] = [
    READERS_SETTING,
    READERS_SINCE_SETTING,
    SENTINEL_SETTING,
    PAUSE_END_SETTING,
    PAUSE_LENGTH_SETTING,
    PAUSE_ALL_SETTING,
];

/// The key of a kind and a name.
pub fn key(kind: &str, name: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&lookup_key(kind, name))
}

/// A key that needs no allocation if its name is short.
pub type LookupKey = SmallVec<u8, 64>;

/// The key of a kind and a name, for a caller that does not keep it.
#[inline]
pub fn lookup_key(kind: &str, name: &[u8]) -> LookupKey {
    let parts = [RESERVED, kind.as_bytes(), b"\xff", name];
    let mut key: LookupKey = smallvec::from_elem(0, parts.iter().map(|part| part.len()).sum());
    let mut rest = &mut key[..];
    for part in parts {
        rest.split_off_mut(..part.len()).expect("the key has room for all parts").copy_from_slice(part);
    }
    key
}

/// The key that holds the reply to a blocked client.
pub fn reply_key(request_id: u64) -> LookupKey {
    lookup_key(REPLY, &request_id.to_be_bytes())
}

/// Whether a key holds the reply to a blocked client.
#[inline]
pub fn is_reply(database: u8, key: &[u8]) -> bool {
    database == RESERVED_DATABASE && name(REPLY, key).is_some()
}

/// The bytes of a key and its value that count as data. The value of a reply does not: a blocking
/// read must evict no key, and the replies of a node that has died must cause no `OOM`.
#[inline]
pub fn counted_bytes(database: u8, key: &[u8], value_bytes: usize) -> u64 {
    (key.len() + if is_reply(database, key) { 0 } else { value_bytes }) as u64
}

/// The name in `key`, if it is of this kind.
#[inline]
pub fn name<'a>(kind: &str, key: &'a [u8]) -> Option<&'a [u8]> {
    key.strip_prefix(RESERVED)?.strip_prefix(kind.as_bytes())?.strip_prefix(b"\xff")
}

/// Whether a key is one of these.
#[inline]
pub fn is_hidden(database: u8, key: &[u8]) -> bool {
    database == RESERVED_DATABASE && key.starts_with(RESERVED)
}

/// Whether a key is data, which a backup has. The others belong to this cluster and its
/// connections. A backup of an earlier release may have some of them, so a reader asks, too.
pub fn is_data(database: u8, key: &[u8]) -> bool {
    !is_hidden(database, key)
        || (![SOURCE, WAY_BACK].contains(&key)
            && [EVALUATED, SHARD, REPLY, STAGED].iter().all(|kind| name(kind, key).is_none())
            && MARKS.iter().all(|mark| name(SETTING, key) != Some(mark.as_bytes())))
}

/// Whether a key of the last database is one that all shards copy from shard 0.
pub fn is_shared(key: &[u8]) -> bool {
    key.starts_with(RESERVED)
        && ![OWNERSHIP, SOURCE, WAY_BACK].contains(&key)
        && [EVALUATED, REPLY, STAGED].iter().all(|kind| name(kind, key).is_none())
}
