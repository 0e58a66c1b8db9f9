//! `Cluster`: the machines of all shards, their links, and what an operator does to them.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::sim::network;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_client::{Clerk, ClerkConfig, Credentials};
use kv_config::Config;
use kv_protocol::command::Role;
use kv_protocol::wire::WITNESS;
use kv_protocol::wire::proto::{
    ChangeMemberRequest, KvShardsClient, MemberChange, MemberEntry, ShardsRequest,
};
use kvserver::daemon::Options;
use kvserver::daemon::sim::slot;
use serde_json::json;

use crate::archive::Archive;
use crate::draw::pick;
use crate::machine::{Machine, RESP_PORT, RPC_PORT};
use crate::pace::{self, Size};
use crate::simulate::{SETTLE_TIME, within};

/// Time for one call of the operator.
const CALL_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// With more than one, shard 0 begins with all slots: see [`Cluster::move_slot`].
    pub(crate) shards: usize,
    /// Of each shard.
    pub(crate) nodes: u64,
    /// Between two nodes, one way.
    pub(crate) latency: RangeInclusive<Duration>,
    /// Whether the configuration files have host names or IP addresses.
    pub(crate) uses_names: bool,
    /// Whether the nodes write an [`Archive`].
    pub(crate) archives: bool,
    pub(crate) size: Size,
    /// The node whose zone is preferred. With one, the nodes are in three zones.
    pub(crate) preferred: Option<u64>,
    /// The node of each shard that is a witness.
    pub(crate) witness: Option<u64>,
    /// Further lines of the configuration files, separated by blanks. A tab stands for a blank.
    pub(crate) settings: String,
}

impl Default for Layout {
    fn default() -> Layout {
        let latency = Duration::from_micros(200)..=Duration::from_millis(1);
        Layout {
            shards: 1,
            nodes: 3,
            latency,
            uses_names: false,
            archives: false,
            size: Size::default(),
            preferred: None,
            witness: None,
            settings: String::new(),
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) layout: Layout,
    archive: Option<Archive>,
    machines: Spin<Vec<Arc<Machine>>>,
    /// The [defects](crate::defects) that last, each with the address of its machine.
    pub(crate) defects: Spin<Vec<(std::net::IpAddr, Defect)>>,
    /// The longest round trip that a link has had so far.
    round_trip: Spin<Duration>,
}

/// Harms one direction of a link.
pub(crate) type Defect = Arc<dyn Fn() + Send + Sync>;

impl Cluster {
    /// Starts all nodes, joins the shards, and waits until all are healthy.
    pub(crate) fn start(layout: Layout) -> Cluster {
        let cluster = Cluster {
            archive: layout.archives.then(Archive::new),
            layout,
            machines: Spin::default(),
            defects: Spin::default(),
            round_trip: Spin::default(),
        };
        for shard in 0..cluster.layout.shards {
            for _ in 0..cluster.layout.nodes {
                cluster.new_machine(shard);
            }
        }
        cluster.machines().iter().for_each(|machine| cluster.boot(machine));
        cluster.await_health();
        for shard in 1..cluster.layout.shards {
            let addresses = cluster.peer_ports(shard);
            within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
            within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": addresses })));
        }
        cluster.await_moves();
        cluster
    }

    /// Starts the nodes of another cluster, and returns their [`Machine::shard`].
    pub(crate) fn start_empty(&self) -> usize {
        let shard = self.machines().iter().map(|machine| machine.shard + 1).max().unwrap_or(0);
        let machines: Vec<_> = (0..self.layout.nodes).map(|_| self.new_machine(shard)).collect();
        machines.iter().for_each(|machine| self.boot(machine));
        self.leader(shard);
        shard
    }

    /// Gives `default` a password, and makes the user `app`. New clients log in from now on.
    pub(crate) fn lock(&self) {
        let mut admin = self.leader(0).connect();
        for rules in ["app on >pw ~* &* +@all", "default >admin"] {
            assert_eq!(admin.call(&format!("ACL SETUSER {rules}")).text(), "OK");
        }
        for machine in self.machines() {
            let is_locked =
                || machine.is_witness() || machine.connect().call("PING").error_code() == Some("NOAUTH");
            within(SETTLE_TIME, || is_locked().then_some(()).ok_or(format!("{machine} needs no password")));
            machine.require_login();
        }
    }

    fn new_machine(&self, shard: usize) -> Arc<Machine> {
        let id = self.machines().iter().filter(|other| other.shard == shard).count();
        let machine = Arc::new(Machine::new(shard, id as u64));
        machine.set_witness(self.layout.witness == Some(machine.id));
        self.set_latency(&machine, &self.layout.latency);
        if self.machines().first().is_some_and(|first| first.needs_login()) {
            machine.require_login();
        }
        self.machines.lock(|machines| machines.push(Arc::clone(&machine)));
        machine
    }

    /// Starts the node of a stopped machine.
    pub(crate) fn boot(&self, machine: &Machine) {
        self.boot_with(machine, |_| ());
    }

    /// As [`Self::boot`], with a change of the configuration.
    pub(crate) fn boot_with(&self, machine: &Machine, change: impl FnOnce(&mut Config)) {
        let mut config = self.config(machine);
        change(&mut config);
        let mut options = Options::default();
        options.joins = machine.id >= self.layout.nodes;
        pace::begin(machine, self.layout.size);
        machine.start(config, options);
    }

    /// Makes a stopped machine the only member of its shard, and starts it.
    pub(crate) fn recover(&self, survivor: &Machine) -> Result<(), String> {
        survivor.recover(self.config(survivor))?;
        self.members(survivor.shard).iter().for_each(|member| member.set_member(false));
        survivor.set_member(true);
        self.boot(survivor);
        Ok(())
    }

    /// Starts the [copy](Machine::copy) of a single node, with its configuration.
    pub(crate) fn boot_copy(&self, copy: &Arc<Machine>) {
        pace::begin(copy, self.layout.size);
        copy.start(self.config_among(copy, std::slice::from_ref(copy)), Options::default());
    }

    fn config(&self, machine: &Machine) -> Config {
        self.config_among(machine, &self.machines())
    }

    fn config_among(&self, machine: &Machine, machines: &[Arc<Machine>]) -> Config {
        let mut text = format!("data=/simulated\ncluster=shard{}\n", machine.shard);
        text += "rpc_plaintext=anywhere\nprotected_mode=off\n";
        for peer in machines.iter().filter(|peer| peer.shard == machine.shard) {
            let Machine { id, .. } = **peer;
            let host = self.host_of(peer);
            writeln!(text, "node{id}ip={host}\nnode{id}port={RPC_PORT}\nnode{id}resp={RESP_PORT}").unwrap();
            if peer.is_witness() {
                writeln!(text, "node{id}witness=on").unwrap();
            }
            if self.layout.preferred.is_some() {
                writeln!(text, "node{id}zone=zone{}", id % 3).unwrap();
            }
        }
        if let Some(id) = self.layout.preferred {
            writeln!(text, "preferred_zone=zone{}", id % 3).unwrap();
        }
        if let Some(archive) = &self.archive {
            writeln!(text, "archive={}", archive.setting(machine).display()).unwrap();
        }
        text += &self.layout.settings.replace(' ', "\n").replace('\t', " ");
        let (config, _) = Config::parse("simulated.conf".as_ref(), &text, [], []).unwrap();
        config
    }

    /// How long anything may take without faults. A node may load its own snapshot and that of its
    /// leader, replay, and wait for the saving of a snapshot.
    pub(crate) fn settle_time(&self) -> Duration {
        SETTLE_TIME + self.layout.size.longest * 4
    }

    fn host_of(&self, machine: &Machine) -> String {
        if self.layout.uses_names { machine.to_string() } else { machine.host.ip().to_string() }
    }

    #[track_caller]
    pub(crate) fn archive(&self) -> &Archive {
        self.archive.as_ref().expect("the layout has an archive")
    }

    /// All machines, also stopped and removed ones.
    pub(crate) fn machines(&self) -> Vec<Arc<Machine>> {
        self.machines.lock(|machines| machines.clone())
    }

    pub(crate) fn members(&self, shard: usize) -> Vec<Arc<Machine>> {
        self.machines().into_iter().filter(|machine| machine.shard == shard && machine.is_member()).collect()
    }

    /// The members that serve clients.
    pub(crate) fn data_members(&self, shard: usize) -> Vec<Arc<Machine>> {
        self.members(shard).into_iter().filter(|machine| !machine.is_witness()).collect()
    }

    pub(crate) fn peer_ports(&self, shard: usize) -> Vec<std::net::SocketAddr> {
        self.members(shard).iter().map(|machine| machine.rpc_address()).collect()
    }

    /// The running node that leads in the highest term.
    pub(crate) fn current_leader(&self, shard: usize) -> Option<Arc<Machine>> {
        let states = self.members(shard).into_iter().filter_map(|machine| Some((machine.status()?, machine)));
        let leaders = states.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.term).map(|(_, machine)| machine)
    }

    /// Waits for such a node that is no witness.
    #[track_caller]
    pub(crate) fn leader(&self, shard: usize) -> Arc<Machine> {
        within(self.settle_time(), || {
            self.current_leader(shard)
                .filter(|it| !it.is_witness())
                .ok_or(format!("shard {shard} has no leader"))
        })
    }

    /// The other members that are no witnesses.
    #[track_caller]
    pub(crate) fn followers(&self, shard: usize) -> Vec<Arc<Machine>> {
        let leader = self.leader(shard);
        self.data_members(shard).into_iter().filter(|machine| machine.id != leader.id).collect()
    }

    /// Waits until all members are ready and vote.
    #[track_caller]
    pub(crate) fn await_health(&self) {
        let check = |machine: &Arc<Machine>| {
            machine.readiness()?;
            let note = machine.status().map(|status| status.note).unwrap_or_default();
            let has_only_source = note.starts_with("read-only: follows") && !note.contains(';');
            if note.is_empty() || has_only_source { Ok(()) } else { Err(format!("{machine}: {note}")) }
        };
        within(self.settle_time(), || self.machines().iter().filter(|it| it.is_member()).try_for_each(check));
    }

    /// Waits until all data members have applied what is committed now. A node that has just thawed
    /// is ready before it learns that it must load a snapshot.
    #[track_caller]
    pub(crate) fn await_catch_up(&self) {
        for shard in 0..self.layout.shards {
            let statuses = || self.data_members(shard).into_iter().filter_map(|machine| machine.status());
            let committed = statuses().map(|status| status.commit_index).max().unwrap_or(0);
            within(self.settle_time(), || {
                let late = statuses().find(|status| status.applied_index < committed);
                late.map_or(Ok(()), |status| Err(format!("node {} of shard {shard} is behind", status.id)))
            });
        }
    }

    /// Sets the latency between a machine and all others.
    pub(crate) fn set_latency(&self, machine: &Machine, latency: &RangeInclusive<Duration>) {
        self.links_of(machine, |from, to| network::set_link_latency(&from.host, &to.host, latency.clone()));
        self.note_round_trip(*latency.end() * 2);
    }

    /// The longest round trip that a node may have measured so far.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.lock(|longest| *longest)
    }

    pub(crate) fn note_round_trip(&self, round_trip: Duration) {
        self.round_trip.lock(|longest| *longest = round_trip.max(*longest));
    }

    /// Cuts a machine off from all other nodes. Clients still reach it.
    pub(crate) fn isolate(&self, machine: &Machine) {
        self.links_of(machine, |from, to| network::cut(&from.host, &to.host));
    }

    /// Resets all connections between a machine and the other nodes. Bytes in flight are lost.
    pub(crate) fn reset_connections(&self, machine: &Machine) {
        self.links_of(machine, |from, to| network::reset(&from.host, &to.host));
    }

    /// Heals all links of a machine, apart from the defects that they have from their other ends.
    pub(crate) fn reconnect(&self, machine: &Machine) {
        self.links_of(machine, |from, to| network::heal(&from.host, &to.host));
        let others = self.defects.lock(|defects| {
            defects.retain(|(address, _)| *address != machine.host.ip());
            defects.clone()
        });
        others.iter().for_each(|(_, harm)| harm());
    }

    /// Visits both directions of each link between a machine and the other nodes.
    pub(crate) fn links_of(&self, machine: &Machine, mut visit: impl FnMut(&Machine, &Machine)) {
        for other in self.machines().iter().filter(|other| other.host.ip() != machine.host.ip()) {
            visit(machine, other);
            visit(other, machine);
        }
    }

    pub(crate) fn clerk(&self, shard: usize) -> Clerk {
        Clerk::with_credentials(self.peer_ports(shard), ClerkConfig::default(), None, self.credentials())
            .unwrap()
    }

    /// The login of an administrator.
    fn credentials(&self) -> Credentials {
        let secret = self.layout.settings.split(' ').find_map(|it| it.strip_prefix("cluster_secret="));
        secret.map_or(Credentials::None, |secret| Credentials::Secret(secret.parse().unwrap()))
    }

    /// Starts a node on a new machine, and waits until it votes.
    pub(crate) fn add_member(&self, shard: usize) -> Arc<Machine> {
        let machine = self.start_newcomer(shard);
        self.change_member(MemberChange::Add, &machine);
        machine
    }

    /// As [`Self::add_member`], for a witness.
    pub(crate) fn add_witness(&self, shard: usize) -> Arc<Machine> {
        let machine = self.new_machine(shard);
        machine.set_witness(true);
        machine.set_member(false);
        self.boot(&machine);
        self.change_member(MemberChange::Add, &machine);
        machine
    }

    /// Restarts a member as a witness or as a data node, and waits until the leader records that.
    pub(crate) fn convert(&self, machine: &Machine, is_witness: bool) {
        machine.stop();
        machine.set_witness(is_witness);
        self.boot(machine);
        within(self.settle_time(), || {
            let members = self.clerk(machine.shard).members().map_err(|error| error.to_string())?;
            let is_recorded = members.iter().any(|it| it.id == machine.id && it.is_witness() == is_witness);
            is_recorded.then_some(()).ok_or(format!("{machine} has not changed its kind: {members:?}"))
        });
        self.await_health();
    }

    /// Starts a node on a new machine, which waits to be added.
    pub(crate) fn start_newcomer(&self, shard: usize) -> Arc<Machine> {
        let machine = self.new_machine(shard);
        machine.set_member(false);
        self.boot(&machine);
        machine
    }

    /// Changes a member, and waits until that is complete. A removed node keeps running.
    pub(crate) fn change_member(&self, change: MemberChange, machine: &Machine) {
        let host = self.host_of(machine);
        let member = MemberEntry {
            id: machine.id,
            rpc: format!("{host}:{RPC_PORT}"),
            resp: if machine.is_witness() { WITNESS.to_owned() } else { format!("{host}:{RESP_PORT}") },
            votes: true,
            ..MemberEntry::default()
        };
        // The change may cost the tolerance for the loss of a zone, or of a data node.
        let force = self.layout.preferred.is_some() || self.layout.witness.is_some();
        let request =
            ChangeMemberRequest { change: change.into(), member: Some(member), force, ..Default::default() };
        let votes = (change != MemberChange::Remove).then_some(change != MemberChange::Demote);
        let clerk = self.clerk(machine.shard);
        within(self.settle_time(), || {
            let result = clerk.change_member(&request);
            let members = clerk.members().map_err(|error| error.to_string())?;
            let found = members.iter().find(|it| it.id == machine.id).map(|it| it.votes);
            (found == votes).then_some(()).ok_or(format!("{change:?} of {machine}: {result:?}"))
        });
        machine.set_member(votes.is_some());
    }

    pub(crate) fn set_priority(&self, machine: &Machine, priority: i32) -> Result<(), String> {
        let member = Some(MemberEntry { id: machine.id, priority, ..MemberEntry::default() });
        let request =
            ChangeMemberRequest { change: MemberChange::Prioritize.into(), member, ..Default::default() };
        self.clerk(machine.shard).change_member(&request).map(drop).map_err(|error| error.to_string())
    }

    /// Asks for the slot of `key` to be moved, and does not wait for the move.
    pub(crate) fn move_slot(&self, key: &str, to: usize) -> Result<(), String> {
        self.change_shards(&json!({ "Move": [slot(key).to_string(), to] }))
    }

    /// Waits until no slot is left to move.
    #[track_caller]
    pub(crate) fn await_moves(&self) {
        let check = || {
            let report = self.list_shards(0)?;
            (report["is_settled"] == true).then_some(()).ok_or(format!("slots still move: {report}"))
        };
        if self.layout.shards > 1 {
            within(self.settle_time(), check);
        }
    }

    /// `kvctl shard list` at some member of `shard`.
    pub(crate) fn list_shards(&self, shard: usize) -> Result<serde_json::Value, String> {
        let response = self.shards_client(shard).list(&ShardsRequest::default(), time::now() + CALL_TIME);
        let json = response.map_err(|error| error.to_string())?.json;
        Ok(serde_json::from_slice(&json).unwrap())
    }

    pub(crate) fn change_shards(&self, change: &serde_json::Value) -> Result<(), String> {
        self.change_shards_at(0, change)
    }

    /// Sends a change of the shards to some member of `shard`.
    pub(crate) fn change_shards_at(&self, shard: usize, change: &serde_json::Value) -> Result<(), String> {
        let request = ShardsRequest { json: change.to_string().into(), dry_run: false };
        let response = self.shards_client(shard).change(&request, time::now() + CALL_TIME);
        response.map(drop).map_err(|error| format!("{change}: {error}"))
    }

    pub(crate) fn map_bytes(&self) -> usize {
        self.shards_client(0)
            .known_map(&ShardsRequest::default(), time::now() + CALL_TIME)
            .unwrap()
            .json
            .len()
    }

    fn shards_client(&self, shard: usize) -> KvShardsClient<Channel> {
        let channel = Channel::new(pick(&self.data_members(shard)).rpc_address(), ChannelConfig::lan());
        KvShardsClient::new(channel.with_login(self.credentials().into_login(None)))
    }
}
