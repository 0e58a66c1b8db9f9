//! `Upkeep`: the parts that check and back up the data, and that change members and settings.

use std::sync::Arc;

use kv_admin::comparison::ConsistencyCheck;
use kv_admin::jobs::JobWatch;
use kv_admin::members::MemberChanges;
use kv_admin::settings::StoredSettings;
use kv_admin::space::SpaceWatch;
use kv_archive::bucket::Bucket;
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_listeners::resp::rdb_file::RdbFile;
use kv_node::storage::check::StorageCheck;

use super::base::Base;
use super::owners::Owners;
use super::reports::Reports;
use super::requests::Requests;
use crate::daemon::Options;
use crate::uploads::archiver::Archiver;
use crate::uploads::backups::Backups;

pub(crate) struct Upkeep {
    pub(crate) job_watch: Arc<JobWatch>,
    pub(crate) space_watch: Arc<SpaceWatch>,
    pub(crate) storage_check: Arc<StorageCheck>,
    pub(crate) backups: Option<Arc<Backups>>,
    pub(crate) archiver: Option<Arc<Archiver>>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) rdb_file: Option<Arc<RdbFile>>,
    pub(crate) consistency: Arc<ConsistencyCheck>,
    pub(crate) changes: Arc<MemberChanges>,
    pub(crate) stored_settings: Arc<StoredSettings>,
}

impl Upkeep {
    pub(crate) fn new(
        base: &Base,
        requests: &Requests,
        owners: &Owners,
        reports: &Reports,
        options: Options,
        (backups, archive): (Option<Bucket>, Option<Bucket>),
    ) -> Upkeep {
        let Base { config, check_result, roster, space, peers, group, members, .. } = base;
        let Requests { forwarder, barrier, shards, certificates, .. } = requests;
        let Owners { sharing, dumper, .. } = owners;
        let Reports { journal, reporter, .. } = reports;
        let job_watch = JobWatch::new(roster, group, certificates);
        let space_watch = SpaceWatch::new(config, space, group, members, journal);
        let storage_check = StorageCheck::new(config, space, group);
        let backups = backups.map(|bucket| Backups::new(config, group, dumper, journal, reporter, bucket));
        let archiver =
            archive.map(|bucket| Archiver::new(config, space, group, shards, reporter, sharing, bucket));
        let lifecycle = Arc::new(Lifecycle::new(options.is_redis_server, options.loads));
        let rdb_file = RdbFile::new(config, group, barrier, &lifecycle).filter(|_| !group.config.is_witness);
        let consistency = ConsistencyCheck::new(config, check_result, space, roster, peers, group, reporter);
        let changes = MemberChanges::new(config, peers, group, forwarder, sharing);
        let stored_settings =
            StoredSettings::new(config, group, shards, barrier, space, !lifecycle.is_redis_server);
        Upkeep {
            job_watch,
            space_watch,
            storage_check,
            backups,
            archiver,
            lifecycle,
            rdb_file,
            consistency,
            changes,
            stored_settings,
        }
    }
}
