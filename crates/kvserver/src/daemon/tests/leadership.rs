//! How requests find the leader, and what happens without one.

use super::*;

#[test]
fn a_member_that_does_not_reach_the_leader_serves_its_clients_through_another() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.leader();
        let cut_off = cluster.follower();
        let id = |node: usize| NodeId(node as u64);
        let node = cluster.node(cut_off);
        let works = |key: &str| {
            assert!(execute_one(node, put(key, "v")).is_ok());
            assert_eq!(execute_one(node, get(key)), value("v"));
            let call = |words: &[&'static str]| {
                let words = words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect();
                Program::Single(Call { database: 1, words })
            };
            let answers =
                node.run(&[call(&["set", "a", "1"])], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
            assert!(answers[0].is_ok(), "{answers:?}");
            assert!(!node.scan(0, 10, time::now() + TIMEOUT, ReadMode::Configured).unwrap().keys.is_empty());
        };
        works("together");
        // The leader still reaches the node, but not the other way.
        node.members.cut_off_from.lock(|cut| *cut = Some(id(leader)));
        works("one way");
        let dead = SocketAddr::from(([127, 0, 0, 1], 1));
        cluster.node(leader).members.cut_off_from.lock(|cut| *cut = Some(id(cut_off)));
        wait("silence", || {
            // An answer that was in flight may bring the right address back.
            for (from, to) in [(leader, cut_off), (cut_off, leader)] {
                cluster.node(from).peers.transport().set_address(id(to), dead);
            }
            node.group.replica().status().leader.is_none().then_some(())
        });
        works("no way");
        assert_eq!(cluster.leader(), leader);
    });
}

#[test]
fn without_forwarding_a_follower_names_the_leader() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("forward", "off")]);
        let leader = cluster.leader();
        let follower = cluster.follower();
        let refusal = wait("refusal that names the leader", || {
            match execute_one(cluster.node(follower), put("k", "v")) {
                Err(Error::NotExecuted { reason: Refusal::NotLeader, leader }) => leader,
                Err(Error::NotExecuted { .. }) => None,
                other => panic!("a follower that does not forward answered {other:?}"),
            }
        });
        assert_eq!(refusal, NodeId(leader as u64));
    });
}

#[test]
fn without_forwarding_a_clerk_still_finds_the_leader() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("forward", "off")]);
        let follower = cluster.follower();
        let only = vec![cluster.endpoints()[follower]];
        let clerk = Clerk::new(only, ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() }).unwrap();
        clerk.put("k", "v").unwrap();
        assert_eq!(clerk.get("k"), Ok(Some(Bytes::from("v"))));
    });
}

#[test]
fn without_a_majority_nothing_is_done_and_nothing_is_promised() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        execute_one(cluster.node(0), put("k", "old")).unwrap();
        let leader = cluster.leader();
        for id in 0..3 {
            if id != leader {
                cluster.stop(id);
            }
        }
        let node = cluster.node(leader);
        let soon = || time::now() + Duration::from_millis(300);
        let answers = node.execute(vec![put("k", "new")], soon());
        assert!(answers[0].is_err(), "{answers:?}");
        // A read must not be answered either: another node may lead by now.
        let answers = node.execute(vec![get("k")], soon());
        assert!(matches!(&answers[0], Err(Error::NotExecuted { .. })), "{answers:?}");
    });
}

/// The leader is stopped in the middle of increments; each is applied exactly once anyway.
#[test]
fn a_clerk_writes_exactly_once_across_a_change_of_leader() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        let config = ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() };
        let clerk = Clerk::new(cluster.endpoints(), config).unwrap();
        let fibers: Vec<_> = (0..4)
            .map(|_| {
                let clerk = clerk.clone();
                fiber_runtime::spawn(move || {
                    for _ in 0..100 {
                        clerk.increment("n", 1).unwrap();
                    }
                })
            })
            .collect();
        wait("some increments", || {
            let value = clerk.get("n").unwrap()?;
            (std::str::from_utf8(&value).unwrap().parse::<u64>().unwrap() > 20).then_some(())
        });
        let leader = cluster.leader();
        cluster.stop(leader);
        for fiber in fibers {
            fiber.join().unwrap();
        }
        assert_eq!(clerk.get("n"), Ok(Some(Bytes::from("400"))));
        cluster.restart(leader);
        cluster.assert_equal_states();
    });
}
