//! What the setting `sync` decides when all machines fail at once.

use super::scenario;
use crate::cluster::{Cluster, Layout};
use crate::simulate::{SETTLE_TIME, within};

/// Ends all nodes right after an acknowledged write, and starts them again. Without power, the
/// disks keep only what was synced.
fn restart_after_write(cluster: &Cluster, has_power: bool) {
    assert_eq!(cluster.leader(0).connect().call("SET k acknowledged").text(), "OK");
    let machines = cluster.machines();
    machines.iter().for_each(|machine| machine.kill());
    for machine in &machines {
        if !has_power {
            machine.insert_disk(machine.disk().crash_with(&mut |_| 0));
        }
        cluster.boot(machine);
    }
}

fn assert_kept(cluster: &Cluster) {
    cluster.await_health();
    assert_eq!(cluster.leader(0).connect().call("GET k").text(), "acknowledged");
}

#[test]
fn a_power_failure_loses_acknowledged_writes_only_without_sync() {
    scenario(Layout::default(), |cluster| {
        restart_after_write(cluster, false);
        assert_kept(cluster);
    });
    let unsynced = Layout { settings: "sync=none unsafe_no_sync=on".to_owned(), ..Layout::default() };
    scenario(unsynced, |cluster| {
        restart_after_write(cluster, true);
        assert_kept(cluster);
        restart_after_write(cluster, false);
        for machine in cluster.machines() {
            within(SETTLE_TIME, || match machine.readiness() {
                Err(reason) if reason.contains("the data of this node is damaged") => Ok(()),
                other => Err(format!("{other:?}")),
            });
        }
    });
}
