//! A copy that gets only the commands of the change feed equals the store after each entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{Call, Program, Reply, resp};
use kv_protocol::slots::Slots;
use kv_values::feed::{EntryReader, Listing, Selection};
use kv_values::value::stream::{Id, Stream};
use kv_values::value::{Kind, Value};
use moon_testkit::effort::few_or_all;

use super::Driver;
use super::change_sets::{enlarge, supply};
use super::programs::{START, call, single};
use crate::keyspace::first_copy::FirstCopy;
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::redis::spec::{INTERNAL, LUA, WRITE};
use crate::redis::syntax::examples;
use crate::redis::{self, Spec};

const VALUES: Selection<'_> = Selection { pattern: None, database: None, values: true };

/// Makes one detailed entry of each program in one batch, without applying them. `None` stands for
/// the removal of expired keys.
fn detailed(store: &Driver, time: u64, limit: usize, programs: &[Option<Program>]) -> Vec<Bytes> {
    let (pin, summary) = store.machine.store().view().pin_with_summary();
    let (mut pending, mut entry) = (Pending::default(), Vec::new());
    let batch = WriteBatch::for_reads(&pin, &summary, time, Bounds::WIDEST);
    let mut batch = batch.for_writes(&mut pending, &mut entry, summary.time);
    batch.add_details(limit, &summary);
    let make = |(index, program): (u64, &Option<Program>)| {
        batch.begin(index);
        batch.log_time();
        match program {
            Some(program) => drop(redis::run(&mut batch, program)),
            None => batch.remove_expired(1000),
        }
        assert_eq!(batch.stopped(), None, "{program:?}");
        let entry = Bytes::copy_from_slice(batch.entry().unwrap());
        batch.seal();
        entry
    };
    (store.index + 1..).zip(programs).map(make).collect()
}

/// Executes the commands of a listing at a time at which nothing expires.
fn follow(copy: &mut Driver, listing: &Listing) {
    for change in listing.iter() {
        let mut database = change.database;
        for words in resp::commands(change.commands.unwrap()) {
            let words = Vec::from_iter(words.iter().map(|word| Bytes::copy_from_slice(word)));
            if words[0] == "SELECT" {
                database = redis::parse_integer(&words[1]).unwrap() as u8;
                continue;
            }
            let program = Program::Single(Call { database, words });
            let reply = copy.run(1, std::slice::from_ref(&program)).remove(0);
            assert!(!matches!(reply, Reply::Error(_)), "{program:?}: {reply:?}");
        }
    }
}

/// The keys as they are at `time`, with their deadlines. Streams lack their groups.
fn contents(driver: &Driver, time: u64) -> BTreeMap<(u8, Bytes), String> {
    let pin = driver.machine.store().view().pin_one();
    let items =
        |database| pin.data_after(database, None, usize::MAX).into_iter().map(move |it| (database, it));
    let describe = |(database, (key, _, item)): (u8, (Bytes, u64, crate::keyspace::Item))| {
        let item = item.at(time)?;
        let value = match &item.value {
            Value::Collection(own) if own.kind() == Kind::Stream => {
                format!("{:?}", Vec::from_iter(own.range(Stream(own).ranks(Id::ZERO, Id::MAX))))
            }
            Value::Collection(own) if own.kind() != Kind::Pieces => {
                let mut records = Vec::from_iter(own.iter());
                if own.kind() != Kind::List {
                    records.sort_unstable();
                }
                format!("{records:?}")
            }
            value => format!("{:?}", value.string()),
        };
        Some(((database, key), format!("{} {value} until {}", item.value.type_name(), item.deadline)))
    };
    (0..DATABASES).flat_map(items).filter_map(describe).collect()
}

fn read(revision: u64, entry: &Bytes, selection: Selection<'_>) -> Result<Listing, &'static str> {
    let mut reader = EntryReader::new(selection);
    reader.add(revision, entry).map(|_| reader.listing)
}

#[test]
fn the_commands_of_every_row_keep_a_copy_equal_to_the_store() {
    (0..few_or_all(1, 6)).for_each(|seed| follow_every_row(seed, false));
}

#[test]
fn the_commands_of_every_row_keep_a_copy_of_large_collections_equal() {
    kv_values::tunable::use_small_limits();
    (10..few_or_all(11, 16)).for_each(|seed| follow_every_row(seed, true));
}

fn follow_every_row(seed: u64, is_large: bool) {
    let rows: Vec<&Spec> =
        redis::rows().iter().filter(|it| it.writes() && it.has(WRITE) && !it.has(LUA | INTERNAL)).collect();
    let mut random = SplitMix64::new(seed);
    let (mut store, mut copy) = (Driver::new(), Driver::new());
    let mut used = BTreeSet::new();
    for (time, row) in (START..).step_by(4).zip(rows.iter().cycle().take(2 * rows.len())) {
        let is_near = |it: &&&Spec| it.group == row.group || ["pexpire", "rename", "move"].contains(&it.name);
        let near = Vec::from_iter(rows.iter().filter(is_near));
        let lines =
            supply(row.group).iter().map(ToString::to_string).chain(enlarge(row.group).filter(|_| is_large));
        let mut programs = Vec::from_iter(lines.map(|line| Some(single(&line))));
        for _ in 0..8 {
            let calls = (0..[1, 1, 1, 4][random.below(4) as usize]).map(|_| {
                let chosen =
                    if random.below(2) == 0 { row } else { near[random.below(near.len() as u64) as usize] };
                examples::request([chosen.name, row.group, chosen.syntax], time, &mut |it| {
                    random.below(it as u64) as usize
                })
            });
            programs.push(Some(Program::Transaction { watched: Vec::new(), calls: calls.collect() }));
        }
        if random.below(4) == 0 {
            programs.insert(random.below(programs.len() as u64) as usize, None);
        }
        for (entry, program) in detailed(&store, time, usize::MAX, &programs).into_iter().zip(&programs) {
            store.apply(entry.clone());
            let listing = read(store.index, &entry, VALUES).unwrap();
            let commands = listing.iter().flat_map(|change| resp::commands(change.commands.unwrap()));
            used.extend(commands.map(|words| String::from_utf8_lossy(words[0]).into_owned()));
            follow(&mut copy, &listing);
            assert_eq!(contents(&copy, time), contents(&store, time), "seed {seed}: {program:?}");
            if program.is_none() {
                assert_eq!(contents(&copy, 1), contents(&store, 1), "seed {seed}: an expiry is not reported");
                assert_eq!(contents(&store, 1), contents(&store, time), "seed {seed}: an expired key stays");
            }
        }
        if random.below(8) == 0 {
            let mut first = FirstCopy::new(store.machine.store().view().pin_long(), Slots::all());
            while !first.is_complete() {
                follow(&mut copy, &first.page(VALUES, 3, 40));
            }
            assert_eq!(contents(&copy, 1), contents(&store, time), "seed {seed}: the first copy");
        }
    }
    let manual = include_str!("../../../../../docs/reference/changes.md");
    assert!(used.len() > 20 && used.iter().all(|name| manual.contains(&format!("`{name}"))), "{used:?}");
}

fn names(store: &mut Driver, time: u64, lines: &[&str]) -> String {
    let calls = lines.iter().map(|line| call(0, line)).collect();
    let program = (!lines.is_empty()).then_some(Program::Transaction { watched: Vec::new(), calls });
    let entry = detailed(store, time, 200, &[program]).remove(0);
    store.apply(entry.clone());
    match read(store.index, &entry, Selection::default()) {
        Ok(all) => Vec::from_iter(
            all.iter().map(|it| format!("{} {}", it.key.escape_ascii(), it.happening.as_str())),
        )
        .join(", "),
        Err(reason) => reason.to_owned(),
    }
}

#[test]
fn an_expiry_is_reported_once_and_before_the_next_write_of_its_key() {
    let mut store = Driver::new();
    names(&mut store, START, &["SET a 1 PX 5", "SET b 1 PX 5", "SADD s x"]);
    assert_eq!(names(&mut store, START + 9, &["SET a 2", "DEL a"]), "a expired, a deleted");
    assert_eq!(names(&mut store, START + 9, &["SUNIONSTORE s s"]), "s written");
    assert_eq!(names(&mut store, START + 9, &[]), "b expired");
    assert_eq!(names(&mut store, START + 9, &["SET b 1"]), "b written");
    assert_eq!(store.machine.summary().ended_keys, 1);
}

#[test]
fn an_entry_without_all_its_details_is_an_error_and_no_silent_gap() {
    let mut store = Driver::new();
    (0..40).for_each(|key| drop(store.call(START, &format!("SET key{key} 1"))));
    assert!(names(&mut store, START, &["SWAPDB 0 1"]).contains("more keys than the log can name"));
    let (plain, _) = store.next_entry(START, |batch| redis::run(batch, &single("SET a 1")));
    assert!(read(1, &plain, VALUES).unwrap_err().contains("had no reader"));
}
