//! A run in which the archive has mishaps: all clocks are wrong for a while, a copy of the node
//! runs beside it, and objects are lost or damaged. They would break the other workloads.
//!
//! A restore that succeeds has exactly the writes up to its moment, by the true date. And when the
//! store has been healthy for some minutes, its latest moment can be restored.

use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::archive::{AUDIT_TIME, await_moment, date_ms, restored, restored_from};
use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::draw::{below, one_in, pause, pick};
use crate::simulate::concurrently;

/// How many moments are restored.
const MOMENTS: usize = 16;

/// An acknowledged write.
struct Write {
    sent_ms: u64,
    acknowledged_ms: u64,
    /// Of the value after it.
    length: usize,
}

type Mishap = (&'static str, fn(&Cluster));

/// The archive shows a wrong clock only by its objects, so a run does not lose these as well.
const OF_CLOCKS: [Mishap; 3] =
    [("wrong-clock", set_clocks_wrong), ("restart", restart), ("outage", cut_archive)];
const OF_OBJECTS: [Mishap; 4] = [
    ("lost-object", |it| it.archive().harm()),
    ("copy", run_copy),
    ("restart", restart),
    ("outage", cut_archive),
];

/// Panics if an invariant is violated. Called in a simulation.
pub(crate) fn run() {
    let layout = Layout { nodes: pick(&[1, 1, 3]), archives: true, ..Layout::default() };
    let cluster = &Cluster::start(layout);
    await_moment(cluster, date_ms());
    let began_ms = date_ms();
    let is_on = Spin::new(true);
    let writes = Spin::<Vec<Write>>::default();
    concurrently(2, |part| {
        if part == 0 {
            let mishaps = if one_in(2) { &OF_CLOCKS[..] } else { &OF_OBJECTS[..] };
            for _ in 0..=below(4) {
                pause(3000..12_000);
                let (name, mishap) = if one_in(2) { pick(&mishaps[..2]) } else { pick(mishaps) };
                tracing::info!("mishap {name}");
                mishap(cluster);
            }
            pause(3000..12_000);
            is_on.lock(|is_on| *is_on = false);
        }
        while is_on.lock(|is_on| *is_on) {
            let write = append(cluster);
            writes.lock(|writes| writes.extend(write));
            pause(pick(&[10..300, 300..2000, 300..2000, 2000..9000]));
        }
    });
    let ended_ms = date_ms();
    time::sleep(AUDIT_TIME);
    let value = cluster.leader(0).connect().call("GET key").text().to_owned();
    check_latest(cluster, &value);
    let writes = writes.lock(std::mem::take);
    for _ in 0..MOMENTS {
        check_moment(cluster, began_ms + below((ended_ms - began_ms) as usize) as u64, &writes, &value);
    }
}

fn append(cluster: &Cluster) -> Option<Write> {
    let node = pick(&cluster.members(0));
    node.readiness().ok()?;
    let sent_ms = date_ms();
    let mut client = Client::connect(&node)?;
    client.send(&format!("APPEND key {sent_ms},"));
    let reply = client.receive(Duration::from_secs(5)).ok().filter(|reply| reply.error_code().is_none())?;
    Some(Write { sent_ms, acknowledged_ms: date_ms(), length: reply.number() })
}

fn check_latest(cluster: &Cluster, value: &str) {
    let latest = |timeline: Option<&str>| restored_from(cluster, None, timeline, &["key".to_owned()]);
    if cluster.leader(0).verdict().as_deref() == Some("healthy") {
        tracing::info!("a healthy archive is restored");
        return assert_eq!(latest(None), Ok(vec![value.to_owned()]));
    }
    // Only an operator can say which of two histories counts.
    let note = cluster.members(0).iter().map(|member| member.status().unwrap().note).collect::<String>();
    assert!(note.contains("a node and a copy of it"), "the store is not healthy: {note}");
    let refusal = latest(None).unwrap_err();
    let mut timelines =
        refusal.lines().filter_map(|line| line.strip_prefix("  --timeline ")?.split(' ').next());
    assert!(timelines.any(|id| latest(Some(id)) == Ok(vec![value.to_owned()])), "{refusal}");
    tracing::info!("a timeline is chosen");
}

fn check_moment(cluster: &Cluster, moment_ms: u64, writes: &[Write], last: &str) {
    let value = match restored(cluster, moment_ms, &["key".to_owned()]) {
        Ok(mut values) => values.remove(0),
        Err(error) => {
            let causes = ["mishap wrong-clock", "mishap lost-object", "mishap copy"];
            assert!(causes.iter().any(|cause| crate::trace::count(cause) > 0), "{moment_ms}: {error}");
            return tracing::info!(error, "a moment is refused");
        }
    };
    tracing::info!("a moment is restored");
    assert!(last.starts_with(&value), "the key has never been {value:?}, as at {moment_ms}");
    for write in writes {
        let is_included = write.length <= value.len();
        let is_right =
            if is_included { write.sent_ms <= moment_ms } else { write.acknowledged_ms >= moment_ms };
        assert!(is_right, "the write of {} at the moment {moment_ms}: {value}", write.sent_ms);
    }
}

/// The clocks are wrong by much more than the time for which they are.
fn set_clocks_wrong(cluster: &Cluster) {
    let error = Duration::from_secs(pick(&[600, 7200, 86_400]));
    let date = if one_in(2) { time::date() + error } else { time::date() - error };
    cluster.members(0).iter().for_each(|member| member.host.set_date(date));
    pause(2000..8000);
    if one_in(3) {
        if one_in(2) { restart(cluster) } else { cut_archive(cluster) }
    }
    pause(1..8000);
    cluster.members(0).iter().for_each(|member| member.host.set_date(time::date()));
}

fn restart(cluster: &Cluster) {
    let node = pick(&cluster.members(0));
    node.kill();
    pause(1..6000);
    cluster.boot(&node);
}

fn cut_archive(cluster: &Cluster) {
    cluster.members(0).iter().for_each(|member| cluster.archive().set_reachable(member, false));
    pause(1000..20_000);
    cluster.members(0).iter().for_each(|member| cluster.archive().set_reachable(member, true));
}

/// Starts a disk image of a single node, which was taken while that ran or was stopped.
fn run_copy(cluster: &Cluster) {
    let [original] = &cluster.members(0)[..] else { return };
    let is_stopped = one_in(2);
    if is_stopped {
        original.kill();
    }
    let copy = original.copy();
    if is_stopped {
        cluster.boot(original);
    }
    pause(pick(&[1..2, 1..8000]));
    cluster.boot_copy(&copy);
    for _ in 0..12 {
        pause(1000..3000);
        if copy.readiness().is_ok() {
            copy.connect().call("APPEND key staging,");
        }
    }
    copy.kill();
}
