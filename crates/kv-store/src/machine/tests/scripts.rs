//! Cached scripts and functions follow their reserved keys.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_protocol::command::Reply;
use kv_script::{ScriptLimits, digest};
use kv_values::clock::Clock;

use super::programs::START;
use super::{Driver, bytes};
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::redis::session::{Environment, Notes, Session};
use crate::redis::{self, CrossSlotEffect, keep_scripts};

const SCRIPT: &str = "return 1";
const ONE: Reply = Reply::Integer(1);

/// Makes one entry with `body`, and applies it.
fn commit(driver: &mut Driver, body: impl FnOnce(&mut WriteBatch<'_>)) {
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
    let mut batch = batch.for_writes(&mut pending, &mut entry, summary.time);
    batch.begin(driver.index + 1);
    batch.log_time();
    body(&mut batch);
    batch.seal();
    driver.apply(entry.into());
}

pub(super) fn session() -> Rc<Session> {
    Rc::new(Session {
        limits: ScriptLimits {
            clock: Clock::new(Instant::now, Duration::default),
            until: Instant::now() + Duration::from_secs(600),
            killed: Arc::default(),
            budget: Arc::default(),
            is_reader: false,
            is_trial: false,
        },
        reach: None.into(),
        environment: Arc::new(Environment::default()),
        rights: None,
        notes: Default::default(),
    })
}

fn execute(batch: &mut WriteBatch<'_>, words: &[&str]) -> (Reply, Notes) {
    let words: Vec<_> = words.iter().copied().map(bytes).collect();
    let session = session();
    let reply = session.run(|| redis::execute(batch, &redis::borrow(&words)));
    (reply, session.notes.take())
}

/// Executes a command and keeps its texts, as the executor does.
fn call(batch: &mut WriteBatch<'_>, words: &[&str]) -> Reply {
    let (reply, notes) = execute(batch, words);
    keep_scripts(batch, &notes.texts);
    reply
}

fn is_known(batch: &mut WriteBatch<'_>) -> bool {
    call(batch, &["EVALSHA", &digest(SCRIPT.as_bytes()), "0"]) == ONE
}

fn store_after(words: &[&str]) -> Driver {
    let mut driver = Driver::new();
    commit(&mut driver, |batch| drop(call(batch, words)));
    driver
}

fn library(result: i64) -> String {
    format!("#!lua name=library\nredis.register_function('Get', function() return {result} end)")
}

/// Fills a generation of the texts of `EVAL`, and begins the next one.
fn pass_generation(batch: &mut WriteBatch<'_>) {
    let texts: Vec<_> = (0..500).map(|number| (number.to_string(), bytes(""))).collect();
    keep_scripts(batch, &texts);
}

#[test]
fn a_repeated_script_or_function_reads_no_key() {
    let mut driver = store_after(&["FUNCTION", "LOAD", &library(1)]);
    commit(&mut driver, |batch| drop(call(batch, &["EVAL", SCRIPT, "0"])));
    for words in [["EVAL", SCRIPT, "0"], ["FCALL", "GET", "0"]] {
        let index = driver.index + 1;
        commit(&mut driver, |batch| {
            for is_first in [true, false] {
                batch.begin(index);
                assert_eq!(call(batch, &words), ONE);
                assert_eq!(batch.has_looked_up(), is_first, "{words:?}");
            }
        });
    }
}

#[test]
fn a_flush_removes_a_cached_script_until_it_is_undone() {
    for words in [["SCRIPT", "LOAD", SCRIPT], ["EVAL", SCRIPT, "0"]] {
        let mut driver = store_after(&words);
        commit(&mut driver, |batch| {
            assert!(is_known(batch));
            call(batch, &["SCRIPT", "FLUSH"]);
            assert!(!is_known(batch));
            batch.undo();
            assert!(is_known(batch));
            call(batch, &["SCRIPT", "FLUSH"]);
        });
        commit(&mut driver, |batch| assert!(!is_known(batch)));
    }
}

#[test]
fn a_script_that_was_not_written_is_unknown() {
    commit(&mut Driver::new(), |batch| {
        assert_eq!(execute(batch, &["EVAL", SCRIPT, "0"]).0, ONE);
        assert!(!is_known(batch));
        call(batch, &["SCRIPT", "LOAD", SCRIPT]);
        assert!(is_known(batch));
        batch.undo();
        assert!(!is_known(batch));
    });
}

#[test]
fn a_script_of_another_store_is_unknown() {
    commit(&mut store_after(&["SCRIPT", "LOAD", SCRIPT]), |batch| assert!(is_known(batch)));
    commit(&mut store_after(&["SET", "k", "v"]), |batch| assert!(!is_known(batch)));
}

#[test]
fn a_cached_script_ages_and_is_evicted() {
    let mut driver = store_after(&["EVAL", SCRIPT, "0"]);
    commit(&mut driver, |batch| {
        assert!(is_known(batch));
        pass_generation(batch);
    });
    commit(&mut driver, |batch| {
        for _ in 0..2 {
            assert_eq!(execute(batch, &["EVAL", SCRIPT, "0"]).1.texts.len(), 1, "it asks to be renewed");
        }
        assert!(is_known(batch));
    });
    commit(&mut driver, |batch| {
        assert!(execute(batch, &["EVAL", SCRIPT, "0"]).1.texts.is_empty());
        pass_generation(batch);
        pass_generation(batch);
        assert!(!is_known(batch));
    });
}

#[test]
fn a_cached_function_is_replaced_and_deleted() {
    let get = |batch: &mut WriteBatch<'_>| call(batch, &["FCALL", "get", "0"]);
    let mut driver = store_after(&["FUNCTION", "LOAD", &library(1)]);
    commit(&mut driver, |batch| {
        assert_eq!(get(batch), ONE);
        call(batch, &["FUNCTION", "LOAD", "REPLACE", &library(2)]);
        assert_eq!(get(batch), Reply::Integer(2));
    });
    commit(&mut driver, |batch| {
        assert_eq!(get(batch), Reply::Integer(2));
        call(batch, &["FUNCTION", "DELETE", "library"]);
        assert_eq!(get(batch), Reply::Error("ERR Function not found".into()));
    });
}

#[test]
fn a_cached_script_has_the_rights_of_each_command() {
    let script = "return redis.call('incr', 'k')";
    commit(&mut store_after(&["SCRIPT", "LOAD", script]), |batch| {
        for name in ["EVAL_RO", "EVAL", "EVAL_RO"] {
            assert_eq!(matches!(call(batch, &[name, script, "0"]), Reply::Error(_)), name == "EVAL_RO");
        }
    });
}

#[test]
fn only_a_key_of_another_slot_has_a_cross_slot_effect() {
    let script = "redis.call('get', KEYS[1]) redis.call('get', ARGV[1]) redis.call('get', KEYS[1])";
    commit(&mut Driver::new(), |batch| {
        for (key, effect) in [("a", None), ("{a}b", None), ("b", Some(CrossSlotEffect::UndeclaredKey))] {
            assert_eq!(execute(batch, &["EVAL", script, "1", "a", key]).1.cross_slot_effect, effect, "{key}");
        }
    });
}

#[test]
fn the_counts_of_reserved_keys_follow_changes_flushes_and_snapshots() {
    let counts = |driver: &Driver| {
        let hidden = driver.machine.store().view().hidden();
        (hidden.scripts, driver.machine.summary().keys - hidden.keys)
    };
    let mut driver = store_after(&["SCRIPT", "LOAD", SCRIPT]);
    for (words, expected) in [
        (&["SCRIPT", "LOAD", SCRIPT][..], (1, 0)),
        (&["EVAL", "return 2", "0"], (2, 0)),
        (&["SET", "k", "v"], (2, 1)),
        (&["FLUSHALL"], (2, 0)),
        (&["SCRIPT", "FLUSH"], (0, 0)),
    ] {
        commit(&mut driver, |batch| drop(call(batch, words)));
        assert_eq!(
            [counts(&driver), counts(&Driver::restored(&driver.snapshot()))],
            [expected; 2],
            "{words:?}"
        );
    }
}
