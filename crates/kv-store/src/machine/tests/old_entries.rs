//! Entries of releases before 0.3.0, which hold commands. Stored logs still have them.

use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::program::{DATABASES, Reply, Rules, decode_replies, entry, entry_with};
use kv_protocol::command::write::MAX_KEY_BYTES;
use kv_protocol::command::{Command, CommandError, Outcome, Program, Session, Watched, Write};
use moon_testkit::effort::few_or_all;

use super::programs::{START, call, random_call, single};
use super::{Driver, bytes};
use crate::machine::KvMachine;

fn replies(outcome: Outcome) -> Vec<Reply> {
    let Outcome::Stored { previous: Some(replies), .. } = outcome else { panic!("{outcome:?}") };
    decode_replies(replies).unwrap()
}

impl Driver {
    /// Executes programs in one old entry with `rules`.
    pub(super) fn run_with(&mut self, rules: Rules, time: u64, programs: &[Program]) -> Vec<Reply> {
        replies(self.apply(entry_with(rules, time, 1 << 20, usize::MAX, programs)))
    }

    pub(super) fn old_run(&mut self, time: u64, programs: &[Program]) -> Vec<Reply> {
        self.run_with(Rules::Corrected, time, programs)
    }

    pub(super) fn old_call(&mut self, time: u64, line: &str) -> Reply {
        self.old_run(time, &[single(line)]).remove(0)
    }

    /// Applies an entry of 0.1.0, which has no time.
    pub(super) fn old_write(&mut self, command: impl Into<Command>) -> Outcome {
        self.apply(command.into().encode())
    }

    pub(super) fn old_put(&mut self, key: &str, value: &str) {
        let outcome = self.old_write(Write::Put { key: bytes(key), value: bytes(value) });
        assert_eq!(outcome, Outcome::Done { revision: self.index });
    }
}

/// An old entry is executed by every node, so its outcome must be that of the write's effects.
#[test]
fn old_writes_and_their_sessions_have_the_outcomes_of_todays() {
    let mut random = SplitMix64::new(5);
    let mut old = Driver::new();
    let mut new = Driver::new();
    for _ in 0..2000 {
        let write =
            if random.below(20) == 0 { Write::OpenSession } else { super::model::random_write(&mut random) };
        // Sequence numbers repeat and go back, and the first sessions are not open yet.
        let sequence = if write == Write::OpenSession { 0 } else { old.index / 4 + random.below(3) };
        let session = Session { client_id: random.below(3).into(), sequence };
        let command = Command { session: (random.below(4) > 0).then_some(session), write };
        assert_eq!(old.old_write(command.clone()), new.command(&command), "{command:?}");
    }
}

#[test]
fn a_command_that_cannot_be_decoded_fails_the_same_way_everywhere() {
    let mut driver = Driver::new();
    let outcome = driver.machine.apply_command(1, bytes("\u{1}garbage"));
    assert_eq!(outcome, Outcome::Failed(CommandError::Malformed));
    let key = bytes::Bytes::from(vec![b'k'; MAX_KEY_BYTES + 1]);
    let long = Write::Take { key };
    let outcome = driver.machine.apply_command(2, Command::from(long).encode());
    assert_eq!(outcome, Outcome::Failed(CommandError::Malformed));
    assert_eq!(driver.machine.summary().state_hash, 0);
}

/// One entry must not keep the node from its heartbeats.
#[test]
fn work_on_long_values_is_divided_among_entries() {
    let mut driver = Driver::new();
    driver.old_call(START, "SETBIT k 4000000 1");
    let run = |driver: &mut Driver, line: &str| {
        let programs = vec![single(line); 100];
        replies(driver.apply(entry(START, 1 << 20, 1 << 20, &programs))).len()
    };
    assert_eq!(run(&mut driver, "BITCOUNT k"), 3);
    assert_eq!(run(&mut driver, "SETRANGE k 4 x"), 100, "the value is copied once");
    assert_eq!(driver.old_call(START, "GETRANGE k 3 5"), Reply::Bulk(bytes("\0x\0")));
}

/// The stored state depends on this limit.
#[test]
fn keys_in_an_entry_looks_at_as_many_keys_as_in_earlier_releases() {
    let mut driver = Driver::new();
    for part in 0..2 {
        let pairs: String = (0..5000).map(|number| format!(" key{part}:{number} v")).collect();
        driver.old_call(START, &format!("MSET{pairs}"));
    }
    assert!(matches!(driver.old_call(START, "KEYS *"), Reply::Array(keys) if keys.len() == 10_000));
    driver.old_put("one more", "v");
    assert!(matches!(driver.old_call(START, "KEYS *:1"), Reply::Error(_)));
    assert!(matches!(driver.old_call(START, "KEYS key1:*"), Reply::Array(keys) if keys.len() == 5000));
}

#[test]
fn a_state_without_a_time_is_written_in_the_first_version() {
    let mut driver = Driver::new();
    driver.old_put("a", "1");
    assert!(driver.snapshot().starts_with(b"MOONKV\x01"));
    driver.old_call(START, "GET a");
    assert!(driver.snapshot().starts_with(b"MOONKV\x02"));
}

/// However a state was reached: entry by entry, in batches, under a reader that keeps old versions,
/// or through a snapshot. The replies must be the same, too: their size decides how many programs
/// of an entry are executed.
#[test]
fn equal_old_logs_give_equal_states_and_replies() {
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
            let entry = if random.below(10) == 0 {
                Command::from(Write::Increment { key: bytes("key1"), delta: 1 }).encode()
            } else {
                entry(time, 250, 400, &programs)
            };
            let outcome = one.apply(entry.clone());
            assert_eq!(restored.apply(entry.clone()), outcome, "seed {seed}, step {step}: {programs:?}");
            assert_eq!(batched.apply_command(step, entry), outcome, "seed {seed}, step {step}: {programs:?}");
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
        one.old_run(time, &emptied);
        assert_eq!((one.machine.summary().keys, one.machine.summary().live_bytes), (0, 0), "seed {seed}");
    }
}

/// `watch.rs` has the rules of today's `WATCH`.
#[test]
fn a_key_that_was_set_and_removed_again_has_changed() {
    let mut driver = Driver::new();
    let watch = |driver: &mut Driver| {
        let Reply::Array(mut revisions) = driver.old_call(START, "WATCH k") else { panic!("no revisions") };
        let Some(Reply::Integer(revision)) = revisions.pop() else { panic!("no revision") };
        let watched = Watched { database: 0, key: bytes("k"), revision: revision as u64 };
        [Program::Transaction { watched: vec![watched], calls: vec![call(0, "GET k")] }]
    };
    let transaction = watch(&mut driver);
    driver.old_call(START, "SET other 1");
    assert_eq!(driver.old_run(START, &transaction), [Reply::Array(vec![Reply::Null])]);
    for removal in ["DEL k", "FLUSHDB", "PEXPIRE k 0"] {
        let transaction = watch(&mut driver);
        driver.old_call(START, "SET k 1");
        driver.old_call(START, removal);
        assert_eq!(driver.old_run(START, &transaction), [Reply::NullArray], "{removal}");
        let mut restored = Driver::restored(&driver.snapshot());
        assert_eq!(restored.old_run(START, &transaction), [Reply::NullArray], "{removal}");
    }
    let transaction = watch(&mut driver);
    let both = [single("SET k 1"), single("DEL k"), transaction[0].clone()];
    assert_eq!(driver.old_run(START, &both)[2], Reply::NullArray);
    // As the leader answers it: without an entry.
    let view = driver.machine.store().view();
    let read = super::effects::read(&view, &single("WATCH k"), START);
    assert_eq!(read, Some(driver.old_call(START, "WATCH k")));
    let untimed = Driver::new();
    let read = super::effects::read(&untimed.machine.store().view(), &single("WATCH k"), START);
    assert_eq!(read, None, "removals are noted from the first time on");
}
