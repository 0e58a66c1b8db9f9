//! Transactions of clerks: conditions, all or nothing, once however often they are sent.

use std::collections::BTreeMap;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::program::decode_replies;
use kv_protocol::command::{Call, Choice, Command, Compare, Outcome, Relation, Reply, Session, Test, Write};
use kv_protocol::table::needs;
use moon_testkit::effort::few_or_all;

use super::programs::{START, call};
use super::{Driver, bytes};

fn compare(key: &str, test: Test) -> Compare {
    Compare { database: 0, key: bytes(key), test }
}

fn choice(compares: Vec<Compare>, then: &[&str], otherwise: &[&str]) -> Choice {
    let calls = |lines: &[&str]| lines.iter().map(|line| call(0, line)).collect();
    Choice::new(compares, calls(then), calls(otherwise))
}

fn reply(outcome: Outcome) -> Reply {
    let Outcome::Stored { previous: Some(replies), .. } = outcome else { panic!("{outcome:?}") };
    decode_replies(replies).unwrap().remove(0)
}

impl Driver {
    /// Executes a transaction and gives whether its conditions hold, and the replies.
    fn choose(&mut self, choice: Choice) -> Result<(bool, Vec<Reply>), String> {
        // A transaction that only reads names the revision that it has seen.
        let expected = self.index + u64::from(needs(choice.calls()).writes);
        match reply(self.write(Write::Choose(choice))) {
            Reply::Array(parts) => {
                let [Reply::Integer(holds), Reply::Integer(revision), Reply::Array(replies)] = &parts[..]
                else {
                    panic!("{parts:?}")
                };
                assert_eq!(*revision as u64, expected);
                Ok((*holds == 1, replies.clone()))
            }
            Reply::Error(error) => Err(error.into_owned()),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn conditions_choose_the_operations() {
    let mut driver = Driver::new();
    driver.put("text", "b");
    driver.put("number", "10");
    let revision = driver.index;
    let value = |relation, value: &str| Test::Value(relation, bytes(value));
    for (key, test, expected) in [
        ("text", Test::Exists, true),
        ("none", Test::Exists, false),
        ("none", Test::Missing, true),
        ("text", value(Relation::Equal, "b"), true),
        ("text", value(Relation::NotEqual, "b"), false),
        ("text", value(Relation::Less, "ba"), true),
        ("text", value(Relation::Greater, "a"), true),
        ("none", value(Relation::NotEqual, "b"), false),
        ("number", value(Relation::Less, "9"), true),
        ("number", Test::Number(Relation::Less, 9), false),
        ("number", Test::Number(Relation::GreaterOrEqual, 10), true),
        ("text", Test::Number(Relation::NotEqual, 9), false),
        ("number", Test::Revision(Relation::Equal, revision), true),
        ("text", Test::Revision(Relation::LessOrEqual, revision - 1), true),
        ("none", Test::Revision(Relation::Equal, 0), true),
    ] {
        let compares = vec![compare("text", Test::Exists), compare(key, test.clone())];
        let found = driver.choose(choice(compares, &["GET text"], &["STRLEN text"])).unwrap();
        let reply = if expected { Reply::Bulk(bytes("b")) } else { Reply::Integer(1) };
        assert_eq!(found, (expected, vec![reply]), "{key}: {test:?}");
    }
}

#[test]
fn an_operation_that_fails_undoes_those_before_it() {
    let mut driver = Driver::new();
    driver.put("text", "b");
    driver.put("kept", "1");
    let before = driver.machine.summary();
    let index = driver.index;
    for (lines, name) in [
        (
            &["SET text 1", "DEL kept", "FLUSHDB", "SET new 1", "GETSET new 2", "INCR new x"][..],
            "operation 6 (incr)",
        ),
        (&["SET new x", "INCR new"][..], "value is not an integer"),
        (&["SET text 1", "EVAL return 0"][..], "operation 2 (eval)"),
        (&["FLUSHALL", "NONSENSE"][..], "unknown command"),
    ] {
        let error = driver.choose(choice(vec![], lines, &[])).unwrap_err();
        assert!(error.contains(name) && error.contains("nothing was changed"), "{error}");
    }
    // An old entry has several programs, and only the changes of the transaction are undone.
    let programs = [
        kv_protocol::command::Program::Single(call(0, "SET other 2")),
        kv_protocol::command::Program::Choice(choice(vec![], &["SET other 3", "INCR text"], &[])),
    ];
    driver.old_run(START, &programs);
    assert_eq!(driver.get("other"), Some(bytes("2")));
    assert_eq!((driver.get("text"), driver.get("kept")), (Some(bytes("b")), Some(bytes("1"))));
    assert_eq!(driver.machine.summary().keys, before.keys + 1);
    assert!(driver.index > index);
}

#[test]
fn an_error_with_a_long_word_stays_short() {
    let mut driver = Driver::new();
    let long = Bytes::from(vec![0xff; 1 << 20]);
    for words in [vec![long.clone()], vec![bytes("object"), long.clone(), bytes("k")]] {
        let call = Call { database: 0, words };
        let error = driver.choose(Choice::new(Vec::new(), vec![call], Vec::new())).unwrap_err();
        assert!(error.len() < 2000, "{} bytes", error.len());
    }
}

#[test]
fn a_transaction_that_is_sent_again_gives_the_first_replies_also_after_a_snapshot() {
    let mut driver = Driver::new();
    driver.once(7, 0, Write::OpenSession);
    let add = choice(vec![], &["INCR n", "SET k v PX 100", "REVISION k", "GET k"], &[]);
    let command = Command { session: Some(Session { client_id: 7, sequence: 1 }), write: Write::Choose(add) };
    let first = driver.command(&command);
    let revision = Reply::Integer(driver.index as i64);
    let replies = vec![Reply::Integer(1), Reply::OK, revision.clone(), Reply::Bulk(bytes("v"))];
    assert_eq!(reply(first.clone()), Reply::Array(vec![Reply::Integer(1), revision, Reply::Array(replies)]));
    let mut restored = Driver::restored(&driver.snapshot());
    for driver in [&mut driver, &mut restored] {
        assert_eq!(driver.execute(START + 500, |batch| batch.execute_write(command.clone())), first);
        assert_eq!((driver.get("n"), driver.get("k")), (Some(bytes("1")), None));
    }
    assert_eq!(driver.machine.summary().state_hash, restored.machine.summary().state_hash);
}

#[test]
fn replies_that_are_too_large_change_nothing() {
    let mut driver = Driver::new();
    driver.put("large", &"x".repeat(6 << 20));
    let error = driver.choose(choice(vec![], &["SET k 1", "GET large", "GET large", "GET large"], &[]));
    assert!(error.unwrap_err().contains("operation 4 (get)"));
    assert_eq!(driver.get("k"), None);
}

/// Random transactions against a map that applies them as plainly as possible.
#[test]
fn transactions_agree_with_a_model() {
    for seed in 1..=few_or_all(4, 20) {
        let mut random = SplitMix64::new(seed);
        let mut driver = Driver::new();
        let mut model = BTreeMap::<String, i64>::new();
        for step in 0..300 {
            let key = |random: &mut SplitMix64| format!("key{}", random.below(6));
            let one = key(&mut random);
            let two = key(&mut random);
            let number = random.below(5) as i64;
            let (test, holds) = match random.below(3) {
                0 => (Test::Missing, !model.contains_key(&one)),
                1 => (
                    Test::Number(Relation::Greater, number),
                    model.get(&one).is_some_and(|found| *found > number),
                ),
                _ => {
                    let value = bytes(&number.to_string());
                    (Test::Value(Relation::Equal, value), model.get(&one) == Some(&number))
                }
            };
            // The last operation fails now and then, and everything is undone.
            let fails = random.below(4) == 0;
            let last = if fails { "INCR text".to_owned() } else { format!("EXISTS {one} {two}") };
            let then = [format!("SET {one} {number}"), format!("INCRBY {two} {number}"), last.clone()];
            let otherwise = [format!("DEL {one}"), format!("SET {two} {number}"), last];
            if step == 0 {
                driver.put("text", "no number");
            }
            let lines = |lines: &[String; 3]| lines.iter().map(|line| call(0, line)).collect();
            let found =
                driver.choose(Choice::new(vec![compare(&one, test)], lines(&then), lines(&otherwise)));
            assert_eq!(found.is_err(), fails, "seed {seed}, step {step}: {found:?}");
            if fails {
                continue;
            }
            let first = if holds {
                model.insert(one.clone(), number);
                *model.entry(two.clone()).or_insert(0) += number;
                (Reply::OK, Reply::Integer(model[&two]))
            } else {
                let removed = model.remove(&one).is_some();
                model.insert(two.clone(), number);
                (Reply::Integer(removed.into()), Reply::OK)
            };
            let count = [&one, &two].into_iter().filter(|key| model.contains_key(*key)).count();
            let expected = (holds, vec![first.0, first.1, Reply::Integer(count as i64)]);
            assert_eq!(found, Ok(expected), "seed {seed}, step {step}");
        }
        let expected: Vec<(Bytes, Option<Bytes>)> =
            model.iter().map(|(key, value)| (bytes(key), Some(bytes(&value.to_string())))).collect();
        let page = driver.machine.store().view().pin().page(None, &bytes("key"), 100, true);
        assert_eq!(page.entries, expected, "seed {seed}");
    }
}
