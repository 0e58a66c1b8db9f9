//! A counter that three processes replicate: a service on `StateMachine` and `Replica`.
//!
//! ```text
//! cargo run -p raft-core --example counter -- 0     # and 1 and 2, each in its own terminal
//! echo add 5 | nc 127.0.0.1 21950
//! ```
//!
//! `docs/libraries/raft.md` explains the parts.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{ChannelConfig, Server};
use fiber_runtime::net::{Acceptor, TcpListener, TcpStream};
use fiber_runtime::{Runtime, spawn, time};
use raft_core::core::{EntryId, Index, NodeId};
use raft_core::replica::{FrozenState, RaftService, Replica, ReplicaConfig, RpcTransport, StateMachine};
use raft_core::wal::RealDisk;

const HELP: &str = "\
counter: a counter that three processes replicate

Usage: counter ID [--port N] [--data DIR]

  ID          this process: 0, 1 or 2
  --port N    process ID serves clients on port N+ID, and the others on N+10+ID [default: 21950]
  --data DIR  process ID keeps its log and snapshots in DIR/node-ID             [default: data/counter]
  --help      this text

A client sends one line per connection: `add N`, `get` or `status`. N may be negative.
";

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

/// Processes with another number refuse messages of this cluster.
const CLUSTER: u64 = 0xC0_FFEE;

/// How long a client waits for its answer, and the service for a client's line.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest line of a client.
const MAX_LINE_BYTES: u64 = 100;

/// The replicated state.
struct Counter {
    sum: i64,
    /// The value that clients read.
    shown: Arc<AtomicI64>,
}

impl StateMachine for Counter {
    /// The new sum. `None` if it does not fit: then every process leaves the counter as it is.
    type Output = Option<i64>;

    fn apply(&mut self, _: EntryId, command: Bytes) -> Option<i64> {
        let amount = command[..].try_into().expect("`Node::answer` proposes 8 bytes");
        self.sum = self.sum.checked_add(i64::from_le_bytes(amount))?;
        Some(self.sum)
    }

    fn applied(&mut self, _: Index) {
        self.shown.store(self.sum, Ordering::Release);
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        let sum = self.sum;
        Box::new(move |sink: &mut dyn Write| sink.write_all(&sum.to_le_bytes()))
    }

    fn restore(&mut self, source: &mut dyn Read) -> io::Result<()> {
        let mut sum = [0; 8];
        source.read_exact(&mut sum)?;
        self.sum = i64::from_le_bytes(sum);
        Ok(())
    }
}

/// State that the connections of clients share.
struct Node {
    replica: Replica<Counter>,
    shown: Arc<AtomicI64>,
}

impl Node {
    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_read_deadline(Some(time::now() + TIMEOUT));
        let mut line = Vec::new();
        BufReader::new((&mut stream).take(MAX_LINE_BYTES)).read_until(b'\n', &mut line)?;
        let answer = self.answer(&String::from_utf8_lossy(&line));
        let answer = answer.unwrap_or_else(|error| format!("error: {error}"));
        writeln!(stream, "{answer}")
    }

    fn answer(&self, line: &str) -> Result<String, String> {
        let deadline = time::now() + TIMEOUT;
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["add", amount] => {
                let amount: i64 = amount.parse().map_err(|error| format!("{amount}: {error}"))?;
                let command = Bytes::copy_from_slice(&amount.to_le_bytes());
                let sums = self.replica.propose(vec![command], deadline).map_err(|error| match error {
                    error if error.is_not_appended() => format!("nothing was added: {error}"),
                    // The example does not retry: that could add twice.
                    error => format!("{amount} may be added now, later or never: {error}"),
                })?;
                sums[0].map(|sum| sum.to_string()).ok_or("the sum does not fit into 64 bits".to_owned())
            }
            ["get"] => {
                self.replica.read_barrier(deadline).map_err(|error| error.to_string())?;
                Ok(self.shown.load(Ordering::Acquire).to_string())
            }
            ["status"] => {
                let (status, sum) = (self.replica.status(), self.shown.load(Ordering::Acquire));
                let leader = status.leader.map_or("none".to_owned(), |leader| leader.to_string());
                Ok(format!("{:?}, leader {leader}, entry {}, sum {sum}", status.role, status.applied_index))
            }
            _ => Err("expected `add N`, `get` or `status`".to_owned()),
        }
    }
}

/// Returns the address of process `id`, if process 0 listens on `port`.
fn address(port: u16, id: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port + id.0 as u16).into()
}

/// Runs a process until its replica stops. It may be killed at any time.
fn run(Options { id, port, data }: Options) -> Result<(), String> {
    let cannot_listen = |at| move |error| format!("cannot listen on {at}: {error}");
    let (for_clients, for_peers) = (address(port, id), address(port + 10, id));
    let listener = TcpListener::bind(for_clients).map_err(cannot_listen(for_clients))?;

    let peers = NODES.into_iter().filter(|peer| *peer != id).map(|peer| (peer, address(port + 10, peer)));
    let transport = RpcTransport::new(CLUSTER, &peers.collect(), &ChannelConfig::lan());
    let config = ReplicaConfig::new(id, NODES.to_vec(), data.join(format!("node-{id}")));
    let shown = Arc::new(AtomicI64::new(0));
    let machine = Counter { sum: 0, shown: Arc::clone(&shown) };
    let replica = Replica::start(config, machine, Arc::new(RealDisk), Arc::new(transport))
        .map_err(|error| format!("cannot start: {error}"))?
        .with_forwarding();
    let service = RaftService::new(replica.clone(), CLUSTER);
    Server::builder().service(service).bind(for_peers).map_err(cannot_listen(for_peers))?.spawn();

    println!("process {id} serves clients on {for_clients}");
    let node = Node { replica: replica.clone(), shown };
    let clients = Acceptor::new(listener).max_connections(1000);
    // A connection that fails concerns its client only.
    spawn(move || clients.serve(move |(stream, _)| drop(node.serve(stream)))).detach();
    replica.wait_fatal().map_or(Ok(()), |error| Err(format!("cannot go on: {error}")))
}

struct Options {
    id: NodeId,
    port: u16,
    data: PathBuf,
}

/// `None` asks for the help text.
fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, String> {
    let (mut id, mut port, mut data) = (None, 21950, PathBuf::from("data/counter"));
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or(format!("{arg} needs a value"));
        match arg.as_str() {
            "--help" | "-h" => return Ok(None),
            "--port" => {
                let text = value()?;
                let number = text.parse().ok().filter(|port| (1..=65_000).contains(port));
                port = number.ok_or(format!("--port {text}: expected a number from 1 to 65000"))?;
            }
            "--data" => data = value()?.into(),
            "0" | "1" | "2" if id.is_none() => id = arg.parse().ok().map(NodeId),
            _ => return Err(format!("unexpected argument {arg}")),
        }
    }
    let id = id.ok_or("the number of this process is missing: 0, 1 or 2")?;
    Ok(Some(Options { id, port, data }))
}

fn main() -> ExitCode {
    let options = match parse(std::env::args().skip(1)) {
        Ok(Some(options)) => options,
        Ok(None) => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            eprintln!("counter: {message}\n\n{HELP}");
            return ExitCode::from(2);
        }
    };
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime =
        unsafe { Runtime::builder().start() }.map_err(|error| format!("the runtime does not start: {error}"));
    match runtime.and_then(|runtime| runtime.block_on(|| run(options))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("counter: {message}");
            ExitCode::FAILURE
        }
    }
}
