//! Commands of Redis in the log: deadlines, transactions, databases, and equal states for equal
//! logs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::Runtime;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::program::{DATABASES, Reply, decode_replies_with, encode_replies_with};
use kv_protocol::command::reply::Types;
use kv_protocol::command::write::MAX_KEY_BYTES;
use kv_protocol::command::{Call, Outcome, Program, Read, Watched, Write};
use moon_testkit::effort::few_or_all;

use super::{Driver, bytes};
use crate::keyspace::usage::TOKEN_MARK;
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::machine::KvMachine;
use crate::redis;

/// A moment to begin at, in milliseconds since 1970.
pub(super) const START: u64 = 1_700_000_000_000;

pub(super) fn call(database: u8, line: &str) -> Call {
    Call { database, words: line.split(' ').map(bytes).collect() }
}

pub(super) fn single(line: &str) -> Program {
    Program::Single(call(0, line))
}

impl Driver {
    pub(super) fn apply(&mut self, entry: Bytes) -> Outcome {
        self.index += 1;
        let outcome = self.machine.apply_command(self.index, entry);
        self.machine.publish(self.index);
        outcome
    }

    /// Executes programs in one entry.
    pub(super) fn run(&mut self, time: u64, programs: &[Program]) -> Vec<Reply> {
        self.execute(time, |batch| programs.iter().map(|program| redis::run(batch, program)).collect())
    }

    /// Executes one command.
    pub(super) fn call(&mut self, time: u64, line: &str) -> Reply {
        self.run(time, &[single(line)]).remove(0)
    }

    /// An entry that only logs the time.
    pub(super) fn log_time(&mut self, time: u64) {
        self.execute(time, |_| ());
    }
}

#[test]
fn a_key_ends_with_the_first_entry_whose_time_reaches_the_deadline() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1 PX 100");
    driver.log_time(START + 99);
    assert_eq!(driver.get("k"), Some(bytes("1")));
    let pin = driver.machine.store().view().pin();
    driver.log_time(START + 100);
    assert_eq!(driver.get("k"), None);
    assert_eq!(pin.get(&bytes("k")), Some(bytes("1")), "it was there at that revision");
    assert_eq!(driver.machine.summary().keys, 0);
}

/// The example in the documentation of Redis.
#[test]
fn lcs_finds_what_two_strings_have_in_common() {
    let mut driver = Driver::new();
    driver.call(START, "MSET a ohmytext b mynewtext");
    assert_eq!(driver.call(START, "LCS a b"), Reply::Bulk(bytes("mytext")));
    assert_eq!(driver.call(START, "LCS a b LEN"), Reply::Integer(6));
    let numbers = |numbers: [i64; 2]| Reply::Array(numbers.map(Reply::Integer).to_vec());
    let found = |first, second| Reply::Array(vec![numbers(first), numbers(second)]);
    let word = |text| Reply::Bulk(bytes(text));
    let matches = Reply::Array(vec![found([4, 7], [5, 8]), found([2, 3], [0, 1])]);
    let expected = Reply::Map(vec![(word("matches"), matches), (word("len"), Reply::Integer(6))]);
    assert_eq!(driver.call(START, "LCS a b IDX"), expected);
    driver.call(START, "SETRANGE a 5000 x");
    driver.call(START, "SETRANGE b 5000 x");
    assert!(matches!(driver.call(START, "LCS a b"), Reply::Error(_)), "the table would be too large");
}

#[test]
fn numbers_at_the_ends_of_their_range_are_refused_or_cut() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 12345");
    let most = i64::MAX;
    let least = i64::MIN;
    for field in ["i64 #288230376151711743", "u1 #9223372036854775807", "i64 9223372036854775807"] {
        for action in ["GET field", "SET field 1", "INCRBY field 1"] {
            let line = format!("BITFIELD k {}", action.replace("field", field));
            let reply = driver.call(START, &line);
            assert!(
                matches!(&reply, Reply::Error(error) if error.contains("bit offset")),
                "{line}: {reply:?}"
            );
        }
    }
    for number in [most, least, most - 1, most / 8, most / 1000, u32::MAX.into(), -1, 0] {
        for line in [
            "SETRANGE k N abc",
            "SETBIT k N 1",
            "GETBIT k N",
            "GETRANGE k N N",
            "GETRANGE k 0 N",
            "BITCOUNT k N N BIT",
            "BITCOUNT k 0 N",
            "BITCOUNT none N N",
            "BITPOS k 1 N",
            "BITPOS k 0 N N BIT",
            "BITPOS k 1 0 N BIT",
            "BITFIELD n OVERFLOW SAT INCRBY i64 0 N INCRBY u63 0 N SET u8 0 N",
            "INCRBY n N",
            "DECRBY n N",
            "INCRBYFLOAT n N",
            "GETEX k EX N",
            "SET other 1 PX N",
            "SETEX other N 1",
            "EXPIRE other N",
            "PEXPIREAT other N",
            "TTL other",
            "EXPIRETIME other",
            "SCAN N",
            "SCAN 0 COUNT N",
        ] {
            driver.call(START, &line.replace('N', &number.to_string()));
        }
    }
    assert_eq!(driver.call(START, "STRLEN k"), Reply::Integer(5));
}

#[test]
fn a_key_that_keeps_its_deadline_is_removed_then() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1 PX 100");
    for command in ["INCR k", "APPEND k 0", "SET k 5 KEEPTTL", "GETEX k"] {
        driver.call(START, command);
    }
    driver.write(Write::Increment { key: bytes("k"), delta: 1 });
    assert_eq!(driver.machine.summary().next_deadline, START + 100);
    driver.log_time(START + 100);
    assert_eq!((driver.machine.summary().keys, driver.machine.summary().has_ended), (0, false));
}

#[test]
fn a_clock_that_goes_back_revives_nothing() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1 PX 100");
    driver.call(START, "SET other 1 PX 500");
    driver.log_time(START + 100);
    for time in [START, 0, 1] {
        assert_eq!(driver.call(time, "GET k"), Reply::Null);
        assert_eq!(driver.call(time, "PTTL other"), Reply::Integer(400), "the log's time stands still");
    }
    assert_eq!(driver.get("k"), None);
    let restored = Driver::restored(&driver.snapshot());
    assert_eq!(restored.machine.summary().time, START + 100);
}

#[test]
fn many_keys_that_expire_at_once_vanish_at_once_and_are_removed_in_steps() {
    let mut driver = Driver::new();
    for number in 0..1000 {
        driver.call(START, &format!("SET key{number} 1 PX 100"));
    }
    driver.put("lasting", "1");
    driver.log_time(START + 100);
    let summary = driver.machine.summary();
    assert!(summary.has_ended && summary.keys > 500, "{summary:?}");
    let page = driver.machine.store().view().pin().page(None, &bytes(""), 10, false);
    assert_eq!(page.entries, [(bytes("lasting"), None)]);
    assert_eq!(driver.get("key999"), None);
    // What is left of them survives a snapshot, and goes in the same steps.
    let mut restored = Driver::restored(&driver.snapshot());
    for _ in 0..4 {
        driver.log_time(START);
        restored.log_time(START);
        assert_eq!(driver.machine.summary().state_hash, restored.machine.summary().state_hash);
    }
    assert_eq!((driver.machine.summary().keys, driver.machine.summary().has_ended), (1, false));
}

#[test]
fn a_transaction_stops_for_a_watched_key_that_has_changed() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1");
    let revision = driver.index;
    let watched = |revision| {
        let key = Watched { database: 0, key: bytes("k"), revision };
        Program::Transaction { watched: vec![key], calls: vec![call(0, "INCR k"), call(1, "INCR k")] }
    };
    let done = Reply::Array(vec![Reply::Integer(2), Reply::Integer(1)]);
    assert_eq!(driver.run(START, &[watched(revision)]), [done]);
    assert_eq!(driver.run(START, &[watched(revision)]), [Reply::NullArray]);
    assert_eq!(driver.get("k"), Some(bytes("2")));
}

#[test]
fn an_emptied_database_is_empty_at_once_and_its_memory_is_freed_in_steps() {
    let mut driver = Driver::new();
    for number in 0..5000 {
        driver.put(&format!("key{number}"), "value");
    }
    driver.call(START, "SET ending 1 EX 100");
    driver.run(START, &[Program::Single(call(1, "SET other 1"))]);
    let pin = driver.machine.store().view().pin();
    let transaction = vec![call(0, "FLUSHDB"), call(0, "SET key1 new"), call(0, "DBSIZE"), call(0, "KEYS *")];
    let replies = driver.run(START, &[Program::Transaction { watched: Vec::new(), calls: transaction }]);
    let keys = Reply::Array(vec![Reply::Bulk(bytes("key1"))]);
    assert_eq!(replies, [Reply::Array(vec![Reply::OK, Reply::OK, Reply::Integer(1), keys])]);
    assert_eq!((driver.get("key1"), driver.get("key2")), (Some(bytes("new")), None));
    assert_eq!(pin.get(&bytes("key2")), Some(bytes("value")), "readers of the revision before see it");
    assert_eq!(pin.page(None, &bytes("key2"), 1, false).entries.len(), 1);
    let summary = driver.machine.summary();
    assert_eq!((summary.keys, summary.live_bytes, summary.next_deadline), (2, 13, u64::MAX));
    let restored = Driver::restored(&driver.snapshot());
    assert_eq!(restored.machine.summary().state_hash, summary.state_hash);
    for _ in 0..20 {
        driver.log_time(START);
    }
    assert!(driver.machine.summary().is_sweeping, "a reader can still see the keys");
    assert!(!driver.machine.store().view().can_sweep(), "further entries would remove nothing");
    assert_eq!(pin.get(&bytes("key4999")), Some(bytes("value")));
    drop(pin);
    assert!(driver.machine.store().view().can_sweep());
    // Keys that are set again while the old ones are removed stay.
    driver.put("key3", "new");
    for _ in 0..20 {
        driver.log_time(START);
    }
    let summary = driver.machine.summary();
    assert!(!summary.is_sweeping && summary.versions < 10, "{summary:?}");
    assert_eq!((driver.get("key1"), driver.get("key3")), (Some(bytes("new")), Some(bytes("new"))));
    assert_eq!(driver.machine.store().view().scan(0, 100).keys.len(), 2);
}

#[test]
fn a_key_that_no_entry_can_name_is_not_watched() {
    let mut driver = Driver::new();
    let reply = driver.call(START, &format!("WATCH {}", "k".repeat(MAX_KEY_BYTES + 1)));
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
}

#[test]
fn values_that_are_longer_than_new_ones_may_be_can_still_be_moved_and_end() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 0123456789");
    let lines = [
        ("EXPIRE k 100", Reply::Integer(1)),
        ("PERSIST k", Reply::Integer(1)),
        ("RENAME k l", Reply::OK),
        ("RENAMENX l k", Reply::Integer(1)),
        ("COPY k l", Reply::Integer(1)),
        ("MOVE l 1", Reply::Integer(1)),
        ("GETEX k EX 10", Reply::Bulk(bytes("0123456789"))),
    ];
    let mut with_short_values = |line| {
        let (pin, summary) = driver.machine.store().view().pin_with_summary();
        let mut pending = Pending::default();
        let mut entry = Vec::new();
        let batch = WriteBatch::for_reads(&pin, &summary, START, Bounds { value_bytes: 5, ..Bounds::WIDEST });
        let mut batch = batch.for_writes(&mut pending, &mut entry, summary.time);
        batch.begin(driver.index + 1);
        let reply = redis::run(&mut batch, &single(line));
        if let Some(entry) = batch.entry() {
            driver.apply(Bytes::copy_from_slice(entry));
        }
        reply
    };
    for (line, expected) in lines {
        assert_eq!(with_short_values(line), expected, "{line}");
    }
    let reply = with_short_values("APPEND k 0");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
}

#[test]
fn a_key_that_readers_still_see_ends_for_them() {
    let mut driver = Driver::new();
    driver.call(START, "SET k 1 PX 100");
    let view = driver.machine.store().view();
    let (entry, ()) = driver.next_entry(START + 100, |_| ());
    driver.machine.apply_command(driver.index + 1, entry);
    assert_eq!(view.get(&bytes("k")), Some(bytes("1")), "the removal is not published");
    assert!(view.has_expiring(&Read::Get { key: bytes("k") }, START + 100));
    driver.machine.publish(driver.index + 1);
    assert!(!view.has_expiring(&Read::Get { key: bytes("k") }, START + 100));
}

#[test]
fn a_transaction_that_reads_sees_the_number_of_keys_at_its_revision() {
    let mut driver = Driver::new();
    let store = driver.machine.store();
    let calls = vec![call(0, "EXISTS k"), call(0, "DBSIZE")];
    let transaction = [Program::Transaction { watched: Vec::new(), calls }];
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let reply = super::effects::read(&store.view(), &transaction[0], START).unwrap();
                let Reply::Array(counts) = &reply else { panic!("{reply:?}") };
                assert_eq!(counts[0], counts[1]);
            }
        });
        for _ in 0..5000 {
            driver.put("k", "1");
            driver.write(Write::Delete { keys: vec![bytes("k")] });
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn other_fibers_have_their_turn_while_removed_keys_are_passed_over() {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
    runtime.block_on(|| {
        let mut driver = Driver::new();
        for number in 0..10_000 {
            driver.put(&format!("key{number}"), "value");
        }
        let _pin = driver.machine.store().view().pin();
        driver.call(START, "FLUSHDB");
        let turns = Arc::new(AtomicUsize::new(0));
        // A page of `SCAN` passes over few keys, except in an old entry.
        for (line, is_old) in [("KEYS *", false), ("KEYS *", true), ("SCAN 0", true)] {
            let other = turns.clone();
            let before = turns.load(Ordering::Relaxed);
            let fiber = fiber_runtime::spawn(move || other.fetch_add(1, Ordering::Relaxed));
            let call = if is_old { Driver::old_call } else { Driver::call };
            call(&mut driver, START, line);
            assert_eq!(turns.load(Ordering::Relaxed), before + 1, "{line}");
            fiber.join().unwrap();
        }
    });
    runtime.stop(Duration::from_secs(5));
}

const LINES: &[&str] = &[
    "SET K V",
    "SET K V PX N",
    "SET K V NX GET",
    "APPEND K V",
    "INCR K",
    "GETDEL K",
    "GETEX K PX N",
    "EXPIRE K 1 NX",
    "PEXPIRE K N GT",
    "PERSIST K",
    "PTTL K",
    "DEL K K",
    "RENAME K K",
    "COPY K K REPLACE",
    "MOVE K 1",
    "SETRANGE K N V",
    "SETBIT K N 1",
    "SCAN 0 COUNT 5",
    "RANDOMKEY",
    "KEYS *",
    "DBSIZE",
    "WATCH K K",
    "FLUSHDB",
];

pub(super) fn random_call(random: &mut SplitMix64) -> Call {
    // The last one is rare: it removes everything.
    let lines = LINES.len() - usize::from(random.below(10) > 0);
    let line = LINES[random.below(lines as u64) as usize];
    let mut word = |word: &str| match word {
        "K" => bytes(&format!("key{}", random.below(30))),
        "V" | "N" => bytes(&random.below(300).to_string()),
        word => bytes(word),
    };
    let words = line.split(' ').map(&mut word).collect();
    Call { database: random.below(3) as u8, words }
}

/// However a state was reached: entry by entry, in batches, under a reader that keeps old versions,
/// or through a snapshot.
#[test]
fn equal_logs_of_programs_give_equal_states() {
    for seed in 1..=few_or_all(1, 5) {
        let mut random = SplitMix64::new(seed);
        let mut one = Driver::new();
        let mut restored = Driver::new();
        let mut batched = KvMachine::new();
        let mut pin = batched.store().view().pin();
        let mut time = START;
        for step in 1..=1500 {
            time = (time + random.below(60)).saturating_sub(random.below(20));
            let programs: Vec<Program> = (0..=random.below(3))
                .map(|_| match random.below(4) {
                    0 => {
                        let calls = (0..random.below(5)).map(|_| random_call(&mut random)).collect();
                        Program::Transaction { watched: Vec::new(), calls }
                    }
                    _ => Program::Single(random_call(&mut random)),
                })
                .collect();
            let entry = one.entry(time, &programs);
            one.apply(entry.clone());
            restored.apply(entry.clone());
            batched.apply_command(step, entry);
            if step % 37 == 0 {
                batched.publish(step);
            }
            if step % 331 == 0 {
                pin = batched.store().view().pin();
            }
            if step % 201 == 0 {
                restored = Driver::restored(&restored.snapshot());
            }
            let expected = one.machine.summary();
            assert_eq!(batched.summary().state_hash, expected.state_hash, "seed {seed}, step {step}");
            let found = restored.machine.summary();
            assert_eq!(found.state_hash, expected.state_hash, "seed {seed}, step {step}");
            assert_eq!(found.databases, expected.databases, "seed {seed}, step {step}");
        }
        drop(pin);
        let emptied: Vec<Program> =
            (0..DATABASES).map(|database| Program::Single(call(database, "FLUSHDB"))).collect();
        one.run(time, &emptied);
        assert_eq!((one.machine.summary().keys, one.machine.summary().live_bytes), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_command_behind_once_is_executed_once_however_often_it_is_sent() {
    let mut driver = Driver::new();
    driver.call(START, "SET n 5");
    for _ in 0..3 {
        assert_eq!(driver.call(START, "ONCE first 10 INCR n"), Reply::Integer(6));
    }
    assert_eq!(driver.call(START, "ONCE second 10 INCRBY n 2"), Reply::Integer(8));
    let mut driver = Driver::restored(&driver.snapshot());
    assert_eq!(driver.call(START + 9_999, "ONCE first 10 INCR n"), Reply::Integer(6), "after a restart, too");
    assert_eq!(driver.call(START + 10_000, "ONCE first 10 INCR n"), Reply::Integer(9), "its time is over");
    // What has failed has changed nothing, and may be tried again.
    driver.call(START, "SET text x");
    assert!(matches!(driver.call(START, "ONCE third 10 INCR text"), Reply::Error(_)));
    driver.call(START, "SET text 1");
    assert_eq!(driver.call(START, "ONCE third 10 INCR text"), Reply::Integer(2));
    let long = "x".repeat(2 << 20);
    driver.run(START, &[single("DEL long")]);
    driver.put("long", &long);
    assert_eq!(driver.call(START, "ONCE fourth 10 GETDEL long"), Reply::Bulk(bytes(&long)));
    let Reply::Error(error) = driver.call(START, "ONCE fourth 10 GETDEL long") else { panic!("no error") };
    assert!(error.contains("was executed before"), "{error}");
    for (line, expected) in [
        ("ONCE n 10 INCR text", "the key holds something else"),
        ("ONCE new 0 INCR n", "invalid expire time"),
        ("ONCE new x INCR n", "not an integer"),
        ("ONCE new 10 GET n", "takes one command that changes keys"),
        ("ONCE new 10 EVAL code 0", "takes one command that changes keys"),
        ("ONCE new 10 ONCE other 10 INCR n", "takes one command that changes keys"),
        ("ONCE new 10 RENAME text new", "must not name the key"),
        ("ONCE new 10 INCR", "wrong number of arguments for 'incr'"),
    ] {
        let Reply::Error(error) = driver.call(START, line) else { panic!("{line}") };
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn once_refuses_another_command_with_the_same_token() {
    let mut driver = Driver::new();
    assert_eq!(driver.call(START, "ONCE token 10 APPEND ab c"), Reply::Integer(1));
    for other in ["APPEND ab d", "APPEND a bc", "SETNX ab c"] {
        let reply = driver.call(START, &format!("ONCE token 10 {other}"));
        assert_eq!(reply, Reply::Error("ERR the key holds the reply of ONCE to another command".into()));
    }
    assert_eq!(driver.call(START, "once token 20 append ab c"), Reply::Integer(1));
    assert_eq!(driver.call(START, "DBSIZE"), Reply::Integer(2));
}

#[test]
fn tokens_with_and_without_a_digest_end_with_their_reply() {
    let mut driver = Driver::new();
    driver.call(START, "ONCE new 10 INCR n");
    let Reply::Bulk(value) = driver.call(START, "GET new") else { panic!("no token") };
    // This is how 0.7.0 reads a token.
    let replies = decode_replies_with(value.slice(TOKEN_MARK.len()..), Types::All);
    assert_eq!(replies.unwrap().pop(), Some(Reply::Integer(1)));

    let value = [TOKEN_MARK, &encode_replies_with(&[Reply::Integer(7)], Types::All)].concat().into();
    let set = Call { database: 0, words: [bytes("SET"), bytes("old"), value].into_iter().collect() };
    driver.run(START, &[Program::Single(set)]);
    assert_eq!(driver.call(START, "ONCE old 10 INCR n"), Reply::Integer(7));
}
