//! The corrected rules of entries, and the original ones that old logs need.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_protocol::command::program::{Program, Reply, Rules, Watched};

use super::programs::{START, call, single};
use super::{Driver, bytes};

fn transaction(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Program {
    let calls = lines.into_iter().map(|line| call(0, line.as_ref())).collect();
    Program::Transaction { watched: Vec::new(), calls }
}

/// Runs a transaction between two commands, and returns the replies and the store.
fn run_cut(rules: Rules, repeated: &str, count: usize) -> (Vec<Reply>, Driver) {
    let mut driver = Driver::new();
    driver.old_call(START, "SETRANGE large 1048575 x");
    let lines = ["INCR first", "DEL other"].into_iter().chain(std::iter::repeat_n(repeated, count));
    let programs = [single("SET other 1"), transaction(lines.chain(["INCR last"])), single("SET later 1")];
    (driver.run_with(rules, START, &programs), driver)
}

#[test]
fn a_transaction_that_reaches_a_limit_changes_nothing() {
    for (repeated, count, reason) in
        [("GET large", 66, "its replies are too large"), ("APPEND large ", 2100, "it takes too long")]
    {
        let (replies, driver) = run_cut(Rules::Corrected, repeated, count);
        let error = format!("EXECABORT Transaction discarded because {reason}");
        assert!(replies == [Reply::OK, Reply::Error(error.into())], "{repeated}: {} replies", replies.len());
        let values = ["other", "first", "last", "later"].map(|key| driver.get(key));
        assert_eq!(values, [Some(bytes("1")), None, None, None], "the last program is not started");
    }
}

#[test]
fn an_old_entry_keeps_the_changes_of_such_a_transaction() {
    let (_, driver) = run_cut(Rules::Original, "GET large", 66);
    assert_eq!(["other", "first", "last"].map(|key| driver.get(key)), [None, Some(bytes("1")), None]);
}

#[test]
fn a_transaction_finds_its_own_keys_unless_its_entry_is_old() {
    let page = |keys: Vec<Reply>| Reply::Array(vec![Reply::Bulk(bytes("0")), Reply::Array(keys)]);
    let run =
        |rules| Driver::new().run_with(rules, START, &[transaction(["SET n 1", "SCAN 0", "RANDOMKEY"])]);
    let key = Reply::Bulk(bytes("n"));
    assert_eq!(run(Rules::Corrected), [Reply::Array(vec![Reply::OK, page(vec![key.clone()]), key])]);
    assert_eq!(run(Rules::Original), [Reply::Array(vec![Reply::OK, page(Vec::new()), Reply::Null])]);
}

/// Each page comes from a store of its own, because a transaction cannot use its cursors.
#[test]
fn pages_have_each_stored_and_each_added_key_once() {
    let keys = |range: std::ops::Range<u32>| range.map(|number| format!("k{number}")).collect::<Vec<_>>();
    let set = |range| format!("MSET {} v", keys(range).join(" v "));
    for (middle, expected) in
        [(format!("DEL {}", keys(30..50).join(" ")), 0..30), ("FLUSHDB".to_owned(), 0..0)]
    {
        let mut found = Vec::new();
        let mut cursor = "0".to_owned();
        let mut pages = 0;
        loop {
            let mut driver = Driver::new();
            driver.old_call(START, &set(0..40));
            let last = format!("SCAN {cursor} COUNT 7");
            let lines = [&set(20..60), "SCAN 0 COUNT 999", &middle, &set(45..150), &last];
            let Reply::Array(replies) = driver.old_run(START, &[transaction(lines)]).remove(0) else {
                panic!()
            };
            let Some(Reply::Array(page)) = replies.last() else { panic!("{replies:?}") };
            let [Reply::Bulk(next), Reply::Array(page)] = &page[..] else { panic!("{page:?}") };
            found.extend(page.iter().cloned());
            cursor = String::from_utf8_lossy(next).into_owned();
            pages += 1;
            if cursor == "0" {
                break;
            }
        }
        let expected: BTreeSet<Bytes> =
            [keys(expected), keys(45..150)].concat().into_iter().map(Bytes::from).collect();
        assert!(pages >= 10, "{pages} pages");
        assert_eq!(found.len(), expected.len(), "{middle}");
        assert!(expected.into_iter().all(|key| found.contains(&Reply::Bulk(key))), "{middle}");
    }
}

#[test]
fn watch_sees_a_key_that_came_and_went_unless_the_entries_are_old() {
    let changes: [&[&str]; 4] =
        [&["SET w 1 PX 2"], &["SET w 1", "PEXPIRE w 2"], &["SET w 1", "DEL w"], &["SET w 1", "FLUSHALL"]];
    for lines in changes {
        for (is_old, expected) in [(false, Reply::NullArray), (true, Reply::Array(Vec::new()))] {
            let mut driver = Driver::new();
            let Reply::Array(revisions) = driver.old_call(START, "WATCH w") else { panic!() };
            let [Reply::Integer(revision)] = revisions[..] else { panic!("{revisions:?}") };
            if is_old {
                driver.old_run(START, &[transaction(lines)]);
            } else {
                let entry = driver.entry(START, &[transaction(lines)]);
                driver.apply(entry);
            }
            let watched = vec![Watched { database: 0, key: bytes("w"), revision: revision as u64 }];
            let exec = Program::Transaction { watched, calls: Vec::new() };
            assert_eq!(driver.old_run(START + 5, &[exec]), [expected], "{lines:?}, old: {is_old}");
        }
    }
}
