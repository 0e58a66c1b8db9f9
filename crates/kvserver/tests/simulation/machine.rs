//! `Machine`: a simulated host with its disk, and the process of its node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::{Host, random_u64};
use fiber_runtime::sync::Spin;
use kv_config::Config;
use kv_node::peers::full_status::ArchiveStatus;
use kv_protocol::command::NodeStatus;
use kvserver::daemon::sim::{self, Process, open_recovery};
use kvserver::daemon::{Node, Options};
use raft_core::sim::SimDisk;

use crate::client::Client;
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

pub(crate) const RPC_PORT: u16 = 21920;
pub(crate) const RESP_PORT: u16 = 21930;

pub(crate) struct Machine {
    pub(crate) shard: usize,
    pub(crate) id: u64,
    pub(crate) host: Host,
    disk: Spin<SimDisk>,
    life: Spin<Arc<Life>>,
    is_member: Spin<bool>,
    is_witness: Spin<bool>,
    needs_login: Spin<bool>,
}

/// One process of a node. Invariants ask it what has happened to the node of a connection.
#[derive(Default)]
pub(crate) struct Life {
    process: Process,
    state: Spin<State>,
    /// When it was last thawed.
    thawed: Spin<Duration>,
    terminated: Spin<Option<Duration>>,
    may_be_refused: Spin<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Running,
    Frozen {
        since: Duration,
    },
    Exited,
    Dead {
        silent_since: Duration,
    },
}

impl Life {
    fn state(&self) -> State {
        self.state.lock(|state| *state)
    }

    fn enter(&self, new: State) {
        self.state.lock(|state| *state = new);
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.died().is_none()
    }

    /// If it is dead: the last moment at which it ran.
    pub(crate) fn died(&self) -> Option<Duration> {
        if let State::Dead { silent_since } = self.state() { Some(silent_since) } else { None }
    }

    /// Whether it runs, and was not frozen after `moment`.
    pub(crate) fn has_run_since(&self, moment: Duration) -> bool {
        self.state() == State::Running && self.thawed.lock(|thawed| *thawed <= moment)
    }

    /// When it has got SIGTERM.
    pub(crate) fn terminated(&self) -> Option<Duration> {
        self.terminated.lock(|terminated| *terminated)
    }

    /// Allows the node to end because its cluster has a successor.
    pub(crate) fn expect_refusal(&self) {
        self.may_be_refused.lock(|may| *may = true);
    }

    fn die(&self) {
        let silent_since = match self.state() {
            State::Frozen { since } | State::Dead { silent_since: since } => since,
            State::Running | State::Exited => trace::now(),
        };
        self.enter(State::Dead { silent_since });
    }
}

impl Machine {
    /// A machine with an empty disk, on which nothing runs.
    pub(crate) fn new(shard: usize, id: u64) -> Machine {
        Machine::named(&format!("s{shard}n{id}"), shard, id)
    }

    /// Another machine with an image of this one's disk, on which nothing runs.
    pub(crate) fn copy(&self) -> Arc<Machine> {
        let copy = Machine::named(&format!("copy{:x}", random_u64()), self.shard, self.id);
        copy.insert_disk(self.disk().fork());
        Arc::new(copy)
    }

    fn named(name: &str, shard: usize, id: u64) -> Machine {
        let machine = Machine {
            shard,
            id,
            host: Host::new(name),
            disk: Spin::new(SimDisk::new(random_u64())),
            life: Spin::default(),
            is_member: Spin::new(true),
            is_witness: Spin::default(),
            needs_login: Spin::default(),
        };
        machine.life().die();
        machine.repair_disk();
        machine
    }

    /// Starts the node. The simulation fails if the node ends with an error.
    pub(crate) fn start(&self, config: Config, options: Options) {
        assert!(!self.life().is_alive(), "{self} runs already");
        let life = Arc::<Life>::default();
        self.life.lock(|current| *current = Arc::clone(&life));
        let id = self.id;
        let disk = self.disk();
        let run = move || {
            if let Err(error) = life.process.run(config, id, options, disk) {
                assert!(life.may_be_refused.lock(|may| *may), "a node ends: {error}");
            }
            life.enter(State::Exited);
        };
        self.host.spawn(run).detach();
    }

    /// `kvserver recover --force` on a stopped machine.
    pub(crate) fn recover(&self, config: Config) -> Result<u64, String> {
        let id = self.id;
        let disk = self.disk();
        let run = move || open_recovery(&config, id, disk)?.run();
        self.host.spawn(run).join().unwrap().map_err(|error| error.to_string())
    }

    /// Cuts the power: peers get no reset, and what is not synced may be lost.
    pub(crate) fn crash(&self) {
        self.life().die();
        self.disk.lock(|disk| *disk = disk.crash());
        self.host.crash();
    }

    /// `kill -9`
    pub(crate) fn kill(&self) {
        self.life().die();
        self.disk.lock(|disk| *disk = disk.fork());
        self.host.kill();
    }

    /// Sends SIGTERM, and waits for the exit.
    pub(crate) fn stop(&self) {
        let life = self.life();
        life.terminated.lock(|terminated| *terminated = Some(trace::now()));
        life.process.terminate();
        let has_exited = || life.state() == State::Exited;
        within(SETTLE_TIME, || has_exited().then_some(()).ok_or(format!("{self} has not stopped")));
        self.kill();
    }

    /// SIGSTOP
    pub(crate) fn freeze(&self) {
        self.life().enter(State::Frozen { since: trace::now() });
        self.host.freeze();
    }

    /// SIGCONT
    pub(crate) fn thaw(&self) {
        let life = self.life();
        life.enter(State::Running);
        life.thawed.lock(|thawed| *thawed = trace::now());
        self.host.thaw();
    }

    pub(crate) fn disk(&self) -> SimDisk {
        self.disk.lock(|disk| disk.clone())
    }

    /// Gives a stopped machine an empty disk.
    pub(crate) fn replace_disk(&self) {
        self.disk.lock(|disk| *disk = SimDisk::new(random_u64()));
        self.repair_disk();
    }

    /// Gives a stopped machine a disk that it has had before.
    pub(crate) fn insert_disk(&self, former: SimDisk) {
        self.disk.lock(|disk| *disk = former);
    }

    /// Ends all faults of the disk.
    pub(crate) fn repair_disk(&self) {
        let disk = self.disk();
        disk.set_sync_latency(Duration::from_micros(200), Duration::from_millis(2));
        disk.set_hanging(false);
        disk.set_capacity(None);
        disk.set_shortage(None, 0);
    }

    pub(crate) fn is_member(&self) -> bool {
        self.is_member.lock(|is_member| *is_member)
    }

    pub(crate) fn set_member(&self, new: bool) {
        self.is_member.lock(|is_member| *is_member = new);
    }

    /// Whether the configuration files make it a witness. A change needs a restart.
    pub(crate) fn is_witness(&self) -> bool {
        self.is_witness.lock(|is_witness| *is_witness)
    }

    pub(crate) fn set_witness(&self, new: bool) {
        self.is_witness.lock(|is_witness| *is_witness = new);
    }

    /// Whether its cluster has passwords.
    pub(crate) fn needs_login(&self) -> bool {
        self.needs_login.lock(|needs| *needs)
    }

    pub(crate) fn require_login(&self) {
        self.needs_login.lock(|needs| *needs = true);
    }

    pub(crate) fn life(&self) -> Arc<Life> {
        self.life.lock(|life| Arc::clone(life))
    }

    /// The node, if it runs and is not frozen.
    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        let life = self.life();
        if life.state() == State::Running { life.process.node() } else { None }
    }

    /// Asks the node on its own host, whose clock may drift.
    fn ask<T: Send + 'static>(&self, question: fn(&Node) -> T) -> Option<T> {
        let node = self.node()?;
        self.host.spawn(move || question(&node)).join().ok()
    }

    pub(crate) fn status(&self) -> Option<NodeStatus> {
        self.node().map(|node| node.api().status())
    }

    pub(crate) fn archive_status(&self) -> Option<ArchiveStatus> {
        sim::archive_status(&*self.node()?)
    }

    /// What `/readyz` says.
    pub(crate) fn readiness(&self) -> Result<(), String> {
        let answer = self.ask(|node| node.api().ready()).unwrap_or(Err("it does not run".to_owned()));
        answer.map_err(|reason| format!("{self} is not ready: {reason}"))
    }

    /// The first field of `/verdict`.
    pub(crate) fn verdict(&self) -> Option<String> {
        self.ask(sim::verdict)?["verdict"].as_str().map(str::to_owned)
    }

    /// The messages of the problems, and the remarks, of `/verdict`.
    pub(crate) fn findings(&self) -> (Vec<String>, Vec<String>) {
        let verdict = self.ask(sim::verdict).unwrap_or_default();
        let list = |name: &str| verdict[name].as_array().into_iter().flatten();
        let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
        (list("problems").map(|it| text(&it["message"])).collect(), list("remarks").map(text).collect())
    }

    /// The sum of the samples of `/metrics` that begin with `name`.
    #[track_caller]
    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.metrics([name])[0]
    }

    /// Returns, for each of `names`, the sum of the samples that begin with it, from one scrape of
    /// `/metrics`.
    #[track_caller]
    pub(crate) fn metrics<const N: usize>(&self, names: [&str; N]) -> [f64; N] {
        let scrape = |node: &Node| {
            let mut page = String::new();
            node.api().metrics(&mut page);
            page
        };
        let page = self.ask(scrape).expect("the node runs");
        names.map(|name| {
            let samples = page.lines().filter(|line| line.starts_with(name));
            let values = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
            values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("{self} has no metric {name}"))
        })
    }

    #[track_caller]
    pub(crate) fn connect(self: &Arc<Self>) -> Client {
        Client::connect(self).expect("the node listens")
    }

    pub(crate) fn rpc_address(&self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), RPC_PORT)
    }

    pub(crate) fn resp_address(&self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), RESP_PORT)
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.host.name())
    }
}
