//! Uploads log objects and markers, and dates them. All of it blocks the thread.
//!
//! The times in the names of a timeline fall only where the clock was set back. A reader takes
//! them for [readings](kv_archive::clock) of the clock.
//!
//! Entries are read back from disk, which leaves the write path unchanged. To save CPU time, at
//! most 8 MiB of each upload are compressed.

use std::io;

use fiber_runtime::time;
use kv_archive::clock::TOLERANCE_MS;
use kv_archive::format::{LogBuilder, Name, Timeline};
use kv_archive::idle::{IDLE_AFTER_MS, MARKER_PERIOD_MS};
use kv_archive::objects::list_from;
use raft_core::core::Index;

use super::Archiver;
use super::lineage::LISTED;
use super::position::{Position, Shown};
use super::progress::Progress;

/// A marker stays if the next object is later by more than this: the clock may have jumped.
const JUMP_MS: u64 = 10_000;

impl Archiver {
    /// Uploads the applied entries, which include all writes acknowledged before `until_ms`. That
    /// is 0 if no leader has confirmed it.
    pub(super) fn upload_log(&self, progress: &mut Progress, until_ms: u64) -> io::Result<()> {
        let replica = self.group.replica();
        let target = replica.applied_index();
        let position = progress.position.filter(|_| !progress.must_branch);
        let (timeline, mut builder, entries) =
            match position.map(|it| self.continuation(it)).transpose()?.flatten() {
                Some(continuation) => continuation,
                None if until_ms == 0 => return Ok(()),
                None => self.new_timeline(progress, until_ms)?,
            };
        let mut entries = entries.into_iter().peekable();
        let mut charge = self.bucket.charge(0);
        // Compressing all of a heavy load would take too much CPU time from the clients.
        let mut compresses = true;
        loop {
            while let Some(entry) = entries.next_if(|it| it.id.index <= target && builder.takes(it)) {
                builder.push(&entry);
            }
            // The object is a second copy of the entries.
            charge = charge.map(|charge| charge.of(2 * builder.held_bytes()));
            let is_last = builder.last() >= target;
            if !is_last && entries.peek().is_none() {
                let next = replica.applied_after(builder.last()).map_err(io::Error::other)?;
                let next = next.ok_or_else(|| io::Error::other("it has fallen behind the log"))?;
                entries = next.into_iter().peekable();
                continue;
            }
            // These entries may have made the node a member of another cluster or shard.
            if self.home() != progress.home {
                return Ok(());
            }
            let confirmed_ms = if is_last { until_ms } else { 0 };
            if confirmed_ms > 0 || !builder.is_empty() {
                self.offer(progress, timeline, &builder, confirmed_ms, compresses)?;
            }
            if is_last || self.group.is_stopping() {
                return Ok(());
            }
            compresses = false;
            builder.begin_next();
        }
    }

    /// Uploads an object, unless it is a marker that an [idle](kv_archive::idle) shard
    /// withholds. Where that marker would have stayed, it is uploaded before the next object.
    fn offer(
        &self,
        progress: &mut Progress,
        timeline: Timeline,
        builder: &LogBuilder,
        confirmed_ms: u64,
        compresses: bool,
    ) -> io::Result<()> {
        if let Some(marker) = progress.idle_marker().filter(|it| it.timeline == timeline) {
            let last_ms = progress.complete_ms;
            let is_steady =
                (last_ms.saturating_sub(TOLERANCE_MS)..=last_ms + JUMP_MS).contains(&confirmed_ms);
            let stays = !is_steady || self.is_closing() || self.is_frozen(builder);
            let is_well = progress.is_restorable() && progress.status.problem.is_empty();
            if !stays && is_well && builder.is_empty() && confirmed_ms < marker.time_ms + MARKER_PERIOD_MS {
                progress.complete_ms = last_ms.max(confirmed_ms);
                return Ok(());
            }
            if stays && last_ms > marker.time_ms {
                self.put(progress, timeline, &builder.marker_before(), last_ms, false)?;
            }
        }
        self.put(progress, timeline, builder, confirmed_ms, compresses)
    }

    /// Whether the entries of an object may lack times of their own.
    fn is_frozen(&self, builder: &LogBuilder) -> bool {
        !builder.is_empty() && self.group.store.view().has_source()
    }

    /// Returns the latest time of the objects from `former` up to the entry `last`. Another writer
    /// may have added some, and an object with an earlier time would look like a set-back.
    fn latest_ms(&self, former: Name, last: Index) -> u64 {
        // The entries matter more than their date, so they are uploaded even without a listing.
        let objects = list_from(&self.bucket, former.timeline, former.last, LISTED).unwrap_or_default();
        // A time in the future is from before a set-back.
        let most_ms = self.group.clock_ms() + TOLERANCE_MS;
        let counts = |it: &Name| it.timeline == former.timeline && it.last <= last && it.time_ms <= most_ms;
        objects.iter().map(|it| it.name).filter(counts).map(|it| it.time_ms).fold(former.time_ms, u64::max)
    }

    /// `confirmed_ms` is the clock of the leader, or 0 if the object lacks acknowledged writes.
    fn put(
        &self,
        progress: &mut Progress,
        timeline: Timeline,
        builder: &LogBuilder,
        confirmed_ms: u64,
        compresses: bool,
    ) -> io::Result<()> {
        let former = progress.position.map(|position| position.name).filter(|it| it.timeline == timeline);
        let former_ms = former.map_or(0, |name| name.time_ms);
        let complete_ms = progress.complete_ms;
        let has_jumped = |time_ms| time_ms > former_ms.max(complete_ms) + JUMP_MS;
        let own_ms = builder.time_ms().max(confirmed_ms);
        let is_set_back = (builder.sets_back() || confirmed_ms > 0) && own_ms + TOLERANCE_MS < former_ms;
        let time_ms = match former {
            _ if is_set_back => own_ms,
            Some(former) if confirmed_ms == 0 => own_ms.max(self.latest_ms(former, builder.last())),
            _ => own_ms.max(former_ms),
        };
        let mut shown = former.map_or(Shown::default(), |_| progress.shown);
        shown.peak_ms = shown.peak_ms.max(former_ms);
        let was_at_peak = former_ms == shown.peak_ms;
        let mut peak = None;
        if !builder.is_empty() {
            if let Some(peak_ms) = shown.set_back_from(time_ms, time::now()) {
                let (name, marker) = builder.marker_before().finish(timeline, peak_ms, false);
                self.bucket.put(&name.to_string(), &marker)?;
                peak = Some(name);
            }
            shown = Shown { origin: (confirmed_ms > 0).then(|| (time_ms, time::now())), peak_ms: 0 };
        }
        let (name, object) = builder.finish(timeline, time_ms, compresses);
        self.bucket.put(&name.to_string(), &object)?;
        let was_own = former.is_some() && progress.position.is_some_and(|position| position.is_own);
        let position = Position { name, link: builder.link(), is_own: true };
        progress.advance(self.group.id().0, position, object.len() as u64);
        progress.shown = shown;
        self.hold_log(progress);
        self.publish(progress, true);
        if !was_own {
            self.claim();
        }
        // Two markers that are close together show the next start that no idle writer runs.
        let is_final = self.is_closing() && name.is_marker() && time_ms >= progress.idle_from_ms;
        let stays = |marker: &Name| {
            (was_at_peak && (self.is_frozen(builder) || has_jumped(time_ms)))
                || (is_final && time_ms < former_ms + IDLE_AFTER_MS)
                || [Some(name), peak].contains(&Some(*marker))
        };
        let replaced = former.filter(|it| it.is_marker() && !stays(it));
        if !is_final && (!was_own || !name.is_marker() || replaced.is_none() || is_set_back) {
            progress.idle_from_ms = time_ms + IDLE_AFTER_MS;
        }
        if let Some(marker) = replaced
            && let Err(error) = self.bucket.delete(&marker.to_string())
        {
            tracing::debug!(
                target: "kvserver::admin::archiver::log",
                %error,
                "a marker stays until retention removes it"
            );
        }
        Ok(())
    }
}
