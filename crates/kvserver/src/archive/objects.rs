//! Reads single objects of an archive, and lists the end of a timeline.

use std::io;

use raft_core::core::Index;

use super::catalog::Stored;
use super::format::{Kind, Log, Name, Timeline, is_damage, read_base};
use crate::bucket::Bucket;

/// Reads and verifies a log object.
///
/// # Errors
/// See [`is_damage`].
pub(crate) fn read_log(bucket: &Bucket, name: &Name) -> io::Result<Log> {
    Log::read(name, bucket.get(&name.to_string())?)
}

/// Reads an object of any kind only to verify it.
///
/// # Errors
/// See [`is_damage`].
pub(crate) fn check(bucket: &Bucket, Stored { name, bytes }: &Stored) -> io::Result<()> {
    match name.kind {
        Kind::Base => read_base(name, *bytes, bucket.get(&name.to_string())?, |_| Ok(())).map(drop),
        Kind::Log { .. } => read_log(bucket, name).map(drop),
    }
}

/// Turns damage into `None`.
///
/// # Errors
/// The others.
pub(crate) fn if_whole<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_damage(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Lists at most `limit` objects of a shard: the log objects of `timeline` that begin after the
/// entry `after`, and then the objects of later timelines.
///
/// # Errors
/// The bucket fails.
pub(crate) fn list_from(
    bucket: &Bucket,
    timeline: Timeline,
    after: Index,
    limit: usize,
) -> io::Result<Vec<Stored>> {
    let prefix = Timeline::prefix(timeline.cluster, timeline.shard);
    let objects = bucket.list_after(&prefix, &timeline.before_log(after), limit)?;
    Ok(objects
        .iter()
        .filter_map(|it| Some(Stored { name: Name::parse(&it.name)?, bytes: it.bytes }))
        .collect())
}
