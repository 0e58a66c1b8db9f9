//! The layout of `kvctl --help`: commands in groups, and the flags for the connection only once.

use clap::{Arg, Command};

/// The commands that take `--database`, beside the prompt and `restore`.
const KEY_COMMANDS: &str = "get put delete append incr cas scan expire persist ttl batch txn watch changes";

/// The titles of the groups, each with its commands.
const GROUPS: [(&str, &str); 5] = [
    ("Keys", KEY_COMMANDS),
    ("Monitoring", "health status top"),
    ("Administration", "member transfer shard unlock"),
    ("Backup and migration", "backup restore archive import export"),
    ("Other commands", "prompt completions manual"),
];

const CONNECTION_NOTE: &str =
    "`kvctl --help` lists the flags for the connection: -f, --endpoints, TLS and login.";

/// Whether a command works on the keys of one database.
pub(crate) fn takes_database(command: &str) -> bool {
    ["prompt", "restore"].contains(&command) || KEY_COMMANDS.split(' ').any(|name| name == command)
}

/// Returns `program` with this layout. It accepts the same arguments.
pub(crate) fn arranged(program: Command) -> Command {
    let template =
        format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{{all-args}}{{after-help}}", groups(&program));
    let flags: Vec<Arg> = program.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
    let arrange = |command: Command| {
        let takes_database = takes_database(command.get_name());
        let is_hidden =
            |flag: &&Arg| flag.get_help_heading().is_some() || flag.get_id() == "database" && !takes_database;
        // A command's own copy of a global flag replaces the one that it would inherit.
        let hidden = flags.iter().filter(is_hidden).map(|flag| flag.clone().hide(true));
        with_note(command.args(hidden)).hide(true)
    };
    program.mut_subcommands(arrange).help_template(template).override_usage("kvctl [OPTIONS] <COMMAND>")
}

/// Lists the commands of `program` under the titles of their groups.
pub(crate) fn groups(program: &Command) -> String {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let mut text = String::new();
    for (title, names) in GROUPS {
        text += &format!("{header}{title}:{header:#}\n");
        for name in names.split(' ') {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("each command of a group exists, and has a description");
            text += &format!("  {literal}{name:<13}{literal:#}{about}\n");
        }
        text.push('\n');
    }
    text
}

fn with_note(command: Command) -> Command {
    let before = command.get_after_help().map(|text| format!("{}\n\n", text.to_string().trim_end()));
    command.after_help(before.unwrap_or_default() + CONNECTION_NOTE).mut_subcommands(with_note)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Arguments::command();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        arranged(program).debug_assert();
    }
}
