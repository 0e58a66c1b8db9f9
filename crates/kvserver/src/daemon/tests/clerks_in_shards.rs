//! Clerks in a cluster with shards: requests, sessions, watches and backups, while slots move.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::JoinHandle;
use fiber_runtime::sync::Spin;
use kv_client::{ClerkError, Operation, Transaction, Watch, WatchError};
use kv_listeners::resp::decode::{Decoder, Limits, RequestBatch};
use kv_protocol::command::{Change, Condition, Event};
use kv_protocol::slots::{Redirect, ReshardRequest, SHARD_BIT, ShardId, slot};
use kv_protocol::wire::proto::{KvWatchClient, WatchRequest};
use kv_protocol::wire::shards;
use kv_store::keyspace::Totals;
use kv_store::redis::CROSS_SLOT;

use super::*;

/// Shard 0 has all slots. The others are added.
struct Sharded(Vec<Cluster>);

impl Sharded {
    fn start(sizes: &[usize], settings: &[(&str, &str)]) -> Sharded {
        let mut sharded = Sharded(vec![Cluster::start(sizes[0], settings)]);
        sharded.request(&ReshardRequest::Enable);
        sizes[1..].iter().for_each(|size| sharded.add(*size, settings));
        sharded
    }

    fn add(&mut self, size: usize, settings: &[(&str, &str)]) {
        let name = format!("shard{}", self.0.len());
        let cluster = Cluster::start(size, &[settings, &[("cluster", &name)]].concat());
        self.request(&ReshardRequest::Add(cluster.endpoints().iter().map(ToString::to_string).collect()));
        self.0.push(cluster);
    }

    fn channel(&self, shard: usize) -> Channel {
        Channel::new(self.0[shard].endpoints()[self.0[shard].leader()], ChannelConfig::lan())
    }

    fn request(&self, request: &ReshardRequest) {
        wait("granted wish", || shards::change(self.channel(0), request, false, time::now() + TIMEOUT).ok());
    }

    /// Each move has its own time limit: a reshard request can take sixteen of them.
    fn settle(&self) {
        let mut left = None;
        loop {
            let report = wait("end of a move", || {
                let report = shards::list(self.channel(0), time::now() + TIMEOUT).ok();
                report.filter(|it| it.is_settled || left.is_none_or(|left| it.slots_to_move < left))
            });
            if report.is_settled {
                return;
            }
            left = Some(report.slots_to_move);
        }
    }

    fn move_slots(&self, slots: &str, to: ShardId) {
        self.request(&ReshardRequest::Move(slots.parse().unwrap(), to));
        self.settle();
    }

    fn move_key(&self, key: &str, to: ShardId) {
        self.move_slots(&slot(key.as_bytes()).to_string(), to);
    }

    /// Stops the leader without a transfer, and starts it again when another one leads.
    fn kill_leader(&mut self, shard: usize) {
        let cluster = &self.0[shard];
        let leader = self.0[shard].leader();
        cluster.node(leader).begin_stop();
        let cluster = &mut self.0[shard];
        cluster.nodes[leader].take().unwrap().stop(Duration::ZERO);
        cluster.leader();
        cluster.restart(leader);
    }

    fn clerk(&self, shard: usize) -> Clerk {
        Clerk::new(self.0[shard].endpoints(), ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() })
            .unwrap()
    }
}

fn keys(count: usize) -> Vec<Bytes> {
    (0..count).map(|number| format!("key{number:03}").into()).collect()
}

fn run(clerk: &Clerk, database: u8, words: &[&str]) {
    let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    clerk.repeat_until_done(&[Program::Single(Call { database, words })]).unwrap();
}

/// A watch that has begun, and what it has seen.
struct Watcher(Arc<Spin<Vec<Change>>>, JoinHandle<Result<(), WatchError>>);

impl Watcher {
    fn begin(clerk: Clerk, watch: Watch) -> Watcher {
        let seen = Arc::<Spin<Vec<Change>>>::default();
        let has_begun = Arc::new(AtomicBool::new(false));
        let fiber = fiber_runtime::spawn({
            let seen = Arc::clone(&seen);
            let has_begun = Arc::clone(&has_begun);
            move || {
                clerk.watch(watch, |changes, _| {
                    has_begun.store(true, Ordering::SeqCst);
                    seen.lock(|seen| seen.extend_from_slice(changes));
                    ControlFlow::Continue(())
                })
            }
        });
        wait("first call of the watch", || {
            (has_begun.load(Ordering::SeqCst) || fiber.is_finished()).then_some(())
        });
        Watcher(seen, fiber)
    }

    /// Waits for `count` changes, and ends the watch.
    fn changes(self, count: usize) -> Vec<Change> {
        wait("all changes", || {
            (self.0.lock(|seen| seen.len()) >= count || self.1.is_finished()).then_some(())
        });
        assert!(!self.1.is_finished(), "{:?}", self.1.join());
        self.1.cancel();
        self.0.lock(std::mem::take)
    }
}

/// The numbers that each key was set to.
fn numbers(changes: &[Change]) -> BTreeMap<Bytes, Vec<i64>> {
    let mut numbers: BTreeMap<Bytes, Vec<i64>> = BTreeMap::new();
    for change in changes {
        let Event::Set { key, value, .. } = &change.event else { panic!("{change:?} was not made") };
        numbers.entry(key.clone()).or_default().push(str::from_utf8(value).unwrap().parse().unwrap());
    }
    numbers
}

/// The databases and keys of a complete backup, each as often as it is there.
fn keys_of(backup: &[u8]) -> Vec<(u8, Bytes)> {
    let mut file = tempfile::tempfile().unwrap();
    std::io::Write::write_all(&mut file, backup).unwrap();
    let totals = Totals::verify(&file).unwrap();
    let bulk_bytes = 1 << 20;
    let request_bytes = 1 << 20;
    let limits = Limits { arguments: 8, bulk_bytes, request_bytes, inline_bytes: 1, batch_requests: 1 << 20 };
    let mut batch = RequestBatch::default();
    let mut database = 0;
    let mut keys = Vec::new();
    Decoder::new(limits).decode(&mut backup.into(), &mut batch).unwrap();
    for words in batch.iter() {
        match words.get(0) {
            b"SELECT" => database = str::from_utf8(words.get(1)).unwrap().parse().unwrap(),
            b"SET" | b"RECORDS" => keys.push((database, words.bytes(1))),
            _ => {}
        }
    }
    assert_eq!(keys.iter().filter(|(database, _)| *database != 15).count() as u64, totals.keys);
    keys.sort();
    keys
}

fn backup(clerk: &Clerk) -> Option<Vec<(u8, Bytes)>> {
    let mut backup = Vec::new();
    clerk.dump(|part| std::io::Write::write_all(&mut backup, part)).ok()?;
    Some(keys_of(&backup))
}

fn all_pages(clerk: &Clerk) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = Vec::new();
    loop {
        let page = clerk.scan("key", keys.last().cloned(), 7, false).unwrap();
        assert!(page.entries.len() <= 7);
        keys.extend(page.entries.into_iter().map(|(key, _)| key));
        if !page.more {
            return keys;
        }
    }
}

#[test]
fn a_clerk_of_any_shard_reads_and_writes_the_keys_of_all() {
    in_simulation(|| {
        let sharded = Sharded::start(&[1, 1], &[]);
        let keys = keys(40);
        sharded.move_slots("8192-16383", 1);
        let clerk = sharded.clerk(1);
        for key in &keys {
            let revision = clerk.put(key.clone(), key.clone()).unwrap();
            assert_eq!(revision >> SHARD_BIT, u64::from(slot(key) >= 8192));
            let is_same = Transaction::new().when_revision(key.clone(), revision);
            assert!(clerk.transact(is_same.then(Operation::append(key.clone(), ""))).unwrap().holds);
        }
        for clerk in [sharded.clerk(0), sharded.clerk(1), clerk.clone()] {
            let values = ReadOutcome::Values(keys.iter().cloned().map(Some).collect());
            assert_eq!(clerk.read(Read::MultiGet { keys: keys.clone() }), Ok(values));
            assert_eq!(clerk.read(Read::Exists { keys: keys.clone() }), Ok(ReadOutcome::Count(40)));
            assert_eq!(clerk.read(Read::Count), Ok(ReadOutcome::Count(40)));
            assert!(keys.iter().all(|key| clerk.get(key.clone()) == Ok(Some(key.clone()))));
            assert_eq!(all_pages(&clerk), keys);
        }
        // Changes of members go to the shard that the clerk was given.
        assert_eq!(clerk.members().unwrap()[0].rpc, sharded.0[1].endpoints()[0].to_string());

        let node = sharded.0[1].node(0);
        let without_session = [put("a", "1"), put("b", "2"), get("a"), get("b")];
        assert_eq!(execute(node, without_session.to_vec())[2..], [value("1"), value("2")]);
        let delete = Write::Delete { keys: vec!["a".into(), "b".into()] };
        assert_eq!(
            execute_one(node, Request::Write(delete.into())),
            Ok(Response::Written(Outcome::Count(2)))
        );
        assert_eq!(clerk.delete([&keys[..], &["none".into()]].concat()), Ok(40));
        assert_eq!(clerk.read(Read::Count), Ok(ReadOutcome::Count(0)));
    });
}

#[test]
fn writes_over_several_slots_are_counted_beforehand_and_then_refused() {
    in_simulation(|| {
        let sharded = Sharded(vec![Cluster::start(1, &[])]);
        let clerk = sharded.clerk(0);
        let put_both = |keys: [&'static str; 2]| {
            let pairs = keys.map(|key| (Bytes::from(key), Bytes::from("v"))).to_vec();
            [
                clerk.write(Write::PutMany { pairs, condition: Condition::Always }).map(drop),
                clerk.batch(keys.map(|key| Operation::put(key, "v")).to_vec()).map(drop),
                clerk.batch(keys.map(Operation::get).to_vec()).map(drop),
            ]
        };
        assert_eq!(put_both(["a", "b"]), [Ok(()), Ok(()), Ok(())]);
        let mut metrics = String::new();
        sharded.0[0].node(0).metrics(&mut metrics);
        assert!(metrics.contains("\nkv_cross_slot_commands_total 3\n"), "{metrics}");

        sharded.request(&ReshardRequest::ForceEnable);
        let refusal = Err(ClerkError::Invalid { message: CROSS_SLOT.to_owned() });
        assert_eq!(put_both(["c", "d"]), [refusal.clone(), refusal.clone(), refusal]);
        assert_eq!(put_both(["{c}1", "{c}2"]), [Ok(()), Ok(()), Ok(())]);
        assert_eq!(clerk.read(Read::Count), Ok(ReadOutcome::Count(4)));
    });
}

#[test]
fn a_repeated_write_has_its_first_outcome_wherever_its_slot_is() {
    in_simulation(|| {
        let sharded = Sharded::start(&[1, 1], &[]);
        // As a clerk of 0.2.0, which names no shard.
        let send = |sequence, write| {
            let request =
                Request::Write(Command { session: Some(Session { client_id: 7, sequence }), write });
            let request = ExecuteRequest { batch: encode_requests(&[request]), ..ExecuteRequest::default() };
            let reply = KvClient::new(sharded.channel(1)).execute(&request, time::now() + TIMEOUT).unwrap();
            decode_answers(reply.answers).unwrap().remove(0)
        };
        let add = |sequence| send(sequence, Write::Increment { key: "n".into(), delta: 1 });
        let sum = |sum| Ok(Response::Written(Outcome::Integer(sum)));
        let is_in = |shard| Err(Redirect { slot: slot(b"n"), owner: Some(shard) }.error());
        send(0, Write::OpenSession).unwrap();
        assert_eq!(add(1), sum(1));
        sharded.move_key("n", 1);
        assert_eq!([add(1), add(2)], [sum(1), is_in(1)]);
        sharded.move_key("n", 0);
        assert_eq!([add(2), add(3)], [is_in(0), sum(2)]);
    });
}

#[test]
fn nothing_is_lost_or_doubled_while_slots_move_and_leaders_die() {
    in_simulation(|| {
        let mut sharded = Sharded::start(&[3, 3], &[]);
        let keys = keys(12);
        let clerk = sharded.clerk(1);
        let all = Watcher::begin(sharded.clerk(0), Watch::prefix("key"));
        let single: Vec<_> =
            keys.iter().map(|key| Watcher::begin(clerk.clone(), Watch::key(key.clone()))).collect();
        for key in &keys {
            clerk.increment(key.clone(), 1).unwrap();
        }
        let stop = Arc::new(AtomicBool::new(false));
        let repeat = |mut step: Box<dyn FnMut(i64) + Send>| {
            let stop = Arc::clone(&stop);
            fiber_runtime::spawn(move || {
                let rounds = (1..).take_while(|_| !stop.load(Ordering::SeqCst));
                rounds.inspect(|_| time::sleep(Duration::from_millis(10))).map(&mut step).count() as i64
            })
        };
        let writers: Vec<_> = (keys.iter().cloned().zip(std::iter::repeat(clerk.clone())))
            .map(|(key, clerk)| {
                repeat(Box::new(move |round| assert_eq!(clerk.increment(key.clone(), 1), Ok(round + 1))))
            })
            .collect();
        let reader = repeat(Box::new({
            let clerk = sharded.clerk(0);
            let keys = keys.clone();
            move |_| {
                assert_eq!(clerk.read(Read::Count), Ok(ReadOutcome::Count(12)));
                assert_eq!(all_pages(&clerk), keys);
                // A backup may break off with its node.
                let found = wait("a backup", || backup(&clerk));
                assert_eq!(found.into_iter().map(|(_, key)| key).collect::<Vec<_>>(), keys);
            }
        }));

        sharded.request(&ReshardRequest::Rebalance);
        sharded.kill_leader(0);
        sharded.settle();
        sharded.add(1, &[]);
        sharded.request(&ReshardRequest::Rebalance);
        sharded.kill_leader(1);
        sharded.settle();
        sharded.move_slots("0-16383", 2);
        sharded.request(&ReshardRequest::Remove(2));
        sharded.settle();

        stop.store(true, Ordering::SeqCst);
        assert!(reader.join().unwrap() > 0);
        let counts = writers.into_iter().map(|writer| (1..=1 + writer.join().unwrap()).collect());
        let written: BTreeMap<Bytes, Vec<i64>> = keys.iter().cloned().zip(counts).collect();
        let changes = all.changes(written.values().map(Vec::len).sum());
        assert_eq!(numbers(&changes), written);
        for shard in 0..3 {
            let revisions: Vec<u64> =
                changes.iter().map(|it| it.revision).filter(|it| it >> SHARD_BIT == shard).collect();
            assert!(revisions.is_sorted(), "shard {shard}");
        }
        for (watcher, key) in single.into_iter().zip(&keys) {
            assert_eq!(numbers(&watcher.changes(written[key].len()))[key], written[key]);
        }
    });
}

#[test]
fn a_watch_from_a_revision_follows_its_keys_or_is_refused() {
    in_simulation(|| {
        let sharded = Sharded::start(&[1, 1], &[]);
        let clerk = sharded.clerk(0);
        let mut revisions = Vec::new();
        for (number, shard) in [1, 0, 1].into_iter().enumerate() {
            revisions.push(clerk.put("{n}", number.to_string()).unwrap());
            sharded.move_key("n", shard);
        }
        let since = |watch: Watch, index: usize| {
            let changes = Watcher::begin(sharded.clerk(1), watch.from(revisions[index])).changes(3 - index);
            assert_eq!(changes.iter().map(|it| it.revision).collect::<Vec<_>>(), revisions[index..]);
        };
        since(Watch::key("{n}"), 0);
        since(Watch::prefix("{n}"), 1);
        // Shard 0 had all slots then.
        since(Watch::prefix(""), 0);
        let partial = clerk.watch(Watch::prefix("").from(revisions[1]), |_, _| ControlFlow::Break(()));
        assert!(matches!(partial, Err(WatchError::Refused { .. })), "{partial:?}");

        // A clerk of 0.2.0 cannot follow, and gets an error.
        let request = WatchRequest { key: "{n}".into(), is_prefix: false, from: revisions[0], skip: 0 };
        let client = KvWatchClient::new(sharded.channel(0));
        let mut parts = client.watch(&request, time::now() + TIMEOUT).unwrap();
        // The error of a stream may overtake its last message.
        let end = parts.recv().and_then(|first| {
            assert_eq!(first.unwrap().changes.len(), 1);
            parts.recv()
        });
        assert!(end.unwrap_err().to_string().contains("the cluster is sharded"));

        let all = Watcher::begin(sharded.clerk(1), Watch::prefix(""));
        run(&clerk, 0, &["FLUSHALL"]);
        assert!(matches!(all.1.join().unwrap(), Err(WatchError::Compacted { .. })));
    });
}

#[test]
fn backups_have_the_keys_of_all_shards_and_the_functions_once() {
    in_simulation(|| {
        let directory = tempfile::tempdir().unwrap();
        let settings = [("backup_dir", directory.path().to_str().unwrap()), ("backup_interval_ms", "1000")];
        let sharded = Sharded::start(&[1, 1], &settings);
        let clerk = sharded.clerk(1);
        run(&clerk, 0, &["FUNCTION", "LOAD", "#!lua name=one\nredis.register_function('f', function() end)"]);
        for key in ["a", "b", "c", "d"] {
            run(&clerk, 0, &["SET", key, "v"]);
            run(&clerk, 3, &["HSET", key, "field", "v"]);
        }
        let before = backup(&clerk).unwrap();
        assert_eq!(before.len(), 10, "{before:?}");
        for slots in ["8192-16383", "0-8191"] {
            sharded.move_slots(slots, 1);
            assert_eq!(
                [backup(&clerk), backup(&sharded.clerk(0))],
                [Some(before.clone()), Some(before.clone())]
            );
        }
        let newest = || sharded.0[0].node(0).status().backup.unwrap().file;
        let mut file = newest();
        // The first one may have begun before.
        for _ in 0..2 {
            file = wait("scheduled backup", || Some(newest()).filter(|new| *new != file));
        }
        assert_eq!(keys_of(&std::fs::read(directory.path().join(file)).unwrap()), before);
        assert_eq!(sharded.0[1].node(0).status().backup, None);
    });
}
