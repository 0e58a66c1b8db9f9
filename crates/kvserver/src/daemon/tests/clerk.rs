//! What clerks ask for beyond the first release: keys that expire, batches, transactions.

use kv_client::{ClerkError, Lifetime, Operation, Transaction};
use kv_protocol::command::Reply;

use super::*;

fn clerk_of(cluster: &Cluster, node: usize) -> Clerk {
    Clerk::new(vec![cluster.endpoints()[node]], ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() })
        .unwrap()
}

#[test]
fn a_clerk_sets_deadlines_and_reads_them_at_every_node() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let clerks = [cluster.leader(), cluster.follower()].map(|node| clerk_of(&cluster, node));
        for (writer, reader) in [(&clerks[0], &clerks[1]), (&clerks[1], &clerks[0])] {
            writer.put_for("k", "v", Duration::from_secs(100)).unwrap();
            let left = |clerk: &Clerk| match clerk.time_to_live("k") {
                Ok(Lifetime::Left(left)) => left.as_secs(),
                other => panic!("{other:?}"),
            };
            assert!((50..=100).contains(&left(reader)));
            assert_eq!(writer.expire("k", Duration::from_secs(1000)), Ok(true));
            assert!((900..=1000).contains(&left(reader)));
            assert_eq!((writer.persist("k"), writer.persist("k")), (Ok(true), Ok(false)));
            assert_eq!(reader.time_to_live("k"), Ok(Lifetime::Endless));
            assert_eq!(writer.expire("k", Duration::from_nanos(1)), Ok(true));
            wait("the end of the key", || (reader.time_to_live("k") == Ok(Lifetime::Missing)).then_some(()));
            assert_eq!((reader.get("k"), writer.expire("k", TIMEOUT)), (Ok(None), Ok(false)));
        }
        cluster.assert_equal_states();
    });
}

#[test]
fn transactions_of_many_clerks_take_a_lock_one_after_the_other() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let fibers: Vec<_> = (0..6)
            .map(|number| {
                let clerk = clerk_of(&cluster, number % 3);
                fiber_runtime::spawn(move || {
                    let name = format!("clerk {number}");
                    let take = Transaction::new()
                        .when_missing("lock")
                        .then(Operation::put("lock", name.clone()))
                        .then(Operation::get("sum"))
                        .otherwise(Operation::get("lock"));
                    let sum = loop {
                        let mut outcome = clerk.transact(take.clone()).unwrap();
                        if outcome.holds {
                            break outcome.replies.remove(1);
                        }
                        time::sleep(Duration::from_millis(1));
                    };
                    // Only the holder of the lock changes the sum.
                    let text = if let Reply::Bulk(sum) = sum { sum } else { Bytes::from("0") };
                    let sum: u64 = std::str::from_utf8(&text).unwrap().parse().unwrap();
                    let release = Transaction::new()
                        .when_value("lock", name)
                        .then(Operation::put("sum", (sum + 1).to_string()))
                        .then(Operation::delete("lock"));
                    assert!(clerk.transact(release).unwrap().holds);
                })
            })
            .collect();
        fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        assert_eq!(clerk_of(&cluster, 0).get("sum"), Ok(Some(Bytes::from("6"))));
        cluster.assert_equal_states();
    });
}

#[test]
fn a_transaction_that_only_reads_adds_no_entry_and_scripts_are_refused() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("max_value_bytes", "100")]);
        let clerk = clerk_of(&cluster, 0);
        let revision = clerk.put("k", "v").unwrap();
        let before = cluster.node(0).status().last_log_index;
        let read = Transaction::new().when_revision("k", revision).then(Operation::get("k"));
        let outcome = clerk.transact(read).unwrap();
        assert_eq!((outcome.holds, outcome.revision >= revision), (true, true));
        assert_eq!(outcome.replies, [Reply::Bulk(Bytes::from("v"))]);
        assert_eq!(cluster.node(0).status().last_log_index, before);
        let refused = |operations: Vec<Operation>, problem: &str| {
            let error = clerk.batch(operations).unwrap_err();
            assert!(
                matches!(&error, ClerkError::Invalid { message } if message.contains(problem)),
                "{error}"
            );
        };
        refused(vec![Operation::command(["EVAL", "return 1", "0"])], "scripts");
        refused(vec![Operation::command(["EVAL_RO", "return 1", "0"])], "scripts");
        refused(vec![Operation::put("k", "v".repeat(101))], "value exceeds");
        refused(
            vec![Operation::put("k", "v".repeat(60)), Operation::append("k", "v".repeat(60))],
            "value exceeds",
        );
        assert_eq!(clerk.get("k"), Ok(Some(Bytes::from("v"))));
    });
}
