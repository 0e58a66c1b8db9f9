//! Shards that are recovered, lost, given up, replaced, or found at other addresses.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_config::Config;
use kvserver::daemon::Options;
use kvserver::daemon::sim::slot;
use serde_json::json;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT, RPC_PORT};
use crate::simulate::{SETTLE_TIME, within};

fn single_nodes(shards: usize) -> Layout {
    Layout { shards, nodes: 1, ..Layout::default() }
}

fn move_key(cluster: &Cluster, key: &str, to: usize) {
    cluster.move_slot(key, to).unwrap();
    cluster.await_moves();
}

/// Returns the first reply of a node that is no error, from the moment at which it listens.
#[track_caller]
fn first_reply(machine: &Arc<Machine>, command: &str) -> Value {
    within(SETTLE_TIME, || match Client::connect(machine).map(|mut client| client.call(command)) {
        Some(reply) if reply.error_code().is_none() => Ok(reply),
        other => Err(format!("{machine} answers {other:?}")),
    })
}

#[track_caller]
fn await_breach(cluster: &Cluster, kind: &str) -> serde_json::Value {
    within(SETTLE_TIME, || {
        let report = cluster.list_shards(0)?;
        let breach = &report["breaches"][0];
        (breach["kind"] == kind).then(|| breach.clone()).ok_or(report.to_string())
    })
}

/// Starts a cluster of one node, and returns its peer port when it is ready.
fn start_alone(machine: &Machine, port: u16, settings: &str) -> String {
    let address = boot_alone(machine, port, settings);
    within(SETTLE_TIME, || machine.readiness());
    address
}

/// Starts a cluster of one node, and returns its peer port at once.
fn boot_alone(machine: &Machine, port: u16, settings: &str) -> String {
    let ip = machine.host.ip();
    let text = format!(
        "data=/simulated rpc_plaintext=anywhere protected_mode=off node0ip={ip} node0port={port} node0resp={RESP_PORT} {settings}"
    );
    let (config, _) = Config::parse("simulated.conf".as_ref(), &text.replace(' ', "\n"), [], []).unwrap();
    machine.start(config, Options::default());
    format!("{ip}:{port}")
}

/// The survivor misses that one slot leaves its shard, that another arrives, and a new user.
fn recover_a_stale_survivor(shard: usize) {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let other = cluster.leader(1 - shard);
        move_key(cluster, "leaves", shard);
        move_key(cluster, "arrives", 1 - shard);
        other.connect().call("SET leaves 10\nSET arrives 1");
        let survivor = cluster.followers(shard).remove(0);
        survivor.stop();
        survivor.set_member(false);
        move_key(cluster, "leaves", 1 - shard);
        move_key(cluster, "arrives", shard);
        assert_eq!(other.connect().call("ACL SETUSER late\nINCR leaves"), Value::Integer(11));
        cluster.members(shard).iter().for_each(|member| member.kill());

        cluster.recover(&survivor).unwrap();
        assert_eq!(first_reply(&survivor, "INCR leaves"), Value::Integer(12));
        let lost = await_breach(cluster, "lost");
        assert_eq!(lost["slots"], slot("arrives").to_string());
        assert!(survivor.metric("kv_shard_breaches") > 0.0);

        cluster.change_shards(&json!({ "Reopen": lost["slots"] })).unwrap();
        assert_eq!(first_reply(&other, "GET arrives"), Value::Null);
        move_key(cluster, "leaves", shard);
        assert_eq!(other.connect().call("DBSIZE"), Value::Integer(1));
        assert_eq!(survivor.connect().call("ACL USERS").texts(), ["default", "late"]);
    });
}

#[test]
fn a_recovered_shard_drops_the_slots_that_have_left_and_reports_those_that_it_lacks() {
    recover_a_stale_survivor(1);
}

#[test]
fn a_recovered_shard_0_continues_from_the_newest_copy() {
    recover_a_stale_survivor(0);
}

#[test]
fn a_shard_that_starts_from_an_old_disk_serves_no_slot_that_has_left() {
    scenario(single_nodes(2), |cluster| {
        for shard in [0, 1] {
            let machine = cluster.leader(shard);
            machine.connect().call("SET key old");
            let old = machine.disk().fork();
            move_key(cluster, "key", 1 - shard);
            machine.connect().call("SET key new");
            machine.kill();
            machine.insert_disk(old);
            cluster.boot(&machine);
            assert_eq!(first_reply(&machine, "GET key").text(), "new");
            cluster.await_moves();
        }
    });
}

#[test]
fn a_shard_that_is_given_up_while_it_is_frozen_never_serves_again() {
    scenario(single_nodes(2), |cluster| {
        let [first, second] = [0, 1].map(|shard| cluster.leader(shard));
        move_key(cluster, "key", 1);
        let mut client = second.connect();
        client.call("SET key old");
        let give_up = json!({ "GiveUp": 1 });
        assert!(cluster.change_shards(&give_up).unwrap_err().contains("shard 1 is not lost"));

        second.freeze();
        cluster.change_shards(&give_up).unwrap();
        cluster.await_moves();
        assert_eq!(first.connect().call("SET key new GET"), Value::Null);
        assert_eq!(
            cluster.list_shards(0).unwrap()["losses"],
            json!([{ "shard": 1, "slots": slot("key").to_string() }])
        );
        client.send("GET key");
        second.thaw();
        assert_ne!(client.reply(), Value::Text("old".to_owned()));
        await_breach(cluster, "fenced");

        // The fence is in its log, so it holds without the others.
        first.kill();
        second.kill();
        cluster.boot(&second);
        cluster.leader(1);
        assert!(second.connect().call("GET key").error_code().is_some());
    });
}

#[test]
fn a_lost_shard_0_is_replaced_with_its_users() {
    scenario(single_nodes(2), |cluster| {
        let [first, second] = [0, 1].map(|shard| cluster.leader(shard));
        move_key(cluster, "kept", 1);
        first.connect().call("SET kept 1\nSET lost 1\nACL SETUSER clerk");
        let new = Arc::new(Machine::new(2, 0));
        let replace = json!({ "Replace": [0, [start_alone(&new, RPC_PORT, "cluster=new")]] });
        assert!(cluster.change_shards_at(1, &replace).unwrap_err().contains("shard 0 is not lost"));

        first.kill();
        assert!(cluster.change_shards_at(1, &json!({ "GiveUp": 0 })).unwrap_err().contains("shard replace"));
        cluster.change_shards_at(1, &replace).unwrap();
        cluster.change_shards_at(1, &replace).unwrap();
        assert_eq!(first_reply(&second, "GET lost"), Value::Null);
        assert_eq!(new.connect().call("GET kept").text(), "1");
        assert_eq!(new.connect().call("ACL USERS").texts(), ["clerk", "default"]);

        cluster.boot(&first);
        cluster.leader(0);
        assert!(first.connect().call("GET lost").error_code().is_some());
        await_breach(cluster, "fenced");

        // It was a mistake, and is undone.
        new.kill();
        cluster.change_shards_at(1, &json!({ "Add": [first.rpc_address()] })).unwrap();
        assert_eq!(first_reply(&second, "GET lost").text(), "1");
    });
}

#[test]
fn a_fenced_shard_is_not_taken_back_while_it_would_drop_keys() {
    scenario(single_nodes(2), |cluster| {
        let [first, former] = [0, 1].map(|shard| cluster.leader(shard));
        move_key(cluster, "key", 1);
        first.connect().call("SET key 1");
        former.kill();
        let new = Arc::new(Machine::new(2, 0));
        cluster
            .change_shards(&json!({ "Replace": [1, [start_alone(&new, RPC_PORT, "cluster=new")]] }))
            .unwrap();
        assert_eq!(first_reply(&first, "GET key"), Value::Null);
        move_key(cluster, "key", 0);
        cluster.boot(&former);
        await_breach(cluster, "fenced");
        time::sleep(Duration::from_secs(5));
        let add = json!({ "Add": [former.rpc_address()] });
        let refusal = cluster.change_shards(&add).unwrap_err();
        assert!(refusal.contains(&format!("slots {} have left shard 1", slot("key"))), "{refusal}");

        move_key(cluster, "key", 1);
        new.kill();
        cluster.change_shards(&add).unwrap();
        assert_eq!(first_reply(&first, "GET key").text(), "1");
    });
}

#[test]
fn a_target_that_is_down_holds_up_no_other_move() {
    scenario(single_nodes(3), |cluster| {
        let [source, target] = [0, 2].map(|shard| cluster.leader(shard));
        source.connect().call("SET key 1");
        let far = Duration::from_millis(50);
        cluster.set_latency(&target, &(far..=far));
        cluster.move_slot("key", 2).unwrap();
        while target.metric("kv_shard_moving") == 0.0 {
            time::sleep(far / 2);
        }
        target.crash();
        cluster.move_slot("other", 1).unwrap();
        within(SETTLE_TIME, || {
            let report = cluster.list_shards(0)?;
            (report["shards"][1]["slot_count"] == 1).then_some(()).ok_or(report.to_string())
        });
        assert_eq!(source.connect().call("INCR key"), Value::Integer(2));
        cluster.boot(&target);
        cluster.await_moves();
        assert_eq!(target.connect().call("GET key").text(), "2");
    });
}

#[test]
fn a_shard_is_found_at_new_addresses() {
    scenario(single_nodes(2), |cluster| {
        let [first, second] = [0, 1].map(|shard| cluster.leader(shard));
        move_key(cluster, "second", 1);
        first.connect().call("SET first 0\nSET second 1");
        second.kill();
        start_alone(&second, RPC_PORT + 1, "cluster=shard1");
        assert_eq!(first_reply(&first, "GET second").text(), "1");
        first.kill();
        start_alone(&first, RPC_PORT + 1, "cluster=shard0");
        assert_eq!(first_reply(&second, "GET first").text(), "0");

        // Neither knows where the other one is now.
        first.kill();
        second.kill();
        start_alone(&first, RPC_PORT, "cluster=shard0");
        let address = boot_alone(&second, RPC_PORT + 2, "cluster=shard1");
        within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": [address] })));
        within(SETTLE_TIME, || second.readiness());
        assert_eq!(first_reply(&second, "GET first").text(), "0");
        assert_eq!(first_reply(&second, "GET second").text(), "1");
    });
}

#[test]
fn a_new_shard_needs_the_same_password_and_another_name() {
    scenario(
        Layout { settings: "password=right cluster_secret=common".to_owned(), ..single_nodes(2) },
        |cluster| {
            let cases = [
                ("cluster=new password=wrong cluster_secret=common", "another password"),
                ("cluster=shard1 password=right cluster_secret=common", "has the name"),
            ];
            for (shard, (settings, reason)) in (2..).zip(cases) {
                let machine = Machine::new(shard, 0);
                let refusal = cluster
                    .change_shards(&json!({ "Add": [start_alone(&machine, RPC_PORT, settings)] }))
                    .unwrap_err();
                assert!(refusal.contains(reason), "{refusal}");
            }
        },
    );
}

#[test]
fn a_copy_of_a_living_shard_is_fenced() {
    scenario(single_nodes(2), |cluster| {
        let original = cluster.leader(1);
        move_key(cluster, "key", 1);
        let copy = Arc::new(Machine::new(2, 0));
        copy.insert_disk(original.disk().fork());
        start_alone(&copy, RPC_PORT, "cluster=shard1");
        await_breach(cluster, "fenced");
        assert_eq!(original.connect().call("INCR key"), Value::Integer(1));
        let is_refused = || copy.connect().call("GET key").error_code().is_some();
        within(SETTLE_TIME, || is_refused().then_some(()).ok_or("the copy serves".to_owned()));
    });
}

#[test]
fn two_replacements_find_each_other_through_a_third_shard() {
    scenario(single_nodes(3), |cluster| {
        move_key(cluster, "key", 1);
        let new = [3, 4].map(|number| Arc::new(Machine::new(number, 0)));
        (0..2).for_each(|shard| cluster.leader(shard).kill());
        for (shard, machine) in new.iter().enumerate() {
            let address = start_alone(machine, RPC_PORT, &format!("cluster=new{shard}"));
            cluster.change_shards_at(2, &json!({ "Replace": [shard, [address]] })).unwrap();
        }
        assert_eq!(first_reply(&new[0], "GET key"), Value::Null);
    });
}
