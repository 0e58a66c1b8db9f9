//! `Sharing`: whether two nodes have the same archive. Equal settings do not show that, because a
//! directory may be on a disk of each node. So one node looks for an object that the other has
//! just seen written.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{Channel, ChannelState};
use fiber_runtime::sync::Spin;
use fiber_runtime::{offload, time};
use kv_archive::bucket::Bucket;
use kv_archive::calls::{FIND, call};
use kv_archive::format::{Name, Timeline};
use kv_archive::idle::MARKER_PERIOD_MS;
use kv_archive::objects::{check, if_whole, list_from};
use kv_protocol::slots::ShardId;

/// How long an object counts as evidence that the archive works.
const SAMPLE_TIME: Duration = Duration::from_millis(MARKER_PERIOD_MS + 10_000);

/// The number of names that are listed to find an object or its successor.
const LISTED: usize = 64;

/// Time for a channel to end its backoff, and to connect.
const CONNECT_TIME: Duration = Duration::from_millis(500);

const ADVICE: &str = "All nodes need the same `archive`, and access to it";

pub struct Sharing {
    bucket: Option<Bucket>,
    /// The newest log object of this shard, and when this node has learned of it.
    sample: Spin<Option<(Name, Instant)>>,
}

impl Sharing {
    pub fn new(bucket: Option<Bucket>) -> Arc<Sharing> {
        Arc::new(Sharing { bucket, sample: Spin::default() })
    }

    /// Records the newest log object that this node knows of.
    pub fn note(&self, name: Name) {
        let now = time::now();
        self.sample.lock(|sample| *sample = sample.filter(|(own, _)| *own == name).or(Some((name, now))));
    }

    /// An object that a member has just written.
    pub fn sample(&self) -> Option<Name> {
        let sample = self.sample.lock(|sample| *sample);
        sample.filter(|(_, at)| time::now() < *at + SAMPLE_TIME).map(|(name, _)| name)
    }

    /// Checks that this node has an archive, and can read `sample` or an object after it there.
    ///
    /// # Errors
    /// What is wrong, as a clause about "it".
    pub fn find(&self, sample: Option<Name>) -> Result<(), String> {
        let bucket = self.bucket.as_ref().ok_or("it has no `archive` setting")?;
        let Some(sample) = sample else { return Ok(()) };
        let is_recent = |name: Name| {
            name.timeline == sample.timeline && (name.last, name.time_ms) >= (sample.last, sample.time_ms)
        };
        let found = offload(|| {
            let objects = list_from(bucket, sample.timeline, sample.after(), LISTED)?;
            let recent = objects.iter().filter(|it| is_recent(it.name)).min_by_key(|it| it.bytes);
            // An object that is replaced or damaged has been shared, too.
            recent.map(|object| if_whole(check(bucket, object))).transpose()
        });
        match found {
            Ok(Some(_)) => Ok(()),
            Ok(None) => {
                Err(format!("it does not find in {} what the others have archived", bucket.location()))
            }
            Err(error) => Err(format!("it cannot read the archive: {error}")),
        }
    }

    /// Checks that the archive of this node has objects of another shard.
    ///
    /// # Errors
    /// What is wrong.
    pub fn find_shard(&self, cluster: u64, shard: ShardId) -> Result<(), String> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let objects = offload(|| bucket.list_after(&Timeline::prefix(cluster, shard), "", 1));
        if objects.map_err(|error| error.to_string())?.is_empty() {
            return Err(format!("{} has no object of shard {shard}. {ADVICE}", bucket.location()));
        }
        Ok(())
    }

    /// Checks a node that is to join the store. While the archive fails for all, that node only
    /// needs the setting.
    ///
    /// # Errors
    /// The refusal.
    pub(crate) fn admit(&self, channel: &Channel, address: &str, deadline: Instant) -> Result<(), String> {
        if self.bucket.is_none() {
            return Ok(());
        }
        // In its backoff, a channel fails calls with an error from before the node has started.
        channel.connect();
        channel.wait_state(ChannelState::Healthy, deadline.min(time::now() + CONNECT_TIME));
        let sample = self.sample().map(|name| name.to_string());
        let problem = match call::<Option<String>>(channel, FIND, &sample, deadline) {
            Ok(problem) => problem,
            Err(error) => Some(format!("it does not say whether it can read the archive: {error}")),
        };
        problem
            .map_or(Ok(()), |problem| Err(format!("the node at {address} cannot join: {problem}. {ADVICE}")))
    }
}
