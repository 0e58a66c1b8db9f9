//! `Services`: the parts that the listeners and the peer port call.

use std::sync::Arc;

use kv_listeners::api::NodeApi;
use kv_node::changes::{ChangeFeed, ChangeSource};
use kv_protocol::wire::ticks::TickClock;

use super::base::Base;
use super::owners::Owners;
use super::reports::Reports;
use super::requests::Requests;
use super::upkeep::Upkeep;
use crate::daemon::api::Api;
use crate::daemon::host::NodeHost;
use crate::service::KvService;
use crate::service::peers::PeerService;
use crate::service::shards::ShardsService;

pub(crate) struct Services {
    pub(crate) change_source: ChangeSource,
    pub(crate) feed: Arc<ChangeFeed>,
    #[cfg(feature = "sim")]
    pub(crate) calls: Api,
    pub(crate) service: KvService,
    pub(crate) shards_service: ShardsService,
    pub(crate) peer_service: PeerService,
    pub(crate) host: NodeHost,
    pub(crate) api: Arc<NodeApi>,
}

impl Services {
    pub(crate) fn new(
        base: &Base,
        requests: &Requests,
        owners: &Owners,
        reports: &Reports,
        upkeep: &Upkeep,
    ) -> Services {
        let Base {
            config,
            metrics,
            clerk_metrics,
            cross_slot,
            roster,
            space,
            peers,
            group,
            members,
            detector,
            ..
        } = base;
        let Requests {
            clients,
            leaders,
            recovery,
            forwarder,
            reads,
            barrier,
            dispatcher,
            shards,
            clerks,
            auth,
            ..
        } = requests;
        let Owners { topology, inquiries, resharder, dumper, .. } = owners;
        let Reports { journal, reporter, dashboard, .. } = reports;
        let Upkeep { space_watch, lifecycle, changes, stored_settings, .. } = upkeep;
        let change_source = ChangeSource::new(group, barrier, config.settings.max_frame_bytes);
        let retention = config.settings.changes_retention;
        let feed = Arc::new(ChangeFeed::new(&change_source, peers, shards, topology, retention));
        let calls = Api {
            config: Arc::clone(config),
            cross_slot: Arc::clone(cross_slot),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            clients: Arc::clone(clients),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            forwarder: Arc::clone(forwarder),
            reads: Arc::clone(reads),
            barrier: Arc::clone(barrier),
            dispatcher: Arc::clone(dispatcher),
            auth: Arc::clone(auth),
            topology: Arc::clone(topology),
            resharder: Arc::clone(resharder),
            reporter: Arc::clone(reporter),
            dashboard: Arc::clone(dashboard),
            changes: Arc::clone(changes),
            feed: Arc::clone(&feed),
            stored_settings: Arc::clone(stored_settings),
            lifecycle: Arc::clone(lifecycle),
        };
        let service = KvService {
            config: Arc::clone(config),
            clerk_metrics: Arc::clone(clerk_metrics),
            cross_slot: Arc::clone(cross_slot),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            leaders: Arc::clone(leaders),
            forwarder: Arc::clone(forwarder),
            barrier: Arc::clone(barrier),
            dispatcher: Arc::clone(dispatcher),
            clerks: Arc::clone(clerks),
            auth: Arc::clone(auth),
            dumper: Arc::clone(dumper),
            journal: Arc::clone(journal),
            reporter: Arc::clone(reporter),
            changes: Arc::clone(changes),
            lifecycle: Arc::clone(lifecycle),
            tick_clock: Arc::new(TickClock::start()),
        };
        let shards_service = ShardsService {
            config: Arc::clone(config),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            recovery: Arc::clone(recovery),
            clerks: Arc::clone(clerks),
            topology: Arc::clone(topology),
            inquiries: Arc::clone(inquiries),
            resharder: Arc::clone(resharder),
        };
        let peer_service = PeerService::new(roster, group, members, peers.releases());
        let host = NodeHost {
            config: Arc::clone(config),
            metrics: Arc::clone(metrics),
            space: Arc::clone(space),
            roster: Arc::clone(roster),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            space_watch: Arc::clone(space_watch),
        };
        let api = NodeApi::new(Box::new(calls.clone()), Box::new(calls.clone()));
        Services {
            change_source,
            feed,
            #[cfg(feature = "sim")]
            calls,
            service,
            shards_service,
            peer_service,
            host,
            api,
        }
    }
}
