//! Commands of Redis 8.8 and Valkey 9.1 without a function here. Rules of users may name them, so
//! that users can be imported. A row in the file of a family replaces the name in this one.

use super::spec::{ADMIN, Spec, missing};

const COMMANDS: &str = "debug failover migrate pfdebug pfselftest replicaof restore-asking slaveof cluster|links \
    memory|malloc-stats client|capa client|import-source clusterscan script|show trimslots \
    commandlog commandlog|get commandlog|len commandlog|reset";

/// The types that the store lacks, with their commands.
const TYPES: [(&str, &str); 2] = [
    (
        "arrays",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
        arring arscan arseek arset",
    ),
    (
        "vector sets",
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    ),
];

/// The rights to some of these decide what a user may do with `kvctl`.
const CLUSTER: &str = "addslots addslotsrange bumpepoch cancelslotmigrations count-failure-reports delslots \
    delslotsrange failover flushslot flushslots forget getslotmigrations meet migrateslots migration replicate reset \
    saveconfig set-config-epoch setslot slot-stats syncslots";

pub(super) fn rows() -> Vec<Spec> {
    let of_types = TYPES.iter().flat_map(|(_, names)| missing("", names, 0));
    missing("", COMMANDS, 0).chain(of_types).chain(missing("cluster|", CLUSTER, ADMIN)).collect()
}

/// Names the type or the module that an unknown command needs.
pub(super) fn lack(command: &[u8]) -> String {
    match needed_type(command) {
        Some(name) => format!("Moon has no {name}"),
        None => "it is of a module, or Moon does not implement it".to_owned(),
    }
}

/// Returns the type or the module of a command, if its name shows one that the store lacks.
pub(super) fn needed_type(command: &[u8]) -> Option<String> {
    let has_it =
        |names: &str| names.split_ascii_whitespace().any(|it| command.eq_ignore_ascii_case(it.as_bytes()));
    if let Some((name, _)) = TYPES.iter().find(|(_, names)| has_it(names)) {
        return Some((*name).to_owned());
    }
    // The commands of a module begin with its name and a dot.
    let dot = command.iter().take(32).position(|byte| *byte == b'.')?;
    Some(format!("module {}", command[..dot].to_ascii_uppercase().escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_or_the_module_of_an_unknown_command_is_named() {
        assert_eq!(lack(b"ARSET"), "Moon has no arrays");
        assert_eq!(lack(b"vadd"), "Moon has no vector sets");
        assert_eq!(lack(b"json.set"), "Moon has no module JSON");
    }
}
