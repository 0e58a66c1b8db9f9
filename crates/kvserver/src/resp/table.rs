//! The command table: one row per command drives dispatch, arity, flags and what `COMMAND` tells.

use std::sync::OnceLock;

use rustc_hash::FxHashMap;

use super::data::{self, Scan};
use super::decode::Arguments;
use super::local::{self, Context};
use super::reply::Shape;
use crate::command::{Read, Write};

/// One command.
pub(crate) struct Spec {
    /// Lower case.
    pub(crate) name: &'static str,
    /// Words of a request, the name included; negative: at least so many.
    pub(crate) arity: i32,
    /// As `COMMAND` tells them.
    pub(crate) flags: &'static [&'static str],
    /// First key, last key (negative: from the end), step.
    pub(crate) keys: (i32, i32, i32),
    /// Group in the documentation.
    pub(crate) group: &'static str,
    /// Its arguments, in the notation of [`syntax`](super::syntax).
    pub(crate) syntax: &'static str,
    /// What it does, in one line.
    pub(crate) summary: &'static str,
    pub(super) run: Run,
}

/// What answers a command.
#[derive(Clone, Copy)]
pub(super) enum Run {
    /// The connection itself, at once.
    Local(fn(&mut Context<'_>, Arguments<'_>)),
    /// The store, after a read barrier.
    Read(fn(Arguments<'_>) -> Planned<Read>),
    /// The keys in the order of their positions, after everything before it in the batch.
    Scan(fn(Arguments<'_>) -> Result<Scan, String>),
    /// The log.
    Write(fn(Arguments<'_>) -> Planned<Write>),
    /// The state machine, see `redis`. It has the commands of the three kinds above, too:
    /// a transaction and databases other than 0 need them in this form.
    Program,
    /// `WATCH`.
    Watch,
    /// `EXEC`.
    Exec,
}

/// A request for the node and the shape of its reply, or the error line instead.
pub(super) type Planned<T> = Result<(T, Shape), String>;

impl Spec {
    /// Whether a request of `words` words fits.
    pub(crate) fn fits(&self, words: usize) -> bool {
        fits(self.arity, words)
    }

    /// Whether the command belongs to a category of `ACL CAT`: its group or one of its flags.
    pub(crate) fn is_in(&self, category: &str) -> bool {
        self.group == category || self.flags.contains(&category)
    }
}

/// Whether a request of `words` words has as many as `arity` says.
pub(crate) fn fits(arity: i32, words: usize) -> bool {
    let words = i32::try_from(words).unwrap_or(i32::MAX);
    if arity >= 0 { words == arity } else { words >= -arity }
}

/// The row of a command and its place in [`TABLE`], whatever the case of its letters.
pub(crate) fn find(name: &[u8]) -> Option<(usize, &'static Spec)> {
    static INDEX: OnceLock<FxHashMap<&'static [u8], usize>> = OnceLock::new();
    let index = INDEX.get_or_init(|| {
        TABLE.iter().enumerate().map(|(place, spec)| (spec.name.as_bytes(), place)).collect()
    });
    let mut lower = [0; 16];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    index.get(&*lower).map(|&place| (place, &TABLE[place]))
}

const READ: &[&str] = &["readonly", "fast"];
const SLOW_READ: &[&str] = &["readonly"];
const WRITE: &[&str] = &["write", "denyoom", "fast"];
const BIG_WRITE: &[&str] = &["write", "denyoom"];
const REMOVE: &[&str] = &["write"];
const CONNECTION: &[&str] = &["loading", "stale", "fast"];
const ADMIN: &[&str] = &["loading", "stale"];

const MONITOR: &[&str] = &["admin", "noscript", "loading", "stale"];
const SAVE: &[&str] = &["admin", "noscript", "no_async_loading", "no_multi"];
const BACKGROUND_SAVE: &[&str] = &["admin", "noscript", "no_async_loading"];
const SHUTDOWN: &[&str] = &["admin", "noscript", "loading", "stale", "no_multi", "allow_busy"];
const SCRIPT: &[&str] = &["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
const READING_SCRIPT: &[&str] =
    &["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
const SCRIPTS: &[&str] = &["noscript"];

const NO_KEY: (i32, i32, i32) = (0, 0, 0);
const ONE_KEY: (i32, i32, i32) = (1, 1, 1);
const ALL_KEYS: (i32, i32, i32) = (1, -1, 1);
const PAIRS: (i32, i32, i32) = (1, -1, 2);
const TWO_KEYS: (i32, i32, i32) = (1, 2, 1);
const SOURCES: (i32, i32, i32) = (2, -1, 1);
const SECOND: (i32, i32, i32) = (2, 2, 1);

macro_rules! table {
    ($($name:literal $arity:literal $flags:ident $keys:ident $group:literal $run:expr, $syntax:literal, $summary:literal;)*) => {
        &[$(Spec {
            name: $name, arity: $arity, flags: $flags, keys: $keys, group: $group, syntax: $syntax,
            summary: $summary, run: $run,
        }),*]
    };
}

use Run::{Local as L, Program as P, Read as R, Scan as S, Write as W};

/// All commands.
pub(crate) static TABLE: &[Spec] = table! {
    // name     arity flags     keys     group         implementation
    "get"        2  READ       ONE_KEY  "string"      R(data::get),        "key", "Returns the value of a key.";
    "set"       -3  BIG_WRITE  ONE_KEY  "string"      W(data::set),        "key value [NX|XX|IFEQ expected|IFNE other] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]", "Sets the value of a key, on conditions if wanted.";
    "setnx"      3  WRITE      ONE_KEY  "string"      W(data::setnx),      "key value", "Sets the value of a key that does not exist.";
    "getset"     3  WRITE      ONE_KEY  "string"      W(data::getset),     "key value", "Sets the value of a key and returns the one before.";
    "getdel"     2  REMOVE     ONE_KEY  "string"      W(data::getdel),     "key", "Removes a key and returns its value.";
    "append"     3  WRITE      ONE_KEY  "string"      W(data::append),     "key value", "Adds to the end of a key's value.";
    "strlen"     2  READ       ONE_KEY  "string"      R(data::strlen),     "key", "Returns the length of a key's value.";
    "getrange"   4  SLOW_READ  ONE_KEY  "string"      R(data::getrange),   "key start end", "Returns a part of a key's value.";
    "substr"     4  SLOW_READ  ONE_KEY  "string"      R(data::getrange),   "key start end", "Returns a part of a key's value.";
    "lcs"       -3  SLOW_READ  TWO_KEYS "string"      P,                   "key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]", "Finds the longest string that both values contain in this order, not necessarily in one piece.";
    "mget"      -2  READ       ALL_KEYS "string"      R(data::mget),       "key...", "Returns the values of several keys, all of one moment.";
    "mset"      -3  BIG_WRITE  PAIRS    "string"      W(data::mset),       "(key value)...", "Sets several keys at once.";
    "msetnx"    -3  BIG_WRITE  PAIRS    "string"      W(data::msetnx),     "(key value)...", "Sets several keys at once if none of them exists.";
    "incr"       2  WRITE      ONE_KEY  "string"      W(data::incr),       "key", "Adds one to the integer in a key.";
    "decr"       2  WRITE      ONE_KEY  "string"      W(data::decr),       "key", "Subtracts one from the integer in a key.";
    "incrby"     3  WRITE      ONE_KEY  "string"      W(data::incrby),     "key increment", "Adds to the integer in a key.";
    "decrby"     3  WRITE      ONE_KEY  "string"      W(data::decrby),     "key decrement", "Subtracts from the integer in a key.";
    "cas"        4  BIG_WRITE  ONE_KEY  "string"      W(data::cas),        "key expected value", "Sets the value of a key if it is the expected one: key expected value.";
    "setex"       4 WRITE ONE_KEY "string" P, "key seconds value", "Sets the value of a key that ends.";
    "psetex"      4 WRITE ONE_KEY "string" P, "key milliseconds value", "Sets the value of a key that ends.";
    "getex"       -2 WRITE ONE_KEY "string" P, "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]", "Returns the value of a key and sets when it ends.";
    "setrange"    4 WRITE ONE_KEY "string" P, "key offset value", "Replaces a part of a key's value.";
    "incrbyfloat" 3 WRITE ONE_KEY "string" P, "key increment", "Adds to the number in a key.";
    "delifeq"     3 REMOVE ONE_KEY "string" P, "key expected", "Removes a key if it has the expected value.";
    "delex"       -2 REMOVE ONE_KEY "string" P, "key [IFEQ expected|IFNE other]", "Removes a key, on a condition if wanted.";
    "setbit"      4 WRITE ONE_KEY "bitmap" P, "key offset value", "Sets a bit and returns the one before.";
    "getbit"      3 READ ONE_KEY "bitmap" P, "key offset", "Returns a bit.";
    "bitcount"    -2 SLOW_READ ONE_KEY "bitmap" P, "key [start end [BYTE|BIT]]", "Counts the bits that are set.";
    "bitpos"      -3 SLOW_READ ONE_KEY "bitmap" P, "key bit [start [end [BYTE|BIT]]]", "Returns the place of the first bit that is set, or is not.";
    "bitop"       -4 BIG_WRITE SOURCES "bitmap" P, "(AND|OR|XOR|NOT) destkey key...", "Combines strings bit by bit.";
    "bitfield"    -2 BIG_WRITE ONE_KEY "bitmap" P, "key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|INCRBY encoding offset increment]...", "Reads and changes integers of any width in a string.";
    "bitfield_ro" -2 SLOW_READ ONE_KEY "bitmap" P, "key [GET encoding offset]...", "Reads integers of any width in a string.";
    "del"       -2  REMOVE     ALL_KEYS "generic"     W(data::del),        "key...", "Removes keys and counts those that were there.";
    "unlink"    -2  REMOVE     ALL_KEYS "generic"     W(data::del),        "key...", "Removes keys and counts those that were there.";
    "exists"    -2  READ       ALL_KEYS "generic"     R(data::exists),     "key...", "Counts the keys that exist.";
    "touch"     -2  READ       ALL_KEYS "generic"     R(data::exists),     "key...", "Counts the keys that exist.";
    "type"       2  READ       ONE_KEY  "generic"     R(data::kind),       "key", "Returns the type of a key's value: string or none.";
    "ttl"        2  READ       ONE_KEY  "generic"     R(data::ttl),        "key", "Returns how long a key lasts, in seconds: -1 for ever, -2 if there is none.";
    "pttl"       2  READ       ONE_KEY  "generic"     R(data::ttl),        "key", "Returns how long a key lasts, in milliseconds: -1 for ever, -2 if there is none.";
    "expire"      -3 WRITE ONE_KEY "generic" P, "key seconds [NX|XX|GT|LT]", "Sets how long a key lasts.";
    "pexpire"     -3 WRITE ONE_KEY "generic" P, "key milliseconds [NX|XX|GT|LT]", "Sets how long a key lasts.";
    "expireat"    -3 WRITE ONE_KEY "generic" P, "key unix-time-seconds [NX|XX|GT|LT]", "Sets when a key ends.";
    "pexpireat"   -3 WRITE ONE_KEY "generic" P, "key unix-time-milliseconds [NX|XX|GT|LT]", "Sets when a key ends.";
    "expiretime"  2 READ ONE_KEY "generic" P, "key", "Returns when a key ends, in seconds since 1970.";
    "pexpiretime" 2 READ ONE_KEY "generic" P, "key", "Returns when a key ends, in milliseconds since 1970.";
    "persist"     2 WRITE ONE_KEY "generic" P, "key", "Lets a key last for ever.";
    "rename"      3 WRITE TWO_KEYS "generic" P, "key newkey", "Gives a key another name.";
    "renamenx"    3 WRITE TWO_KEYS "generic" P, "key newkey", "Gives a key another name that is free.";
    "copy"        -3 BIG_WRITE TWO_KEYS "generic" P, "source destination [DB destination-db] [REPLACE]", "Copies a key.";
    "move"        3 WRITE ONE_KEY "generic" P, "key db", "Moves a key to another database.";
    "randomkey"   1 SLOW_READ NO_KEY "generic" P, "", "Returns any key.";
    "object"      -2 SLOW_READ SECOND "generic" P, "ENCODING key|FREQ key|IDLETIME key|REFCOUNT key|HELP", "Tells what Redis would say about the way a value is stored.";
    "keys"       2  SLOW_READ  NO_KEY   "generic"     R(data::keys),       "pattern", "Returns the keys that match a pattern.";
    "scan"      -2  SLOW_READ  NO_KEY   "generic"     S(data::scan),       "cursor [MATCH pattern] [COUNT count] [TYPE type]", "Walks over the keys page by page.";
    "dbsize"     1  READ       NO_KEY   "server"      R(data::dbsize),     "", "Counts the keys.";
    "flushdb"     -1 REMOVE NO_KEY "server" P, "[ASYNC|SYNC]", "Removes all keys of the database.";
    "flushall"    -1 REMOVE NO_KEY "server" P, "[ASYNC|SYNC]", "Removes all keys of all databases.";
    "ping"      -1  CONNECTION NO_KEY   "connection"  L(local::ping),      "[message]", "Answers, with the argument if there is one.";
    "echo"       2  CONNECTION NO_KEY   "connection"  L(local::echo),      "message", "Returns its argument.";
    "hello"     -1  CONNECTION NO_KEY   "connection"  L(local::hello),     "[protover [AUTH username password] [SETNAME clientname]]", "Chooses the protocol's version and introduces the server.";
    "auth"      -2  CONNECTION NO_KEY   "connection"  L(local::auth),      "[username] password", "Logs in as a user.";
    "quit"      -1  CONNECTION NO_KEY   "connection"  L(local::quit),      "", "Ends the connection after the reply.";
    "reset"      1  CONNECTION NO_KEY   "connection"  L(local::reset),     "", "Makes the connection as good as new.";
    "select"     2  CONNECTION NO_KEY   "connection"  L(local::select),    "index", "Chooses a database, 0 to 15.";
    "client"    -2  CONNECTION NO_KEY   "connection"  L(local::client),    "ID|INFO|GETNAME|SETNAME name|SETINFO (LIB-NAME name|LIB-VER version)|LIST [TYPE type|ID id...]|KILL (address|filter value...)|UNBLOCK id [TIMEOUT|ERROR]|NO-EVICT (ON|OFF)|NO-TOUCH (ON|OFF)|READ-MODE (DEFAULT|QUORUM|LEASE)|REPLY (ON|OFF|SKIP)|TRACKINGINFO|GETREDIR|UNPAUSE", "Names, shows and lists connections.";
    "command"   -1  ADMIN      NO_KEY   "server"      L(local::command),   "[COUNT|LIST [FILTERBY (MODULE name|ACLCAT category|PATTERN pattern)]|INFO [name...]|DOCS [name...]|GETKEYS command [arg...]|GETKEYSANDFLAGS command [arg...]]", "Tells which commands there are.";
    "config"    -2  ADMIN      NO_KEY   "server"      L(local::config),    "GET pattern...|SET name value [name value...]|RESETSTAT|REWRITE", "Shows settings, and changes some.";
    "memory"    -2  SLOW_READ SECOND    "server"      P,                   "DOCTOR|PURGE|USAGE key [SAMPLES count]|HELP", "Tells about how much memory a key takes.";
    "acl"       -2  ADMIN      NO_KEY   "server"      L(local::acl),       "CAT [category]|DELUSER username...|DRYRUN username command [arg...]|GENPASS [bits]|GETUSER username|LIST|LOAD|LOG [count|RESET]|SAVE|SETUSER username [rule...]|USERS|WHOAMI", "Shows and changes the users and their rights.";
    "module"    -2  ADMIN      NO_KEY   "server"      L(local::module),    "LIST", "Lists modules: there are none.";
    "slowlog"   -2  ADMIN      NO_KEY   "server"      L(local::slowlog),   "GET [count]|LEN|RESET", "Shows commands that took longer than 10 ms.";
    "monitor"    1  MONITOR    NO_KEY   "server"      L(local::monitor),   "", "Shows the commands of all Redis clients of this node, until RESET or QUIT.";
    "latency"   -2  ADMIN      NO_KEY   "server"      L(local::latency),   "DOCTOR|GRAPH event|HISTOGRAM [command...]|HISTORY event|LATEST|RESET [event...]", "Answers as if nothing was sampled.";
    "save"       1  SAVE       NO_KEY   "server"      L(local::accept),    "", "Accepted: every acknowledged write is on disk.";
    "bgsave"    -1  BACKGROUND_SAVE NO_KEY "server"   L(local::bgsave),    "[SCHEDULE]", "Accepted: every acknowledged write is on disk.";
    "lastsave"   1  CONNECTION NO_KEY   "server"      L(local::lastsave),  "", "Returns this node's clock: every acknowledged write is on disk.";
    "shutdown"  -1  SHUTDOWN   NO_KEY   "server"      L(local::shutdown),  "[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]", "Refused: the service manager or a signal stops a node.";
    "role"       1  ADMIN      NO_KEY   "server"      L(local::role),      "", "Returns whether this node takes writes, and the other members that are up.";
    "info"      -1  ADMIN      NO_KEY   "server"      L(local::info),      "[section...]", "Tells how the server and its cluster are.";
    "time"       1  CONNECTION NO_KEY   "server"      L(local::time),      "", "Returns this node's clock.";
    "wait"       3  CONNECTION NO_KEY   "generic"     L(local::wait),      "replicas timeout", "Returns how many other nodes hold every acknowledged write at least.";
    "cluster"   -2  ADMIN      NO_KEY   "cluster"     L(local::cluster),   "INFO|MYID|NODES|SLOTS|SHARDS|KEYSLOT key", "Tells what the cluster looks like.";
    "readonly"   1  CONNECTION NO_KEY   "cluster"     L(local::accept),    "", "Accepted: every node answers reads, and all reads are linearizable.";
    "readwrite"  1  CONNECTION NO_KEY   "cluster"     L(local::accept),    "", "Accepted: every node takes writes.";
    "asking"     1  CONNECTION NO_KEY   "cluster"     L(local::accept),    "", "Accepted: no key is ever elsewhere.";
    "multi"      1  CONNECTION NO_KEY   "transactions" L(local::multi),    "", "Begins a transaction.";
    "exec"       1  CONNECTION NO_KEY   "transactions" Run::Exec,          "", "Executes the commands since MULTI as one.";
    "discard"    1  CONNECTION NO_KEY   "transactions" L(local::discard),  "", "Forgets the commands since MULTI.";
    "watch"     -2  CONNECTION ALL_KEYS "transactions" Run::Watch,         "key...", "Makes the next EXEC fail if one of these keys changes before.";
    "unwatch"    1  CONNECTION NO_KEY   "transactions" L(local::unwatch),  "", "Forgets the watched keys.";
    "once"       -4 BIG_WRITE  ONE_KEY  "transactions" P,                  "key seconds command [arg...]", "Executes a command if the key does not exist, and keeps the reply in the key. Otherwise returns that reply.";
    "eval"       -3 SCRIPT     NO_KEY "scripting" P, "script numkeys [key...] [arg...]", "Runs a script in Lua.";
    "evalsha"    -3 SCRIPT     NO_KEY "scripting" P, "sha1 numkeys [key...] [arg...]", "Runs a script that the server knows.";
    "eval_ro"    -3 READING_SCRIPT NO_KEY "scripting" P, "script numkeys [key...] [arg...]", "Runs a script that changes nothing.";
    "evalsha_ro" -3 READING_SCRIPT NO_KEY "scripting" P, "sha1 numkeys [key...] [arg...]", "Runs a script that the server knows and that changes nothing.";
    "script"     -2 SCRIPTS    NO_KEY "scripting" P, "LOAD script|EXISTS sha1...|FLUSH [ASYNC|SYNC]|KILL|DEBUG NO|HELP", "Keeps scripts for EVALSHA, and stops them.";
    "fcall"      -3 SCRIPT     NO_KEY "scripting" P, "function numkeys [key...] [arg...]", "Runs a function of a library.";
    "fcall_ro"   -3 READING_SCRIPT NO_KEY "scripting" P, "function numkeys [key...] [arg...]", "Runs a function that changes nothing.";
    "function"   -2 SCRIPTS    NO_KEY "scripting" P, "LOAD [REPLACE] code|DELETE name|LIST [LIBRARYNAME pattern] [WITHCODE]|FLUSH [ASYNC|SYNC]|DUMP|RESTORE payload [FLUSH|APPEND|REPLACE]|STATS|KILL|HELP", "Keeps libraries of functions with the data.";
    "post"      -1  CONNECTION NO_KEY   "connection"  L(local::not_http),  "", "Ends the connection: a browser was led here.";
    "host:"     -1  CONNECTION NO_KEY   "connection"  L(local::not_http),  "", "Ends the connection: a browser was led here.";
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_case() {
        for (place, spec) in TABLE.iter().enumerate() {
            let shouted = spec.name.to_ascii_uppercase();
            let (found, row) = find(shouted.as_bytes()).unwrap();
            assert_eq!((found, row.name), (place, spec.name), "a name stands twice in the table");
        }
        assert!(find(b"nosuch").is_none());
        assert!(find(b"").is_none());
        assert!(find(&[b'a'; 1000]).is_none());
    }

    #[test]
    fn the_state_machine_has_every_command_on_keys() {
        for spec in TABLE {
            let is_on_keys = !matches!(spec.run, Run::Local(_) | Run::Exec);
            let arity = crate::redis::arity(spec.name);
            assert_eq!(arity, is_on_keys.then_some(spec.arity), "{}", spec.name);
        }
    }

    #[test]
    fn arity_counts_the_name() {
        let (_, get) = find(b"get").unwrap();
        assert!(get.fits(2) && !get.fits(1) && !get.fits(3));
        let (_, set) = find(b"set").unwrap();
        assert!(set.fits(3) && set.fits(9) && !set.fits(2));
    }
}
