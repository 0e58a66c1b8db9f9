//! After the faults, every data voter leads in turn, and serves a client at each node: a write, a
//! write without an effect, a read, a blocking pop and a subscription. Each counts the subscribers
//! of the leader before it.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::{serves, slot};

use crate::client::{Client, Value};
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, concurrently, within};
use crate::trace;

/// Time for a blocking command to reach the leader.
const BLOCK_TIME: Duration = Duration::from_millis(200);

/// The keys have one of `tags`. A shard that serves none of them is tried with messages alone.
pub(crate) fn take_turns(cluster: &Cluster, tags: &[&str]) {
    concurrently(cluster.layout.shards, |shard| {
        for voter in cluster.data_members(shard) {
            within(SETTLE_TIME, || take_turn(cluster, &voter, tags));
        }
    });
    within(SETTLE_TIME, || match cluster.leader(0).verdict().as_deref() {
        Some("healthy" | "degraded") => Ok(()),
        verdict => Err(format!("all nodes serve, but the verdict is {verdict:?}")),
    });
}

/// Fails if the voter does not lead from beginning to end, as beside one of a higher priority.
/// Panics if a client is not served.
fn take_turn(cluster: &Cluster, voter: &Arc<Machine>, tags: &[&str]) -> Result<(), String> {
    let members = cluster.data_members(voter.shard);
    let channel = format!("before-{voter}-{}", trace::now().as_micros());
    let mut subscribers = Vec::from_iter(members.iter().map(Machine::connect));
    subscribers.iter_mut().for_each(|client| drop(served(client, &format!("SUBSCRIBE {channel}"))));
    let transferred = cluster.clerk(voter.shard).transfer_leadership(voter.id);
    transferred.map_err(|error| format!("{voter} does not take the leadership: {error}"))?;
    let receivers = served(&mut voter.connect(), &format!("PUBLISH {channel} hello")).number();
    assert_eq!(receivers, subscribers.len(), "{voter} counts the subscribers of all members");
    let node = voter.node().unwrap();
    let tag = tags.iter().find(|tag| cluster.layout.shards == 1 || serves(&node, slot(tag)).1);
    concurrently(members.len(), |index| {
        let machine = &members[index];
        exchange_message(machine);
        tag.into_iter().for_each(|tag| use_key(machine, &format!("{tag}turn-{machine}")));
    });
    let leads = cluster.current_leader(voter.shard).is_some_and(|leader| leader.id == voter.id);
    leads.then_some(()).ok_or(format!("{voter} has not kept the leadership"))
}

fn exchange_message(machine: &Arc<Machine>) {
    let mut subscriber = machine.connect();
    served(&mut subscriber, &format!("SUBSCRIBE turn-{machine}"));
    served(&mut machine.connect(), &format!("PUBLISH turn-{machine} hello"));
    assert_eq!(subscriber.reply().texts().last(), Some(&"hello"), "at {machine}");
}

fn use_key(machine: &Arc<Machine>, key: &str) {
    let mut consumer = machine.connect();
    consumer.send(&format!("BLPOP {key} 20"));
    time::sleep(BLOCK_TIME);
    let mut client = machine.connect();
    served(&mut client, &format!("RPUSH {key} job"));
    assert_eq!(consumer.reply().texts(), [key, "job"], "at {machine}");
    served(&mut client, &format!("SET {key} first"));
    assert_eq!(served(&mut client, &format!("SETNX {key} second")), Value::Integer(0));
    assert_eq!(served(&mut client, &format!("GET {key}")).text(), "first");
    served(&mut client, &format!("DEL {key}"));
}

#[track_caller]
fn served(client: &mut Client, request: &str) -> Value {
    let reply = client.call(request);
    assert!(reply.error_code().is_none(), "{client} of a healthy cluster gets {reply:?} for {request}");
    reply
}
