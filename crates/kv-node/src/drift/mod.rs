//! Configuration drift: the settings in which this node differs from others, and peer ports that
//! other machines cannot reach.
//!
//! ```text
//!   each node              ──► the other members of its shard ──┐
//!                                                               ├──► Drift ──► vitals, metrics
//!   the leader of a shard  ──► the nodes of shard 0           ──┘
//! ```
//!
//! `exchange` has the protocol. The [verdict](crate::verdict) decides which node is the odd one.

mod exchange;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{CallContext, CallError, Channel, Code, Service, Status};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_config::Config;
use kv_config::equal::{Scope, SharedSetting};
use kv_process::metrics::Text;
use kv_process::metrics::text::labels;
use kv_process::runtime::{at_once, spawn_for};
use kv_protocol::slots::FIRST_SHARD;
use prost::Message as _;
use raft_core::core::NodeId;

use crate::auth::users::Auth;
use crate::group::Group;
use crate::peers::connections::{Peers, peer};
use crate::peers::view::MemberView;
use crate::verdict::Drift;
use exchange::{COMPARE, Loopback, Questions, SERVICE, decode};

/// Pause between two comparisons.
const PERIOD: Duration = Duration::from_secs(5);

/// How long another node may take for a comparison.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the word of a member that it listens on loopback counts.
const LOOPBACK_TIME: Duration = Duration::from_secs(15);

/// The keys in which another node differs from this one.
type Keys = Vec<&'static str>;

/// What the comparisons have found. A node that does not answer keeps its last result.
#[derive(Clone, Default, PartialEq, Eq)]
struct Differences {
    /// Only the members that differ.
    members: BTreeMap<u64, Keys>,
    /// The keys in which all nodes of shard 0 differ.
    first_shard: Keys,
}

pub struct DriftCheck {
    config: Arc<Config>,
    /// The address on which the peer port listens.
    listener: SocketAddr,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    auth: Arc<Auth>,
    /// With the moment of their last change.
    differences: Spin<(Differences, Instant)>,
    /// The members that listen on loopback, also this one, and when they have last said so.
    loopbacks: Spin<BTreeMap<u64, (SocketAddr, Instant)>>,
}

impl DriftCheck {
    pub fn new(
        config: &Arc<Config>,
        listener: SocketAddr,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        auth: &Arc<Auth>,
    ) -> Arc<DriftCheck> {
        Arc::new(DriftCheck {
            config: Arc::clone(config),
            listener,
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            auth: Arc::clone(auth),
            differences: Spin::new((Differences::default(), time::now())),
            loopbacks: Spin::default(),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "compare-settings", |it| it.compare_settings());
    }

    pub(crate) fn drift(&self) -> Drift {
        let (differences, since) = self.differences.lock(|it| it.clone());
        let now = time::now();
        let owned = |keys: Keys| Vec::from_iter(keys.into_iter().map(str::to_owned));
        let loopbacks = self.loopbacks.lock(|all| all.clone()).into_iter();
        let loopbacks = loopbacks.filter(|(_, (_, said))| now < *said + LOOPBACK_TIME);
        Drift {
            members: differences.members.into_iter().map(|(id, keys)| (id, owned(keys))).collect(),
            first_shard: owned(differences.first_shard),
            unchanged_ms: now.saturating_duration_since(since).as_millis() as u64,
            loopbacks: loopbacks.map(|(id, (address, _))| (id, address)).collect(),
        }
    }

    pub(crate) fn write_metrics(&self, text: &mut Text<'_>) {
        let drift = self.drift();
        let name = "kv_config_differing_nodes";
        text.family(name, "Other members with another value for a key; shard 0 counts as one.", "gauge");
        for SharedSetting { key, .. } in self.own_settings() {
            let lists = drift.members.iter().map(|(_, keys)| keys).chain([&drift.first_shard]);
            let count = lists.filter(|keys| keys.iter().any(|it| it == key)).count();
            text.sample(name, &labels(&[("key", key)]), count);
        }
        text.gauge(
            "kv_config_loopback_members",
            "Members whose peer port is on loopback while they have peers on other machines.",
            drift.loopbacks.len(),
        );
    }

    fn own_settings(&self) -> Vec<SharedSetting> {
        self.config.settings.shared(&self.auth.conf_password(), self.auth.configured_secret())
    }

    /// Returns when the node stops.
    fn compare_settings(&self) {
        loop {
            self.group.stop.tick(PERIOD);
            if self.group.is_stopping() {
                return;
            }
            let (before, _) = self.differences.lock(|it| it.clone());
            let found = Differences {
                members: self.compare_with_members(&before.members),
                first_shard: self.compare_with_first_shard().unwrap_or_else(|| before.first_shard.clone()),
            };
            if found != before {
                tracing::info!(
                    target: "kvserver::drift",
                    members = ?found.members,
                    shard_0 = ?found.first_shard,
                    "the settings that differ from those of other nodes have changed"
                );
                let now = time::now();
                self.differences.lock(|it| *it = (found, now));
            }
        }
    }

    fn compare_with_members(&self, before: &BTreeMap<u64, Keys>) -> BTreeMap<u64, Keys> {
        let id = self.group.id().0;
        let others =
            self.members.all_members_now().into_iter().map(|member| member.id).filter(|it| *it != id);
        let channel = |other| Some((other, self.peers.transport().channel(NodeId(other))?.clone()));
        let channels: Vec<(u64, Channel)> = others.filter_map(channel).collect();
        let is_remote = |channel: &Channel| peer(channel).is_some_and(|address| !is_loopback(address));
        let is_hidden = is_loopback(self.listener) && channels.iter().any(|(_, channel)| is_remote(channel));
        let loopback = is_hidden.then(|| Loopback { node: id, address: self.listener.to_string() });
        loopback.iter().for_each(|own| self.note_loopback(own));
        let own = self.own_settings();
        let results = at_once(&channels, |(other, channel)| {
            let mut keys =
                self.ask(channel, &own, loopback.as_ref()).or_else(|| before.get(other).cloned())?;
            if self.group.config.is_witness || self.members.witnesses_now().iter().any(|it| it.id == *other) {
                // In a container, a data node derives it from its limit.
                keys.retain(|key| *key != "max_memory");
            }
            (!keys.is_empty()).then_some((*other, keys))
        });
        results.into_iter().flatten().collect()
    }

    /// `None` if no node of shard 0 answers.
    fn compare_with_first_shard(&self) -> Option<Keys> {
        let routes = self.group.store.routes().filter(|it| it.own.shard != FIRST_SHARD && self.group.leads());
        let Some(first) = routes.as_ref().and_then(|routes| routes.map.shards.get(&FIRST_SHARD)) else {
            return Some(Keys::new());
        };
        let mut own = self.own_settings();
        own.retain(|setting| setting.scope == Scope::Store);
        let results =
            at_once(&first.nodes, |address| self.ask(&self.peers.pooled_channel(address)?, &own, None));
        results.into_iter().flatten().reduce(|mut common, keys| {
            common.retain(|key| keys.contains(key));
            common
        })
    }

    /// `None` if the node does not answer.
    fn ask(&self, channel: &Channel, own: &[SharedSetting], loopback: Option<&Loopback>) -> Option<Keys> {
        match exchange::compare(channel, own, loopback, self.group.call_deadline(TIMEOUT)) {
            Ok(keys) => Some(keys),
            Err(error) => lacks_common_secret(channel, &error).then(|| vec!["cluster_secret"]),
        }
    }

    fn note_loopback(&self, Loopback { node, address }: &Loopback) {
        let members = self.members.all_members_now();
        let Ok(address) = address.parse() else { return };
        let now = time::now();
        self.loopbacks.lock(|all| {
            all.insert(*node, (address, now));
            all.retain(|id, _| members.iter().any(|member| member.id == *id));
        });
    }
}

/// Returns whether the configuration of the node at `channel` has the same password as this one.
///
/// # Errors
/// The node does not answer until `deadline`.
pub fn has_same_password(auth: &Auth, channel: &Channel, deadline: Instant) -> Result<bool, CallError> {
    let value = auth.conf_password().reveal().unwrap_or_default().to_owned();
    let own = SharedSetting { key: "password", scope: Scope::Store, value };
    Ok(exchange::compare(channel, &[own], None, deadline)?.is_empty())
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Whether the peer has refused a call, or the login before it, for lack of the cluster secret.
fn lacks_common_secret(channel: &Channel, error: &CallError) -> bool {
    error.status().map(Status::code).or_else(|| channel.refusal()) == Some(Code::Unauthenticated)
}

/// Serves `KvDrift` for a node.
pub struct DriftService(pub Arc<DriftCheck>);

impl Service for DriftService {
    fn name(&self) -> &str {
        SERVICE
    }

    fn call(&self, _: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        if method != COMPARE {
            return Err(Status::new(
                Code::UnknownMethod,
                format!("service {SERVICE} has no method {method}"),
            ));
        }
        let request: Questions = decode(payload)?;
        request.loopback.iter().for_each(|it| self.0.note_loopback(it));
        Ok(exchange::answer(&request, &self.0.own_settings())?.encode_to_vec().into())
    }
}
