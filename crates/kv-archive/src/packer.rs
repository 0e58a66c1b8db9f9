//! `Packer`: replaces the small log objects of a timeline by [packs](crate::pack), oldest first.
//!
//! One step writes a pack. The next one finds it in the listing, reads it back, and removes the
//! objects that it has. So any writer completes the work of one that has crashed, and two at once
//! only write packs that overlap.

use std::collections::BTreeSet;
use std::io;

use crate::ahead::Ahead;
use crate::bucket::Bucket;
use crate::catalog::Stored;
use crate::format::{Kind, Name, Timeline};
use crate::objects::{Fetched, fetch, if_whole, remove_all};
use crate::pack::{self, MAX_OBJECTS, follows};

/// Younger objects stay as they are, because other nodes look for them.
const MIN_AGE_MS: u64 = 600_000;

/// A pack that could still grow is written when its first object is so old.
const MAX_AGE_MS: u64 = 3_600_000;

/// Fewer objects are not worth a pack.
const MIN_OBJECTS: usize = 4;

/// The objects of a pack have no more bytes.
pub const MAX_BYTES: usize = 8_000_000;

/// The most objects that a step lists. They include the packs of the first half.
const LISTED: usize = 2000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Packer {
    /// The objects up to this one are done.
    done: Option<Name>,
}

impl Packer {
    /// Writes at most one pack of `most_bytes` in the timeline that ends with `end`. Returns
    /// whether more work is waiting. Blocks the thread.
    ///
    /// # Errors
    /// The bucket fails.
    pub fn step(&mut self, bucket: &Bucket, end: Name, most_bytes: usize) -> io::Result<bool> {
        self.done = self.done.filter(|done| done.timeline == end.timeline);
        let mut listed = self.list(bucket, end.timeline)?;
        let has_more = listed.len() == LISTED;
        remove_packed(bucket, &mut listed)?;
        let age_ms = |it: &Stored| it.name.time_ms.abs_diff(end.time_ms);
        let is_old = |it: &Stored| age_ms(it) >= MIN_AGE_MS && it.name.last < end.last;
        let old = listed.iter().take_while(|it| is_old(it)).count();
        let starts = if has_more { listed.len().saturating_sub(LISTED / 2) } else { listed.len() };
        for start in 0..starts.min(old) {
            if let Some(before) = self.done {
                let rest = &listed[start..old];
                let count = run_length(before, rest, most_bytes);
                if count == rest.len() && age_ms(&rest[0]) < MAX_AGE_MS {
                    return Ok(false);
                }
                if count >= MIN_OBJECTS && write(bucket, before, &rest[..count])? {
                    return Ok(true);
                }
            }
            self.done = Some(listed[start].name);
        }
        Ok(has_more && old >= starts)
    }

    fn list(&self, bucket: &Bucket, timeline: Timeline) -> io::Result<Vec<Stored>> {
        let after = self.done.map(|name| name.to_string()).unwrap_or_default();
        Ok(bucket
            .list_after(&(timeline.folder() + "log/"), &after, LISTED)?
            .iter()
            .filter_map(Stored::of)
            .collect())
    }
}

/// How many of the first `objects` one pack can have. It does not begin with a marker.
fn run_length(mut before: Name, objects: &[Stored], most_bytes: usize) -> usize {
    let mut bytes = 0;
    for (count, object) in objects.iter().enumerate() {
        bytes += object.bytes;
        let is_part = matches!(object.name.kind, Kind::Log { .. }) && (count > 0 || !object.name.is_marker());
        if !is_part || !follows(before, object.name) || count == MAX_OBJECTS || bytes > most_bytes as u64 {
            return count;
        }
        before = object.name;
    }
    objects.len()
}

/// Packs the objects before the first damaged one. Returns false if they are too few.
fn write(bucket: &Bucket, before: Name, objects: &[Stored]) -> io::Result<bool> {
    let count = objects.len();
    assert!((MIN_OBJECTS..=MAX_OBJECTS).contains(&count), "a pack of {count} objects after {before}");
    let _charge = bucket.charge(objects.iter().map(|it| it.bytes as usize).sum());
    let mut all = Vec::new();
    for item in Ahead::new(bucket, objects.iter().copied().map(Ok), fetch) {
        let Some(fetched) = if_whole(item?.1.and_then(Fetched::verified))? else { break };
        all.extend(fetched.parts);
    }
    // A marker at the end would sort after its pack.
    all.truncate(all.iter().rposition(|(name, _)| !name.is_marker()).map_or(0, |last| last + 1));
    if all.len() < MIN_OBJECTS {
        return Ok(false);
    }
    let mut upload = bucket.upload(&pack::name_of(before, all.iter().map(|(name, _)| *name)).to_string())?;
    pack::write(&mut upload, all.iter())?;
    upload.finish()?;
    Ok(true)
}

/// Removes the objects that a whole pack has, from the bucket and from `listed`.
fn remove_packed(bucket: &Bucket, listed: &mut Vec<Stored>) -> io::Result<()> {
    let (packs, singles): (Vec<Stored>, Vec<Stored>) =
        listed.iter().partition(|it| matches!(it.name.kind, Kind::Pack { .. }));
    for pack in packs {
        let inside = || singles.iter().filter(|it| it.name.overlaps(pack.name));
        if inside().next().is_none() {
            continue;
        }
        let Some(fetched) = if_whole(fetch(bucket, &pack))? else {
            let reach =
                |last, it: &Stored| if it.name.after() <= last { it.name.last.max(last) } else { last };
            if inside().fold(pack.name.after(), reach) >= pack.name.last {
                bucket.delete(&pack.name.to_string())?;
                return Err(io::Error::other(format!("the new pack {} cannot be read back", pack.name)));
            }
            continue;
        };
        let names = BTreeSet::from_iter(fetched.names());
        remove_all(bucket, inside().filter(|it| names.contains(&it.name)).copied().map(Ok))?;
        listed.retain(|it| !names.contains(&it.name));
    }
    Ok(())
}
