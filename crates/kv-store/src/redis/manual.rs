//! `docs/reference/redis-commands.md` and the table of signatures, made from the rows of the
//! commands.

use std::fmt::Write as _;

use kv_protocol::table::Signature;

use super::{Spec, commands, rows};

/// What stands before the tables.
const INTRODUCTION: &str = "\
# Redis commands

<!-- Made from crates/kv-store/src/redis. Run: MOON_WRITE_DOCS=1 cargo test -p kv-store --lib manual -->

Every node takes every command. Replies and errors are those of Redis 7.4, in RESP2 and RESP3, except where the last column or the
list at the end says something else. `redis-cli` shows the arguments as hints. A command with subcommands also has `HELP`.
";

/// What holds for many commands.
const CLOSING: &str = "
## Differences that concern all commands

- A write is on the disks of a majority of the nodes before its reply. [Reads](../develop/reads.md) are linearizable at every node.
- An error says whether the command may have been executed: [errors and retries](../concepts/guarantees.md#what-errors-mean).
- Keys expire by the clock of the cluster: [expiry](../develop/expiry.md).
- [Differences from Redis](../develop/from-redis.md) covers collections, blocking commands, pub/sub, client-side caching and eviction.
- A string or an element has at most `max_value_bytes`, a key `max_key_bytes`, a request `max_command_bytes` (`conf/reference.conf`).
- During an [upgrade](../operate/upgrading.md#mixed-versions), a command that a member does not know is refused.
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

/// What stands before the signatures.
const TABLE_HEAD: &str = "\
//! Made from the rows of the commands. Run: MOON_WRITE_DOCS=1 cargo test -p kv-store --lib manual

use super::Signature;
use super::keys::{KeySearch::*, KeySpec, Narrowing::*, Positions::*};
use crate::command::events::Topic::*;

pub(super) static SIGNATURES: &[Signature] = &[
";

/// A line of the table. It has no IDs, so a new command changes no other line.
fn table_line(row: &Spec) -> String {
    let Signature { name, arity, flags, categories, since, key_specs, channels, inner, .. } = row.signature;
    let mut fields =
        format!("name: {name:?}, arity: {arity}, flags: {flags:#x}, categories: {categories:#x}");
    fields.extend((since != Signature::EMPTY.since).then(|| format!(", since: {since}")));
    fields.extend(row.can_write.then_some(", can_write: true"));
    fields.extend((!key_specs.is_empty()).then(|| format!(", key_specs: &{key_specs:?}")));
    fields.extend(channels.map(|_| format!(", channels: {channels:?}")));
    fields.extend(inner.map(|_| format!(", inner: {inner:?}")));
    format!("    Signature {{ {fields}, ..Signature::EMPTY }},\n")
}

#[track_caller]
fn assert_written(path: &str, text: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if std::env::var_os("MOON_WRITE_DOCS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap_or_default();
    assert!(written == text, "run: MOON_WRITE_DOCS=1 cargo test -p kv-store --lib manual");
}

#[test]
fn the_manual_is_that_of_the_rows() {
    assert_written("../../docs/reference/redis-commands.md", &manual());
}

#[test]
fn the_table_is_that_of_the_rows() {
    let lines: String = rows().iter().map(table_line).collect();
    assert_written("../kv-protocol/src/table/generated/mod.rs", &format!("{TABLE_HEAD}{lines}];\n"));
}
