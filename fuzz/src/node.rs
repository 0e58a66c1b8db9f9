//! A real node for each input, on a simulated host.
//!
//! The node has its listeners, its Raft group, its executor and its log. Its network, disk and
//! clock are simulated. So no input reaches a real socket or file, a wait takes no real time, and a
//! finding depends on no earlier input. A panic in a command is not contained in a simulation.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::net::TcpStream;
use fiber_runtime::sim::{Host, Sim};
use fiber_runtime::time;
use kv_config::Config;
use kvserver::daemon::Options;
use kvserver::daemon::sim::{self, Process};
use raft_core::sim::SimDisk;

pub(crate) const REDIS_PORT: u16 = 2000;
pub(crate) const HTTP_PORT: u16 = 3000;

/// The limits are low, so that inputs reach them within the fuzzer's memory and time.
const CONF: &str = "data=/simulated\nnode0ip=127.0.0.1\nnode0port=1000\nnode0resp=2000\nnode0http=3000\n\
    max_value_bytes=256KiB\nmax_command_bytes=1MiB\nmax_memory=8MiB\nmemory_budget=64MiB\n\
    request_timeout_ms=500\n";

/// The virtual time within which a node starts, and closes a connection that its client has ended.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Most bytes of replies that a client keeps. It reads and drops the rest.
const KEPT_BYTES: u64 = 1 << 20;

/// Starts a cluster of one node, runs `clients` on its host, and stops the node.
///
/// The leader has stored the changes of its executor, and a follower makes them from the log. So
/// the log is then applied again, and must give the same state.
///
/// Unless `tiny_limits` is 0, it chooses internal limits that are tiny, so that few elements reach
/// the code for large values.
pub(crate) fn with_new_node<T: Send + 'static>(
    tiny_limits: u8,
    clients: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (config, _) = Config::parse("fuzz.conf".as_ref(), CONF, [], []).expect("it is a conf file");
    let stack_bytes = config.settings.stack_bytes;
    let on_host = move || {
        let disk = SimDisk::new(1);
        let process = Arc::new(Process::default());
        let running = {
            let process = Arc::clone(&process);
            let config = config.clone();
            let disk = disk.clone();
            fiber_runtime::spawn(move || process.run(config, 0, Options::default(), disk))
        };
        let deadline = time::now() + TIMEOUT;
        let node = loop {
            match process.node() {
                Some(node) if node.api().ready().is_ok() => break node,
                _ => assert!(time::now() < deadline && !running.is_finished(), "the node does not start"),
            }
            time::sleep(Duration::from_millis(5));
        };
        let result = clients();
        process.terminate();
        running.join().expect("the node does not panic").expect("the node stops without an error");
        let served = sim::state(&node);
        drop(node);
        let replayed = sim::open_recovery(&config, 0, disk).expect("the data directory opens");
        assert_eq!(sim::recovered_state(&replayed), served, "the log gives another state");
        result
    };
    let simulate = move || {
        sim::shrink_limits(tiny_limits.into());
        // SAFETY: no fiber waits while it uses a thread-local.
        let simulation = unsafe { Sim::with_seed(1) }.hooks(false).stack_size(stack_bytes);
        simulation.run(|| Host::new("node").spawn(on_host).join().expect("the host does not panic"))
    };
    // A new thread has no Lua machine and no cache of an earlier input.
    std::thread::spawn(simulate).join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// A connection to the node. The node may close it at any time.
pub(crate) struct Client(TcpStream);

impl Client {
    pub(crate) fn connect(port: u16) -> Client {
        Client(TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).expect("the node listens"))
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.0.set_write_deadline(Some(time::now() + TIMEOUT));
        // The error can be ignored: the node may close the connection before it has read all.
        let _ = self.0.write_all(bytes);
    }

    /// Sends no more, and returns the beginning of the replies.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let _ = self.0.shutdown(Shutdown::Write);
        self.0.set_read_deadline(Some(time::now() + TIMEOUT));
        let mut replies = Vec::new();
        let kept = Read::take(&mut self.0, KEPT_BYTES).read_to_end(&mut replies);
        // A reset is an end as well.
        if let Err(error) = kept.and_then(|_| io::copy(&mut self.0, &mut io::sink())) {
            assert_ne!(error.kind(), ErrorKind::TimedOut, "the connection is open long after its end");
        }
        replies
    }
}

/// Sends `bytes` on a new connection, and returns the replies.
pub(crate) fn exchange(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut client = Client::connect(port);
    client.send(bytes);
    client.finish()
}
