//! `Machine`: a simulated host with its disk, and the process of its node.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sim::{Host, random_u64};
use fiber_runtime::{JoinHandle, time};
use raft_core::core::NodeId;
use raft_core::sim::SimDisk;

use crate::service::{self, Node, Setup};

const PORT: u16 = 7000;

/// Only the first fiber of a run uses the machines.
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) host: Host,
    pub(crate) setup: RefCell<Setup>,
    /// When its node has last served, or was last disturbed.
    pub(crate) waits_since: Cell<Instant>,
    disk: RefCell<SimDisk>,
    process: RefCell<Option<Process>>,
    is_frozen: Cell<bool>,
    /// The error with which the last process has exited.
    exit: RefCell<Option<String>>,
}

struct Process {
    node: Arc<OnceLock<Node>>,
    main: JoinHandle<Result<(), String>>,
}

pub(crate) fn empty_disk() -> SimDisk {
    let disk = SimDisk::new(random_u64());
    disk.set_sync_latency(Duration::from_micros(200), Duration::from_millis(2));
    disk
}

impl Machine {
    /// A machine with a new address and an empty disk, on which nothing runs.
    pub(crate) fn new(setup: Setup) -> Rc<Machine> {
        let machine = Machine {
            id: setup.id,
            host: Host::new(&format!("n{}-{:06x}", setup.id, random_u64() >> 40)),
            setup: RefCell::new(setup),
            waits_since: Cell::new(time::now()),
            disk: RefCell::new(empty_disk()),
            process: RefCell::default(),
            is_frozen: Cell::default(),
            exit: RefCell::default(),
        };
        machine.setup.borrow_mut().addresses.insert(machine.id, machine.address());
        Rc::new(machine)
    }

    /// Another machine with the command line of this one, but with its own address.
    pub(crate) fn sibling(&self) -> Rc<Machine> {
        Machine::new(self.setup.borrow().clone())
    }

    /// Starts the node, unless it runs.
    pub(crate) fn boot(&self) {
        if self.is_running() {
            return;
        }
        tracing::info!(machine = %self, "a process starts");
        let setup = self.setup.borrow().clone();
        let disk = self.disk();
        let node = service::expect_node(&self.host);
        let main = self.host.spawn(move || service::run(&setup, disk).map_err(|error| error.to_string()));
        self.process.replace(Some(Process { node, main }));
        self.exit.take();
        self.waits_since.set(time::now());
    }

    /// Kills the node, and runs a recovery on its directory.
    pub(crate) fn recover(&self) -> Result<(), String> {
        self.kill();
        let setup = self.setup.borrow().clone();
        let disk = self.disk();
        let recover = move || service::recover(&setup, disk).map_err(|error| error.to_string());
        let result = self.host.spawn(recover).join().unwrap();
        tracing::info!(machine = %self, ?result, "a recovery has ended");
        self.host.kill();
        result
    }

    /// Cuts the power: peers get no reset, and what is not synced may be lost.
    pub(crate) fn crash(&self) {
        self.end(SimDisk::crash, Host::crash);
    }

    /// `kill -9`
    pub(crate) fn kill(&self) {
        self.end(SimDisk::fork, Host::kill);
    }

    /// Shuts the node down gracefully.
    pub(crate) fn stop(&self) {
        self.thaw();
        self.ask(Node::stop);
        self.kill();
    }

    fn end(&self, disk_after: fn(&SimDisk) -> SimDisk, end: fn(&Host)) {
        if let Some(process) = self.process.take() {
            tracing::info!(machine = %self, "a process ends");
            self.insert(disk_after(&self.disk()));
            end(&self.host);
            self.is_frozen.set(false);
            process.main.detach();
        }
    }

    /// Ends the process if its main function has returned.
    pub(crate) fn reap(&self) {
        let Some(process) = self.process.borrow_mut().take_if(|it| it.main.is_finished()) else { return };
        let error = process.main.join().unwrap().expect_err("nothing has stopped the replica");
        tracing::info!(machine = %self, error, "a process exits");
        self.insert(self.disk().fork());
        self.host.kill();
        self.is_frozen.set(false);
        self.exit.replace(Some(error));
    }

    /// SIGSTOP
    pub(crate) fn freeze(&self) {
        if self.node().is_some() {
            self.is_frozen.set(true);
            self.host.freeze();
        }
    }

    /// SIGCONT
    pub(crate) fn thaw(&self) {
        if self.is_frozen.take() {
            self.host.thaw();
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.borrow().is_some()
    }

    /// The node, if it has started and is not frozen.
    pub(crate) fn node(&self) -> Option<Node> {
        self.process.borrow().as_ref().filter(|_| !self.is_frozen.get())?.node.get().cloned()
    }

    /// Begins `work` in the process of the node.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(Node) -> T + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        let node = self.node()?;
        Some(self.host.spawn(move || work(node)))
    }

    /// Does `work` in the process of the node.
    pub(crate) fn ask<T: Send + 'static>(&self, work: impl FnOnce(Node) -> T + Send + 'static) -> Option<T> {
        Some(self.begin(work)?.join().unwrap())
    }

    /// What an operator reads here: the error of the exit, or the note in the status.
    pub(crate) fn message(&self) -> String {
        self.exit.borrow().clone().or_else(|| Some(self.node()?.note())).unwrap_or_default()
    }

    pub(crate) fn is_witness(&self) -> bool {
        self.setup.borrow().is_witness
    }

    pub(crate) fn disk(&self) -> SimDisk {
        self.disk.borrow().clone()
    }

    /// Gives a stopped machine another disk.
    pub(crate) fn insert(&self, disk: SimDisk) {
        assert!(!self.is_running(), "{self} runs");
        self.disk.replace(disk);
    }

    pub(crate) fn directory(&self) -> PathBuf {
        format!("data/{}", self.id).into()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), PORT)
    }
}

impl PartialEq for Machine {
    fn eq(&self, other: &Machine) -> bool {
        self.address() == other.address()
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.host.name())
    }
}
