//! `Reports`: the parts that describe the node and its cluster to operators.

use std::sync::Arc;

use fiber_runtime::time;
use kv_admin::dashboard::Dashboard;
use kv_admin::dashboard::journal::Journal;
use kv_admin::dashboard::survey::Surveyor;
use kv_config::NodeAddresses;
use kv_node::drift::DriftCheck;
use kv_node::status::StatusReporter;

use super::base::Base;
use super::owners::Owners;
use super::requests::Requests;

pub(crate) struct Reports {
    pub(crate) journal: Arc<Journal>,
    pub(crate) drift: Arc<DriftCheck>,
    pub(crate) reporter: Arc<StatusReporter>,
    pub(crate) dashboard: Arc<Dashboard>,
}

impl Reports {
    pub(crate) fn new(
        base: &Base,
        requests: &Requests,
        owners: &Owners,
        addresses: NodeAddresses,
    ) -> Reports {
        let Base {
            config,
            metrics,
            clerk_metrics,
            check_result,
            roster,
            space,
            peers,
            group,
            members,
            detector,
            ..
        } = base;
        let Requests { auth, certificates, .. } = requests;
        let Owners { inquiries, .. } = owners;
        let journal = Journal::new(group);
        let drift = DriftCheck::new(config, addresses.rpc, peers, group, members, auth);
        let reporter = Arc::new(StatusReporter {
            config: Arc::clone(config),
            metrics: Arc::clone(metrics),
            check_result: Arc::clone(check_result),
            space: Arc::clone(space),
            roster: Arc::clone(roster),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            auth: Arc::clone(auth),
            certificates: Arc::clone(certificates),
            drift: Arc::clone(&drift),
            inquiries: Arc::clone(inquiries),
            started: time::now(),
            reported: Default::default(),
        });
        let surveyor = Surveyor::new(config, peers, group, members, inquiries, &journal, &reporter);
        let dashboard = Arc::new(Dashboard {
            config: Arc::clone(config),
            metrics: Arc::clone(metrics),
            clerk_metrics: Arc::clone(clerk_metrics),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            journal: Arc::clone(&journal),
            reporter: Arc::clone(&reporter),
            surveyor,
            other_shards: Default::default(),
        });
        Reports { journal, drift, reporter, dashboard }
    }
}
