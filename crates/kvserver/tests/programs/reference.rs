//! The generated parts of the reference pages are those of the code.
//!
//! A part lies between a line `<!-- begin ARGUMENT -->` and a line `<!-- end -->`. The text around
//! it is edited in the page.

use std::collections::{BTreeMap, BTreeSet};

use kv_config::settings::{KEYS, Key};
use kv_store::redis::spec::MISSING;

use super::*;

const REWRITE: &str = "MOON_WRITE_DOCS=1 cargo test -p kvserver --test programs reference";

fn path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(page)
}

/// Checks that each part of a page is what `part` returns for its argument.
#[track_caller]
fn assert_current(page: &str, part: impl Fn(&str) -> String) {
    let written = std::fs::read_to_string(path(page)).unwrap();
    let mut pieces = written.split("<!-- begin ");
    let mut current = pieces.next().unwrap().to_owned();
    for piece in pieces {
        let (argument, rest) = piece.split_once(" -->").unwrap();
        let (_, after) = rest.split_once("<!-- end -->").unwrap();
        current += &format!("<!-- begin {argument} -->\n\n{}\n\n<!-- end -->{after}", part(argument).trim());
    }
    assert!(current.contains("<!-- end -->"), "docs/reference/{page} has no generated part");
    if std::env::var_os("MOON_WRITE_DOCS").is_some() {
        return std::fs::write(path(page), current).unwrap();
    }
    let new = Vec::from_iter(current.lines().filter(|line| !written.contains(line)));
    assert!(written == current, "docs/reference/{page} is stale. Run: {REWRITE}\nNew lines: {new:#?}");
}

/// Sets the words of a help text that name keys, flags or metrics as code.
fn markdown(text: &str) -> String {
    let word = |word: &str| {
        let name = word.trim_end_matches(['.', ',', ';', ':']);
        let is_name = name.contains(['_', '=']) || name.starts_with("--") || name.starts_with("nodeN");
        if is_name && !name.contains(['`', '(']) {
            word.replacen(name, &format!("`{name}`"), 1)
        } else {
            word.to_owned()
        }
    };
    Vec::from_iter(text.split(' ').map(word)).join(" ")
}

#[test]
fn the_configuration_page_has_each_key() {
    let section = |key: &Key| {
        let default =
            if key.default.is_empty() { "not set".to_owned() } else { format!("`{}`", key.default) };
        let value = markdown(key.unit);
        // "With none" names a value of a key whose unit is "full or none".
        let choices = key.unit.split([' ', ',']).filter(|word| word.len() > 2 && key.unit.contains(" or "));
        let why = choices.fold(markdown(key.why), |why, word| {
            why.replace(&format!("ith {word} "), &format!("ith `{word}` "))
        });
        format!("### `{}`\n\n{why}\n\nValue: {value}. Default: {default}.\n\n", key.name)
    };
    assert_current("configuration.md", |_| KEYS.iter().map(section).collect());
}

/// Splits a help text into its lines, and keeps the lines of an option together.
fn items(help: &str) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for line in help.lines() {
        match items.last_mut().filter(|_| line.starts_with("        ")) {
            Some(item) => item.extend(["\n", line]),
            None => items.push(line.to_owned()),
        }
    }
    items
}

/// Returns a section for a command, and for each command that its help lists. It leaves out the
/// options among the `common` items.
fn help_sections(program: &str, words: &[&str], common: &[String]) -> String {
    let output =
        Command::new(program).args(&words[1..]).arg("--help").env_remove("COLUMNS").output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    let help = Vec::from_iter(text(&output).lines().map(|line| line.trim_end().to_owned())).join("\n");
    let all = items(&help);
    let is_common = |item: &&String| {
        let is_equal = |other: &String| other.split_whitespace().eq(item.split_whitespace());
        item.starts_with("`kvctl --help` lists")
            || item.trim_start().starts_with('-') && common.iter().any(is_equal)
    };
    let own = Vec::from_iter(all.iter().filter(|item| !is_common(item)).map(String::as_str)).join("\n");
    let own = Vec::from_iter(own.split("\n\n").map(|it| it.trim_matches('\n')).filter(|it| !it.is_empty()))
        .join("\n\n");
    let own = own.trim_end_matches("Options:").trim_end();
    let level = "#".repeat(words.len() + 1);
    let mut sections = format!("{level} {}\n\n```text\n{own}\n```\n\n", words.join(" "));
    // Commands are listed between the usage and the options.
    let lists = help.split_once("Usage: ").unwrap().1.split("\nOptions:").next().unwrap();
    for line in lists.lines().filter_map(|line| line.strip_prefix("  ")) {
        let name = line.split(' ').next().unwrap();
        if name.starts_with(char::is_lowercase) && !["help", "ctl"].contains(&name) {
            sections += &help_sections(
                program,
                &[words, &[name]].concat(),
                if common.is_empty() { &all } else { common },
            );
        }
    }
    sections
}

#[test]
fn the_command_line_page_has_each_help_text() {
    assert_current("cli.md", |name| match name {
        "kvserver" => help_sections(server_path(), &[name], &[]),
        _ => help_sections(kvctl_path(), &[name], &[]),
    });
}

/// Returns the row of each metric in the text that nodes export.
fn metric_rows(exported: &str) -> BTreeMap<&str, String> {
    let comments = |kind| exported.lines().filter_map(move |line| line.strip_prefix(kind)?.split_once(' '));
    let types: BTreeMap<&str, &str> = comments("# TYPE ").collect();
    let row = |name: &str, help: &str| {
        let sample = if types[name] == "histogram" { format!("{name}_count{{") } else { format!("{name}{{") };
        let samples = exported.lines().filter_map(|line| line.strip_prefix(&sample));
        let labels: BTreeSet<String> = samples
            .flat_map(|labels| labels.split("\","))
            .map(|label| format!("`{}`", label.split('=').next().unwrap()))
            .collect();
        let help = markdown(&(help[..1].to_uppercase() + help[1..].trim_end_matches('.')));
        format!("| `{name}` | {} | {} | {help}. |\n", types[name], Vec::from_iter(labels).join(", "))
    };
    comments("# HELP ").map(|(name, help)| (name, row(name, help))).collect()
}

/// The argument of a table has prefixes of names. The longest prefix decides where a metric stands.
#[test]
fn the_metrics_page_has_each_metric() {
    let exported = monitoring::metrics();
    let rows = metric_rows(&exported);
    let page = std::fs::read_to_string(path("metrics.md")).unwrap();
    let arguments = page.lines().filter_map(|line| line.strip_prefix("<!-- begin ")?.strip_suffix(" -->"));
    let prefixes: Vec<&str> = arguments.flat_map(|argument| argument.split(' ')).collect();
    let prefix_of = |name: &str| {
        let longest = prefixes.iter().filter(|it| name.starts_with(**it)).max_by_key(|it| it.len());
        *longest.unwrap_or_else(|| panic!("add a prefix of {name} to a table of docs/reference/metrics.md"))
    };
    assert_current("metrics.md", |argument| {
        let mut table = "| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
        for prefix in argument.split(' ') {
            table.extend(rows.iter().filter(|(name, _)| prefix_of(name) == prefix).map(|(_, row)| &**row));
        }
        table
    });
}

/// For the commands that Moon lacks: the part of the page, the names, and what to use instead.
/// A name that ends with `*` is a prefix. The first match applies.
const ALTERNATIVES: [(&str, &str, &str); 14] = [
    (
        "7.4",
        "replicaof slaveof",
        "The nodes elect their leader. See [how to add a node](../operate/members.md), or [how to copy from a running Redis](../start/migrating.md).",
    ),
    (
        "7.4",
        "failover cluster|failover",
        "Use `SENTINEL FAILOVER` or [`kvctl transfer`](cli.md#kvctl-transfer).",
    ),
    (
        "7.4",
        "migrate restore-asking",
        "Use `DUMP` and `RESTORE` for single keys, and [`kvctl export`](cli.md#kvctl-export) for all keys.",
    ),
    (
        "7.4",
        "cluster|meet cluster|forget cluster|replicate cluster|reset",
        "[`kvctl member`](cli.md#kvctl-member) changes the nodes of a shard, and [`kvctl shard`](cli.md#kvctl-shard) changes the shards.",
    ),
    (
        "7.4",
        "cluster|addslots* cluster|delslots* cluster|flushslots cluster|setslot",
        "Moon assigns and [moves the slots](../operate/shards.md) itself.",
    ),
    (
        "7.4",
        "cluster|bumpepoch cluster|set-config-epoch cluster|saveconfig",
        "The slot map is replicated with Raft and is always on disk.",
    ),
    (
        "7.4",
        "cluster|links cluster|count-failure-reports",
        "Moon has no cluster bus. [`kvctl status`](cli.md#kvctl-status) shows which nodes are up.",
    ),
    (
        "7.4",
        "debug pfdebug pfselftest memory|malloc-stats",
        "These commands inspect the internals of Redis. `INFO` and `MEMORY STATS` describe a node.",
    ),
    ("later", "ar*", "Moon has no array type."),
    ("later", "v*", "Moon has no vector sets."),
    (
        "later",
        "commandlog cluster|slot-stats",
        "Use `SLOWLOG`, and the [metrics](metrics.md#shards) for the busiest slot.",
    ),
    ("later", "cluster|* trimslots", "Moon assigns and [moves the slots](../operate/shards.md) itself."),
    ("later", "clusterscan", "Use `SCAN`."),
    ("later", "client|capa client|import-source script|show", "These commands are not implemented."),
];

#[test]
fn the_page_of_unsupported_commands_has_each_missing_command() {
    let mut names = ALTERNATIVES.map(|_| Vec::new());
    let is_own = |row: &&kv_store::redis::Spec| !row.name.contains('|') || !row.command().has(MISSING);
    for row in kv_store::redis::rows().iter().filter(|row| row.has(MISSING)).filter(is_own) {
        let matches = |it: &str| it.strip_suffix('*').map_or(it == row.name, |it| row.name.starts_with(it));
        let index = ALTERNATIVES.iter().position(|(_, names, _)| names.split(' ').any(matches));
        let index = index.unwrap_or_else(|| panic!("add {} to ALTERNATIVES", row.name));
        names[index].push(format!("`{}`", row.name.replace('|', " ").to_uppercase()));
    }
    assert_current("unsupported-commands.md", |argument| {
        let mut table = "| commands | reason or alternative |\n|---|---|\n".to_owned();
        for ((part, _, alternative), names) in ALTERNATIVES.iter().zip(&names) {
            if *part == argument && !names.is_empty() {
                table += &format!("| {} | {alternative} |\n", names.join(", "));
            }
        }
        table
    });
}

/// Returns the quantities in a text, in bytes or milliseconds if they have such a unit.
fn quantities(text: &str) -> Vec<u64> {
    let text = text.replace([',', '*'], "");
    let mut found = Vec::new();
    let mut rest = &text[..];
    while let Some(start) = rest.find(|it: char| it.is_ascii_digit()) {
        let digits = rest[start..].split(|it: char| !it.is_ascii_digit() && it != '.').next().unwrap();
        rest = rest[start + digits.len()..].trim_start();
        let units = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("s", 1000)];
        let word = rest.split(|it: char| !it.is_alphabetic()).next().unwrap();
        let unit = units.iter().find(|(name, _)| *name == word).map_or(1, |(_, unit)| *unit);
        found.push((digits.trim_end_matches('.').parse::<f64>().unwrap() * f64::from(unit)) as u64);
    }
    found
}

/// The table is written by hand, because it also has fixed limits.
#[test]
fn the_table_of_limits_has_the_default_of_each_setting() {
    let factors =
        [("", 1.0), ("twice ", 2.0), ("four times ", 4.0), ("half of ", 0.5), ("nine tenths of ", 0.9)];
    let page = std::fs::read_to_string(path("limits.md")).unwrap();
    let mut named = BTreeSet::new();
    for row in page.lines().filter(|line| line.starts_with("| ")) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let [factor, name, ..] = Vec::from_iter(cells[3].split('`'))[..] else { continue };
        let key = KEYS.iter().find(|key| key.name == name).unwrap_or_else(|| panic!("no key: {row}"));
        named.insert(name);
        // Zero stands for no limit, or for one that follows from other settings.
        let [default @ (1..)] = quantities(key.default)[..] else { continue };
        let (_, factor) = factors.iter().find(|(words, _)| *words == factor).expect(row);
        let expected = (default as f64 * factor).round() as u64;
        assert_eq!(quantities(cells[2]).first(), Some(&expected), "{row}");
    }
    let limits = KEYS.iter().map(|key| key.name).filter(|name| name.starts_with("max_"));
    assert_eq!(Vec::from_iter(limits.filter(|name| !named.contains(name))), [""; 0], "keys without a row");
}
