//! The shortcuts of apply and of snapshots leave the state as it would be without them.

use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::{Program, Reply};
use moon_testkit::effort::few_or_all;
use raft_core::core::EntryId;
use raft_core::replica::StateMachine;

use super::Driver;
use super::effects::read;
use super::programs::{START, call};
use crate::machine::KvMachine;

impl Driver {
    /// Applies and publishes the effects of a command, and returns its entry.
    pub(super) fn effects(&mut self, time: u64, line: &str) -> bytes::Bytes {
        let entry = self.entry(time, &[Program::Single(call(0, line))]);
        self.index += 1;
        self.machine.apply_command(self.index, entry.clone());
        self.machine.publish(self.index);
        entry
    }
}

fn ask(machine: &KvMachine, line: &str) -> Reply {
    read(&machine.store().view(), &Program::Single(call(0, line)), 0).unwrap()
}

#[test]
fn a_batch_that_edits_in_place_equals_its_entries_one_by_one() {
    let mut random = SplitMix64::new(5);
    let mut single = Driver::new();
    let mut batched = KvMachine::new();
    let mut shown = Reply::Integer(0);
    let mut frozen = None;

    let steps = few_or_all(2000, 6000);
    for step in 0..steps {
        let number = random.below(900);
        let line = match random.below(100) {
            0 if step > steps / 2 => {
                ["DEL list", "PEXPIRE scores 40", "RENAME list scores"][number as usize % 3].to_owned()
            }
            1 => format!("HPEXPIRE hash 5 FIELDS 1 {number}"),
            2..40 => format!("LPUSH list {number}"),
            40..50 => "RPOP list".to_owned(),
            50..75 => format!("ZADD scores {step} {number}"),
            _ => format!("HSET hash {number} {}", "v".repeat(70)),
        };
        let entry = single.effects(START + step / 4, &line);
        batched.try_apply(EntryId { term: 1, index: single.index }, entry).unwrap();
        assert_eq!(ask(&batched, "LLEN list"), shown, "{step}: readers see the last publication");
        if random.below(200) == 0 {
            // Also in the middle of a batch, it keeps the version of that moment.
            batched.store_entries();
            frozen.replace(batched.frozen()).into_iter().for_each(|frozen: crate::machine::Frozen| {
                let mut file = Vec::new();
                frozen.write(&mut file).unwrap();
                assert_eq!(Driver::restored(&file).machine.summary().state_hash, frozen.summary().state_hash);
            });
        }
        if random.below(20) == 0 {
            batched.publish(single.index);
            assert_eq!(batched.summary().state_hash, single.machine.summary().state_hash, "{step}: {line}");
            shown = ask(&single.machine, "LLEN list");
        }
    }

    drop(frozen);
    (1..50).for_each(|_| batched.publish(single.index));
    assert_eq!(batched.summary().versions, single.machine.summary().versions);
}

#[test]
fn a_snapshot_in_the_order_of_hashes_gives_keys_that_ascend() {
    let mut driver = Driver::new();
    (0..2000).for_each(|number| drop(driver.effects(START, &format!("SET key{number} {number}"))));
    let file = driver.snapshot();
    assert!(file.starts_with(b"MOONKV\x04"));
    let restored = Driver::restored(&file);
    let page = |driver: &Driver| driver.machine.store().view().pin().page(None, &"key1".into(), 2000, true);
    assert_eq!((page(&restored), page(&restored).entries.len()), (page(&driver), 1111));
    assert!(restored.snapshot() == file);
}

#[test]
fn a_snapshot_holds_only_the_replaced_values_that_it_has_yet_to_write() {
    const KEYS: u64 = 2000;

    /// Overwrites all keys now and then while it takes a snapshot, and notes the versions.
    struct Sink<'a>(&'a mut Driver, Vec<u8>, Vec<u64>);
    impl std::io::Write for Sink<'_> {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.1.extend_from_slice(bytes);
            if self.1.len() / 100_000 > self.2.len() {
                overwrite(self.0);
                self.2.push(self.0.machine.summary().versions - KEYS);
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    fn overwrite(driver: &mut Driver) {
        (0..KEYS).for_each(|key| drop(driver.effects(START, &format!("SET {key} {:0200}", driver.index))));
    }

    for has_reader in [false, true] {
        let mut driver = Driver::new();
        overwrite(&mut driver);
        let frozen = Box::new(driver.machine.frozen());
        let hash = driver.machine.summary().state_hash;
        let reader = has_reader.then(|| driver.machine.frozen());
        let mut sink = Sink(&mut driver, Vec::new(), Vec::new());
        raft_core::replica::FrozenState::write_to(frozen, &mut sink).unwrap();
        let Sink(_, mut file, held) = sink;
        if let Some(reader) = reader {
            file.clear();
            reader.write(&mut file).unwrap();
        } else {
            assert!(held.len() == 4 && held[3] < KEYS / 4 && held[0] < KEYS * 9 / 10, "{held:?}");
        }
        assert_eq!(Driver::restored(&file).machine.summary().state_hash, hash);
    }
}
