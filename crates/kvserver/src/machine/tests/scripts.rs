//! Scripts as the leader tries them, and the transactions that the log has in their place.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::programs::{START, call, random_call};
use super::{Driver, Random, bytes};
use crate::command::program::{Program, Reply};
use crate::command::{Call, Watched};
use crate::keyspace::Attempt;
use crate::script::{Patience, Session};

/// Tries a script that executes a command, and gives its reply and what it did.
fn attempt(driver: &Driver, time: u64, call: &Call) -> (Reply, Attempt) {
    let eval = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(bytes);
    let words = eval.into_iter().chain(call.words.iter().cloned()).collect();
    attempt_program(driver, time, Call { database: call.database, words })
}

/// The same with a command that runs scripts.
fn attempt_program(driver: &Driver, time: u64, call: Call) -> (Reply, Attempt) {
    attempt_programs(driver, time, vec![call]).remove(0)
}

/// The same with several, which are tried together.
fn attempt_programs(driver: &Driver, time: u64, calls: Vec<Call>) -> Vec<(Reply, Attempt)> {
    let until = Instant::now() + Duration::from_secs(60);
    let session = Session {
        library: Arc::default(),
        patience: Patience { until, killed: Arc::new(AtomicBool::new(false)) },
        value_bytes: 1 << 20,
        effect_bytes: 1 << 20,
        keeps: true,
        refusal: None,
        last_start: until,
        attempts: Default::default(),
        user: Default::default(),
    };
    let attempts = session.attempts.clone();
    let view = driver.machine.store().view();
    let programs: Vec<Program> = calls.into_iter().map(Program::Single).collect();
    let replies = session.run(|| view.run(&programs, time, usize::MAX)).unwrap();
    replies.into_iter().zip(attempts.take().into_iter().map(Result::unwrap)).collect()
}

fn transaction(attempt: Attempt) -> Program {
    Program::Transaction { watched: attempt.watched, calls: attempt.calls }
}

/// Beside a store that executes the same commands without scripts.
#[test]
fn what_a_script_did_gives_the_same_state_when_the_log_repeats_it() {
    for seed in 1..=3 {
        let mut random = Random(seed);
        let (mut plain, mut scripted, mut other) = (Driver::new(), Driver::new(), Driver::new());
        [&mut plain, &mut scripted, &mut other].into_iter().for_each(|driver| driver.tell(START));
        for step in 0..400 {
            let time = START + step * 20;
            let call = random_call(&mut random);
            if ["SCAN", "RANDOMKEY", "WATCH"].iter().any(|name| call.words[0] == name.as_bytes()) {
                continue;
            }
            let expected = plain.run(time, &[Program::Single(call.clone())]).remove(0);
            let (reply, attempt) = attempt(&scripted, time, &call);
            assert_eq!(reply, expected, "seed {seed}, step {step}: {call:?}");
            let transaction = [transaction(attempt)];
            let replies = scripted.run(time, &transaction);
            assert!(matches!(replies[0], Reply::Array(_)), "seed {seed}, step {step}: {call:?}");
            assert_eq!(other.run(time, &transaction), replies);
            let hash = |driver: &Driver| driver.machine.summary().state_hash;
            assert_eq!(hash(&scripted), hash(&plain), "seed {seed}, step {step}: {call:?}");
            assert_eq!(hash(&other), hash(&plain));
            if step % 100 == 0 {
                other = Driver::restored(&other.snapshot());
            }
        }
    }
}

#[test]
fn a_script_has_no_effect_if_a_key_that_it_has_read_was_changed() {
    let mut driver = Driver::new();
    for change in ["SET k 1", "DEL k", "FLUSHDB", "SET k 5"] {
        driver.call(START, "SET k 1");
        let (_, attempt) = attempt(&driver, START, &call(0, "INCR k"));
        let transaction = [transaction(attempt)];
        driver.call(START, change);
        let before = driver.get("k");
        assert_eq!(driver.run(START, &transaction), [Reply::NullArray], "{change}");
        assert_eq!(driver.get("k"), before);
    }
    let (_, reading) = attempt(&driver, START, &call(0, "GET none"));
    assert!(
        matches!(&reading.watched[..], [Watched { key, .. }] if key == "none") && reading.calls.is_empty()
    );
}

#[test]
fn a_script_has_no_effect_if_a_key_that_it_sets_was_added() {
    let mut driver = Driver::new();
    driver.tell(START);
    let (_, attempt) = attempt(&driver, START, &call(0, "SET lock a"));
    driver.call(START, "SET lock b NX");
    assert_eq!(driver.run(START, &[transaction(attempt)]), [Reply::NullArray]);
    assert_eq!(driver.get("lock").unwrap(), "b");
}

/// The state machine stops a transaction whose replies are too long.
#[test]
fn scripts_with_long_replies_do_not_share_an_entry() {
    let mut driver = Driver::new();
    driver.tell(START);
    driver.run(
        START,
        &[Program::Single(Call {
            database: 0,
            words: vec!["SET".into(), "k".into(), vec![0; 1 << 20].into()],
        })],
    );
    let script = "for _ = 1, 22 do redis.call('getex', 'k', 'persist') end";
    let call = Call { database: 0, words: ["EVAL", script, "0"].map(bytes).to_vec() };
    let (_, attempt) = attempt_program(&driver, START, call);
    assert!(attempt.cost.fits(1 << 20) && !attempt.cost.with(attempt.cost).fits(1 << 20));
}

#[test]
fn a_key_that_ends_before_the_log_has_it_does_not_come_back() {
    let mut driver = Driver::new();
    driver.tell(START);
    let script = "redis.call('set', 'k', 1, 'px', 5) redis.call('incr', 'k') redis.call('set', 'other', 1)";
    let call = Call { database: 0, words: ["EVAL", script, "0"].map(bytes).to_vec() };
    let (_, attempt) = attempt_program(&driver, START, call);
    driver.run(START + 10, &[transaction(attempt)]);
    assert_eq!((driver.get("k"), driver.get("other")), (None, Some(bytes("1"))));
    let scripts = ["redis.call('set', 'k', 1, 'px', 5)", "return redis.call('persist', 'k')"];
    let calls = scripts.map(|script| Call { database: 0, words: ["EVAL", script, "0"].map(bytes).to_vec() });
    for (_, attempt) in attempt_programs(&driver, START + 20, calls.to_vec()) {
        let Program::Transaction { calls, .. } = transaction(attempt) else { panic!("no transaction") };
        driver.run(START + 30, &[Program::Transaction { watched: Vec::new(), calls }]);
    }
    assert_eq!(driver.get("k"), Some(bytes("1")), "the client knows that it has no deadline");
}

#[test]
fn functions_are_kept_with_the_data_and_clients_do_not_see_them() {
    let mut driver = Driver::new();
    driver.tell(START);
    let run = |driver: &mut Driver, words: &[&str]| {
        let words = words.iter().map(|word| bytes(word)).collect();
        let (reply, attempt) = attempt_program(driver, START, Call { database: 0, words });
        if !attempt.calls.is_empty() {
            driver.run(START, &[transaction(attempt)]);
        }
        reply
    };
    let code = "#!lua name=counters\n\
                redis.register_function('add', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)";
    assert_eq!(run(&mut driver, &["FUNCTION", "LOAD", code]), Reply::Bulk(bytes("counters")));
    let Reply::Bulk(digest) = run(&mut driver, &["SCRIPT", "LOAD", "return 5"]) else { panic!("no digest") };
    let digest = std::str::from_utf8(&digest).unwrap().to_owned();
    driver.run(START, &[Program::Single(call(15, "SET own 1"))]);
    for (line, expected) in [
        ("DBSIZE", Reply::Integer(1)),
        ("KEYS *", Reply::Array(vec![Reply::Bulk(bytes("own"))])),
        ("FLUSHALL", Reply::OK),
        ("DBSIZE", Reply::Integer(0)),
        ("RANDOMKEY", Reply::Null),
        ("SCAN 0", Reply::Array(vec![Reply::Bulk(bytes("0")), Reply::Array(Vec::new())])),
    ] {
        assert_eq!(driver.run(START, &[Program::Single(call(15, line))]), [expected], "{line}");
    }
    let mut driver = Driver::restored(&driver.snapshot());
    assert_eq!(run(&mut driver, &["FCALL", "add", "1", "n", "3"]), Reply::Integer(3));
    assert_eq!(run(&mut driver, &["FCALL", "add", "1", "n", "4"]), Reply::Integer(7));
    assert_eq!(run(&mut driver, &["EVALSHA", &digest, "0"]), Reply::Integer(5));
    assert_eq!(run(&mut driver, &["FUNCTION", "DELETE", "counters"]), Reply::OK);
    assert_eq!(run(&mut driver, &["FCALL", "add", "0"]), Reply::Error("ERR Function not found".into()));
}

#[test]
fn a_dump_of_functions_is_restored_as_a_whole_or_not_at_all() {
    let mut driver = Driver::new();
    driver.tell(START);
    let run = |driver: &mut Driver, words: Vec<Bytes>| {
        let (reply, attempt) = attempt_program(driver, START, Call { database: 0, words });
        if !attempt.calls.is_empty() {
            driver.run(START, &[transaction(attempt)]);
        }
        reply
    };
    let load = |library: &str, function: &str| {
        let code =
            format!("#!lua name={library}\nredis.register_function('{function}', function() return 1 end)");
        vec![bytes("FUNCTION"), bytes("LOAD"), bytes(&code)]
    };
    run(&mut driver, load("a", "g"));
    run(&mut driver, load("b", "f"));
    let Reply::Bulk(dump) = run(&mut driver, vec![bytes("FUNCTION"), bytes("DUMP")]) else {
        panic!("no dump")
    };
    run(&mut driver, vec![bytes("FUNCTION"), bytes("FLUSH")]);
    run(&mut driver, load("c", "F"));
    let restore = |policy| vec![bytes("FUNCTION"), bytes("RESTORE"), dump.clone(), bytes(policy)];
    assert_eq!(run(&mut driver, restore("append")), Reply::Error("ERR Function f already exists".into()));
    let fcall = |name| vec![bytes("FCALL"), bytes(name), bytes("0")];
    assert_eq!(run(&mut driver, fcall("g")), Reply::Error("ERR Function not found".into()));
    assert_eq!(run(&mut driver, restore("flush")), Reply::OK);
    assert_eq!(run(&mut driver, fcall("G")), Reply::Integer(1));
}
