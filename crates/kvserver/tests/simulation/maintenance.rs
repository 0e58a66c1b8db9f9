//! What an operator does to a healthy cluster: transfers, a rolling restart, and moves of slots.

use crate::draw::{below, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::{SETTLE_TIME, within};

/// Restarts each member of one shard. A transfer and a move come before each restart.
pub(crate) fn perform(run: &Run) {
    let cluster = &run.cluster;
    let shards = cluster.layout.shards;
    for machine in cluster.members(below(shards)) {
        pause(500..1500);
        let successor = pick(&cluster.followers(below(shards)));
        tracing::info!(%successor, "maintenance transfers the leadership");
        let clerk = cluster.clerk(successor.shard);
        within(SETTLE_TIME, || clerk.transfer_leadership(successor.id).map_err(|error| error.to_string()));
        pause(1..1500);
        if shards > 1 {
            tracing::info!("maintenance moves a slot");
            within(SETTLE_TIME, || cluster.move_slot(pick(&TAGS), below(shards)));
            cluster.await_moves();
        }
        tracing::info!(%machine, "maintenance restarts a node");
        run.victims.during(&machine, || {
            machine.stop();
            pause(1..3000);
            cluster.boot(&machine);
        });
        cluster.await_health();
    }
}
