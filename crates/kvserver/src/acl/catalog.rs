//! What the rules of users name: commands, their subcommands, and categories. And the keys of a
//! request.
//!
//! The command table decides. This file adds what `COMMAND` does not tell: subcommands, the
//! categories that do not follow from group and flags, and whether a command reads or changes its
//! keys.

use std::sync::OnceLock;

use rustc_hash::FxHashMap;

use crate::resp::syntax;
use crate::resp::table::{self, Spec, TABLE};

/// A command looks at the value of a key.
pub(super) const READ: u8 = 1;

/// A command changes a key.
pub(super) const WRITE: u8 = 2;

/// All categories, in the order of `ACL CAT`.
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// Commands whose categories do not follow from their group and flags.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("bitfield_ro", "read bitmap fast"),
    ("command", "slow connection"),
    ("dbsize", "keyspace read fast"),
    ("exec", "slow transaction"),
    ("flushall", "keyspace write slow dangerous"),
    ("flushdb", "keyspace write slow dangerous"),
    ("getdel", "write string fast"),
    ("info", "slow dangerous"),
    ("keys", "keyspace read slow dangerous"),
    ("lastsave", "admin fast dangerous"),
    ("psetex", "write string slow"),
    ("rename", "keyspace write slow"),
    ("role", "admin fast dangerous"),
    ("setbit", "write bitmap slow"),
    ("setex", "write string slow"),
    ("setrange", "write string slow"),
    ("unlink", "keyspace write fast"),
    ("wait", "slow connection"),
];

/// Subcommands, with the categories that they have beside `slow`.
const SUBCOMMANDS: &[(&str, &str, &str)] = &[
    ("acl", "", "cat genpass help whoami"),
    ("acl", "admin dangerous", "deluser dryrun getuser list load log save setuser users"),
    (
        "client",
        "connection",
        "caching getname getredir help id info no-touch read-mode reply setinfo setname tracking trackinginfo",
    ),
    ("client", "admin dangerous connection", "kill list no-evict pause unblock unpause"),
    ("cluster", "", "countkeysinslot getkeysinslot help info keyslot links myid nodes shards slots"),
    (
        "cluster",
        "admin dangerous",
        "addslots addslotsrange bumpepoch count-failure-reports delslots delslotsrange failover flushslots forget meet \
         replicas replicate reset saveconfig set-config-epoch setslot slaves",
    ),
    ("command", "connection", "count docs getkeys getkeysandflags help info list"),
    ("config", "", "help"),
    ("config", "admin dangerous", "get resetstat rewrite set"),
    ("function", "scripting", "dump help kill list stats"),
    ("function", "write scripting", "delete flush load restore"),
    ("latency", "", "help"),
    ("latency", "admin dangerous", "doctor graph histogram history latest reset"),
    ("memory", "", "doctor help malloc-stats purge stats"),
    ("memory", "read", "usage"),
    ("module", "", "help"),
    ("module", "admin dangerous", "list load loadex unload"),
    ("object", "keyspace", "help"),
    ("object", "keyspace read", "encoding freq idletime refcount"),
    ("script", "scripting", "debug exists flush help kill load"),
    ("slowlog", "", "help"),
    ("slowlog", "admin dangerous", "get len reset"),
];

/// What commands do with their first key and with the others, where it does not follow from their
/// flags.
const USES: &[(&[&str], u8, u8)] = &[
    (&["exists", "memory", "object", "strlen", "touch", "type", "watch"], 0, 0),
    (
        &[
            "append",
            "del",
            "delex",
            "expire",
            "expireat",
            "mset",
            "msetnx",
            "persist",
            "pexpire",
            "pexpireat",
            "psetex",
            "set",
            "setex",
            "setnx",
            "setrange",
            "unlink",
        ],
        WRITE,
        WRITE,
    ),
    (&["bitop"], WRITE, READ),
    (&["copy"], READ, WRITE),
    (&["rename", "renamenx"], READ | WRITE, WRITE),
];

/// Commands of Redis 7.0 that are not here. Rules may name them, so that the users of a Redis can
/// be taken over.
const ELSEWHERE: &str = "bgrewriteaof blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin debug dump \
    failover geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch \
    geosearchstore hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx \
    hstrlen hvals lindex linsert llen lmove lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim \
    migrate pfadd pfcount pfdebug pfmerge pfselftest psubscribe psync publish pubsub punsubscribe replconf \
    replicaof restore restore-asking rpop rpoplpush rpush rpushx sadd scard sdiff sdiffstore sinter \
    sintercard sinterstore sismember slaveof smembers smismember smove sort sort_ro spop spublish srandmember srem sscan \
    ssubscribe subscribe sunion sunionstore sunsubscribe swapdb sync unsubscribe xack xadd xautoclaim xclaim xdel xgroup \
    xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby zinter \
    zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore \
    zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore \
    zrevrank zscan zscore zunion zunionstore";

/// Those that have subcommands.
const CONTAINERS_ELSEWHERE: [&str; 3] = ["pubsub", "xgroup", "xinfo"];

/// The words of a command, wherever they are.
pub(crate) trait Words {
    fn count(&self) -> usize;
    fn word(&self, index: usize) -> &[u8];
}

impl Words for crate::resp::decode::Arguments<'_> {
    fn count(&self) -> usize {
        self.len()
    }

    fn word(&self, index: usize) -> &[u8] {
        self.get(index)
    }
}

impl Words for &[bytes::Bytes] {
    fn count(&self) -> usize {
        self.len()
    }

    fn word(&self, index: usize) -> &[u8] {
        &self[index]
    }
}

/// The words of a command that stands behind others.
pub(crate) struct Behind<'a>(pub(crate) &'a dyn Words, pub(crate) usize);

impl Words for Behind<'_> {
    fn count(&self) -> usize {
        self.0.count() - self.1
    }

    fn word(&self, index: usize) -> &[u8] {
        self.0.word(self.1 + index)
    }
}

/// One command, or one subcommand of it.
struct Row {
    /// `get` or `config|get`.
    name: String,
    /// One bit for each of [`CATEGORIES`].
    categories: u32,
}

/// The rows of all commands, in the order of the command table, and behind them those of the
/// subcommands.
struct Catalog {
    rows: Vec<Row>,
    /// The subcommands of a command, by the place of the command.
    subcommands: FxHashMap<usize, FxHashMap<&'static str, usize>>,
}

fn catalog() -> &'static Catalog {
    static CATALOG: OnceLock<Catalog> = OnceLock::new();
    CATALOG.get_or_init(|| {
        let is_container = |name| SUBCOMMANDS.iter().any(|(command, ..)| *command == name);
        let row = |spec: &Spec| {
            let text = match EXCEPTIONS.iter().find(|(name, _)| *name == spec.name) {
                Some((_, text)) => (*text).to_owned(),
                None if is_container(spec.name) => "slow".to_owned(),
                None => derived(spec),
            };
            Row { name: spec.name.to_owned(), categories: bits(&text) }
        };
        let mut rows: Vec<Row> = TABLE.iter().map(row).collect();
        let mut subcommands: FxHashMap<usize, FxHashMap<_, _>> = FxHashMap::default();
        for (command, categories, names) in SUBCOMMANDS {
            let (place, _) = table::find(command.as_bytes()).expect("the command is in the table");
            for name in names.split_ascii_whitespace() {
                subcommands.entry(place).or_default().insert(name, rows.len());
                rows.push(Row {
                    name: format!("{command}|{name}"),
                    categories: bits(categories) | bits("slow"),
                });
            }
        }
        assert!(rows.len() <= Rights::BITS, "{} commands and subcommands", rows.len());
        Catalog { rows, subcommands }
    })
}

/// The categories that follow from the group and the flags of a command, as in Redis.
fn derived(spec: &Spec) -> String {
    let group = match spec.group {
        "generic" => "keyspace",
        "cluster" => "connection",
        "transactions" => "transaction",
        "sorted-set" => "sortedset",
        group => group,
    };
    let mut text = group.to_owned();
    for (flag, category) in [("write", " write"), ("readonly", " read"), ("admin", " admin dangerous")] {
        if spec.flags.contains(&flag) && (flag != "readonly" || group != "scripting") {
            text.push_str(category);
        }
    }
    text + if spec.flags.contains(&"fast") { " fast" } else { " slow" }
}

/// The bits of the categories in a text; other words count for nothing.
fn bits(text: &str) -> u32 {
    text.split_ascii_whitespace().filter_map(category).fold(0, |bits, place| bits | 1 << place)
}

fn category(name: &str) -> Option<usize> {
    CATEGORIES.iter().position(|category| category.eq_ignore_ascii_case(name))
}

/// The names of the commands and subcommands of a category; `None` if there is no such category.
pub(crate) fn names(name: &str) -> Option<impl Iterator<Item = &'static str> + use<>> {
    let bit = 1 << category(name)?;
    let rows = catalog().rows.iter().filter(move |row| row.categories & bit != 0);
    Some(rows.map(|row| row.name.as_str()).filter(|name| !matches!(*name, "post" | "host:")))
}

/// The subcommands of a command that are here, as `config|get`. `HELP` is among those of each.
pub(crate) fn subcommands(spec: &Spec) -> Vec<&'static str> {
    let Some((place, _)) = table::find(spec.name.as_bytes()) else { return Vec::new() };
    let Some(known) = catalog().subcommands.get(&place) else { return Vec::new() };
    let here = syntax::choices(spec.syntax.trim_matches(['[', ']'])).into_iter().map(|choice| {
        let end = choice.find([' ', '[']).unwrap_or(choice.len());
        choice[..end].to_ascii_lowercase()
    });
    let mut names: Vec<&str> = here
        .chain(["help".to_owned()])
        .filter_map(|name| known.get(name.as_str()).map(|row| self::name(*row)))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The categories of a command or subcommand, by its name in lower case: `get` or `config|get`.
pub(crate) fn categories(name: &str) -> impl Iterator<Item = &'static str> + use<> {
    let row = catalog().rows.iter().find(|row| row.name == name);
    let bits = row.map_or(0, |row| row.categories);
    CATEGORIES.iter().enumerate().filter(move |(place, _)| bits & 1 << place != 0).map(|(_, name)| *name)
}

/// The row of a request to the command at `place`: that of its subcommand, if it has one that is
/// known.
pub(super) fn row(place: usize, words: &impl Words) -> usize {
    let Some(subcommands) = catalog().subcommands.get(&place) else { return place };
    let lower = match words.count() {
        0 | 1 => return place,
        _ => words.word(1).to_ascii_lowercase(),
    };
    let name = std::str::from_utf8(&lower).ok();
    name.and_then(|name| subcommands.get(name)).copied().unwrap_or(place)
}

/// Whether a request is in the category `dangerous`.
pub(crate) fn is_dangerous(words: &impl Words) -> bool {
    is_in(words, "dangerous")
}

fn is_in(words: &impl Words, category: &str) -> bool {
    let Some((place, _)) = table::find(words.word(0)) else { return false };
    catalog().rows[row(place, words)].categories & bits(category) != 0
}

/// Whether a request names a subcommand that is not there.
pub(crate) fn has_unknown_subcommand(words: &impl Words) -> bool {
    table::find(words.word(0)).is_some_and(|(place, _)| {
        words.count() > 1 && catalog().subcommands.contains_key(&place) && row(place, words) == place
    })
}

/// Whether a request is in the category `admin`.
pub(crate) fn is_administrative(words: &impl Words) -> bool {
    is_in(words, "admin")
}

/// The name that errors show for a row.
pub(super) fn name(row: usize) -> &'static str {
    &catalog().rows[row].name
}

/// What the name in a rule stands for.
pub(super) enum Named {
    /// A command with its subcommands, or one subcommand.
    Rows(Vec<usize>),
    /// A command of which only requests with this first argument are meant.
    First(usize, String),
    /// A command of Redis that is not here. `has_first` says that only requests with a certain
    /// first argument are meant.
    Elsewhere { has_first: bool },
}

/// Finds what a rule names: `get`, `config|get` or `select|0`, in lower case.
///
/// # Errors
/// Redis' text for a name that stands for nothing.
pub(super) fn find(name: &str) -> Result<Named, &'static str> {
    const UNKNOWN: &str = "Unknown command or category name in ACL";
    let (command, part) = name.split_once('|').map_or((name, None), |(command, part)| (command, Some(part)));
    let Some((place, _)) = table::find(command.as_bytes()) else {
        let is_known = ELSEWHERE.split_ascii_whitespace().any(|other| other == command);
        let has_first = part.is_some() && !CONTAINERS_ELSEWHERE.contains(&command);
        return if is_known { Ok(Named::Elsewhere { has_first }) } else { Err(UNKNOWN) };
    };
    let subcommands = catalog().subcommands.get(&place);
    match (part, subcommands) {
        (None, None) => Ok(Named::Rows(vec![place])),
        (None, Some(all)) => Ok(Named::Rows([place].into_iter().chain(all.values().copied()).collect())),
        (Some(part), None) => Ok(Named::First(place, part.to_owned())),
        (Some(part), Some(all)) => match all.get(part) {
            Some(row) => Ok(Named::Rows(vec![*row])),
            None if part.split_once('|').is_some_and(|(part, _)| all.contains_key(part)) => {
                Err("Allowing first-arg of a subcommand is not supported")
            }
            None => Err(UNKNOWN),
        },
    }
}

/// A set of rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Rights([u64; 8]);

impl Rights {
    const BITS: usize = 512;

    pub(super) fn has(&self, row: usize) -> bool {
        self.0[row / 64] & 1 << (row % 64) != 0
    }

    pub(super) fn set(&mut self, row: usize, is_in: bool) {
        let bit = 1 << (row % 64);
        if is_in { self.0[row / 64] |= bit } else { self.0[row / 64] &= !bit }
    }

    pub(super) fn set_all(&mut self, is_in: bool) {
        self.0 = [if is_in { u64::MAX } else { 0 }; 8];
    }

    /// The commands and subcommands of a category; `None` if there is no such category.
    pub(super) fn of_category(name: &str) -> Option<Rights> {
        let bit = 1 << category(name)?;
        let mut rights = Rights::default();
        let rows = catalog().rows.iter().enumerate().filter(|(_, row)| row.categories & bit != 0);
        rows.for_each(|(row, _)| rights.set(row, true));
        Some(rights)
    }

    /// Adds or removes all that `others` has.
    pub(super) fn set_those_of(&mut self, others: &Rights, is_in: bool) {
        for (own, other) in self.0.iter_mut().zip(others.0) {
            if is_in { *own |= other } else { *own &= !other }
        }
    }
}

/// Whether a client may send a command before it has logged in, and whatever its rights are.
pub(crate) fn is_for_strangers(name: &str) -> bool {
    matches!(name, "auth" | "hello" | "quit" | "reset" | "post" | "host:")
}

/// Gives the place of each key of a request to `visit`, with what the command does with the key,
/// until that is false. A request whose keys cannot be told has none: it fails.
pub(super) fn visit_keys(spec: &Spec, words: &impl Words, mut visit: impl FnMut(usize, u8) -> bool) {
    let (first_use, other_use) = uses(spec, words);
    let count = words.count();
    let (first, last, step) = match spec.name {
        "eval" | "evalsha" | "eval_ro" | "evalsha_ro" | "fcall" | "fcall_ro" => {
            if count < 3 {
                return;
            }
            let keys = crate::redis::parse_integer(words.word(2));
            match keys.and_then(|keys| usize::try_from(keys).ok()) {
                Some(keys) if keys > 0 && keys <= count - 3 => (3, keys + 2, 1),
                _ => return,
            }
        }
        _ => {
            let (first, last, step) = spec.keys;
            let place =
                |place: i32| place.try_into().unwrap_or(count.saturating_sub(place.unsigned_abs() as usize));
            (place(first), place(last), place(step))
        }
    };
    if first == 0 {
        return;
    }
    for place in (first..=last.min(count - 1)).step_by(step.max(1)) {
        if !visit(place, if place == first { first_use } else { other_use }) {
            return;
        }
    }
}

/// The keys of a request as `COMMAND GETKEYSANDFLAGS` tells them, with Redis' words for their use.
pub(crate) fn described_keys(spec: &Spec, words: &impl Words) -> Vec<(usize, Vec<&'static str>)> {
    let mut keys = Vec::new();
    visit_keys(spec, words, |place, used| {
        let effect = match (spec.name, keys.is_empty()) {
            ("set" | "setex" | "psetex" | "mset", _) if used == WRITE => "OW update",
            ("bitop" | "rename", is_first) if is_first == (spec.name == "bitop") => "OW update",
            ("copy", false) => "OW update",
            ("setnx" | "msetnx", _) | ("renamenx", false) => "OW insert",
            ("del" | "unlink", _) => "RM delete",
            ("delex", _) if used == WRITE => "RM delete",
            ("delex" | "delifeq" | "getdel" | "rename" | "renamenx", _) => "RW access delete",
            ("append", _) => "RW insert",
            _ if used == 0 => "RO",
            _ if used == READ => "RO access",
            _ if used == WRITE => "RW update",
            _ => "RW access update",
        };
        keys.push((place, effect.split(' ').collect()));
        true
    });
    keys
}

/// What a request does with its first key and with the others.
fn uses(spec: &Spec, words: &impl Words) -> (u8, u8) {
    let has = |first: usize, options: &[&str]| {
        (first..words.count()).any(|place| {
            options.iter().any(|option| words.word(place).eq_ignore_ascii_case(option.as_bytes()))
        })
    };
    match spec.name {
        // The reply tells something about the value.
        "set" if has(3, &["get", "ifeq", "ifne"]) => return (READ | WRITE, 0),
        "delex" if words.count() > 2 => return (READ | WRITE, 0),
        "bitfield" if (2..words.count()).step_by(3).all(|place| reads(words, place)) => return (READ, 0),
        _ => {}
    }
    match USES.iter().find(|(names, ..)| names.contains(&spec.name)) {
        Some((_, first, others)) => (*first, *others),
        None if spec.flags.contains(&"readonly") => (READ, READ),
        None => (READ | WRITE, READ | WRITE),
    }
}

/// Whether `GET` of `BITFIELD` is at a place, with its arguments.
fn reads(words: &impl Words, place: usize) -> bool {
    words.word(place).eq_ignore_ascii_case(b"get") && place + 2 < words.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_catalog_are_those_of_commands() {
        for name in ELSEWHERE.split_ascii_whitespace() {
            assert!(table::find(name.as_bytes()).is_none(), "{name} is here now: take it off the list");
        }
        let named = EXCEPTIONS.iter().map(|(name, _)| name).chain(USES.iter().flat_map(|(names, ..)| *names));
        for name in named {
            assert!(table::find(name.as_bytes()).is_some(), "{name}");
        }
    }

    #[test]
    fn keys_are_described_in_the_words_of_redis() {
        let described = |line: &str| {
            let words: Vec<bytes::Bytes> =
                line.split(' ').map(|word| bytes::Bytes::copy_from_slice(word.as_bytes())).collect();
            let keys = described_keys(table::find(&words[0]).unwrap().1, &&words[..]);
            keys.iter().map(|(place, flags)| format!("{place} {}", flags.join(" "))).collect::<Vec<_>>()
        };
        // What redis-server 7.0.15 says.
        for (line, expected) in [
            ("GET k", &["1 RO access"][..]),
            ("SET k v", &["1 OW update"]),
            ("SET k v GET", &["1 RW access update"]),
            ("MSET a 1 b 2", &["1 OW update", "3 OW update"]),
            ("MSETNX a 1", &["1 OW insert"]),
            ("DEL a b", &["1 RM delete", "2 RM delete"]),
            ("GETDEL a", &["1 RW access delete"]),
            ("APPEND a v", &["1 RW insert"]),
            ("INCR a", &["1 RW access update"]),
            ("EXPIRE a 1", &["1 RW update"]),
            ("EXISTS a", &["1 RO"]),
            ("RENAME a b", &["1 RW access delete", "2 OW update"]),
            ("RENAMENX a b", &["1 RW access delete", "2 OW insert"]),
            ("MOVE a 1", &["1 RW access update"]),
            ("COPY a b", &["1 RO access", "2 OW update"]),
            ("BITOP NOT a b", &["2 OW update", "3 RO access"]),
            ("EVAL code 1 a", &["3 RW access update"]),
            ("EVAL_RO code 1 a", &["3 RO access"]),
            ("PING", &[]),
        ] {
            assert_eq!(described(line), expected, "{line}");
        }
    }

    #[test]
    fn keys_are_found_with_their_use() {
        let keys = |line: &str| {
            let words: Vec<bytes::Bytes> =
                line.split(' ').map(|word| bytes::Bytes::copy_from_slice(word.as_bytes())).collect();
            let (_, spec) = table::find(&words[0]).unwrap();
            let mut found = Vec::new();
            visit_keys(spec, &&words[..], |place, used| {
                found.push((String::from_utf8(words[place].to_vec()).unwrap(), used));
                true
            });
            found.iter().map(|(key, used)| format!("{key}{used}")).collect::<Vec<_>>().join(" ")
        };
        for (line, expected) in [
            ("GET a", "a1"),
            ("SET a v", "a2"),
            ("SET a v NX GET", "a3"),
            ("SET a get", "a2"),
            ("MSET a 1 b 2", "a2 b2"),
            ("MGET a b c", "a1 b1 c1"),
            ("BITOP AND a b c", "a2 b1 c1"),
            ("RENAME a b", "a3 b2"),
            ("COPY a b DB 1", "a1 b2"),
            ("STRLEN a", "a0"),
            ("OBJECT ENCODING a", "a0"),
            ("OBJECT HELP", ""),
            ("MEMORY USAGE a SAMPLES 1", "a0"),
            ("EVAL code 2 a b c", "a3 b3"),
            ("EVAL_RO code 1 a b", "a1"),
            ("EVAL code 3 a b", ""),
            ("EVAL code -1 a b", ""),
            ("EVAL code 0", ""),
            ("BITFIELD a GET u8 0", "a1"),
            ("BITFIELD a GET u8 0 SET u8 0 1", "a3"),
            ("KEYS *", ""),
            ("PING", ""),
            ("FLUSHALL", ""),
        ] {
            assert_eq!(keys(line), expected, "{line}");
        }
    }
}
