//! Backups, while writing goes on.

use std::io::Write as _;

use kv_listeners::resp::decode::{Decoder, Limits, RequestBatch};
use kv_protocol::command::Program;
use kv_protocol::command::program::Call;
use kv_store::keyspace::Totals;

use super::*;

#[test]
fn a_backup_has_the_keys_of_one_moment_and_makes_them_again() {
    in_simulation(|| {
        let settings = ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() };
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.node(cluster.leader()).clone();
        let run = |node: &super::super::Node, database: u8, words: &[&str]| {
            let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
            let program = Program::Single(Call { database, words });
            node.run(&[program], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0).unwrap()
        };
        for number in 0..500 {
            execute_one(&leader, put(&format!("key{number}"), &"v".repeat(2000))).unwrap();
        }
        run(&leader, 7, &["SET", "a \r\n\0 key", "$3\r\n", "PXAT", "9999999999999"]);
        run(&leader, 7, &["SET", "gone", "v", "PX", "1"]);
        // Every write is one of a pair, so a dump of two moments would show it.
        let stop = Arc::new(AtomicBool::new(false));
        let writer = fiber_runtime::spawn({
            let stop = Arc::clone(&stop);
            let leader = leader.clone();
            move || {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let number = format!("{number}");
                    let words = ["MSET", "key1", &number, "key498", &number];
                    let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
                    let program = Program::Single(Call { database: 0, words });
                    leader
                        .run(&[program], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured)
                        .remove(0)
                        .unwrap();
                }
            }
        });
        time::sleep(Duration::from_millis(20));
        let follower = cluster.endpoints()[cluster.follower()];
        let mut dump = Vec::new();
        let clerk = Clerk::new(vec![follower], settings).unwrap();
        clerk.dump(|part| dump.write_all(part)).unwrap();
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap();

        let mut buffer = bytes::BytesMut::from(&dump[..]);
        let mut batch = RequestBatch::default();
        let mut decoder = Decoder::new(Limits { batch_requests: 10_000, ..Limits::default() });
        decoder.decode(&mut buffer, &mut batch).unwrap();
        assert_eq!(batch.len(), 500 + 1 + 1 + 1, "keys, SELECT, a key in database 7, ECHO");
        let value = |key: &[u8]| {
            batch.iter().find(|words| words.len() > 2 && words.get(1) == key).unwrap().get(2).to_vec()
        };
        assert_eq!(value(b"key1"), value(b"key498"));

        let other = Cluster::start(1, &[]);
        let copy = Clerk::new(other.endpoints(), settings).unwrap();
        let mut database = 0;
        let mut programs = Vec::new();
        for words in batch.iter() {
            match words.get(0) {
                b"SELECT" => database = 7,
                _ => programs.push(Program::Single(Call {
                    database,
                    words: (0..words.len()).map(|index| words.bytes(index)).collect(),
                })),
            }
        }
        programs.pop(); // ECHO
        for some in programs.chunks(100) {
            copy.repeat_until_done(some).unwrap();
        }
        let mut again = Vec::new();
        copy.dump(|part| again.write_all(part)).unwrap();
        assert!(again == dump, "the copy has other contents");
    });
}

#[test]
fn scheduled_backups_replace_only_those_of_their_cluster_and_a_failure_is_shown() {
    in_simulation(|| {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("shared");
        std::fs::create_dir(&directory).unwrap();
        let mut others = ["notes", "moon-before-upgrade.backup", "moon-2001-01-01T000000Z-node0.backup"]
            .map(str::to_owned)
            .to_vec();
        for name in &others {
            let file = std::fs::File::create(directory.join(name)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let path = directory.to_str().unwrap();
        // The second cluster stands for one that replaces a lost one.
        for _ in 0..2 {
            let settings = [("backup_dir", path), ("backup_keep", "1"), ("backup_interval_ms", "1s")];
            let mut cluster = Cluster::start(1, &settings);
            let after = |time_ms| {
                wait("a backup", || cluster.node(0).status().backup.filter(|backup| backup.last_ms > time_ms))
            };
            let first = after(0);
            let second = after(first.last_ms);
            assert!(second.last_ms >= first.last_ms + 1000, "{first:?} {second:?}");
            assert!(!directory.join(&first.file).exists());
            assert!(others.iter().all(|name| directory.join(name).exists()), "{others:?}");
            cluster.stop(0);
            let own = wait("one backup", || {
                let names = directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
                let names = names.map(|name| name.into_string().unwrap());
                <[String; 1]>::try_from(names.filter(|name| !others.contains(name)).collect::<Vec<_>>()).ok()
            });
            Totals::verify(&std::fs::File::open(directory.join(&own[0])).unwrap()).unwrap();
            others.extend(own);
        }

        let file = directory.join("notes");
        let alone = Cluster::start(1, &[("backup_dir", file.to_str().unwrap())]);
        let node = alone.node(0);
        wait("a failure", || node.status().backup.filter(|backup| !backup.problem.is_empty()));
        let mut metrics = String::new();
        node.metrics(&mut metrics);
        assert!(metrics.contains("\nkv_backup_failed 1\n"), "{metrics}");
        execute_one(node, put("key", "value")).unwrap();
    });
}

#[test]
fn a_failed_backup_is_withdrawn_by_each_node_when_the_directory_works_again() {
    in_simulation(|| {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("backups");
        std::fs::write(&directory, "a file is in the way").unwrap();
        let settings = [("backup_dir", directory.to_str().unwrap()), ("backup_interval_ms", "10s")];
        let cluster = Cluster::start(3, &settings);
        let failing =
            || cluster.running().filter(|node| node.status().note.contains("backup has failed")).count();
        wait("three failures", || (failing() == 3).then_some(()));
        std::fs::remove_file(&directory).unwrap();
        wait("the end of the failures", || (failing() == 0).then_some(()));
        assert!(cluster.running().all(|node| node.status().backup.unwrap().problem.is_empty()));
        let names = Vec::from_iter(directory.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        assert!(names.len() == 1 && names[0].extension().unwrap() == "backup", "{names:?}");
    });
}
