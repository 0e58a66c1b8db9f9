//! The rows of all commands, compared with `COMMAND INFO` of Redis.

use std::collections::BTreeMap;

use moon_testkit::resp::{Client, Reply};
use moon_tests::cluster::{Cluster, Options};

use crate::redis::Redis;

/// Commands that Redis 8.8 does not have.
const OWN: &str = "cas changes client|read-mode delifeq once \
    sentinel sentinel|ckquorum sentinel|failover sentinel|get-master-addr-by-name sentinel|help sentinel|master \
    sentinel|masters sentinel|myid sentinel|replicas sentinel|sentinels sentinel|slaves";

/// The fields of `COMMAND INFO` that are compared, with their places.
const FIELDS: [(usize, &str); 8] = [
    (1, "arity"),
    (2, "flags"),
    (3, "first key"),
    (4, "last key"),
    (5, "step"),
    (6, "categories"),
    (7, "tips"),
    (8, "keys"),
];

/// Commands, and their fields that are those of Redis 7.0.
const AS_IN_7_0: &[(&str, &[&str])] = &[
    // One call changes all nodes.
    ("acl|deluser acl|setuser", &["tips"]),
    // They are not marked for a node that is loading.
    (
        "cluster|info cluster|keyslot cluster|myid cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots",
        &["flags"],
    ),
    // Subscriptions count against the memory budget, and not against `maxmemory`.
    ("psubscribe ssubscribe subscribe", &["flags"]),
    // Another category would change the rights of stored users.
    ("wait", &["categories"]),
];

/// Commands, and their fields that differ from both versions.
const DIFFERENT: &[(&str, &[&str])] = &[
    // Other categories would change the rights of stored users, and they follow from the flags.
    ("delex waitaof", &["flags", "categories"]),
    ("wait", &["flags"]),
    // Its condition reveals the value.
    ("delex", &["keys"]),
    // As the other subcommands.
    ("cluster|myshardid", &["flags"]),
    // A client that splits it by shard breaks its condition.
    ("msetex", &["tips"]),
    // One call changes all shards.
    ("function|delete function|load function|restore", &["tips"]),
    // One call covers all nodes.
    ("hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop", &["tips"]),
    // It takes a bound on staleness.
    ("readonly", &["arity"]),
    // Every node has every channel.
    ("spublish ssubscribe sunsubscribe", &["first key", "last key", "step", "keys"]),
];

/// Returns the fields of each command and subcommand by its name.
fn rows(client: &mut Client) -> BTreeMap<String, Vec<Reply>> {
    let (mut rows, mut lists) = (BTreeMap::new(), vec![client.call(&["COMMAND"]).unwrap()]);
    while let Some(list) = lists.pop() {
        let Reply::Array(list) = list else { panic!("{list:?}") };
        for row in list {
            let Reply::Array(mut fields) = row else { panic!("{row:?}") };
            lists.extend(fields.pop());
            rows.insert(fields[0].text().unwrap(), fields);
        }
    }
    rows
}

/// Returns a field as text, without the notes that Redis has on some keys.
fn text(field: &Reply) -> String {
    match field {
        Reply::Array(parts) => {
            let has_notes = parts.first().and_then(Reply::text).is_some_and(|name| name == "notes");
            format!(
                "[{}]",
                parts[if has_notes { 2 } else { 0 }..].iter().map(text).collect::<Vec<_>>().join(" ")
            )
        }
        Reply::Integer(number) => number.to_string(),
        other => other.text().unwrap(),
    }
}

#[test]
fn every_row_is_that_of_redis() {
    let Some(both) = Redis::start_both() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let mut ours = cluster.client(0);
    let [reference, old] = both.map(|redis| rows(&mut redis.client()));
    let (mut own, mut differences) = (Vec::new(), Vec::new());
    for (name, fields) in rows(&mut ours) {
        let Some(expected) = reference.get(&name) else {
            own.push(name);
            continue;
        };
        for (place, field) in FIELDS {
            let differs = |(names, fields): &(&str, &[&str])| {
                names.split(' ').any(|own| own == name) && fields.contains(&field)
            };
            let found = text(&fields[place]);
            let expected =
                text(if AS_IN_7_0.iter().any(differs) { &old[&name][place] } else { &expected[place] });
            if (found != expected) != DIFFERENT.iter().any(differs) {
                differences.push(format!("{name}, {field}\n  kvserver: {found}\n  Redis:    {expected}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(own.join(" "), OWN);

    for name in reference.keys().chain(old.keys()) {
        let reply = ours.call(&["ACL", "SETUSER", "imported", "reset", &format!("-{name}")]).unwrap();
        assert!(reply.is_ok(), "a rule cannot name {name}: {reply:?}");
    }
}
