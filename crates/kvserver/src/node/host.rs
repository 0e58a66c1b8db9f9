//! What the member code needs from a real node: the replica of the store, and the way to its peers.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::time;
use kv_protocol::wire::proto::{EndTermRequest, KvPeerClient, ReplaceRequest};
use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, Term};
use raft_core::replica::{Origin, Prepared, RaftService, Replica, ReplicaError, Transport};
use xxhash_rust::xxh3::xxh3_64;

use super::disk::NodeDisk;
use super::names::target_at;
use super::peers::START_METADATA;
use super::process::{NodeError, Options};
use super::startup::replica_config;
use super::{Node, directory, space};
use crate::config::{Config, LeaseUse};
use crate::members::{Conf, Host, Question, Reply, Roster, Start, StartError, Zone};

/// A node as the [`Host`] of its agent.
pub(super) struct NodeHost {
    pub(super) node: Arc<Node>,
}

impl Host for NodeHost {
    type Machine = KvMachine;
    type Disk = NodeDisk;

    fn roster(&self) -> &Roster<KvMachine> {
        &self.node.roster
    }

    fn disk(&self) -> Arc<NodeDisk> {
        Arc::new(NodeDisk::new(
            self.node.config.settings.sync,
            Arc::clone(&self.node.space),
            &self.node.metrics,
        ))
    }

    fn prepare(&self, origin: Origin) -> Result<Prepared<KvMachine, NodeDisk>, ReplicaError> {
        let (Node { id, config, .. }, store) = (&*self.node, &self.node.group.store);
        let path = directory::path(&config.settings.data, *id);
        tracing::info!(%id, data = %path.display(), "recovering");
        let begin = time::now();
        let replica = replica_config(&config.settings, *id, config, path);
        let prepared = Replica::prepare(origin, replica, KvMachine::behind(store.clone()), self.disk())?;
        let (summary, took) = (store.summary(), time::now().saturating_duration_since(begin));
        tracing::info!(
            applied_index = summary.applied_index,
            keys = summary.keys,
            took_ms = took.as_millis() as u64,
            "recovered"
        );
        let prepared = match config.settings.read_mode {
            LeaseUse::Never => prepared,
            LeaseUse::OnRequest | LeaseUse::Always => prepared.with_lease(),
        };
        Ok(match self.node.traces() {
            None => prepared,
            Some(traces) => prepared.with_spans(traces.sink()),
        })
    }

    fn start(
        &self,
        prepared: Prepared<KvMachine, NodeDisk>,
        start: Start,
    ) -> Result<Replica<KvMachine>, ReplicaError> {
        let (node, settings) = (&self.node, &self.node.config.settings);
        self.node.transport.add_metadata(START_METADATA, start.encode());
        let replica = prepared.start(Arc::clone(&self.node.transport) as Arc<dyn Transport>)?;
        let group = Arc::downgrade(&node.group);
        replica.set_read_stamp(move || group.upgrade().map_or(0, |group| group.stamp()));
        let roster = Arc::clone(&node.roster);
        let service = RaftService::new(replica.clone(), xxh3_64(settings.cluster.as_bytes()))
            .with_filter(move |incarnation, message| roster.admits(incarnation, message));
        assert!(node.raft.set(service).is_ok(), "a node has one replica");
        assert!(node.group.replica.set(replica.clone()).is_ok(), "a node recovers once");
        space::watch(node, &replica, &settings.data);
        Ok(replica)
    }

    fn ask(&self, id: NodeId, place: &str, question: &Question, deadline: Instant) -> Result<Reply, String> {
        self.node.ask_peer(id, place, question, deadline)
    }

    fn reach(&self, id: NodeId, place: &str) {
        if let Some(target) = target_at(place) {
            // A further place stays when the node is not in the list, or the list is an old one.
            self.node.transport.set_target(id, target.clone());
            self.node.transport.set_further_places(id, Some(target));
        }
    }

    fn end_term(&self, id: NodeId, term: Term, deadline: Instant) {
        if let Some(channel) = self.node.transport.channel(id) {
            // It only saves time.
            let _ = KvPeerClient::new(channel.clone())
                .end_term(&EndTermRequest { from: self.node.id.0, term }, deadline);
        }
    }

    fn ask_to_replace(&self, leader: NodeId, deadline: Instant) {
        if let (Some(channel), Some(replica)) =
            (self.node.transport.channel(leader), self.node.group.replica.get())
        {
            let (id, application) = (self.node.id.0, self.node.group.config.application.into());
            let request = ReplaceRequest { id, incarnation: replica.incarnation(), application };
            // The next round asks again.
            let _ = KvPeerClient::new(channel.clone()).replace(&request, deadline);
        }
    }

    fn numbered(&self) {
        if let Some(replica) = self.node.group.replica.get() {
            let mut identity = replica.identity().clone();
            identity.members.set_cluster(replica.cluster());
            self.node.transport.identify(&identity, replica.incarnation());
        }
    }
}

/// What the conf file and the command line say about the place of node `id`.
pub(super) fn conf(config: &Config, id: NodeId, options: Options) -> Conf {
    let members = config.nodes.keys().filter_map(|id| config.member(*id));
    let later = config.settings.later();
    let zone = later.zones.get(&id.0).cloned();
    Conf {
        id,
        name: config.settings.cluster.clone(),
        nodes: members
            .map(|member| (NodeId(member.id), vec![member.rpc, member.resp, member.http]))
            .collect(),
        application: options.application(),
        zone: Zone {
            is_preferred: zone.is_some() && zone == later.preferred_zone,
            name: zone.unwrap_or_default(),
        },
        joins: options.joins,
        is_forced: options.votes_without_data,
        occasion: options.occasion,
    }
}

impl Node {
    /// The error with which this node ends.
    pub(super) fn failure(&self, error: StartError) -> NodeError {
        let path = directory::path(&self.config.settings.data, self.id);
        match error {
            StartError::Replica(source) => NodeError::Recover { id: self.id.0, path, source },
            StartError::Files(source) => NodeError::Data { path, source },
            StartError::Refused(reason) => {
                NodeError::System { action: "take part in the cluster", source: io::Error::other(reason) }
            }
        }
    }
}
