//! The peer that is killed and stalled: it records every call before it does anything else for it.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::stream::{Incoming, Outgoing};
use fiber_rpc::{CallContext, Dispatch, MethodKind, Server, Service, Status};
use fiber_runtime::{Runtime, time};
use rustix::process::{Pid, Signal, kill_process};

use crate::figures::Figures;
use crate::ledger::Executed;

/// Each thread has descriptors. With few threads, a growth of descriptors shows a leak.
pub(crate) const HANDLER_THREADS: usize = 4;

pub(crate) const SERVICE: &str = "soak.Target";

/// Bytes at the start of every request: the number of the call.
pub(crate) const NUMBER: usize = 8;

struct Target(Executed);

impl Target {
    /// Records the call, and returns the bytes after its number.
    fn note(&self, payload: &Bytes) -> Result<Bytes, Status> {
        let number = payload.first_chunk::<NUMBER>().ok_or_else(|| Status::invalid_argument("no number"))?;
        self.0
            .note(u64::from_le_bytes(*number))
            .map_err(|error| Status::application(format!("the call cannot be noted: {error}")))?;
        Ok(payload.slice(NUMBER..))
    }
}

impl Service for Target {
    fn name(&self) -> &str {
        SERVICE
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        match method {
            // Questions for the figures must not keep a handler thread alive.
            "inline" | "figures" => Dispatch::Inline,
            "local" => Dispatch::Local,
            _ => Dispatch::Fiber,
        }
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "stream" { MethodKind::Bidirectional } else { MethodKind::Unary }
    }

    /// The first message contains the number of the call; each is sent back.
    fn stream(
        &self,
        _cx: &CallContext,
        _method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        let mut first = true;
        while let Some(message) = incoming.recv()? {
            if std::mem::take(&mut first) {
                self.note(&message)?;
            }
            outgoing.send(message)?;
        }
        Ok(())
    }

    fn call(&self, _cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            "inline" | "local" | "fiber" => {
                self.note(&payload)?;
                Ok(payload)
            }
            "sleep" => {
                let rest = self.note(&payload)?;
                time::sleep(Duration::from_millis(rest.first().copied().unwrap_or(0).into()));
                Ok(payload)
            }
            "refuse" => {
                self.note(&payload)?;
                Err(Status::application("as it was asked to"))
            }
            // This call is not part of the load, so it has no number.
            "figures" => serde_json::to_vec(&Figures::of_this_process())
                .map(Bytes::from)
                .map_err(|error| Status::application(error.to_string())),
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }
}

/// Runs the server process.
pub(crate) fn serve(listen: SocketAddr, ledger: &Path) -> Result<(), Box<dyn Error>> {
    let target = Target(Executed::append_to(ledger)?);
    let runtime = moon_bench::runtime::start(Runtime::builder().workers(1).name("server"))?;
    let server = runtime.block_on(move || {
        Ok::<_, std::io::Error>(
            Server::builder().handler_threads(HANDLER_THREADS).service(target).bind(listen)?.spawn(),
        )
    })?;
    println!("{}", server.local_addr());
    // The input closes when the program that started this one ends.
    std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink())?;
    Ok(())
}

/// A running server process; it ends when this is dropped.
pub(crate) struct Process {
    child: Child,
    pub(crate) address: SocketAddr,
    ledger: PathBuf,
}

impl Process {
    pub(crate) fn start(listen: SocketAddr, ledger: &Path) -> Result<Process, Box<dyn Error + Send + Sync>> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("serve")
            .args(["--listen", &listen.to_string()])
            .arg("--ledger")
            .arg(ledger)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().ok_or("the server has no output")?;
        let mut line = String::new();
        let read = BufReader::new(output).read_line(&mut line);
        let mut process = Process { child, address: listen, ledger: ledger.to_owned() };
        read?;
        process.address = line.trim().parse().map_err(|_| "the server did not start")?;
        Ok(process)
    }

    /// Sends SIGKILL, and restarts the server after a while with the same address and records.
    pub(crate) fn kill_and_restart(&mut self, pause: Duration) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.child.kill()?;
        self.child.wait()?;
        time::sleep(pause);
        *self = Process::start(self.address, &self.ledger)?;
        Ok(())
    }

    /// Sends SIGSTOP, and SIGCONT after a while.
    pub(crate) fn stall(&self, pause: Duration) -> Result<(), Box<dyn Error + Send + Sync>> {
        let id = Pid::from_child(&self.child);
        kill_process(id, Signal::STOP)?;
        time::sleep(pause);
        kill_process(id, Signal::CONT)?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
