//! Starts, restarts and stops of nodes, and full or hanging disks.

use kv_node::storage::volume::Volume;
use raft_core::sim::SimDisk;

use super::*;
use crate::daemon::startup::start_on;

#[test]
fn a_node_whose_disk_hangs_stops_in_time() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(1, &[]);
        let disk = SimDisk::new(0);
        let volume = Volume::Simulated(disk.clone());
        cluster.nodes[0] =
            Some(start_on(volume, cluster.config.clone(), NodeId(0), Options::default()).unwrap());
        cluster.leader();
        // The node appends entries of its own at any time. Only that of the write is so long.
        let long = "v".repeat(100_000);
        let length = long.len() as u64;
        let node = cluster.node(0).clone();
        let is_recorded =
            |member: &raft_core::core::Member| member.incarnation != 0 && member.application > 1;
        wait("the records of the members", || {
            let replica = node.group.replica();
            (replica.cluster() != 0 && replica.members().members().iter().all(is_recorded)).then_some(())
        });
        execute_one(&node, put("key", "before")).unwrap();
        disk.set_hanging(true);
        let write = fiber_runtime::spawn(move || execute_one(&node, put("key", &long)));
        wait("a write that is not durable", || {
            (cluster.node(0).group.replica().status().backlog_bytes >= length).then_some(())
        });
        let (stopped, stops) = fiber_runtime::sync::channel::bounded(1);
        let running = cluster.nodes[0].take().expect("the node runs");
        fiber_runtime::spawn(move || {
            running.stop(Duration::from_secs(1));
            let _ = stopped.send(());
        })
        .detach();
        let result = stops.recv_until(time::now() + TIMEOUT);
        disk.set_hanging(false);
        assert!(result.is_ok(), "it waits for the disk");
        let answer = write.join().unwrap();
        assert!(matches!(answer, Err(Error::OutcomeUnknown { .. })), "{answer:?}");
    });
}

#[test]
fn a_restarted_node_has_every_acknowledged_key() {
    in_simulation(|| {
        let mut cluster = Cluster::start(1, &[]);
        for number in 0..100 {
            execute_one(cluster.node(0), put(&format!("key{number}"), &number.to_string())).unwrap();
        }
        let before = cluster.node(0).status();
        cluster.stop(0);
        cluster.restart(0);
        for number in 0..100 {
            assert_eq!(
                execute_one(cluster.node(0), get(&format!("key{number}"))),
                value(&number.to_string())
            );
        }
        let after = cluster.node(0).status();
        assert_eq!(after.state_hash, before.state_hash);
        assert!(after.term > before.term);
    });
}

#[test]
fn a_full_disk_refuses_only_writes_that_add_data_and_takes_them_again() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        execute_one(node, put("k", "v")).unwrap();
        // The node looks at its disk all the time, and finds room there.
        let fill = || node.space.note(0, 1);
        let message = wait("a refusal", || {
            fill();
            match execute_one(node, put("new", "v")) {
                Err(Error::Rejected { message }) => Some(message),
                _ => None,
            }
        });
        assert!(message.starts_with("the disk of node 0 is full (0 MiB free)"), "{message}");
        fill();
        assert_eq!(execute_one(node, get("k")), value("v"));
        fill();
        let delete = Request::Write(Write::Delete { keys: vec![Bytes::from("k")] }.into());
        assert_eq!(execute_one(node, delete), Ok(Response::Written(Outcome::Count(1))));
        wait("room for new data", || execute_one(node, put("new", "v")).ok());
    });
}

/// Otherwise the next step of a rolling restart may stop a node that this one needs.
#[test]
fn a_node_is_ready_only_when_it_has_caught_up() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let follower = cluster.follower();
        cluster.stop(follower);
        let leader = cluster.leader();
        for _ in 0..50 {
            let batch = (0..20).map(|number| put(&format!("key{number}"), &"v".repeat(1_000))).collect();
            assert!(execute(cluster.node(leader), batch).iter().all(Result::is_ok));
        }
        let committed = cluster.node(leader).status().commit_index;
        cluster.restart(follower);
        wait("the node to be ready", || cluster.node(follower).ready().ok());
        let applied = cluster.node(follower).status().applied_index;
        assert!(applied >= committed, "ready with {applied} of {committed} entries");

        for id in (0..3).filter(|id| *id != follower) {
            cluster.stop(id);
        }
        // For a moment it may still name the leader.
        let is_alone = |reason: &String| reason.starts_with("no leader is known");
        wait("the loss of the leader", || cluster.node(follower).ready().err().filter(is_alone));
        let has_advice = |reason: &String| reason.contains("`kvserver recover`");
        wait("the advice", || cluster.node(follower).ready().err().filter(has_advice));
    });
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let mut other = cluster.config.clone();
        let free = free_address();
        other.nodes.get_mut(&0).unwrap().rpc = free;
        let error = start(other, NodeId(0)).err().expect("the directory is in use");
        assert!(matches!(&error, NodeError::Recover { .. }), "{error}");
        execute_one(cluster.node(0), put("k", "v")).unwrap();
    });
}

#[test]
fn a_port_that_is_taken_is_named() {
    // With the error of the kernel.
    in_runtime(|| {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let data = tempfile::tempdir().unwrap();
        let port = address.port();
        let text = format!("data={}\nnode0ip=127.0.0.1\nnode0port={port}\n", data.path().display());
        let (config, _) = Config::parse("test.conf".as_ref(), &text, [], []).unwrap();
        let error = start(config, NodeId(0)).err().expect("the port is taken").to_string();
        assert!(error.starts_with(&format!("cannot listen on {address} (rpc): ")), "{error}");
    });
}

#[test]
fn a_follower_that_missed_everything_catches_up_by_snapshot() {
    in_simulation(|| {
        let settings =
            &[("snapshot_log_bytes", "64KiB"), ("trailing_entries", "10"), ("trailing_bytes", "1KiB")];
        let mut cluster = Cluster::start(3, settings);
        let follower = cluster.follower();
        cluster.stop(follower);
        let leader = cluster.leader();
        let big = "v".repeat(2_000);
        let snapshot = wait("a snapshot past the follower's log", || {
            for number in 0..20 {
                execute_one(cluster.node(leader), put(&format!("key{number}"), &big)).unwrap();
            }
            let status = cluster.node(leader).status();
            (status.snapshot_index > 100).then_some(status.snapshot_index)
        });
        cluster.restart(follower);
        wait("the follower's snapshot", || {
            (cluster.node(follower).status().snapshot_index >= snapshot).then_some(())
        });
        cluster.assert_equal_states();
    });
}
