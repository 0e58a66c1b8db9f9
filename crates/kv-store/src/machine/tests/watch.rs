//! `EXEC` answers nil exactly if a watched key has changed.

use kv_protocol::command::{Program, Reply, Watched};
use kv_protocol::slots::{self, Decision, Move, Step, slot};

use super::programs::{START, call, single};
use super::{Driver, bytes};
use crate::keyspace::Pending;

/// A leader whose last entries may be pending.
struct Leader {
    driver: Driver,
    pending: Pending,
    log: Vec<bytes::Bytes>,
    time: u64,
}

impl Leader {
    fn of(driver: Driver) -> Leader {
        let mut leader = Leader { driver, pending: Pending::default(), log: Vec::new(), time: START };
        leader.play("GET k; apply");
        leader
    }

    fn run(&mut self, programs: &[Program]) -> Reply {
        let index = self.driver.index + self.log.len() as u64 + 1;
        let (entry, mut replies) = self.driver.entry_after(&mut self.pending, index, self.time, programs);
        self.log.push(entry);
        replies.remove(0)
    }

    /// `;` separates entries, and `+` the commands of one.
    fn play(&mut self, story: &str) {
        for line in story.split("; ") {
            let programs: Vec<_> = match line {
                "apply" => {
                    self.log.drain(..).for_each(|entry| drop(self.driver.apply(entry)));
                    continue;
                }
                "later" => {
                    self.time += 1000;
                    continue;
                }
                "others" => (0..20_000).map(|it| single(&format!("SET {{k}}{it} v PX 10"))).collect(),
                _ => line.split(" + ").map(single).collect(),
            };
            let reply = self.run(&programs);
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
        }
    }

    fn watch(&mut self, key: &str) -> Watched {
        let Reply::Array(tokens) = self.run(&[single(&format!("WATCH {key}"))]) else { panic!("no array") };
        let [Reply::Integer(token)] = tokens[..] else { panic!("{tokens:?}") };
        Watched { database: 0, key: bytes(key), revision: token as u64 }
    }

    /// The outcome must be the same before and after the pending entries are applied.
    fn exec(&mut self, watched: &Watched) -> &'static str {
        let program =
            [Program::Transaction { watched: vec![watched.clone()], calls: vec![call(0, "GET k")] }];
        let reply = self.run(&program);
        self.play("apply");
        assert_eq!(self.run(&program), reply);
        match reply {
            Reply::Array(_) => "executed",
            Reply::NullArray => "nil",
            Reply::Error(error) if error.starts_with("EXECABORT ") => "error",
            other => panic!("{other:?}"),
        }
    }

    fn step(&mut self, step: &Step) {
        self.play(&format!("SHARDSTEP {}", String::from_utf8_lossy(&slots::encode(step))));
    }

    fn import(&mut self, number: u64, key: &str) {
        self.step(&Step::Begin(Move {
            number,
            from: 0,
            to: 1,
            slots: [slot(key.as_bytes())].into_iter().collect(),
        }));
        self.step(&Step::Own { number, parts: 0, checksum: 0, time: self.time });
    }
}

#[test]
fn only_a_write_of_the_key_itself_makes_exec_answer_nil() {
    for (before, between, expected) in [
        ("SET k 1; DEL k; apply", "others; apply; later", "executed"),
        ("SET k 1", "others; apply; later", "executed"),
        ("SET l 1; apply", "SET m 1; FLUSHALL", "executed"),
        ("SET l 1; apply", "SWAPDB 0 1", "executed"),
        ("SET k 1; FLUSHDB", "SET l 1; FLUSHDB", "executed"),
        ("SET k 1 PX 9; SET k 2 PX 9; apply; later", "apply", "executed"),
        ("apply", "DEL k", "executed"),
        ("apply", "SET k 1 + DEL k", "nil"),
        ("apply", "SET k 1; apply; DEL k", "nil"),
        ("apply", "SET k 1; FLUSHDB", "nil"),
        ("apply", "SET k 1 + FLUSHDB", "nil"),
        ("apply", "SET k 1; apply; FLUSHDB", "nil"),
        ("apply", "SET k 1 PX 9; apply; later", "nil"),
        ("apply", "HSET k f 1; HPEXPIRE k 9 FIELDS 1 f; apply; later", "nil"),
        ("SET k 1; MOVE k 1; apply", "SWAPDB 0 1; SWAPDB 0 1", "nil"),
        ("SET k 1 PX 9; apply", "later", "nil"),
        ("others; apply", "SET k 1; FLUSHDB; apply", "error"),
    ] {
        let mut leader = Leader::of(Driver::new());
        leader.play(before);
        let watched = leader.watch("k");
        leader.play(between);
        assert_eq!(leader.exec(&watched), expected, "{before}; WATCH k; {between}");
    }
}

#[test]
fn a_snapshot_makes_only_an_earlier_watch_unknown() {
    let mut leader = Leader::of(Driver::new());
    let [earlier, untouched] = ["k", "l"].map(|key| leader.watch(key));
    leader.play("SET k 1; DEL k; apply");
    let later = leader.watch("k");
    let mut leader = Leader::of(Driver::restored(&leader.driver.snapshot()));
    leader.play("others; apply");
    assert_eq!([earlier, untouched, later].map(|it| leader.exec(&it)), ["error", "executed", "executed"]);
}

#[test]
fn a_move_makes_only_the_keys_of_its_slots_unknown() {
    let at_source = Leader::of(Driver::new()).watch("k");
    let mut leader = Leader::of(Driver::new());
    leader.play("SHARDJOIN 7 1; apply");
    leader.import(1, "k");
    assert_eq!(leader.exec(&at_source), "error");
    leader.play("SET {k}kept 1");
    let watched = ["k", "{k}written", "{k}kept"].map(|key| leader.watch(key));
    leader.play("SET {k}written 1; DEL {k}written");
    leader.import(2, "l");
    assert_eq!(watched.each_ref().map(|it| leader.exec(it)), ["executed", "nil", "executed"]);
    let away = Move { number: 3, from: 1, to: 0, slots: [slot(b"k")].into_iter().collect() };
    leader.play("SET {k}kept 1");
    leader.step(&Step::Offer(away.clone()));
    leader.step(&Step::Freeze { number: 3 });
    leader.step(&Step::End(away, Decision::Owned(Default::default())));
    leader.step(&Step::Clean { number: 3, is_last: true });
    leader.import(4, "k");
    assert_eq!(watched.map(|it| leader.exec(&it)), ["error"; 3]);
}
