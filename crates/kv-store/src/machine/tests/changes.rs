//! The latest changes of keys, as watches see them.

use std::collections::BTreeMap;

use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::change::{Change, Event, Scope};
use kv_protocol::command::{Program, Write};

use super::programs::{START, call, single};
use super::{Driver, bytes};
use crate::keyspace::changes::{Compacted, WatchCursor};

fn prefix(text: &str) -> Scope {
    Scope { key: bytes(text), is_prefix: true }
}

impl Driver {
    /// All changes from a revision on, in portions of about `portion` bytes.
    fn changes(&self, from: u64, scope: &Scope, portion: usize) -> Result<Vec<Change>, Compacted> {
        let store = self.machine.store();
        let mut all = Vec::new();
        let mut cursor = WatchCursor::at(from);
        loop {
            let (found, next) = store.changes().after(cursor, scope, portion)?;
            if next == cursor {
                return Ok(all);
            }
            all.extend(found);
            cursor = next;
        }
    }

    /// All changes from revision `from` on, as text.
    fn reported(&self, from: u64, scope: &Scope) -> Vec<String> {
        let text = |bytes: &bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        #[deny(clippy::wildcard_enum_match_arm)]
        let line = |Change { revision, event }| match event {
            Event::Set { key, value, .. } => format!("{revision} {}={}", text(&key), text(&value)),
            Event::Removed { key } => format!("{revision} -{}", text(&key)),
            Event::Changed { key } => format!("{revision} ~{}", key.escape_ascii()),
            Event::AllRemoved => format!("{revision} -*"),
            _ => kv_protocol::unknown_variant(),
        };
        self.changes(from, scope, 1 << 20).unwrap().into_iter().map(line).collect()
    }
}

#[test]
fn every_change_is_reported_once_and_in_order() {
    let mut driver = Driver::new();
    driver.put("a1", "x");
    driver.write(Write::Append { key: bytes("a1"), value: bytes("y") });
    driver.write(Write::Delete { keys: vec![bytes("a1"), bytes("none")] });
    driver.write(Write::Take { key: bytes("none") });
    let calls = ["SET b 1", "SET b 2", "SET a2 3", "SET gone 1", "DEL gone"].map(|line| call(0, line));
    driver.run(START, &[Program::Transaction { watched: vec![], calls: calls.to_vec() }]);
    driver.run(START, &[Program::Single(call(1, "SET a1 other"))]);
    driver.call(START, "EXPIRE b 100");
    assert_eq!(driver.reported(1, &prefix("")), ["1 a1=x", "2 a1=xy", "3 -a1", "5 a2=3", "5 b=2", "7 b=2"]);
    assert_eq!(driver.reported(2, &prefix("a")), ["2 a1=xy", "3 -a1", "5 a2=3"]);
    assert_eq!(driver.reported(1, &Scope { key: bytes("a"), is_prefix: false }), [""; 0]);
    assert_eq!(driver.reported(6, &Scope { key: bytes("b"), is_prefix: false }), ["7 b=2"]);
    assert_eq!(driver.reported(100, &prefix("")), [""; 0]);
}

#[test]
fn keys_that_expire_and_emptied_databases_are_reported_as_removals() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1 PX 100");
    driver.call(START, "SET l 1 PX 100");
    // One entry logs the time and sets the key again.
    driver.call(START + 100, "SET k 2");
    driver.call(START, "SET m 3");
    driver.run(START, &["FLUSHDB", "SET n 4"].map(single));
    assert_eq!(driver.reported(3, &prefix("")), ["3 -k", "3 k=2", "3 -l", "4 m=3", "5 -*", "5 n=4"]);
    let scope = Scope { key: bytes("other"), is_prefix: false };
    assert_eq!(driver.reported(3, &scope), ["5 -*"], "no key is named");
}

#[test]
fn portions_of_any_size_have_the_same_changes() {
    let mut driver = Driver::new();
    let mut random = SplitMix64::new(3);
    let mut state = BTreeMap::new();
    for _ in 0..300 {
        let pairs = (0..random.below(5)).map(|_| {
            let length = [3, 100, 2000][random.below(3) as usize];
            (bytes(&format!("key{}", random.below(30))), bytes(&"v".repeat(length)))
        });
        driver.write(Write::PutMany {
            pairs: pairs.collect(),
            condition: kv_protocol::command::Condition::Always,
        });
        driver.write(Write::Delete { keys: vec![bytes(&format!("key{}", random.below(30)))] });
    }
    let all = driver.changes(1, &prefix("key"), usize::MAX).unwrap();
    for portion in [1, 50, 3000] {
        assert_eq!(driver.changes(1, &prefix("key"), portion), Ok(all.clone()));
    }
    for Change { revision, event } in all {
        #[deny(clippy::wildcard_enum_match_arm)]
        match event {
            Event::Set { key, value, .. } => drop(state.insert(key, (revision, value))),
            Event::Removed { key } => assert!(state.remove(&key).is_some(), "{key:?} was there"),
            Event::Changed { .. } | Event::AllRemoved => unreachable!(),
            _ => kv_protocol::unknown_variant(),
        }
    }
    let page = driver.machine.store().view().pin().page(None, &bytes(""), 100, true);
    let expected: Vec<_> = state.into_iter().map(|(key, (_, value))| (key, Some(value))).collect();
    assert_eq!(page.entries, expected, "the changes lead to the state");
}

#[test]
fn old_changes_go_and_the_oldest_revision_is_named() {
    let mut driver = Driver::new();
    driver.machine.store().changes().set_limit(100_000);
    for number in 0..1000 {
        driver.put(&format!("key{number}"), &"v".repeat(500));
    }
    let Compacted { oldest } = driver.changes(1, &prefix(""), 1).unwrap_err();
    assert!((800..900).contains(&oldest), "{oldest}");
    assert_eq!(driver.changes(oldest - 1, &prefix(""), 1), Err(Compacted { oldest }));
    assert_eq!(driver.changes(oldest, &prefix(""), 1).unwrap().len() as u64, 1001 - oldest);
    // A state from a snapshot has no past.
    let restored = Driver::restored(&driver.snapshot());
    assert_eq!(restored.changes(1000, &prefix(""), 1), Err(Compacted { oldest: 1001 }));
    // Entries that are applied together, as after a restart, are bounded as well.
    let mut leader = Driver::restored(&driver.snapshot());
    for number in 1..=1000 {
        let write = Write::Put { key: bytes("k"), value: bytes(&format!("{number:0500}")) };
        driver.machine.apply_command(1000 + number, leader.logged(write));
    }
    driver.machine.publish(2000);
    driver.index = 2000;
    let Compacted { oldest } = driver.changes(1001, &prefix(""), 1).unwrap_err();
    assert!((1500..=2000).contains(&oldest), "{oldest}");
    assert_eq!(driver.changes(oldest, &prefix(""), 1).unwrap().len() as u64, 2001 - oldest);
}
