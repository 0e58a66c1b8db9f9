//! The faults of a shard with a witness.

use std::sync::Arc;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::draw::{one_in, pause, pick};
use crate::faults::{Fault, on_shard};
use crate::machine::Machine;
use crate::simulate::within;

pub(crate) const ONLY_COPY: Fault = on_shard("only-the-witness", leave_newest_entries_to_witness);
pub(crate) const CONVERSION: Fault = on_shard("conversion", convert);

/// The data followers miss some writes, and the leader fails before they return.
fn leave_newest_entries_to_witness(cluster: &Cluster, machine: &Machine) {
    let leader = cluster.leader(machine.shard);
    let mut followers = cluster.followers(machine.shard);
    let away = followers.split_off(cluster.members(machine.shard).len() / 2 - 1);
    away.iter().for_each(|machine| machine.crash());
    if let Some(mut client) = Client::connect(&leader) {
        // The long messages make the witness fetch a snapshot.
        let request = format!("PUBLISH missed {}", "x".repeat(pick(&[10, 40_000, 40_000])));
        for _ in 0..pick(&[1, 10, 60]) {
            client.send(&request);
            drop(client.receive(cluster.settle_time()));
            pause(1..200);
        }
    }
    followers.push(leader);
    followers.iter().for_each(|machine| machine.crash());
    away.iter().for_each(|machine| cluster.boot(machine));
    await_write(cluster, &away[0]);
    if one_in(2) {
        pause(1..3000);
    }
    followers.iter().for_each(|machine| cluster.boot(machine));
}

fn await_write(cluster: &Cluster, machine: &Arc<Machine>) {
    within(cluster.settle_time(), || {
        let mut client = Client::connect(machine).ok_or(format!("{machine} does not listen"))?;
        client.send("PUBLISH missed no");
        let reply = client.receive(cluster.settle_time()).map_err(|silence| format!("{silence:?}"))?;
        reply.error_code().map_or(Ok(()), |_| Err(format!("beside a witness, {machine} answers {reply:?}")))
    });
}

/// The witness becomes a data node, and then some member becomes the witness.
fn convert(cluster: &Cluster, machine: &Machine) {
    let members = cluster.members(machine.shard);
    let witness = members.iter().find(|member| member.is_witness()).expect("the shard has a witness");
    cluster.convert(witness, false);
    pause(1..2000);
    let is_preferred = cluster.layout.preferred.is_some_and(|id| id % 3 == machine.id % 3);
    cluster.convert(if is_preferred { witness } else { machine }, true);
}
