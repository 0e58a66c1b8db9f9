//! Replays the scripts of etcd-io/raft that change a configuration against [`Membership`].
//!
//! The input of a command is a list of operations: `v1` makes a voter, `l2` a learner, `r3`
//! removes; see [`after`].
//!
//! The test compares the configuration, the error, and the list of members with the learners among
//! them. It does not compare `match` and `next` of each member: here they belong to the leader that
//! replicates to it, not to the list of members.

use std::path::Path;

use raft_core::core::{Member, Membership, MembershipError, Standing};

use super::etcd_script::{Command, after, parse, scripts};

fn run(now: &Membership, command: &Command) -> Result<Membership, MembershipError> {
    match command.name.as_str() {
        "leave-joint" => now.leave(),
        // Operations on a joint list are refused whatever they are.
        "simple" | "enter-joint" if now.is_joint() => now.simple(now),
        "simple" => now.simple(&after(now, command.operations())),
        "enter-joint" => {
            let auto_leave = command.arguments.iter().any(|argument| argument == "autoleave=true");
            now.enter(&after(now, command.operations()), auto_leave)
        }
        name => panic!("line {}: unknown command {name}", command.line),
    }
}

/// Returns the error text of etcd.
fn error_text(command: &str, error: &MembershipError) -> &'static str {
    match (command, error) {
        ("leave-joint", MembershipError::NotJoint) => "can't leave a non-joint config",
        ("enter-joint", MembershipError::NoVoter) => "can't make a zero-voter config joint",
        ("simple", MembershipError::NoVoter) => "removed all voters",
        ("enter-joint", MembershipError::Joint) => "config is already joint",
        ("simple", MembershipError::Joint) => "can't apply simple config change in joint config",
        ("simple", MembershipError::TooManyDiffer) => {
            "more than one voter changed without entering joint config"
        }
        _ => panic!("{command} ends with {error}"),
    }
}

/// The lines that etcd prints for a configuration, without `match` and `next`.
fn show(members: &Membership) -> Vec<String> {
    let line = |member: &Member| {
        let learner = if member.standing == Standing::Learner { " learner" } else { "" };
        format!("{}:{learner}", member.id)
    };
    [members.to_string()].into_iter().chain(members.members().iter().map(line)).collect()
}

/// `2: StateProbe match=0 next=1 learner` without what is not compared.
fn comparable(line: &str) -> String {
    match line.split_once(": StateProbe") {
        Some((id, rest)) if rest.ends_with(" learner") => format!("{id}: learner"),
        Some((id, _)) => format!("{id}:"),
        None => line.to_owned(),
    }
}

fn replay(path: &Path, script: &str) -> usize {
    let commands = parse(script);
    let mut members = Membership::default();
    for command in &commands {
        let found = match run(&members, command) {
            Ok(next) => {
                assert!(next.may_follow(&members), "{}: {command:?}", path.display());
                members = next;
                show(&members)
            }
            Err(error) => vec![error_text(&command.name, &error).to_owned()],
        };
        let expected: Vec<String> = command.output.iter().map(|line| comparable(line)).collect();
        assert_eq!(found, expected, "{}:{}", path.display(), command.line);
    }
    assert!(!commands.is_empty(), "{}: nothing is compared", path.display());
    commands.len()
}

#[test]
fn members_change_as_in_the_scripts_of_etcd() {
    let Some(scripts) = scripts("confchange") else { return };
    let count: usize = scripts.iter().map(|(path, script)| replay(path, script)).sum();
    println!("{count} commands");
}

#[test]
fn a_script_of_changes_is_replayed_line_by_line() {
    let script = "# one node\nsimple\nv1\n----\nvoters=(1)\n1: StateProbe match=0 next=1\n\n\
                  enter-joint autoleave=true\nl1 v2\nv3\n----\n\
                  voters=(2 3)&&(1) learners_next=(1) autoleave\n\
                  1: StateProbe match=0 next=1\n2: StateProbe match=0 next=1\n3: StateProbe match=0 next=1\n\n\
                  simple\n----\ncan't apply simple config change in joint config\n";
    assert_eq!(replay(Path::new("here"), script), 3);
}

#[test]
fn updates_and_operations_on_node_0_change_nothing() {
    let step =
        |operations| format!("simple\n{operations}\n----\nvoters=(1)\n1: StateProbe match=0 next=1\n\n");
    assert_eq!(replay(Path::new("here"), &["v1", "u1 u2", "v0 l0 r0"].map(step).concat()), 3);
}
