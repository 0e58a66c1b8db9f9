//! Decides whether the log of this node continues a timeline, and begins a new one if it does not.
//!
//! A copy of a node has the identity of its original. So a node that finds the end of the archive
//! in the bucket, and cannot rule out another writer, first watches that end:
//!
//! | the end | its last entry | this node |
//! |---|---|---|
//! | stands still | is in the log of this node | continues the timeline |
//! | stands still | is not | begins a timeline, as a branch if its history lacks that entry |
//! | advances | has an earlier term than this node | is a copy of a running node, and writes nothing |
//! | advances | has not | begins a branch: either node may be the copy |

use std::io;
use std::time::Duration;

use fiber_runtime::{offload, time};
use kv_archive::branches::end_of;
use kv_archive::format::{Link, LogBuilder, Name, Timeline};
use kv_archive::idle::silence_ms;
use kv_archive::listing::Scope;
use kv_archive::objects::{list_from, read_log};
use raft_core::core::{Entry, Index};

use super::position::Position;
use super::progress::Progress;
use super::{Archiver, CANNOT_CONTINUE, LOOK_PERIOD, YIELD_TIMEOUT};

/// A writer uploads twice in this time, unless its shard is idle.
const QUIET_TIME: Duration = Duration::from_secs(4);

/// The most timelines that are tried, from the newest one back.
const MAX_ENDS: usize = 4;

/// The number of objects that are listed to see whether a timeline advances.
pub(super) const LISTED: usize = 100;

const IS_COPY: &str = "this node is a copy of a running node that writes the archive. Remove `archive` from its \
    configuration, or name another one, and restart it";

impl Archiver {
    /// Finds the end of the archive in the bucket. It is needed only if no member knows it.
    pub(super) fn find_position(&self, progress: &mut Progress) -> io::Result<()> {
        while !progress.is_copy {
            self.publish(progress, true);
            let ends = offload(|| self.list_ends(progress.home()))?;
            let Some(&(newest, _)) = ends.first() else { return Ok(()) };
            let now_ms = self.read_point()?.stamp;
            let own = offload(|| ends.iter().find(|(end, _)| self.descends_from(*end).unwrap_or(false)));
            let (position, silence) = *own.unwrap_or(&ends[0]);
            let is_same_writer = own.is_some() && offload(|| self.has_claim());
            let quiet = if is_same_writer { QUIET_TIME } else { QUIET_TIME + silence };
            let replica = self.group.replica();
            let recent_ms = (position.name.time_ms + quiet.as_millis() as u64).saturating_sub(now_ms);
            let pause = quiet.min(Duration::from_millis(recent_ms));
            let (latest, advances) = match own {
                // The other writer may be a member that this node does not reach.
                Some(_) if replica.members().members().len() > 1 => (position, 0),
                Some(_) => self.watch(progress, position, pause, quiet)?,
                None => self.watch(progress, position, pause.max(QUIET_TIME), quiet)?,
            };
            // A single upload may be the last one of an earlier process of this node.
            if advances == 1 {
                continue;
            }
            progress.is_copy = advances > 0 && latest.link.term < replica.status().term;
            if !progress.is_copy {
                progress.must_branch = advances > 0;
                progress.position = Some(latest);
                progress.newest_began_ms = newest.name.timeline.began_ms;
                return Ok(());
            }
        }
        Err(io::Error::other(IS_COPY))
    }

    /// The end of the newest timeline, and of those before it that it does not descend from. Each
    /// comes with the time for which its writer may withhold a marker.
    fn list_ends(&self, home: Timeline) -> io::Result<Vec<(Position, Duration)>> {
        let shard = self.list_shard(home.cluster, home.shard, &Scope::LATEST)?;
        let names =
            Vec::from_iter(shard.timelines().filter_map(end_of).filter(|it| it.timeline.home() == home));
        let mut ends: Vec<(Position, Duration)> = Vec::new();
        for name in names.into_iter().rev().take(MAX_ENDS) {
            if ends
                .last()
                .is_some_and(|(later, _)| !shard.has_branch_between([name.timeline, later.name.timeline]))
            {
                break;
            }
            let silence = Duration::from_millis(silence_ms(shard.objects_of(name.timeline)));
            ends.push((self.position_at(name)?, silence));
        }
        Ok(ends)
    }

    fn position_at(&self, name: Name) -> io::Result<Position> {
        let link = match read_log(&self.bucket, &name) {
            Ok(log) => log.link_at(name.last).expect("a log object has the entries of its name"),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(
                    target: "kvserver::admin::archiver::lineage",
                    %error,
                    "the newest object of the archive cannot be continued"
                );
                Link::default()
            }
            Err(error) => return Err(error),
        };
        Ok(Position { name, link, is_own: false })
    }

    /// Watches a timeline until it has advanced twice, or has been quiet: at first for `pause`, and
    /// then for `quiet`. Returns its end, and how often that has advanced.
    fn watch(
        &self,
        progress: &Progress,
        mut end: Position,
        pause: Duration,
        quiet: Duration,
    ) -> io::Result<(Position, u32)> {
        let mut quiet_at = time::now() + pause;
        let mut advances = 0;
        while advances < 2 && time::now() < quiet_at {
            self.closing.sleep(LOOK_PERIOD.min(quiet_at.saturating_duration_since(time::now())));
            self.publish(progress, true);
            let timeline = end.name.timeline;
            let mut objects = offload(|| list_from(&self.bucket, timeline, end.name.after(), LISTED))?;
            objects.retain(|object| object.name.timeline == timeline);
            if let Some(name) = end_of(&objects).filter(|name| *name != end.name) {
                end = offload(|| self.position_at(name))?;
                advances += 1;
                quiet_at = time::now() + quiet;
            }
            if self.is_closing() {
                // The last entries of a graceful shutdown cannot wait.
                return if advances == 0 && quiet == QUIET_TIME {
                    Ok((end, 0))
                } else {
                    Err(io::Error::other("the node stops"))
                };
            }
        }
        Ok((end, advances))
    }

    /// Whether the history of this node includes a position, as far as it knows. The node has
    /// applied all acknowledged writes.
    pub(super) fn descends_from(&self, position: Position) -> io::Result<bool> {
        let replica = self.group.replica();
        let snapshot = replica.newest_snapshot();
        let Position { name, link, is_own } = position;
        if is_own || (link == Link::default() && name.last <= replica.applied_index()) {
            return Ok(true);
        }
        Ok(match replica.applied_after(name.last.saturating_sub(1)).map_err(io::Error::other)? {
            Some(entries) => entries.first().is_some_and(|own| Link::of(own).matches(link)),
            None => snapshot.term == link.term || (snapshot.index > name.last && snapshot.term > link.term),
        })
    }

    /// Returns the timeline of `position`, an empty object after it, and some of its next entries.
    /// `None` if the log of this node does not have the entry at that position.
    pub(super) fn continuation(
        &self,
        position: Position,
    ) -> io::Result<Option<(Timeline, LogBuilder, Vec<Entry>)>> {
        let Position { name, link, is_own } = position;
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

    /// Uploads the own entry beside each of `ends` that is another one, if the log still has it.
    /// Readers see a fork only where objects overlap. Blocks the thread.
    pub(super) fn contradict(&self, newest: Name, ends: &[(Index, Link)]) -> io::Result<()> {
        let entry_after = |index: Index| {
            let entries = self.group.replica().applied_after(index).map_err(io::Error::other)?;
            io::Result::Ok(entries.into_iter().flatten().next())
        };
        for &(index, link) in ends.iter().filter(|(index, _)| *index > 1) {
            let Some((before, own)) = entry_after(index - 2)?.zip(entry_after(index - 1)?) else { continue };
            if Link::of(&own).matches(link) {
                continue;
            }
            tracing::warn!(
                target: "kvserver::admin::archiver::lineage",
                revision = index,
                "a copy of this node has replaced an object of the archive"
            );
            let mut builder = LogBuilder::new(index - 1, Link::of(&before));
            builder.push(&own);
            // The time differs from that in the name which both nodes have used.
            for time_ms in newest.time_ms + 1.. {
                let (name, object) = builder.finish(newest.timeline, time_ms, false);
                // The other node may have contradicted first, and its object must stay.
                if self.bucket.list(&name.to_string())?.is_empty() {
                    self.bucket.put(&name.to_string(), &object)?;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Fails while another member may still continue the archive without a gap.
    fn yield_to_others(&self, progress: &mut Progress) -> io::Result<()> {
        if progress.position.is_none() || !progress.others_may_continue || progress.must_branch {
            return Ok(());
        }
        // No member can continue during an outage, so the wait begins again after a failed write.
        let until = progress.yields_until.take().unwrap_or_else(|| time::now() + YIELD_TIMEOUT);
        let probe = Timeline::prefix(progress.home().cluster, progress.home().shard) + "probe";
        self.bucket.put(&probe, b"")?;
        if let Err(error) = self.bucket.delete(&probe) {
            tracing::debug!(
                target: "kvserver::admin::archiver::lineage",
                %error,
                "an empty object stays in the archive"
            );
        }
        progress.yields_until = Some(until);
        if time::now() < until { Err(io::Error::other(CANNOT_CONTINUE)) } else { Ok(()) }
    }

    /// Begins at the newest snapshot, which can be the first base.
    pub(super) fn new_timeline(
        &self,
        progress: &mut Progress,
        now_ms: u64,
    ) -> io::Result<(Timeline, LogBuilder, Vec<Entry>)> {
        self.yield_to_others(progress)?;
        let former_ms = progress.position.map(|position| position.name.timeline.began_ms);
        // Members take the timeline that has begun last, also after the clock was set back.
        let began_ms = now_ms.max(former_ms.map_or(0, |it| it.max(progress.newest_began_ms) + 1));
        let timeline = Timeline { began_ms, ..progress.home() };
        if let Some(former) = progress.position {
            let has_sibling = progress.newest_began_ms > former.name.timeline.began_ms;
            if progress.must_branch || has_sibling || !self.descends_from(former)? {
                self.bucket.put(&timeline.branch_note(), b"")?;
            }
            tracing::warn!(
                target: "kvserver::admin::archiver::lineage",
                former = %former.name,
                "the log does not continue the archive; a new timeline begins"
            );
        }
        let snapshot = self.group.replica().newest_snapshot();
        Ok((timeline, LogBuilder::new(snapshot.index, Link::of_snapshot(snapshot)), Vec::new()))
    }
}
