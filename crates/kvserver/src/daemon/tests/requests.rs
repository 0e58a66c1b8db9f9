//! Reads and writes through any node: order, limits, and values of every size.

use super::*;

#[test]
fn every_node_serves_what_any_node_wrote() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        cluster.leader();
        for writer in 0..3 {
            let key = format!("key{writer}");
            let answer = execute_one(cluster.node(writer), put(&key, "v"));
            assert!(matches!(answer, Ok(Response::Written(Outcome::Done { .. }))), "{answer:?}");
            for reader in 0..3 {
                assert_eq!(execute_one(cluster.node(reader), get(&key)), value("v"), "node {reader}");
            }
        }
        cluster.assert_equal_states();
    });
}

/// RedisRaft #13: an applied command was taken for a new one and proposed again, for ever.
#[test]
fn one_append_through_a_follower_is_one_entry() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let follower = cluster.follower();
        execute_one(cluster.node(follower), append("k", "a")).unwrap();
        let before = cluster.node(cluster.leader()).status().last_log_index;
        for _ in 0..10 {
            execute_one(cluster.node(follower), append("k", "a")).unwrap();
        }
        let after = cluster.node(cluster.leader()).status().last_log_index;
        assert_eq!(after - before, 10);
        assert_eq!(execute_one(cluster.node(follower), get("k")), value("aaaaaaaaaaa"));
    });
}

#[test]
fn requests_of_a_batch_see_the_writes_before_them() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("max_key_bytes", "10")]);
        for node in [cluster.leader(), cluster.follower()] {
            let batch = vec![
                put("k", "1"),
                get("k"),
                get("a key that is too long"),
                put("k", "2"),
                append("k", "3"),
                get("k"),
                get("missing"),
            ];
            let answers = execute(cluster.node(node), batch);
            assert_eq!(answers[1], value("1"));
            assert!(matches!(&answers[2], Err(Error::Rejected { .. })), "{:?}", answers[2]);
            assert_eq!(answers[4], Ok(Response::Written(Outcome::Length(2))));
            assert_eq!(answers[5], value("23"));
            assert_eq!(answers[6], Ok(Response::Read(ReadOutcome::Value(None))));
        }
    });
}

/// A cursor is worth as much at another node, after a restart, and under another leader.
#[test]
fn a_scan_goes_on_wherever_it_is_continued() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        let keys: BTreeSet<String> = (0..300).map(|number| format!("key{number}")).collect();
        execute(cluster.node(first), keys.iter().map(|key| put(key, "v")).collect());
        let mut seen = BTreeSet::new();
        let mut from = Some(0);
        let mut pages = 0;
        while let Some(position) = from {
            match pages {
                5 => cluster.stop(first),
                10 => cluster.restart(first),
                _ => {}
            }
            let nodes: Vec<_> = cluster.running().cloned().collect();
            let page = nodes[pages % nodes.len()]
                .scan(position, 10, time::now() + TIMEOUT, ReadMode::Configured)
                .unwrap();
            assert!(page.keys.len() < 15, "{page:?}");
            seen.extend(page.keys.iter().map(|key| String::from_utf8(key.to_vec()).unwrap()));
            from = page.next;
            pages += 1;
        }
        assert_eq!(seen, keys);
    });
}

#[test]
fn a_follower_that_caught_up_has_every_acknowledged_write() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.leader();
        let follower = cluster.follower();
        for number in 0..20 {
            let key = format!("key{number}");
            execute_one(cluster.node(leader), put(&key, "v")).unwrap();
            let follower = cluster.node(follower);
            follower.requests.barrier.catch_up_with(NodeId(leader as u64), time::now() + TIMEOUT).unwrap();
            assert!(follower.group.store.view().get(&Bytes::from(key)).is_some(), "after {number} others");
        }
    });
}

#[test]
fn writes_and_reads_in_turn_wait_once() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let node = cluster.node(cluster.leader());
        let proposals = || node.group.replica().status().counters.proposals;
        execute_one(node, put("k", "0")).unwrap();
        // The first append of a leader makes sure that it has the entries of earlier terms.
        execute_one(node, append("first", "x")).unwrap();
        let before = proposals();
        let mut batch = vec![get("k"), get("other")];
        for number in 1..=50 {
            batch.extend([put("k", &number.to_string()), get("k"), append("other", "x"), get("k")]);
        }
        let answers = execute(node, batch);
        assert_eq!(answers[..2], [value("0"), Ok(Response::Read(ReadOutcome::Value(None)))]);
        for number in 1..=50 {
            let answers = &answers[4 * number - 2..][..4];
            let expected = value(&number.to_string());
            assert_eq!((&answers[1], &answers[3]), (&expected, &expected), "each read sees its moment");
            assert_eq!(answers[2], Ok(Response::Written(Outcome::Length(number as u64))));
        }
        assert_eq!(proposals() - before, 1);
    });
}

/// The value before a write, as the outcome of GETDEL and the like has it.
fn previous(answer: &Result<Response, Error>) -> &Bytes {
    match answer {
        Ok(Response::Written(Outcome::Stored { previous: Some(previous), .. })) => previous,
        other => panic!("no value: {other:?}"),
    }
}

/// A write must not be applied and its reply then be found too large: the value would be gone.
#[test]
fn values_of_any_size_are_read_through_every_node() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let big = "v".repeat(3 << 20);
        cluster.leader();
        for key in ["get", "take", "again", "swap", "old"] {
            execute_one(cluster.node(0), put(key, &big)).unwrap();
        }
        // From now on such a value fits neither into the limits nor into a frame.
        let settings = &mut cluster.config.settings;
        settings.max_frame_bytes = 1 << 20;
        settings.max_command_bytes = 512 << 10;
        settings.max_value_bytes = 256 << 10;
        for id in 0..3 {
            cluster.stop(id);
        }
        for id in 0..3 {
            cluster.restart(id);
        }
        let follower = cluster.follower();
        let node = cluster.node(follower);
        assert_eq!(execute_one(node, get("get")), value(&big));
        let both = Request::Read(Read::MultiGet { keys: vec![Bytes::from("get"), Bytes::from("take")] });
        match execute_one(node, both) {
            Ok(Response::Read(ReadOutcome::Values(values))) => {
                assert!(values.iter().all(|value| value.as_deref() == Some(big.as_bytes())));
            }
            other => panic!("{other:?}"),
        }
        assert!(previous(&execute_one(node, take("take"))) == big.as_bytes());

        // A repeated request of a session has the same answer, on every node.
        let session = Some(Session { client_id: 5, sequence: 0 });
        let open = Request::Write(Command { session, write: Write::OpenSession });
        execute_one(node, open).unwrap();
        let session = Some(Session { client_id: 5, sequence: 1 });
        let write = Write::Take { key: Bytes::from("again") };
        let request = Request::Write(Command { session, write });
        for id in 0..3 {
            let answer = execute_one(cluster.node(id), request.clone());
            assert!(previous(&answer) == big.as_bytes(), "node {id}");
        }

        let config = ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() };
        let clerk = Clerk::new(vec![cluster.endpoints()[follower]], config).unwrap();
        let (swapped, current) = clerk.compare_and_swap("swap", None, "new").unwrap();
        assert!(!swapped && current.as_deref() == Some(big.as_bytes()));

        // Small ones that are large together, with other requests between them.
        let half = "h".repeat(200 << 10);
        for number in 0..20 {
            execute_one(node, put(&format!("key{number}"), &half)).unwrap();
        }
        let batch =
            (0..20).flat_map(|number| [take(&format!("key{number}")), append("log", "x"), get("get")]);
        let answers = execute(node, batch.collect());
        for number in 0..20 {
            assert!(previous(&answers[3 * number]) == half.as_bytes(), "key{number}");
            assert_eq!(answers[3 * number + 1], Ok(Response::Written(Outcome::Length(number as u64 + 1))));
            assert_eq!(answers[3 * number + 2], value(&big));
        }
    });
}

#[test]
fn a_cluster_with_the_highest_limits_serves() {
    in_simulation(|| {
        let settings =
            &[("max_frame_bytes", "1GiB"), ("max_command_bytes", "48MiB"), ("max_value_bytes", "48MiB")];
        let cluster = Cluster::start(3, settings);
        execute_one(cluster.node(cluster.leader()), put("key", "value")).unwrap();
    });
}

#[test]
fn no_way_to_write_makes_a_value_longer_than_configured() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("max_value_bytes", "1000")]);
        cluster.leader();
        let appended = |answer: &Result<Response, Error>| match answer {
            Ok(Response::Written(Outcome::Length(length))) => {
                assert!(*length <= 1000, "a value of {length} bytes");
                true
            }
            Ok(Response::Written(Outcome::Failed(CommandError::ValueTooLarge))) => false,
            other => panic!("{other:?}"),
        };
        // Many at a time, through every node, some of them large.
        let fibers: Vec<_> = (0..12)
            .map(|number| {
                let node = Arc::clone(cluster.node(number % 3));
                let piece = "x".repeat([7, 90, 400][number % 3]);
                fiber_runtime::spawn(move || {
                    let request = |key: &str| {
                        let key = Bytes::copy_from_slice(key.as_bytes());
                        let value = Bytes::from(piece.clone());
                        Request::Write(Write::Append { key, value }.into())
                    };
                    let batch: Vec<Request> =
                        (0..40).map(|round| request(&format!("k{}", round % 4))).collect();
                    let answers = execute(&node, batch);
                    answers
                        .into_iter()
                        .enumerate()
                        .map(|(round, answer)| (round % 4, answer))
                        .collect::<Vec<_>>()
                })
            })
            .collect();
        let sizes = [7, 90, 400];
        let mut expected = [0; 4];
        for (number, fiber) in fibers.into_iter().enumerate() {
            for (key, answer) in fiber.join().unwrap() {
                expected[key] += if appended(&answer) { sizes[number % 3] } else { 0 };
            }
        }
        for (key, expected) in expected.into_iter().enumerate() {
            let length = Request::Read(Read::Length { key: Bytes::from(format!("k{key}")) });
            let length = execute_one(cluster.node(0), length);
            assert_eq!(length, Ok(Response::Read(ReadOutcome::Length(expected))));
            assert!(expected > 1000 - 90, "a piece of 90 bytes was refused, so that much is there");
        }
        cluster.assert_equal_states();
    });
}

#[test]
fn silent_clients_of_the_leader_keep_no_follower_from_it() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("max_connections", "8")]);
        let leader = cluster.endpoints()[cluster.leader()];
        let follower = cluster.follower();
        let _silent: Vec<_> =
            (0..60).map(|_| fiber_runtime::net::TcpStream::connect(leader).unwrap()).collect();
        // The leader would close silent connections after ten seconds.
        let answers =
            cluster.node(follower).execute(vec![put("k", "v")], time::now() + Duration::from_secs(5));
        assert!(answers[0].is_ok(), "{answers:?}");
    });
}
