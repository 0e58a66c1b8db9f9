//! `Requests`: the parts that take a request to a leader, and those that check its client.

use std::sync::Arc;

use kv_config::{NodeAddresses, NodeTls};
use kv_node::auth::certificates::Certificates;
use kv_node::auth::credentials::NodeCredentials;
use kv_node::auth::users::Auth;
use kv_node::error::NodeError;
use kv_node::forward::barrier::ReadBarrier;
use kv_node::forward::clients::Clients;
use kv_node::forward::dispatcher::Dispatcher;
use kv_node::forward::forwarder::{Forwarded, Forwarder};
use kv_node::forward::gatherer::Gatherer;
use kv_node::forward::in_flight::InFlight;
use kv_node::forward::leaders::LeaderCache;
use kv_node::forward::reads::FollowerReads;
use kv_node::forward::receipts::ReplyRecovery;
use kv_node::shards::Shards;
use kv_node::shards::clerks::ClerkRouter;

use super::base::Base;

pub(crate) struct Requests {
    pub(crate) clients: Arc<Clients>,
    pub(crate) leaders: Arc<LeaderCache>,
    pub(crate) in_flight: Arc<InFlight>,
    pub(crate) recovery: Arc<ReplyRecovery>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) reads: Arc<FollowerReads>,
    pub(crate) barrier: Arc<ReadBarrier>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) clerks: Arc<ClerkRouter>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) certificates: Arc<Certificates>,
}

impl Requests {
    pub(crate) fn new(
        base: &Base,
        tls: Option<NodeTls>,
        addresses: NodeAddresses,
        credentials: NodeCredentials,
    ) -> Result<Requests, NodeError> {
        let Base { config, metrics, roster, peers, group, members, .. } = base;
        let clients = Clients::new(group);
        let leaders = LeaderCache::new(peers, group);
        let in_flight = InFlight::new(peers, group, members, &leaders);
        let recovery = ReplyRecovery::new(peers, group, &leaders);
        let forwarder = Arc::new(Forwarder {
            roster: Arc::clone(roster),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            leaders: Arc::clone(&leaders),
            in_flight: Arc::clone(&in_flight),
            recovery: Arc::clone(&recovery),
            forwarded: Forwarded::new(metrics),
        });
        let reads = FollowerReads::new(config, group, &forwarder, metrics);
        let barrier = ReadBarrier::new(config, peers, group, members, &forwarder);
        let dispatcher = Dispatcher::new(config, peers, group, &clients, &leaders, &forwarder, &reads);
        let gatherer = Gatherer::new(group, &dispatcher);
        let shards = Shards::new(group, Arc::new(gatherer), config.settings.split_requests);
        let clerks = ClerkRouter::new(config, group, &shards, &forwarder, &dispatcher);
        let auth = Auth::new(config, addresses, credentials, peers, group, members, &dispatcher);
        let certificates = Certificates::new(tls, config, base.id.0)?;
        Ok(Requests {
            clients,
            leaders,
            in_flight,
            recovery,
            forwarder,
            reads,
            barrier,
            dispatcher,
            shards,
            clerks,
            auth,
            certificates,
        })
    }
}
