//! Reads and removes the objects of an archive, and lists a part of a timeline.

use std::io::{self, Read as _};

use bytes::Bytes;
use kv_values::budget::Charge;
use raft_core::core::Index;

use crate::ahead::Ahead;
use crate::bucket::Bucket;
use crate::catalog::Stored;
use crate::format::{Kind, Link, Log, MAX_LOG_BYTES, Name, Timeline, is_damage, read_base};
use crate::pack::{self, Part};

/// A log object, or those of a pack.
#[derive(Default)]
pub(crate) struct Fetched {
    pub(crate) parts: Vec<Part>,
    /// It includes the room to decompress one of them.
    _charge: Option<Charge>,
}

impl Fetched {
    pub(crate) fn names(&self) -> impl Iterator<Item = Name> {
        self.parts.iter().map(|(name, _)| *name)
    }

    pub(crate) fn verified(self) -> io::Result<Fetched> {
        self.parts.iter().try_for_each(|(name, object)| Log::read(name, object).map(drop))?;
        Ok(self)
    }

    /// The link of an entry, if a whole object has it.
    pub(crate) fn link_at(&self, index: Index) -> Option<Link> {
        let (name, object) = self.parts.iter().find(|(name, _)| name.last >= index)?;
        Log::read(name, object).ok()?.link_at(index)
    }
}

/// Downloads a log object or a pack.
///
/// # Errors
/// See [`is_damage`].
pub(crate) fn fetch(bucket: &Bucket, Stored { name, bytes }: &Stored) -> io::Result<Fetched> {
    let mut object = Vec::with_capacity(MAX_LOG_BYTES.min(*bytes as usize));
    let charge = bucket.charge(object.capacity());
    bucket.get(&name.to_string())?.take(MAX_LOG_BYTES as u64 + 1).read_to_end(&mut object)?;
    let held_bytes = object.capacity();
    let object = Bytes::from(object);
    let parts = if matches!(name.kind, Kind::Pack { .. }) {
        pack::read(name, &object)?
    } else {
        vec![(*name, object)]
    };
    let plain_bytes = || parts.iter().filter_map(|(_, object)| Some(Log::peek(object)?.1)).max().unwrap_or(0);
    Ok(Fetched { _charge: charge.map(|charge| charge.of(held_bytes + plain_bytes())), parts })
}

/// If `fetched` is missing, returns the pack that has the entry after `after` by now.
///
/// # Errors
/// That of `fetched`, or that of the pack.
pub(crate) fn or_packed(
    bucket: &Bucket,
    timeline: Timeline,
    after: Index,
    fetched: io::Result<Fetched>,
) -> io::Result<Fetched> {
    if !fetched.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return fetched;
    }
    let has_it = |it: &&Stored| {
        it.name.timeline == timeline && matches!(it.name.kind, Kind::Pack { after: own, .. } if own <= after)
    };
    let listed = list_from(bucket, timeline, after, pack::MAX_OBJECTS + 1)?;
    listed.iter().find(has_it).map_or(fetched, |pack| fetch(bucket, pack))
}

/// Reads and verifies a log object, or the last one of a pack.
///
/// # Errors
/// See [`is_damage`].
pub fn read_log(bucket: &Bucket, name: &Name) -> io::Result<Log> {
    let fetched = fetch(bucket, &Stored { name: *name, bytes: 0 })?;
    let (name, object) = fetched.parts.last().expect("no pack is empty");
    Log::read(name, object)
}

/// Lists the objects that a span stands for, a page at a time. Any other object stands for itself.
pub(crate) fn members(bucket: &Bucket, object: Stored) -> impl Iterator<Item = io::Result<Stored>> {
    let span = object.name;
    let mut after = span.is_span().then(|| span.timeline.before_log(span.after()));
    let pages = std::iter::from_fn(move || {
        let start = after.take()?;
        let page = match bucket.list_after(&(span.timeline.folder() + "log/"), &start, bucket.page_objects) {
            Ok(page) => page,
            Err(error) => return Some(vec![Err(error.into())]),
        };
        let end = span.timeline.before_log(span.last);
        after = page.get(bucket.page_objects - 1).map(|it| it.name.clone()).filter(|last| *last < end);
        Some(page.iter().filter_map(Stored::of).filter(|it| it.name.overlaps(span)).map(Ok).collect())
    });
    (!span.is_span()).then_some(Ok(object)).into_iter().chain(pages.flatten())
}

/// Removes objects, several at a time.
///
/// # Errors
/// The bucket fails.
pub(crate) fn remove_all(
    bucket: &Bucket,
    objects: impl Iterator<Item = io::Result<Stored>>,
) -> io::Result<()> {
    // A removal holds none of the bytes.
    let objects = objects.map(|object| Ok(Stored { bytes: 0, ..object? }));
    Ahead::new(bucket, objects, |bucket, it| Ok(bucket.delete(&it.name.to_string())?))
        .try_for_each(|it| it?.1)
}

/// Reads an object of any kind only to verify it.
///
/// # Errors
/// See [`is_damage`].
pub fn check(bucket: &Bucket, object: &Stored) -> io::Result<()> {
    check_with(bucket, object, &mut |_, _| {})
}

/// As [`check`], and shows each log object in it to `visit`.
pub(crate) fn check_with(
    bucket: &Bucket,
    object @ Stored { name, bytes }: &Stored,
    visit: &mut dyn FnMut(&Name, &Log),
) -> io::Result<()> {
    let fetched = match name.kind {
        Kind::Base => return read_base(name, *bytes, bucket.get(&name.to_string())?, |_| Ok(())).map(drop),
        // A former writer may have packed it since it was listed.
        Kind::Log { after, .. } if !name.is_marker() => {
            or_packed(bucket, name.timeline, after, fetch(bucket, object))?
        }
        _ => fetch(bucket, object)?,
    };
    fetched.parts.iter().try_for_each(|(name, object)| Log::read(name, object).map(|log| visit(name, &log)))
}

pub(crate) fn missing(timeline: Timeline, index: Index) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no object in {} has entry {index}", timeline.folder()))
}

/// Turns damage into `None`.
///
/// # Errors
/// The others.
pub fn if_whole<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_damage(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Lists at most `limit` objects of a shard: the log objects of `timeline` that begin after the
/// entry `after`, its packs that end after it, and then the objects of later timelines.
///
/// # Errors
/// The bucket fails.
pub fn list_from(bucket: &Bucket, timeline: Timeline, after: Index, limit: usize) -> io::Result<Vec<Stored>> {
    let prefix = Timeline::prefix(timeline.cluster, timeline.shard);
    let objects = bucket.list_after(&prefix, &timeline.before_log(after), limit)?;
    Ok(objects.iter().filter_map(Stored::of).collect())
}
