//! The bytes of entries, programs and replies.

use super::super::choice::{Compare, Relation, Test};
use super::super::write::Write;
use super::*;

fn call(database: u8, words: &[&'static str]) -> Call {
    Call { database, words: words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect() }
}

fn choice() -> Choice {
    let tests = [
        Test::Exists,
        Test::Missing,
        Test::Value(Relation::NotEqual, Bytes::from("v")),
        Test::Number(Relation::GreaterOrEqual, i64::MIN),
        Test::Revision(Relation::Less, u64::MAX),
    ];
    let compares = tests.map(|test| Compare { database: 3, key: Bytes::from("k"), test });
    Choice::new(compares.to_vec(), vec![call(0, &["GET", "k"])], vec![call(1, &["DEL", "k"])])
}

fn programs() -> Vec<Program> {
    let watched = vec![Watched { database: 15, key: Bytes::from("w"), revision: 300 }];
    let calls = vec![call(1, &["SET", "k", "v", "EX", "10"]), call(0, &["get", ""])];
    vec![
        Program::Single(call(0, &["INCR", "n"])),
        Program::Transaction { watched, calls },
        Program::Transaction { watched: vec![], calls: vec![] },
        Program::Choice(choice()),
        Program::Limited {
            user: Bytes::from("u"),
            program: Box::new(Program::Single(call(0, &["EVAL", "", "0"]))),
        },
    ]
}

fn entries() -> Vec<Bytes> {
    let command = Command::from(Write::Take { key: Bytes::from("k") });
    let programs = entry(1_700_000_000_000, 5, 6, &programs());
    let choice = bounded(7, 8, &Command::from(Write::Choose(choice())));
    vec![command.encode(), stamped(u64::MAX, &command), programs, choice]
}

#[test]
fn entries_of_both_versions_are_read() {
    let bodies: Vec<Entry> = entries().into_iter().map(|entry| Entry::decode(entry).unwrap()).collect();
    assert_eq!(bodies[0].time, None);
    assert_eq!(bodies[1].time, Some(u64::MAX));
    assert_eq!(bodies[0].body, bodies[1].body);
    let expected =
        ProgramBatch { rules: Rules::Original, value_bytes: 5, reply_bytes: 6, programs: programs() };
    assert_eq!(bodies[2], Entry { time: Some(1_700_000_000_000), body: Body::Programs(expected) });
    let command = Command::from(Write::Choose(choice()));
    assert_eq!(bodies[3], Entry { time: Some(7), body: Body::Bounded { value_bytes: 8, command } });
    assert_eq!(decode_programs(encode_programs(&programs())), Ok(programs()));
}

#[test]
fn truncated_and_longer_entries_are_errors() {
    for entry in entries() {
        for length in 0..entry.len() {
            assert!(Entry::decode(entry.slice(..length)).is_err(), "{entry:?} cut to {length}");
        }
        let longer = [&entry[..], b"x"].concat();
        assert!(Entry::decode(Bytes::from(longer)).is_err());
    }
}

#[test]
fn replies_survive_a_round_trip() {
    let inner = Reply::Array(vec![Reply::Null, Reply::Bulk(Bytes::from("b")), Reply::Integer(-5)]);
    let replies = vec![Reply::OK, Reply::Error("ERR no".into()), Reply::NullArray, inner];
    assert_eq!(decode_replies(encode_replies(&replies)), Ok(replies));
    // An array in an array in an array, and so on.
    let deep = [vec![1], [7, 1].repeat(100_000), vec![5]].concat();
    assert!(decode_replies(Bytes::from(deep)).is_err());
}
