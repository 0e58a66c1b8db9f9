//! Uploads log objects, and decides whether they continue a timeline. All of it blocks the thread.

use std::{fmt, io};

use fiber_runtime::time;
use raft_core::core::{Entry, Index};

use super::{Archiver, CANNOT_CONTINUE, Progress, YIELD_TIMEOUT};
use crate::archive::format::{Kind, Link, Log, LogBuilder, Name, Timeline};

/// Where a timeline ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    /// Its newest log object.
    pub(super) name: Name,
    /// Of the last entry of that object.
    link: Link,
    /// Whether this node has uploaded it, so that the timeline is known to be its history.
    pub(super) is_own: bool,
}

impl Position {
    pub(super) fn parse(text: &str) -> Option<Position> {
        let [name, term, checksum] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        let link = Link { term: term.parse().ok()?, checksum: checksum.parse().ok()? };
        Some(Position { name: Name::parse(name)?, link, is_own: false })
    }

    pub(super) fn is_at(&self, home: Timeline) -> bool {
        is_at(&self.name, home)
    }

    /// A later position has a higher one.
    pub(super) fn order(&self) -> (u64, Index, u64) {
        order(&self.name)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.link.term, self.link.checksum)
    }
}

impl Archiver {
    /// Finds the end of the newest timeline in the bucket. It is needed only if no member knows it.
    pub(super) fn find_position(&self, home: Timeline) -> io::Result<Option<Position>> {
        let objects = self.bucket.list(&Timeline::prefix(home.cluster, home.shard))?;
        let names = objects.iter().filter_map(|object| Name::parse(&object.name));
        let newest = names.filter(|name| name.kind != Kind::Base && is_at(name, home)).max_by_key(order);
        let Some(name) = newest else { return Ok(None) };
        let link = match Log::read(&name, self.bucket.get(&name.to_string())?) {
            Ok(log) => log.link_at(name.last).expect("a log object has the entries of its name"),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(%error, "the newest object of the archive cannot be continued");
                // No entry has this link.
                Link::default()
            }
            Err(error) => return Err(error),
        };
        Ok(Some(Position { name, link, is_own: false }))
    }

    /// Uploads the applied entries, which include all writes acknowledged before `until_ms`. That
    /// is 0 if no leader has confirmed it.
    pub(super) fn upload_log(&self, progress: &mut Progress, until_ms: u64) -> io::Result<()> {
        let replica = self.group.replica();
        let target = replica.applied_index();
        let (timeline, mut builder, entries) = match self.continuation(progress.position)? {
            Some(continuation) => continuation,
            None if until_ms == 0 => return Ok(()),
            None => {
                self.yield_to_others(progress)?;
                self.new_timeline(progress, until_ms)
            }
        };
        let mut entries = entries.into_iter();
        // Compressing all of a heavy load would take too much CPU time from the clients.
        let mut compresses = true;
        loop {
            entries.by_ref().any(|entry| {
                builder.push(&entry);
                builder.is_full()
            });
            let is_last = builder.last() >= target && entries.len() == 0;
            if !is_last && !builder.is_full() {
                let next = replica.applied_after(builder.last()).map_err(io::Error::other)?;
                entries = next.ok_or_else(|| io::Error::other("it has fallen behind the log"))?.into_iter();
                continue;
            }
            // These entries may have made the node a member of another cluster or shard.
            if self.home() != progress.home {
                return Ok(());
            }
            let time_ms = builder.time_ms().max(if is_last { until_ms } else { 0 });
            if time_ms > 0 || !is_last {
                self.put(progress, timeline, &builder, time_ms, compresses)?;
            }
            if is_last || self.group.is_stopping() {
                return Ok(());
            }
            compresses = false;
            builder.begin_next();
        }
    }

    /// Returns the timeline of `position`, an empty object after it, and some of its next entries.
    /// `None` if the log of this node does not have the entry at that position.
    fn continuation(
        &self,
        position: Option<Position>,
    ) -> io::Result<Option<(Timeline, LogBuilder, Vec<Entry>)>> {
        let Some(Position { name, link, is_own }) = position else { return Ok(None) };
        let replica = self.group.replica();
        let read = |after| replica.applied_after(after).map_err(io::Error::other);
        let snapshot = replica.newest_snapshot();
        let entries = if is_own {
            read(name.last)?
        } else if let Some(mut entries) = read(name.last.saturating_sub(1))? {
            let is_same = entries.first().is_some_and(|own| Link::of(own).matches(link));
            is_same.then(|| entries.split_off(1))
        } else {
            (snapshot.index == name.last && Link::of_snapshot(snapshot).matches(link)).then(Vec::new)
        };
        Ok(entries.map(|entries| (name.timeline, LogBuilder::new(name.last, link), entries)))
    }

    /// Fails while another member may still continue the archive without a gap.
    fn yield_to_others(&self, progress: &mut Progress) -> io::Result<()> {
        if progress.position.is_none() || !progress.others_may_continue {
            return Ok(());
        }
        // No member can continue during an outage, so the wait begins again after a failed write.
        let until = progress.yields_until.take().unwrap_or_else(|| time::now() + YIELD_TIMEOUT);
        let probe = Timeline::prefix(progress.home().cluster, progress.home().shard) + "probe";
        self.bucket.put(&probe, b"")?;
        if let Err(error) = self.bucket.delete(&probe) {
            tracing::debug!(%error, "an empty object stays in the archive");
        }
        progress.yields_until = Some(until);
        if time::now() < until { Err(io::Error::other(CANNOT_CONTINUE)) } else { Ok(()) }
    }

    /// Begins at the newest snapshot, which can be the first base.
    fn new_timeline(&self, progress: &Progress, now_ms: u64) -> (Timeline, LogBuilder, Vec<Entry>) {
        let former = progress.position.map(|position| position.name);
        // Members take the timeline that has begun last, also after the clock was set back.
        let began_ms = now_ms.max(former.map_or(0, |name| name.timeline.began_ms + 1));
        if let Some(former) = former {
            tracing::warn!(%former, "the log does not continue the archive; a new timeline begins");
        }
        let snapshot = self.group.replica().newest_snapshot();
        let builder = LogBuilder::new(snapshot.index, Link::of_snapshot(snapshot));
        (Timeline { began_ms, ..progress.home() }, builder, Vec::new())
    }

    fn put(
        &self,
        progress: &mut Progress,
        timeline: Timeline,
        builder: &LogBuilder,
        time_ms: u64,
        compresses: bool,
    ) -> io::Result<()> {
        let (name, object) = builder.finish(timeline, time_ms, compresses);
        self.bucket.put(&name.to_string(), &object)?;
        let former = progress.position.map(|position| position.name);
        progress.advance(Position { name, link: builder.link(), is_own: true }, object.len() as u64);
        self.hold_log(progress);
        self.publish(progress, true);
        let is_replaced =
            |former: &Name| former.is_marker() && former.timeline == timeline && *former != name;
        if let Some(marker) = former.filter(is_replaced)
            && let Err(error) = self.bucket.delete(&marker.to_string())
        {
            tracing::debug!(%error, "a marker stays until retention removes it");
        }
        Ok(())
    }
}

fn is_at(name: &Name, home: Timeline) -> bool {
    Timeline { began_ms: 0, ..name.timeline } == home
}

fn order(name: &Name) -> (u64, Index, u64) {
    (name.timeline.began_ms, name.last, name.time_ms)
}
