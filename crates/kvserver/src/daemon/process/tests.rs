//! Panics in a node: in a program that embeds it, and in a simulation.
//!
//! The program is this test binary, started again with the name of the running test.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{self, Child, Command, Stdio};
use std::time::Instant;
use std::{env, fs, panic, thread};

use fiber_runtime::{spawn, time};
use kv_process::runtime::panics::{EXIT_STATUS, is_thread_of_node};
use kv_values::contain::{FATAL_WORD, contain};
use moon_testkit::turn::take_turn;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::*;
use crate::daemon::tests::free_address;

/// The variable that gives the child process its configuration.
const CONFIGURATION: &str = "MOON_TEST_CONFIGURATION";

const TIMEOUT: Duration = Duration::from_secs(60);

struct Embedded {
    child: Child,
    folder: TempDir,
    client: BufReader<TcpStream>,
}

impl Embedded {
    /// Starts a node that runs `fault` when it reloads, on a fiber of a runtime like its own.
    fn start(fault: fn()) -> Embedded {
        if let Ok(text) = env::var(CONFIGURATION) {
            let (config, _) = Config::parse("test.conf".as_ref(), &text, [], []).unwrap();
            let options = Options { stop_with_stdin: true, ..Options::default() };
            let settings = config.settings.clone();
            let read = move || {
                runtime(&settings).unwrap().block_on(fault);
                Err("the fault is over".to_owned())
            };
            FATAL_WORD.set(b"PANIC!").unwrap();
            super::run_node(config, 0, options, Some(Box::new(read))).unwrap();
            process::exit(0);
        }
        take_turn();
        let folder = tempfile::tempdir().unwrap();
        let [rpc, resp] = [(); 2].map(|()| free_address().port());
        let path = folder.path().display();
        let text = format!(
            "data={path}/data\nlog_file={path}/log\nnode0ip=127.0.0.1\nnode0port={rpc}\nnode0resp={resp}\nworkers=1\n"
        );
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", thread::current().name().unwrap()]).env(CONFIGURATION, text);
        command.env("RUST_BACKTRACE", "0").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().unwrap();
        let stream = wait("a listener", || TcpStream::connect(("127.0.0.1", resp)).ok());
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut node = Embedded { child, folder, client: BufReader::new(stream) };
        wait("a leader", || (node.call("DBSIZE") == ":0").then_some(()));
        node
    }

    /// Returns the first line of the reply.
    fn call(&mut self, command: &str) -> String {
        self.client.get_ref().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        let mut line = String::new();
        self.client.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Runs the fault, and returns the exit status. A node that survives it is stopped.
    fn run_fault(&mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.child), Signal::HUP).unwrap();
        let status = wait("the end of the process", || {
            if self.log().contains("the fault is over") {
                self.child.stdin = None;
            }
            self.child.try_wait().unwrap()
        });
        status.code()
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
fn wait<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

fn fail() {
    panic!("a broken invariant");
}

fn fail_on_thread(name: &str) {
    thread::Builder::new().name(name.to_owned()).spawn(fail).unwrap().join().unwrap_err();
}

#[track_caller]
fn assert_ends_the_node(fault: fn()) {
    let mut node = Embedded::start(fault);
    assert_eq!(node.run_fault(), Some(EXIT_STATUS));
    let log = node.log();
    assert!(log.contains("the node panicked") && log.contains("a broken invariant, at "), "{log}");
}

#[test]
fn a_panic_of_a_detached_fiber_ends_the_node() {
    assert_ends_the_node(|| {
        spawn(fail).detach();
        fiber_runtime::yield_last();
    });
}

#[test]
fn a_panic_of_a_thread_ends_the_node() {
    assert_ends_the_node(|| fail_on_thread("raft-filler"));
}

#[test]
fn a_panic_of_a_joined_fiber_ends_the_node_while_a_command_waits_on_the_same_worker() {
    assert_ends_the_node(|| drop(contain(|| spawn(fail).join())));
}

#[test]
fn a_panic_after_that_of_a_command_ends_the_node() {
    assert_ends_the_node(|| {
        contain::<()>(|| panic!("in a command"));
        fail();
    });
}

#[test]
fn a_panic_of_the_embedding_program_leaves_the_node_running() {
    assert_eq!(Embedded::start(|| fail_on_thread("application")).run_fault(), Some(0));
}

#[test]
fn a_cancellation_passes_through_a_command_and_leaves_the_node_running() {
    let mut node = Embedded::start(|| {
        let endless = || contain(|| time::sleep(TIMEOUT * 10));
        assert!(fiber_runtime::with_timeout(Duration::from_millis(1), endless).is_err());
    });
    assert_eq!(node.run_fault(), Some(0));
}

#[test]
fn all_threads_of_a_node_are_known_by_their_names() {
    let mut node = Embedded::start(|| ());
    assert_eq!(node.call("EVAL 'return 1' 0"), ":1");
    let threads = fs::read_dir(format!("/proc/{}/task", node.child.id())).unwrap();
    let names = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
    let is_of_test = |name: &str| name.starts_with("kvserver-") || name.starts_with("daemon::");
    let unknown: Vec<_> = names.filter(|name| !is_thread_of_node(name.trim()) && !is_of_test(name)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn a_command_that_panics_gets_an_error_and_changes_nothing() {
    let mut node = Embedded::start(|| ());
    let cases: [&[&str]; 8] = [
        &["SET key PANIC!"],
        &["RPUSH list PANIC!"],
        &["BLPOP list PANIC! 0"],
        &["GET PANIC!"],
        &["MULTI", "SET key 1", "RPUSH list PANIC!", "EXEC"],
        &[r#"EVAL "redis.call('set', 'key', 1) redis.call('rpush', 'list', 'PANIC!')" 0"#],
        &[r#"EVAL "pcall(redis.pcall, 'set', 'key', 'PANIC!') return 1" 0"#],
        &[r#"EVAL_RO "return redis.call('get', 'PANIC!')" 0"#],
    ];
    wait("collections", || (node.call("LLEN list") == ":0").then_some(()));
    for (length, commands) in (1..).zip(cases) {
        let replies: Vec<_> = commands.iter().map(|command| node.call(command)).collect();
        assert!(replies.last().unwrap().contains("internal error"), "{commands:?}: {replies:?}");
        assert_eq!(node.call("EXISTS key"), ":0", "{commands:?}");
        assert_eq!(node.call("RPUSH list next"), format!(":{length}"), "{commands:?}");
    }
    assert_eq!(node.call("EVAL 'return 1' 0"), ":1");
    assert_eq!(node.run_fault(), Some(0));
    assert_eq!(node.log().matches("provoked by a test").count(), cases.len());
}

#[test]
fn a_command_of_the_connection_that_panics_gets_an_error_and_closes_it() {
    let mut node = Embedded::start(|| ());
    let reply = node.call("CLIENT SETNAME PANIC!");
    assert!(reply.starts_with("-ERR internal error"), "{reply}");
    assert_eq!(node.client.read_line(&mut String::new()).unwrap(), 0);
    assert_eq!(node.run_fault(), Some(0));
}
