//! The state does not depend on who has made a change set, where it ends, or what was undone in it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::change::Scope;
use kv_protocol::command::edit::{Edit, Kind};
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::{Program, Reply};
use moon_testkit::effort::few_or_all;
use raft_core::core::EntryId;
use raft_core::replica::StateMachine;

use super::Driver;
use super::programs::{START, single};
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::{Bounds, ChangeSet, Dump, Pending, Pin, SubscriberCounts, WatchCursor, WriteBatch};
use crate::machine::KvMachine;
use crate::machine::entries::alone;
use crate::redis::spec::{INTERNAL, LUA, WRITE};
use crate::redis::syntax::examples;
use crate::redis::{self, Spec};

/// A leader's executor and its state machine.
#[derive(Default)]
struct Leader {
    machine: KvMachine,
    pending: Pending,
    term: u64,
    committed: u64,
    /// The entries that are not committed.
    log: VecDeque<Executed>,
}

struct Executed {
    entry: Bytes,
    program: Program,
    time: u64,
    reply: Reply,
    has_effects: bool,
}

impl Leader {
    /// Executes programs as one set, and undoes those that are not to be kept.
    fn execute(
        &mut self,
        time: u64,
        programs: impl IntoIterator<Item = (Program, bool)>,
    ) -> Option<Arc<ChangeSet>> {
        let store = self.machine.store();
        let (pin, summary) = store.view().pin_with_summary();
        let mut entry = Vec::new();
        let mut counts = SubscriberCounts::default();
        let bounds = Bounds { memory_bytes: 1 << 40, ..Bounds::WIDEST };
        let mut batch = WriteBatch::for_reads(&pin, &summary, time, bounds)
            .for_writes(&mut self.pending, &mut entry, summary.time)
            .with_subscriber_counts(&mut counts);
        let mut runs = Vec::new();
        for (program, is_kept) in programs {
            let id = EntryId { term: self.term, index: self.committed + self.log.len() as u64 + 1 };
            batch.begin(id.index);
            batch.claim_revision();
            let reply = redis::run(&mut batch, &program);
            assert_eq!(batch.stopped(), None, "{program:?}");
            if is_kept {
                let entry = Bytes::copy_from_slice(batch.entry().unwrap());
                runs.push(alone(id, entry.clone()));
                self.log.push_back(Executed {
                    entry,
                    program,
                    time,
                    reply,
                    has_effects: batch.effect_bytes() > 0,
                });
                batch.seal();
            }
        }
        batch.close().inspect(|set| store.offers.offer(Arc::clone(set), &runs))
    }

    fn commit_next(&mut self) -> (EntryId, Executed) {
        let executed = self.log.pop_front().unwrap();
        self.committed += 1;
        let id = EntryId { term: self.term, index: self.committed };
        self.machine.try_apply(id, executed.entry.clone()).unwrap();
        (id, executed)
    }

    /// The entries that are not committed are lost.
    fn begin_term(&mut self) {
        self.machine.publish(self.committed);
        self.term += 1;
        self.log.clear();
        self.pending = Pending::default();
    }
}

/// Gives the rows of a group something to work on.
pub(super) fn supply(group: &str) -> &'static [&'static str] {
    match group {
        "hash" => &["HSET hash0 0 1 1 1 2 2 3 3"],
        "list" => &["RPUSH list0 0 1 2 3 0 1"],
        "set" => &["SADD set0 0 1 2 3"],
        "sorted-set" => &["ZADD sorted-set0 0 0 1 1 2 2 3 3"],
        "stream" => {
            &["XADD stream0 1-1 f v", "XGROUP CREATE stream0 0 0", "XREADGROUP GROUP 0 0 STREAMS stream0 >"]
        }
        "geo" => &[
            "GEOADD geo0 0 0 0 1 1 1",
            "GEORADIUS geo0 0 0 500 km STORE geo1",
            "GEORADIUSBYMEMBER geo0 0 1 km STORE geo1",
            "GEOSEARCHSTORE geo1 geo0 FROMMEMBER 0 BYRADIUS 500 km",
        ],
        _ => &["SET string0 1 PX 30"],
    }
}

/// Publishes, and returns all that a client or another node can learn of the entries after `since`.
fn seen(machine: &mut KvMachine, since: u64, index: u64) -> impl PartialEq + std::fmt::Debug + use<> {
    machine.publish(index);
    let store = machine.store();
    let mut changes = Vec::new();
    let mut cursor = WatchCursor::at(since + 1);
    while cursor.revision <= index {
        let (some, next) =
            store.changes().after(cursor, &Scope { key: Bytes::new(), is_prefix: true }, usize::MAX).unwrap();
        changes.extend(some);
        cursor = next;
    }
    let mut events = String::new();
    store.apply_events.wake();
    store.apply_events.deliver(|mut all| {
        // Flushes in a row are one event of a publication.
        all.dedup_by(|next, one| matches!((&next.1, &one.1), (ApplyEvent::Flushed, ApplyEvent::Flushed)));
        events = format!("{all:?}");
    });
    let summary = store.summary();
    let dump = dump(store.view().pin_one());
    (summary.state_hash, summary.revision, summary.live_bytes, summary.ended_keys, dump, changes, events)
}

/// Ends the packed form of what [`supply`] makes.
pub(super) fn enlarge(group: &str) -> Option<String> {
    let command = match group {
        "hash" => "HSET hash0 long",
        "list" => "RPUSH list0",
        "set" => "SADD set0",
        "sorted-set" => "ZADD sorted-set0 9",
        "geo" => "GEOADD geo0 9 9",
        _ => return None,
    };
    Some(format!("{command} {}", "x".repeat(100)))
}

fn dump(pin: Pin) -> Bytes {
    Dump::new(pin).flatten().collect::<Vec<u8>>().into()
}

#[test]
fn every_row_leaves_one_state_whatever_is_undone_adopted_or_lost() {
    execute_every_row(false);
}

#[test]
fn every_row_leaves_one_state_of_collections_that_have_a_journal() {
    kv_values::tunable::use_small_limits();
    execute_every_row(true);
}

/// The reference executes and stores each committed entry alone. A reader of the leader stays at
/// one revision while later entries are executed, stored or lost.
fn execute_every_row(is_large: bool) {
    let rows: Vec<&Spec> =
        redis::rows().iter().filter(|it| it.writes() && it.has(WRITE) && !it.has(LUA | INTERNAL)).collect();
    let mut unused: BTreeSet<_> = rows.iter().map(|row| row.name).collect();
    let mut random = SplitMix64::new(48);
    let mut leader = Leader::default();
    let mut follower = KvMachine::new();
    let mut reference = Driver::new();
    for machine in [&leader.machine, &follower, &reference.machine] {
        machine.store().apply_events.want();
        machine.store().apply_events.caches.store(1, Ordering::SeqCst);
    }
    let mut compared = 0;
    let mut reader = None;
    let rounds = few_or_all(4, 8);
    for (time, row) in (START..).step_by(4).zip(rows.iter().cycle().take(rounds * rows.len())) {
        let near: Vec<_> =
            rows.iter().filter(|it| it.group == row.group || ["pexpire", "del"].contains(&it.name)).collect();
        let mut programs: Vec<_> = supply(row.group)
            .iter()
            .copied()
            .chain(enlarge(row.group).as_deref().filter(|_| is_large))
            .map(|line| {
                (Program::Transaction { watched: Vec::new(), calls: single(line).calls().to_vec() }, true)
            })
            .collect();
        for _ in 0..16 {
            let calls = (0..[1, 1, 1, 4][random.below(4) as usize]).map(|_| {
                let chosen =
                    if random.below(3) == 0 { row } else { near[random.below(near.len() as u64) as usize] };
                examples::request([chosen.name, row.group, chosen.syntax], time, &mut |bound| {
                    random.below(bound as u64) as usize
                })
            });
            programs.push((
                Program::Transaction { watched: Vec::new(), calls: calls.collect() },
                random.below(5) > 0,
            ));
        }
        leader.execute(time, programs);
        for _ in 0..leader.log.len().saturating_sub(random.below(24) as usize) {
            let (id, Executed { entry, program, time, reply, has_effects }) = leader.commit_next();
            let names: Vec<_> =
                program.calls().iter().map(|it| redis::find(&&it.words[..]).unwrap().name).collect();
            let Reply::Array(replies) = &reply else { panic!("{reply:?}") };
            for (name, _) in
                names.iter().zip(replies).filter(|(_, it)| has_effects && !matches!(it, Reply::Error(_)))
            {
                unused.remove(name);
            }
            let (_, expected) = reference.entry_after(
                &mut Pending::default(),
                id.index,
                time,
                std::slice::from_ref(&program),
            );
            assert!(
                names.contains(&"spop") || reply == expected[0],
                "{program:?}: {reply:?}, not {expected:?}"
            );
            follower.try_apply(id, entry.clone()).unwrap();
            reference.apply(entry);
        }
        if random.below(3) == 0 {
            let expected = seen(&mut reference.machine, compared, leader.committed);
            assert_eq!(seen(&mut leader.machine, compared, leader.committed), expected);
            assert_eq!(seen(&mut follower, compared, leader.committed), expected);
            for (index, machine) in
                (compared + 1..=leader.committed).flat_map(|it| [(it, &leader.machine), (it, &follower)])
            {
                let hash = machine.store().hash_at(index);
                assert!(
                    hash == reference.machine.store().hash_at(index) || (hash.is_none() && index % 1024 != 0),
                    "{index}"
                );
            }
            compared = leader.committed;
            let pins = [&leader.machine, &reference.machine].map(|it| it.store().view().pin_one());
            let [pin, expected] = pins;
            if let Some((pin, expected)) = reader.replace((pin, dump(expected))) {
                assert_eq!(dump(pin), expected);
            }
        }
        if random.below(16) == 0 {
            leader.begin_term();
        }
    }
    assert_eq!(unused, BTreeSet::new(), "these have succeeded in no entry with effects");
}

#[test]
fn a_leader_edits_in_place_and_stores_what_it_has_executed() {
    let mut leader = Leader::default();
    let set = leader.execute(START, (0..100).map(|_| (single("XADD stream * f v"), true))).unwrap();
    assert_eq!(set.changes(0..100).filter(|it| it.replaced_at() == it.index() + 1).count(), 98);
    for _ in 0..100 {
        leader.commit_next();
    }
    assert_eq!(leader.machine.summary().versions, 2);
}

#[test]
fn the_store_does_not_get_a_queue_that_the_next_entry_empties() {
    for (push, pop) in [("LPUSH", "RPOP"), ("ZADD", "ZPOPMIN")] {
        let mut leader = Leader::default();
        let lines = (0..50).flat_map(|it| [format!("{push} q{it} 1 a"), format!("{pop} q{it} 2")]);
        leader.execute(START, lines.map(|line| (single(&line), true)));
        for _ in 0..100 {
            leader.commit_next();
        }
        assert_eq!(leader.machine.summary().revision, 100);
        assert_eq!(leader.machine.summary().versions, 0, "{push}");
    }
}

/// The reference stores each entry alone, so it has no transient keys.
#[test]
fn transient_keys_leave_the_same_state_history_and_verdicts_as_stored_ones() {
    const TRANSACTIONS: &str = "LPUSH a x|LPUSH a x|LPUSH a x|RPOP a|RPOP a|RPOP a|DEL a|DEL a b|RPOP b|\
        RPOPLPUSH a b|RENAME b a|ZADD b 1 x|ZPOPMIN b|SET a x PX 2|LPUSH a x;PEXPIRE a 2|MOVE a 1|SWAPDB 0 1|\
        LPUSH a x;LPUSH b x|RPOP a;FLUSHDB|DEL a;LPUSH a x|FLUSHALL;LPUSH a x|PERSIST a";
    let transactions = Vec::from_iter(TRANSACTIONS.split('|').map(|lines| {
        let calls = lines.split(';').flat_map(|line| single(line).calls().to_vec()).collect();
        Program::Transaction { watched: Vec::new(), calls }
    }));
    let mut random = SplitMix64::new(72);
    let mut leader = Leader::default();
    let mut follower = KvMachine::new();
    let mut reference = Driver::new();
    for machine in [&leader.machine, &follower, &reference.machine] {
        machine.store().apply_events.want();
        machine.store().apply_events.caches.store(1, Ordering::SeqCst);
    }
    for time in START..START + 1500 {
        let choose = |_| (transactions[random.below(transactions.len() as u64) as usize].clone(), true);
        leader.execute(time, (0..8).map(choose));
        let since = leader.committed;
        for _ in 0..leader.log.len() - random.below(4) as usize {
            let (id, Executed { entry, .. }) = leader.commit_next();
            follower.try_apply(id, entry.clone()).unwrap();
            reference.apply(entry);
        }
        let last = leader.committed;
        let [expected, others @ ..] =
            [&mut reference.machine, &mut leader.machine, &mut follower].map(|it| {
                let seen = seen(it, since, last);
                let verdicts = |at| [b"a", b"b"].map(|key| it.contents.departed.verdict(0, key, at));
                (seen, Vec::from_iter((since..=last).map(verdicts)))
            });
        others.iter().for_each(|other| assert_eq!(*other, expected, "entries {since} to {last}"));
    }
}

#[test]
fn a_transient_key_falsifies_no_hash_and_hides_none_that_all_nodes_note() {
    let mut leader = Leader::default();
    let mut reference = Driver::new();
    // Each even entry creates the key.
    leader.execute(START, ["RPOP a", "LPUSH a x"].repeat(515).into_iter().map(|line| (single(line), true)));
    while !leader.log.is_empty() {
        reference.apply(leader.commit_next().1.entry);
    }
    for index in 1..=1024 {
        let hash = leader.machine.store().hash_at(index);
        assert!(hash.is_none() || hash == reference.machine.store().hash_at(index), "{index}");
    }
    assert!(leader.machine.store().hash_at(1024).is_some());
}

#[test]
fn a_long_set_of_strings_is_published_in_parts_of_whole_entries() {
    let cases: [(&str, usize, &[u64]); 4] = [
        ("SET a", 99, &[0, 128, 256]),
        ("MSET b b a", 199, &[0, 64, 128, 192, 256, 320]),
        ("SET a", 9, &[0]),
        ("SET a; XADD stream * field", 299, &[0]),
    ];
    for (command, width, expected) in cases {
        let mut leader = Leader::default();
        let mut follower = KvMachine::default();
        let lines = command.split("; ").cycle().zip(1..=440);
        leader.execute(START, lines.map(|(line, index)| (single(&format!("{line} {index:0width$}")), true)));
        let mut published = BTreeSet::new();
        while !leader.log.is_empty() {
            let (id, executed) = leader.commit_next();
            let view = leader.machine.store().view();
            let is_new = published.insert(view.published());
            if is_new && view.published() > 0 {
                follower.publish(view.published());
                assert_eq!(dump(view.pin_one()), dump(follower.store().view().pin_one()), "{command}");
            }
            follower.try_apply(id, executed.entry).unwrap();
        }
        assert_eq!(Vec::from_iter(published), expected, "{command} with {width} bytes");
        assert_eq!(seen(&mut leader.machine, 0, 440), seen(&mut follower, 0, 440), "{command}");
    }
}

#[test]
fn a_leader_patches_a_string_in_place() {
    let mut leader = Leader::default();
    let lines = ["SETBIT bits 100000 1", "APPEND bits x", "SETRANGE bits 7 y", "BITFIELD bits INCRBY u8 0 1"];
    let set = leader.execute(START, lines.repeat(25).into_iter().map(|line| (single(line), true))).unwrap();
    let allocated: usize = set.entries.iter().map(|entry| entry.allocated).sum();
    assert!(allocated < 6 * 12_500, "{allocated} bytes");
    for _ in 0..100 {
        leader.commit_next();
    }
    assert_eq!(leader.machine.summary().versions, 2);
}

/// Strings grow into pieces. Runs end at their limit, at a compared index, and with an undo.
#[test]
fn watches_and_readers_get_each_version_of_a_string_that_is_patched_in_place() {
    let mut random = SplitMix64::new(7);
    let mut leader = Leader::default();
    let mut follower = KvMachine::new();
    let mut reference = Driver::new();
    for machine in [&leader.machine, &follower, &reference.machine] {
        machine.store().changes().set_limit(1 << 30);
    }
    let mut compared = 0;
    // The rounds must pass one or two of the indices at which hashes are compared.
    let (rounds, least_entries) = few_or_all((50, 1024), (100, 2048));
    for time in (START..).take(rounds) {
        let line = |random: &mut SplitMix64| {
            let key = random.below(2);
            let offset = [random.below(50), random.below(66_000)][usize::from(random.below(8) == 0)];
            let text = "abc".repeat([1, 1, 1, 1, 1, 1, 2000, 6000][random.below(8) as usize]);
            match random.below(40) {
                0 => format!("SET {key} short"),
                1 => format!("PEXPIRE {key} 2"),
                2 => format!("COPY {key} {} REPLACE", 1 - key),
                3 => format!("DEL {key}"),
                4..8 => format!("GET {key}"),
                8..20 => format!("APPEND {key} {text}"),
                20..30 => format!("SETRANGE {key} {offset} {text}"),
                _ => format!("SETBIT {key} {} 1", 8 * offset),
            }
        };
        let programs = Vec::from_iter((0..30).map(|_| {
            let calls =
                (0..=random.below(3)).flat_map(|_| single(&line(&mut random)).calls().to_vec()).collect();
            (Program::Transaction { watched: Vec::new(), calls }, random.below(10) > 0)
        }));
        leader.execute(time, programs);
        for _ in 0..leader.log.len().saturating_sub(random.below(20) as usize) {
            let (id, Executed { entry, program, time, reply, .. }) = leader.commit_next();
            let (_, expected) = reference.entry_after(&mut Pending::default(), id.index, time, &[program]);
            assert!(reply == expected[0], "the reply of entry {}", id.index);
            follower.try_apply(id, entry.clone()).unwrap();
            reference.apply(entry);
        }
        let machines = [&mut leader.machine, &mut follower, &mut reference.machine];
        let [at_leader, at_follower, expected] = machines.map(|it| seen(it, compared, leader.committed));
        assert!(at_leader == expected && at_follower == expected, "after entry {compared}");
        compared = leader.committed;
        if random.below(16) == 0 {
            leader.begin_term();
        }
    }
    assert!(compared > least_entries, "only {compared} entries");
}

#[test]
fn edits_of_pieces_and_patches_of_one_string_may_alternate() {
    let mut edits = Vec::new();
    Edit::Put { field: &[0; 4], value: &[b'e'; 4096] }.put(&mut edits);
    let edit = Effect::Edit { database: 0, key: &b"key"[..], kind: Kind::Pieces, edits: &edits };
    let patch = |offset| Effect::Patch { database: 0, key: &b"key"[..], offset, bytes: b"p" };
    let effects = [patch(70_000), patch(1), patch(2), edit.clone(), edit, patch(3), patch(4), patch(5)];
    let mut together = KvMachine::new();
    let mut alone = Driver::new();
    for (index, effect) in (1..).zip(effects) {
        let mut entry = Vec::new();
        effect::put_header(&mut entry, Some(START));
        effect.put(&mut entry);
        together.try_apply(EntryId { term: 1, index }, entry.clone().into()).unwrap();
        alone.apply(entry.into());
    }
    let [found, expected] = [&mut together, &mut alone.machine].map(|it| seen(it, 0, 8));
    assert!(found == expected);
    assert_eq!(alone.get("key").unwrap()[..7], *b"eeepppe");
}

#[test]
fn the_changes_of_a_refused_entry_are_not_taken_for_another_one() {
    let mut leader = Leader::default();
    leader.execute(START, [(single("SET key refused"), true)]);
    leader.log[0].entry = Driver::new().entry(START, &[single("SET key other")]);
    leader.commit_next();
    leader.machine.publish(1);
    assert_eq!(leader.machine.store().view().get(&"key".into()).unwrap(), "other");
}

#[test]
fn an_entry_that_cannot_be_read_to_its_end_changes_nothing() {
    let mut leader = Driver::new();
    let mut follower = KvMachine::new();
    for index in 1..=5 {
        let entry = leader.effects(START, "RPUSH list element");
        follower.try_apply(EntryId { term: 1, index }, entry.clone()).unwrap();
        follower
            .try_apply(EntryId { term: 1, index: index + 1 }, [&entry[..], b"\xff"].concat().into())
            .unwrap_err();
    }
    follower.publish(5);
    assert_eq!(follower.summary().state_hash, leader.machine.summary().state_hash);
}
