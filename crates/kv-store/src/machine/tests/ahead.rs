//! Entries that are announced give the same results as entries that are not.

use bytes::Bytes;
use kv_protocol::command::{Command, Program, Write, program};
use raft_core::core::{Entry, EntryId, EntryKind};
use raft_core::replica::StateMachine;

use super::super::KvMachine;
use super::programs::{START, call};
use super::{Random, bytes};

fn entry(random: &mut Random, index: u64) -> Entry {
    let name = format!("key{}", random.below(40));
    let (key, write) = (bytes(&name), |write: Write| Command::from(write).encode());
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
    let (mut plain, mut told) = (KvMachine::new(), KvMachine::new());
    for (position, Entry { id, kind, data }) in entries.iter().enumerate() {
        if random.below(8) == 0 {
            told.look_ahead(&entries[position..entries.len().min(position + random.below(20) as usize)]);
        }
        if *kind == EntryKind::Command {
            let [expected, found] =
                [&mut plain, &mut told].map(|machine| machine.try_apply(*id, data.clone()).ok());
            assert_eq!(found, expected, "{id:?}");
        }
        assert_eq!(told.summary(), plain.summary(), "{id:?}");
    }
    assert!(plain.summary().keys > 40);
}
