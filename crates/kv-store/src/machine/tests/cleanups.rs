//! Commands that only remove data succeed, however much there is to remove.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::{Program, Reply};
use kv_values::clock::Clock;
use kv_values::value::stream::{self, Facts, Group, Id, StreamEditor};
use kv_values::value::{Builder, Collection, Editor, Kind, Pace, record};

use super::Driver;
use super::programs::{START, call, single};
use super::work::commit;
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::redis;

/// A number of records whose removal is more than one turn of work.
const MANY: usize = 70_000;

/// Executes commands in one entry that has no time at all. Returns what has stopped it and the
/// last reply.
fn in_no_time(driver: &Driver, lines: &[&str]) -> (Option<Stop>, Reply) {
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
    let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
    write_batch.begin(driver.index + 1);
    write_batch.limit_time(Clock::new(Instant::now, Duration::default), Duration::ZERO, Stop::Time);
    let mut replies: Vec<_> =
        lines.iter().map(|line| redis::run(&mut write_batch, &Program::Single(call(0, line)))).collect();
    (write_batch.stopped(), replies.pop().unwrap())
}

/// Sets a new key to the collection of an editor.
fn store(driver: &mut Driver, key: &str, editor: &Editor) {
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
    let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
    write_batch.begin(driver.index + 1);
    let edits = &editor.edits[..];
    write_batch.annotate(Effect::Edit { database: 0, key: key.as_bytes(), kind: editor.kind(), edits });
    write_batch.seal();
    drop(write_batch);
    driver.apply(Bytes::from(entry));
}

#[test]
fn the_first_long_cleanup_of_an_entry_has_no_time_limit() {
    let mut driver = Driver::new();
    for (key, kind) in [("z", Kind::SortedSet), ("l", Kind::List)] {
        let mut builder = Builder::new(kind);
        for number in 0..MANY {
            let member = if kind == Kind::List { "x".to_owned() } else { format!("{number:05}") };
            builder.add((member.as_bytes(), &record::from_score(0.0)));
        }
        store(&mut driver, key, &builder.finish(&Pace::new(&|| true)).unwrap());
    }
    let all_but = |kept: usize| Reply::Integer((MANY - kept) as i64);
    for (line, expected) in [
        ("ZREMRANGEBYSCORE z 0 0", all_but(0)),
        ("ZREMRANGEBYRANK z 1 -2", all_but(2)),
        ("ZREMRANGEBYLEX z [00005 +", all_but(5)),
        ("LTRIM l 0 0", Reply::OK),
        ("LREM l 0 x", all_but(0)),
    ] {
        let (stop, reply) = in_no_time(&driver, &[line]);
        assert_eq!((stop, reply), (None, expected), "{line}");
    }
    assert_eq!(in_no_time(&driver, &["LTRIM l 0 0", "ZREMRANGEBYRANK z 1 -2"]).0, Some(Stop::Time));
}

#[test]
fn the_entry_of_a_cleanup_of_a_stream_does_not_grow_with_each_record() {
    const ENTRIES: u64 = 3000;
    let mut editor = Editor::new(Collection::new(Kind::Stream));
    let mut edited = StreamEditor(&mut editor);
    let last = Id::new(ENTRIES, 0);
    edited.set_facts(Facts { last, last_deleted: Id::ZERO, added: ENTRIES });
    edited.set_group(b"g", Group { last_delivered: last, read: None });
    for number in 1..=ENTRIES {
        edited.add(Id::new(number, 0), [(&b"f"[..], &b"v"[..])]);
        if number > ENTRIES / 2 {
            let consumer = if number.is_multiple_of(500) { b"other".to_vec() } else { b"c".to_vec() };
            edited.assign(
                b"g",
                Id::new(number, 0),
                &stream::Pending { consumer, delivered: 1, deliveries: 1 },
            );
        }
    }
    for (line, removed, pending) in [
        ("XTRIM s MAXLEN 0", 3000, 1500),
        ("XTRIM s MAXLEN 0 ACKED", 1500, 1500),
        ("XTRIM s MAXLEN 1 DELREF", 2999, 1),
        ("XGROUP DELCONSUMER s g c", 1497, 3),
    ] {
        let mut driver = Driver::new();
        store(&mut driver, "s", &editor);
        let entry = driver.entry(START, &[single(line)]);
        assert!(entry.len() < 200, "{line}: {} bytes", entry.len());
        assert_eq!(commit(&mut driver, line), Reply::Integer(removed), "{line}");
        let mut count =
            |consumer: &str| match commit(&mut driver, &format!("XPENDING s g - + 9999{consumer}")) {
                Reply::Array(all) => all.len(),
                other => panic!("{other:?}"),
            };
        assert_eq!((count(""), count(" c") + count(" other")), (pending, pending), "{line}");
    }
}

#[test]
fn trimming_of_acknowledged_entries_keeps_those_that_any_group_needs() {
    let mut driver = Driver::new();
    (1..=9).for_each(|id| drop(commit(&mut driver, &format!("XADD s {id} f v"))));
    for (group, acknowledged) in [("a", "1 2 4 5 6 7 8"), ("b", "1 2 3 4 5 8")] {
        commit(&mut driver, &format!("XGROUP CREATE s {group} 0"));
        commit(&mut driver, &format!("XREADGROUP GROUP {group} c COUNT 8 STREAMS s >"));
        commit(&mut driver, &format!("XACK s {group} {acknowledged}"));
    }
    commit(&mut driver, "XDEL s 6");
    assert_eq!(commit(&mut driver, "XTRIM s MAXLEN 5 ACKED"), Reply::Integer(3));
    assert_eq!(commit(&mut driver, "XTRIM s MINID 8 ACKED"), Reply::Integer(1));
    assert_eq!(commit(&mut driver, "XTRIM s MAXLEN 0 ACKED"), Reply::Integer(1));
    assert_eq!(commit(&mut driver, "XDEL s 3 7 9"), Reply::Integer(3));
}
