//! Commands of Redis 7.0 without a function here. Rules of users may name them, so that the users
//! of a Redis can be imported. A row in the file of a family replaces the name in this one.

use super::spec::{ADMIN, Spec, missing};

const COMMANDS: &str = "bgrewriteaof debug failover lolwut migrate pfdebug pfselftest psync replconf replicaof \
    restore-asking slaveof sync cluster|links memory|malloc-stats";

/// The rights to some of these decide what a user may do with `kvctl`.
const CLUSTER: &str = "addslots addslotsrange bumpepoch count-failure-reports delslots delslotsrange failover \
    flushslots forget meet replicate reset saveconfig set-config-epoch setslot slaves";

pub(super) fn rows() -> Vec<Spec> {
    missing("", COMMANDS, 0).chain(missing("cluster|", CLUSTER, ADMIN)).collect()
}
