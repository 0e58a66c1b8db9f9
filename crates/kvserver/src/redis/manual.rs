//! `docs/redis-commands.md`, made from the rows of the commands.

use std::fmt::Write as _;

use super::{Spec, commands};

/// What stands before the tables.
const INTRODUCTION: &str = "\
# Commands of Redis clients

<!-- Made from crates/kvserver/src/redis. Run: MOON_WRITE_DOCS=1 cargo test -p kvserver --lib manual -->

Every node takes every command. Replies and errors are those of Redis 7.4, in RESP2 and RESP3, except where the last column or the
list at the end says something else. `redis-cli` shows the arguments as hints. A command with subcommands also has `HELP`.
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
- [Coming from Redis](from-redis.md) has the differences of collections, blocking commands, messages, caches and eviction.
- A string or an element has at most `max_value_bytes`, a key `max_key_bytes`, a request `max_command_bytes` (`conf/reference.conf`).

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

## During an upgrade

A command that a member does not know is refused until that member is upgraded, and the error names it. While a member runs 0.1.0, this
includes transactions, scripts, and `EX` and its like.
";

/// The text of the page.
fn manual() -> String {
    let mut groups: Vec<&str> = Vec::new();
    for spec in commands() {
        if !groups.contains(&spec.group) {
            groups.push(spec.group);
        }
    }
    let mut text = INTRODUCTION.to_owned();
    for group in groups {
        let title = group[..1].to_ascii_uppercase() + &group[1..];
        write!(text, "\n## {title}\n\n| command | does | differs from Redis |\n|---|---|---|\n")
            .expect(WRITES);
        let specs = commands().filter(|spec| spec.group == group);
        let specs = specs.flat_map(|spec| [spec].into_iter().chain(spec.subcommands()));
        specs
            .filter(|spec| spec.is_listed() && !spec.name.ends_with("|help"))
            .for_each(|spec| row(&mut text, spec));
    }
    text + CLOSING
}

const WRITES: &str = "writing to a String does not fail";

fn row(text: &mut String, spec: &Spec) {
    let usage = spec.usage().replace('|', "\\|");
    writeln!(text, "| `{usage}` | {} | {} |", spec.summary, spec.difference).expect(WRITES);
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
}
