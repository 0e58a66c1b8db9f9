//! `Owners`: the parts that know which shard owns a slot, and that move slots and read all shards.

use std::sync::Arc;

use kv_admin::auditor::Auditor;
use kv_admin::resharding::Resharder;
use kv_admin::sharing::Sharing;
use kv_archive::bucket::Bucket;
use kv_node::topology::backup::Dumper;
use kv_node::topology::corrections::Corrector;
use kv_node::topology::inquiries::Inquiries;
use kv_node::topology::replica_sets::Topology;

use super::base::Base;
use super::requests::Requests;

pub(crate) struct Owners {
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) inquiries: Arc<Inquiries>,
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) resharder: Arc<Resharder>,
    pub(crate) dumper: Arc<Dumper>,
}

impl Owners {
    pub(crate) fn new(base: &Base, requests: &Requests, archive: Option<Bucket>) -> Owners {
        let Base { config, cross_slot, check_result, peers, group, members, detector, .. } = base;
        let Requests { leaders, barrier, shards, auth, .. } = requests;
        let sharing = Sharing::new(archive);
        let topology = Arc::new(Topology {
            config: Arc::clone(config),
            cross_slot: Arc::clone(cross_slot),
            check_result: Arc::clone(check_result),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            leaders: Arc::clone(leaders),
            auth: Arc::clone(auth),
        });
        let corrector = Corrector::new(peers, group, shards);
        let inquiries = Inquiries::new(config, peers, group, members, &corrector);
        let auditor = Auditor::new(group, shards, &corrector, &inquiries);
        let resharder = Arc::new(Resharder {
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            leaders: Arc::clone(leaders),
            barrier: Arc::clone(barrier),
            auth: Arc::clone(auth),
            topology: Arc::clone(&topology),
            corrector: Arc::clone(&corrector),
            inquiries: Arc::clone(&inquiries),
            sharing: Arc::clone(&sharing),
        });
        let dumper = Dumper::new(peers, group, shards, barrier, &topology, &inquiries);
        Owners { sharing, topology, inquiries, auditor, resharder, dumper }
    }
}
