//! Runs the interaction scripts of etcd-io/raft with clusters of [`Core`](raft_core::core::Core)s,
//! and compares the results.
//!
//! | compared | when |
//! |---|---|
//! | term, leader, configuration, commit index, applied index | after each `stabilize`, of the nodes that it names |
//! | role, term, leader, and who votes | at `raft-state` |
//! | the log of a node | at `raft-log` |
//! | how far each member's log agrees with the leader's | at `status` |
//! | whether a proposal is dropped | at `propose` |
//!
//! The messages, their order, and the log lines of a node are not compared. The core batches
//! messages that etcd sends one by one.
//!
//! If the core behaves differently by design, [`Stop`] gives the reason, and the rest of the script
//! is not compared. The test prints for each script how much was compared, and why not all of it.

mod cluster;
mod expected;
mod node;

use super::etcd_script::{parse, scripts};
use cluster::{Cluster, Stop};
use expected::{Expected, compare_progress, compare_state};

/// The result of a script.
#[derive(Debug, PartialEq)]
struct Outcome {
    /// Facts that were compared.
    facts: usize,
    /// Where the comparison ends before the script does, and why.
    stop: Option<(usize, Stop)>,
}

/// Runs a script.
///
/// # Errors
/// The first fact that differs, or that no fact was compared.
fn play(script: &str) -> Result<Outcome, String> {
    match play_commands(script)? {
        Outcome { facts: 0, stop } => Err(format!("no fact was compared (stop: {stop:?})")),
        outcome => Ok(outcome),
    }
}

fn play_commands(script: &str) -> Result<Outcome, String> {
    let mut cluster = Cluster::default();
    let mut expected = Expected::default();
    let mut facts = 0;
    for command in &parse(script) {
        let done = match cluster.run(command) {
            Ok(done) => done,
            Err(stop) => return Ok(Outcome { facts, stop: Some((command.line, stop)) }),
        };
        expected.learn(command);
        let compared = match command.name.as_str() {
            "raft-state" => compare_state(&cluster, &command.output),
            "status" => compare_progress(&cluster, command),
            "raft-log" => expected::compare_log(&cluster, command),
            "propose" => {
                let is_dropped = command.output.iter().any(|line| line.contains("proposal dropped"));
                let found = format!("the proposal is {}", if done { "taken" } else { "dropped" });
                if is_dropped == done { Err(found) } else { Ok(1) }
            }
            "stabilize" => expected.compare(&cluster, command),
            _ => Ok(0),
        };
        facts += match (compared, cluster.difference()) {
            (Ok(count), _) => count,
            // The difference may end when the other nodes have run.
            (Err(_), Some(_)) if command.name == "stabilize" && !cluster.is_for_all(command) => 0,
            (Err(_), Some(stop)) => return Ok(Outcome { facts, stop: Some((command.line, stop)) }),
            (Err(found), None) => return Err(format!("line {}, {}: {found}", command.line, command.name)),
        };
    }
    Ok(Outcome { facts, stop: None })
}

#[test]
fn clusters_end_as_in_the_interaction_scripts_of_etcd() {
    let Some(scripts) = scripts("interaction") else { return };
    let mut differences = Vec::new();
    for (path, script) in scripts {
        let name = path.file_name().expect("a file has a name").to_string_lossy();
        match play(&script) {
            Ok(Outcome { facts, stop: None }) => println!("{name}: all {facts} facts agree"),
            Ok(Outcome { facts, stop: Some((line, stop)) }) => {
                println!("{name}: {facts} facts agree; not compared from line {line} on: {stop}");
            }
            Err(difference) => differences.push(format!("{name}: {difference}")),
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// A script in the same language, to test the player without the scripts of etcd.
const ELECTION: &str = "\
add-nodes 3 voters=(1,2,3) index=4
----
ok

campaign 2
----
ok

stabilize
----
> 2 handling Ready
  Ready MustSync=false:
  Lead:2 State:StateLeader
  HardState Term:1 Vote:2 Commit:5
  CommittedEntries:
  1/5 EntryNormal \"\"
> 3 handling Ready
  Lead:2 State:StateFollower
  HardState Term:1 Vote:2 Commit:5

propose 2 hello
----
ok

stabilize
----
> 1 handling Ready
  HardState Term:1 Vote:2 Commit:6
> 2 handling Ready
  HardState Term:1 Vote:2 Commit:6
  CommittedEntries:
  1/6 EntryNormal \"hello\"
> 3 handling Ready
  HardState Term:1 Vote:2 Commit:6

raft-log 3
----
1/5 EntryNormal \"\"
1/6 EntryNormal \"hello\"

raft-state
----
1: StateFollower (Voter) Term:1 Lead:2
2: StateLeader (Voter) Term:1 Lead:2
3: StateFollower (Voter) Term:1 Lead:2
";

#[test]
fn a_script_is_compared_fact_by_fact() {
    let outcome = play(ELECTION).unwrap();
    assert!(outcome.facts >= 15 && outcome.stop.is_none(), "{outcome:?}");
    for (fact, wrong) in [
        ("Lead:2 State:StateLeader", "Lead:3 State:StateFollower"),
        ("Vote:2 Commit:6", "Vote:2 Commit:7"),
        ("1/5 EntryNormal \"\"\n> 3", "1/6 EntryNormal \"\"\n> 3"),
        ("1/6 EntryNormal \"hello\"", "1/6 EntryNormal \"world\""),
        ("1: StateFollower (Voter)", "1: StateFollower (Non-Voter)"),
    ] {
        assert!(ELECTION.contains(fact), "{fact}");
        assert!(play(&ELECTION.replace(fact, wrong)).is_err(), "{wrong} passes for {fact}");
    }
    let removed = ELECTION.replace("propose 2 hello", "propose-conf-change 2\nr2");
    assert_eq!(play(&removed).unwrap().stop, Some((26, Stop::HandOver)));
}

#[test]
fn a_script_without_a_compared_fact_fails() {
    let (silent, _) = ELECTION.split_once("stabilize").unwrap();
    assert!(play(silent).unwrap_err().contains("no fact"));
}

#[test]
fn the_nodes_that_stabilize_names_are_compared() {
    let (election, _) = ELECTION.split_once("propose 2").unwrap();
    let majority = election.replace("stabilize", "stabilize 2 3");
    assert!(play(&majority).is_ok());
    assert!(play(&majority.replace("Commit:5", "Commit:6")).unwrap_err().contains("commit index"));
}

#[test]
fn an_asynchronous_disk_changes_when_its_write_ends_and_a_candidate_does_not_wait_for_it() {
    let steps = [
        "add-nodes 2 voters=(1,2) index=4 async-storage-writes=true",
        "campaign 1",
        "process-ready 1",
        "stabilize 2",
        "deliver-msgs 1",
        "process-ready 1",
        "raft-log 1",
        "stabilize 1",
    ];
    let script = steps.map(|step| format!("{step}\n----\nok\n\n")).concat();
    assert_eq!(play(&format!("{script}raft-log 1\n----\n1/5 EntryNormal \"\"\n")).map(|it| it.facts), Ok(1));
}
