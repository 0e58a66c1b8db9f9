//! The counter of `crates/raft-core/examples`, as `docs/libraries/raft.md` runs it: three
//! processes, of which one is killed.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use moon_testkit::ports::free_range;
use moon_testkit::process::Process;
use moon_testkit::program::program_folder;
use moon_testkit::wait::{wait_for, wait_until};
use moon_tests::cluster::TIMEOUT;

#[test]
fn counter_example_keeps_its_sum_when_its_leader_is_killed() {
    let program = program_folder().join("examples/counter");
    assert!(program.is_file(), "build it: cargo build -p raft-core --example counter");
    moon_testkit::turn::take_turn();
    let folder = tempfile::tempdir().unwrap();
    // Three ports for clients, and three for peers 10 further on.
    let port = free_range(13);
    let start = |node: u16| {
        let mut command = Command::new(&program);
        command.arg(node.to_string()).args(["--port", &port.to_string()]).arg("--data").arg(folder.path());
        Process::start(&mut command, &folder.path().join(format!("log-{node}")))
    };
    let ask = |node: u16, line: &str| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port + node)).ok()?;
        writeln!(stream, "{line}").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer.trim_end().to_owned())
    };
    // Any process answers. An addition must not be repeated if its outcome is unknown.
    let ask_any = |line: &str| {
        wait_for(line, TIMEOUT, || {
            (0..3).find_map(|node| {
                let answer = ask(node, line)?;
                assert!(!answer.contains("may be added"), "{line}: {answer}");
                (!answer.starts_with("error")).then_some(answer)
            })
        })
    };

    let mut processes: Vec<Option<Process>> = (0..3).map(|node| Some(start(node))).collect();
    assert_eq!(ask_any("add 5"), "5");
    let leads = |node: &u16| ask(*node, "status").is_some_and(|status| status.starts_with("Leader"));
    let leader = wait_for("a leader", TIMEOUT, || (0..3).find(leads));
    let follower = (leader + 1) % 3;
    wait_until("a follower to answer", TIMEOUT, || ask(follower, "get").is_some_and(|sum| sum == "5"));
    assert_eq!(ask(follower, "add -2").unwrap(), "3");
    processes[usize::from(leader)].take().unwrap().kill();
    assert_eq!(ask_any("get"), "3");
    assert_eq!(ask_any("add 10"), "13");
    processes[usize::from(leader)] = Some(start(leader));
    wait_until("the killed process to catch up", TIMEOUT, || {
        ask(leader, "status").is_some_and(|status| status.ends_with("sum 13"))
    });
}
