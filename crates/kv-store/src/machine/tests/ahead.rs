//! Entries that are announced give the same results as entries that are not.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_protocol::command::change::Scope;
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::{Command, Program, Write, program};
use raft_core::core::{Entry, EntryId, EntryKind};
use raft_core::replica::StateMachine;

use super::super::KvMachine;
use super::super::blind::BlindEntry;
use super::programs::{START, call};
use super::{Random, bytes};
use crate::keyspace::WatchCursor;

fn entry(random: &mut Random, index: u64) -> Entry {
    let name = format!("key{}", random.below(40));
    let key = bytes(&name);
    let write = |write: Write| Command::from(write).encode();
    let data = match random.below(8) {
        0 => Bytes::from_static(b"\xffof a newer release"),
        // Too long to be decoded early.
        1 => write(Write::Put { key, value: vec![b'v'; 20_000].into() }),
        2 => write(Write::Take { key }),
        3 => {
            let call = call(random.below(3) as u8, &format!("APPEND {name} {index}"));
            program::entry(START, 1 << 20, 1 << 20, &[Program::Single(call)])
        }
        _ => write(Write::Append { key, value: bytes(&index.to_string()) }),
    };
    let kind = if random.below(10) == 0 { EntryKind::Noop } else { EntryKind::Command };
    Entry { id: EntryId { term: 1, index }, kind, data }
}

#[test]
fn the_state_does_not_depend_on_which_entries_were_announced() {
    crate::tunable::use_small_limits();
    let mut random = Random(5);
    let entries: Vec<Entry> = (1..=1000).map(|index| entry(&mut random, index)).collect();
    let mut plain = KvMachine::new();
    let mut informed = KvMachine::new();
    for (position, Entry { id, kind, data }) in entries.iter().enumerate() {
        if random.below(8) == 0 {
            informed.look_ahead(&entries[position..entries.len().min(position + random.below(20) as usize)]);
        }
        if *kind == EntryKind::Command {
            let [expected, found] =
                [&mut plain, &mut informed].map(|machine| machine.try_apply(*id, data.clone()).ok());
            assert_eq!(found, expected, "{id:?}");
        }
        assert_eq!(informed.summary(), plain.summary(), "{id:?}");
    }
    assert!(plain.summary().keys > 40);
}

/// Sets and removes few keys, so that some come twice. Some deadlines have passed.
fn blind_entry(random: &mut Random, time: u64, request_id: u64, author: u64) -> Vec<u8> {
    let mut entry = Vec::new();
    effect::put_header(&mut entry, (random.below(3) == 0).then_some(time));
    for _ in 0..random.below(5) {
        let database = random.below(2) as u8;
        let key = bytes(&"k".repeat(random.below(6) as usize));
        let value = vec![random.next() as u8; [0, 9, 300, 1020, 1024][random.below(5) as usize]].into();
        let deadline = if random.below(2) == 0 { 0 } else { time - 5 + random.below(15) };
        let is_set = random.below(4) > 0;
        let effect = if is_set {
            Effect::Set { database, key, value, deadline }
        } else {
            Effect::Remove { database, key }
        };
        effect.put(&mut entry);
    }
    if random.below(3) == 0 {
        Effect::Receipt { request_id, answers: bytes(&time.to_string()) }.put(&mut entry);
    }
    if random.below(3) == 0 {
        Effect::Author(author).put(&mut entry);
    }
    entry
}

#[test]
fn blind_writes_give_the_state_and_the_reports_of_a_write_batch() {
    let [expected, found] = [false, true].map(|announces| {
        let mut random = Random(7);
        let mut machine = KvMachine::new();
        let store = machine.store();
        store.apply_events.want();
        store.apply_events.caches.store(1, Ordering::SeqCst);
        let request_id = store.receipts.collector();
        let mut steps = Vec::new();
        for index in 1..=1500 {
            let data = Bytes::from(blind_entry(
                &mut random,
                START + index,
                request_id.number,
                store.receipts.author(index),
            ));
            assert!(BlindEntry::read(&data).is_some(), "entry {index}");
            let id = EntryId { term: 1, index };
            if announces {
                machine.look_ahead(&[Entry { id, kind: EntryKind::Command, data: data.clone() }]);
            }
            machine.try_apply(id, data).unwrap();
            let apply_events = format!("{:?}", machine.apply_events);
            machine.publish(index);
            let changes = store.changes().after(
                WatchCursor::at(index),
                &Scope { key: Bytes::new(), is_prefix: true },
                usize::MAX,
            );
            steps.push((machine.summary(), apply_events, changes.unwrap()));
        }
        (steps, request_id.receipts().unwrap())
    });
    for (found, expected) in found.0.iter().zip(&expected.0) {
        assert_eq!(found, expected);
    }
    assert_eq!(found.1, expected.1);
}

#[test]
fn a_cut_or_changed_blind_entry_is_applied_or_refused_as_by_the_decoder() {
    let mut random = Random(3);
    let mut plain = KvMachine::new();
    let mut informed = KvMachine::new();
    for index in 1..=3000 {
        let mut data = blind_entry(&mut random, START + index, 1, 1);
        let at = random.below(data.len().min(24) as u64) as usize;
        match random.below(9) {
            8 => data.truncate(at),
            bit => data[at] ^= 1 << bit,
        }
        let entry = Entry { id: EntryId { term: 1, index }, kind: EntryKind::Command, data: data.into() };
        informed.look_ahead(std::slice::from_ref(&entry));
        let [expected, found] =
            [&mut plain, &mut informed].map(|it| it.try_apply(entry.id, entry.data.clone()).ok());
        assert_eq!(found, expected, "entry {index}");
        assert_eq!(informed.state_hash(), plain.state_hash(), "entry {index}");
    }
}
