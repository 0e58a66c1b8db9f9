//! A leader whose disk is much slower than those of a majority transfers the leadership. The
//! cluster commits without that disk, but clients wait until the leader has applied their commands.
//!
//! A node times one entry after the other, until its own disk has it. A leader compares that with
//! the time in which the others have committed the entry:
//!
//! | the own disk takes | the leader |
//! |---|---|
//! | three times as long, and [`MOMENT`] or an election timeout more, once | transfers, and steps down if that fails |
//! | [`SLOW_FACTOR`] times as long and [`NOTICEABLE`] more, for most entries of [`EPISODE`] | transfers, and *rests* |
//!
//! A node that rests counts as [stalled](super::stalls), so no priority leads back to it. The rest
//! ends when its disk has not been slow for [`MEMORY`], or when a leader that cannot serve has no
//! other successor. None of this affects safety.

use std::time::Duration;

use crate::core::types::Index;

use super::{Core, RoleState};

/// A disk that is as slow as the others may take twice as long, if the entry arrives during a sync.
const SLOW_FACTOR: u32 = 4;

/// The delay from which clients notice a disk.
const NOTICEABLE: Duration = Duration::from_millis(50);

/// A write that takes no longer is no hang: it may need three syncs of a throttled disk.
const MOMENT: Duration = Duration::from_millis(700);

/// How long a disk must be slow.
const EPISODE: Duration = Duration::from_secs(10);

/// By how many the slow entries of an episode must outnumber the fast ones. Twice as many fast
/// entries in a row end any episode.
const SLOW_ENTRIES: u32 = 4;

/// An episode and a rest end after this time without a slow entry.
const MEMORY: Duration = Duration::from_secs(15);

/// The speed of the own disk. All times are ticks.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    sample: Sample,
    episode: Option<Episode>,
    rest: Option<Rest>,
}

/// The entry that is timed.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    index: Index,
    /// The own disk had it when it was chosen, so it shows nothing.
    is_void: bool,
    /// The time since it was appended.
    ticks: u32,
    /// The time after which it was committed, without the own disk.
    committed_after: Option<u32>,
}

#[derive(Debug, Default)]
struct Episode {
    ticks: u32,
    /// The slow entries less the fast ones.
    balance: u32,
    /// The time until it ends.
    left: u32,
}

#[derive(Debug)]
struct Rest {
    /// An entry that takes this long is slow.
    slow_ticks: u32,
    /// The time until it ends.
    left: u32,
}

impl DiskWatch {
    pub(super) fn rests(&self) -> bool {
        self.rest.is_some()
    }

    pub(super) fn end_rest(&mut self) {
        self.rest = None;
    }

    /// Forgets the entry that is timed: its wait has begun in another role.
    pub(super) fn lead(&mut self) {
        self.sample = Sample::default();
        self.episode = None;
    }

    fn tick(&mut self) {
        if let Some(episode) = &mut self.episode {
            episode.ticks = episode.ticks.saturating_add(1);
            episode.left -= 1;
        }
        if let Some(rest) = &mut self.rest {
            rest.left -= 1;
        }
        self.episode.take_if(|episode| episode.left == 0 || episode.balance == 0);
        self.rest.take_if(|rest| rest.left == 0);
    }
}

impl Core {
    /// Whether this node rests because of its slow disk.
    #[cfg(feature = "replica")]
    pub(crate) fn has_slow_disk(&self) -> bool {
        self.disk.rests()
    }

    /// Handles a tick in any role.
    pub(super) fn tick_disk(&mut self) {
        self.disk.tick();
        let (sample, last) = (self.disk.sample, self.log.last().index);
        // A follower's entry may be cut off.
        if sample.index.min(last) > self.log.persisted() {
            let sample = &mut self.disk.sample;
            sample.ticks = sample.ticks.saturating_add(1);
            if sample.committed_after.is_none() && sample.index <= self.log.commit() {
                sample.committed_after = Some(sample.ticks);
            }
            return self.step_aside_for_hanging_disk();
        }
        let is_void = last <= self.log.persisted();
        self.disk.sample = Sample { index: last, is_void, ..Sample::default() };
        // A fast disk may write between two ticks.
        let has_written = !sample.is_void || is_void && last > sample.index;
        if has_written && self.tick_length.is_some() {
            self.judge_disk(sample);
        }
    }

    fn step_aside_for_hanging_disk(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        let Sample { ticks, committed_after: Some(committed_after), .. } = self.disk.sample else { return };
        let timeout_ticks = 3 * committed_after + self.config.election_ticks.max(self.ticks_in(MOMENT));
        if ticks >= timeout_ticks + self.timeout_ticks() {
            self.become_follower(self.term, None);
        } else if ticks >= timeout_ticks
            && leader.transferring().is_none()
            && let Some(transferee) = leader.transferee(self.members.current())
        {
            self.transfer_leadership(transferee);
        }
    }

    /// Counts an entry that the own disk has stored.
    fn judge_disk(&mut self, sample: Sample) {
        let (noticeable, memory) = (self.ticks_in(NOTICEABLE), self.ticks_in(MEMORY));
        let long = self.ticks_in(EPISODE);
        if let Some(rest) = self.disk.rest.as_mut().filter(|rest| sample.ticks >= rest.slow_ticks) {
            rest.left = memory;
        }
        let RoleState::Leader(leader) = &self.role else { return };
        // Both times end at the first tick that finds the work done.
        let own = sample.ticks.saturating_add(1);
        let is_slow = sample.committed_after.is_some_and(|others| {
            let their_disks = others.saturating_sub(self.distance.ticks());
            own - others >= noticeable && own >= their_disks.saturating_mul(SLOW_FACTOR)
        });
        if !is_slow {
            self.disk.episode.iter_mut().for_each(|episode| episode.balance -= 1);
            return;
        }
        let episode = self.disk.episode.get_or_insert_default();
        episode.balance = (episode.balance + 1).min(2 * SLOW_ENTRIES);
        episode.left = memory;
        let is_due = episode.ticks >= long && episode.balance >= SLOW_ENTRIES;
        let transferee = leader.transferee(self.members.current());
        if is_due
            && leader.transferring().is_none()
            && let Some(transferee) = transferee.filter(|id| !leader.stalls.is_stalled(*id))
        {
            // A transfer holds proposals back. If it fails, the next one waits for a new episode.
            self.disk.episode = None;
            self.disk.rest = Some(Rest { slow_ticks: noticeable.max(sample.ticks / 2), left: memory });
            self.transfer_leadership(transferee);
        }
    }
}
