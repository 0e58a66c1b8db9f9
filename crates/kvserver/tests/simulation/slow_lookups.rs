//! The fault of a slow name server. It delays a restart by one lookup, and a failover not at all.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::draw::pick;
use crate::invariants;
use crate::machine::Machine;
use crate::scenario::scenario;
use crate::simulate::within;

/// From the end of the lookups until a write succeeds, without the load of the data.
const START_TIME: Duration = Duration::from_secs(10);

/// Makes the lookups of a whole shard slow, and demands progress while they are.
pub(crate) fn inject(cluster: &Cluster, machine: &Machine) {
    // The resolver of glibc waits 5 s for each name server that is down.
    let lookup_time = Duration::from_secs(pick(&[1, 5, 10]));
    restart_and_fail_over(cluster, machine.shard, lookup_time);
    set_lookup_time(cluster, machine.shard, Duration::ZERO);
    // The fault lasts while slow lookups are in progress: a node that has just loaded its slot map
    // looks up the nodes of the other shards.
    time::sleep(lookup_time);
}

fn set_lookup_time(cluster: &Cluster, shard: usize, time: Duration) {
    cluster.members(shard).iter().for_each(|member| network::set_lookup_time(&member.host, time));
}

fn restart_and_fail_over(cluster: &Cluster, shard: usize, lookup_time: Duration) {
    set_lookup_time(cluster, shard, lookup_time);
    let members = cluster.members(shard);
    members.iter().for_each(|member| member.crash());
    members.iter().for_each(|member| cluster.boot(member));
    let node = pick(&cluster.data_members(shard));
    let limit = lookup_time + START_TIME + cluster.layout.size.longest * 4;
    let began = time::now();
    within(limit, || {
        let mut client = Client::connect(&node).ok_or(format!("{node} does not listen"))?;
        client.send("PUBLISH lookups slow");
        // A node that does not know its users yet postpones the login.
        let reply = client.receive(limit).map_err(|silence| format!("{node}: {silence:?}"))?;
        reply.error_code().map_or(Ok(()), |_| Err(format!("{node} answers {reply:?}")))
    });
    let took = time::now() - began;
    assert!(took <= limit, "with lookups of {lookup_time:?}, the restart took {took:?}");

    cluster.await_health();
    let leader = cluster.leader(shard);
    let node = pick(&cluster.followers(shard));
    leader.kill();
    invariants::check_failover(&node);
    cluster.boot(&leader);
    cluster.await_health();
}

fn with_names() -> Layout {
    Layout { uses_names: true, ..Layout::default() }
}

#[test]
fn slow_lookups_delay_a_restart_by_one_lookup_and_no_failover() {
    scenario(with_names(), |cluster| restart_and_fail_over(cluster, 0, Duration::from_secs(15)));
}

#[test]
fn slow_lookups_refuse_no_new_member() {
    scenario(with_names(), |cluster| {
        set_lookup_time(cluster, 0, Duration::from_secs(5));
        assert!(cluster.add_member(0).is_member());
    });
}

#[test]
fn slow_lookups_hide_no_leader_from_a_recovery() {
    scenario(with_names(), |cluster| {
        let follower = cluster.followers(0).remove(0);
        follower.kill();
        set_lookup_time(cluster, 0, Duration::from_secs(5));
        let refusal = cluster.recover(&follower).unwrap_err();
        assert!(refusal.contains("lead"), "{refusal}");
    });
}
