//! `docs/redis-commands.md`, made from the command table.

use std::fmt::Write as _;

use super::table::{Spec, TABLE};

/// What stands before the tables.
const INTRODUCTION: &str = "\
# Commands of Redis clients

<!-- Made from crates/kvserver/src/resp. Run: MOON_WRITE_DOCS=1 cargo test -p kvserver --lib manual -->

Every node takes every command. Replies and errors are those of Redis 7.0, in RESP2 and RESP3, except where the last column or the
list at the end says something else. `redis-cli` shows the arguments as hints.
";

/// What holds for many commands.
const CLOSING: &str = "
## Differences that concern all commands

- A write is on the disks of a majority of the nodes before its reply. Reads are linearizable at every node.
- An error that begins with `CLUSTERDOWN`, `TRYAGAIN`, `LOADING` or `MOVED` says that the command was not executed: it may be repeated.
  `UNKNOWN` says that it may have been executed.
- Client libraries repeat a command by themselves when a connection breaks. `INCR` and `APPEND` can then take effect twice, as with Redis.
  `ONCE` prevents that: `ONCE request:5f3a 3600 INCR counter` adds one, and gives the same reply for an hour however often it is sent. Each
  request needs a key of its own. Scripts and transactions cannot stand behind `ONCE`.
- Values are strings. There are no lists, hashes, sets, sorted sets and streams, and no publish and subscribe.
- A value has at most `max_value_bytes`, a key `max_key_bytes`, a request `max_command_bytes` (`conf/reference.conf`).

## Keys that end

Keys expire by the clock of the cluster: the leader writes its time into the log, so all nodes agree. A key that has expired for one
client has expired for all, also after a failover and after the clock was set back. The leader compares its date with those of the other
voters when it is elected, every two seconds, and when its date jumps:

| dates | the clock of the cluster |
|---|---|
| A majority is within a second of the leader. | It is the date of the leader. |
| A minority is wrong, with or without the leader. | It follows the majority. |
| Two voters answer and disagree. | It runs on. A new leader takes the earlier date, unless the log is later than that. |
| A majority, or a single node, jumps forward. | It runs on for 3 s, and jumps if the dates stay there. Keys expire accordingly. |
| A majority, or a single node, jumps back. | It runs on for 1.5 s, and is then set back. |
| The log is ahead of the dates, for example from 0.2.0. | It is set back as soon as all members run 0.3.0. Until then it runs on. |

- As in Redis, a key keeps its expiry time when the clock jumps. If the clock goes back by a day, every TTL is a day longer, also that of a
  lock. `EXPIRE` sets it again.
- Nodes before 0.3.0 tell no date and check none. During an upgrade, only the upgraded voters are compared.
- `kv_clock_offset_seconds` is how far the clock of the cluster is ahead of the date of a node. From 2 s on, in either direction, the node
  logs a warning and `KvClockOffset` alerts.

## Scripts

- A script runs once, at the leader, and is atomic. Other writes wait for it, and so does a read of a key that has just expired. Other reads,
  `EVAL_RO`, `FCALL_RO` and `SCRIPT KILL` go on, so no client gets `BUSY`.
- There is no rollback, as in Redis: a script that raises an error keeps the changes that it made before. Do not retry it blindly.
- A script may run for `request_timeout_ms`, use 256 MiB of memory, and change twice `max_command_bytes`. One that is
  stopped, by its time, by a limit or by `SCRIPT KILL`, has changed nothing.
- The reply of a script, and the result of one of its functions such as `string.rep` or `cjson.encode`, has at most 64 MiB. A pattern
  has at most 200 parts that depend on each other; beyond it the error is `pattern too complex`.
- `cjson` takes 128 levels of nesting, and a reply has at most 24. Settings of `cjson` hold for one script, also those of `cjson.new()`.
- `server` is another name of `redis`, as in Valkey.
- `redis.call` takes the commands on keys, and `TIME`, `PING`, `ECHO` and `SELECT`.
- Scripts and functions are kept with the data: every node has them, also after a failover or a restart. A text of `EVAL` stays until at least
  500 others, or 4 MiB of others, have come since its last use. `SCRIPT LOAD` keeps it until `SCRIPT FLUSH`.
- Replies have the types of RESP2: a map is an array, and a number is an integer or a string.

## During an upgrade

A command that a member does not know is refused until that member is upgraded, and the error names it. While a member runs 0.1.0, this
includes transactions, scripts, and `EX` and its like.
";

/// How a command differs from that of Redis 7.0.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "acl",
        "Users are kept with the data on all nodes: see [Users](security.md#users). `SAVE` has nothing to do, and `LOAD` is refused. `LOG` does not list refusals inside scripts. `SETUSER` and `DELUSER` are refused in transactions.",
    ),
    (
        "auth",
        "The password of the user `default` is a key of the conf file until `ACL SETUSER` gives it another one.",
    ),
    ("bitop", "Refused if the longest source times the number of sources exceeds 2 GiB."),
    ("cas", "Not in Redis."),
    (
        "client",
        "`TRACKING` is refused. `TRACKINGINFO` gives -1 in RESP2, as the first release did. `READ-MODE` is not in Redis: see [Faster reads with leases](operating.md#faster-reads-with-leases).",
    ),
    (
        "cluster",
        "One shard holds all slots. The leader is its master. See [health](operating.md#health-of-the-members).",
    ),
    (
        "config",
        "Shows the few settings that tools ask for. `SET` changes `maxmemory`, `slowlog-log-slower-than` and `slowlog-max-len` on all nodes, and they are kept with the data; the others are in the conf file.",
    ),
    ("delex", "As in Redis 8.4."),
    ("delifeq", "As in Valkey 9."),
    ("eval", "See [scripts](#scripts)."),
    (
        "exec",
        "A transaction is discarded and changes nothing if it would pass `max_memory`, if its replies exceed 64 MiB, if it copies more than 2 GiB, or if it changes more than twice `max_command_bytes`.",
    ),
    ("function", "`DUMP` and `RESTORE` exchange functions with Redis. `STATS` shows no running script."),
    ("info", "Has the fields that tools use, and a section `raft`."),
    ("keys", "The reply has at most 64 MiB. A pattern that takes too long is refused."),
    ("lcs", "The lengths of both values may make up 16 million when multiplied."),
    (
        "monitor",
        "Shows a command when the node takes it, before its reply. The leader shows what scripts do.",
    ),
    ("object", "`IDLETIME` is 0, and `ENCODING` is that of a value that was set as a whole."),
    (
        "once",
        "Not in Redis. A reply of more than 1 MiB is not kept: a repetition gets an error that says so.",
    ),
    ("randomkey", "Prefers some keys to others."),
    ("save", "`SAVE` and `BGSAVE` write no file. `kvctl backup` does."),
    ("scan", "A cursor works at every node, and after a restart. Other numbers than cursors are refused."),
    ("script", "Scripts cannot be debugged."),
    ("set", "`IFEQ` as in Valkey 8.1, `IFNE` as in Redis 8.4."),
    ("wait", "Returns at once: an acknowledged write is on a majority. Members that are down do not count."),
    ("watch", "A key that does not exist may count as changed when other keys are removed."),
];

/// The text of the page.
pub(super) fn manual() -> String {
    let mut groups: Vec<&str> = Vec::new();
    for spec in TABLE {
        if !groups.contains(&spec.group) {
            groups.push(spec.group);
        }
    }
    let mut text = INTRODUCTION.to_owned();
    for group in groups {
        let title = group[..1].to_ascii_uppercase() + &group[1..];
        write!(text, "\n## {title}\n\n| command | does | differs from Redis |\n|---|---|---|\n")
            .expect(WRITES);
        let specs = TABLE.iter().filter(|spec| spec.group == group && !matches!(spec.name, "post" | "host:"));
        specs.for_each(|spec| row(&mut text, spec));
    }
    text + CLOSING
}

const WRITES: &str = "writing to a String does not fail";

fn row(text: &mut String, spec: &Spec) {
    let name = spec.name.to_ascii_uppercase();
    let usage = format!("{name} {}", spec.syntax).trim_end().replace('|', "\\|");
    let difference = DIFFERENCES.iter().find(|(name, _)| *name == spec.name).map_or("", |(_, text)| text);
    writeln!(text, "| `{usage}` | {} | {difference} |", spec.summary).expect(WRITES);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_is_that_of_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/redis-commands.md");
        if std::env::var_os("MOON_WRITE_DOCS").is_some() {
            std::fs::write(path, manual()).unwrap();
        }
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(written == manual(), "run: MOON_WRITE_DOCS=1 cargo test -p kvserver --lib manual");
    }

    #[test]
    fn differences_are_those_of_commands() {
        for (name, _) in DIFFERENCES {
            assert!(TABLE.iter().any(|spec| spec.name == *name), "{name}");
        }
    }
}
