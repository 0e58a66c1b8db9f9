//! Commands of Redis 8.8 and Valkey 9.1 without a function here. Rules of users may name them, so
//! that users can be imported. A row in the file of a family replaces the name in this one.

use super::spec::{ADMIN, Spec, missing};

const COMMANDS: &str = "debug failover migrate pfdebug pfselftest replicaof restore-asking slaveof cluster|links \
    memory|malloc-stats client|capa client|import-source clusterscan digest increx script|show trimslots xidmprecord \
    commandlog commandlog|get commandlog|len commandlog|reset \
    hotkeys hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop \
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
    arring arscan arseek arset \
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// The rights to some of these decide what a user may do with `kvctl`.
const CLUSTER: &str = "addslots addslotsrange bumpepoch cancelslotmigrations count-failure-reports delslots \
    delslotsrange failover flushslot flushslots forget getslotmigrations meet migrateslots migration replicate reset \
    saveconfig set-config-epoch setslot slot-stats syncslots";

pub(super) fn rows() -> Vec<Spec> {
    missing("", COMMANDS, 0).chain(missing("cluster|", CLUSTER, ADMIN)).collect()
}
