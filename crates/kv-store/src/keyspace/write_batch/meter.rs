//! What a command, a transaction or a script costs: work, time and memory. Past a limit it is
//! stopped, and its changes are dropped.

use std::cell::Cell;
use std::time::{Duration, Instant};

use kv_protocol::command::stop::Stop;
use kv_protocol::turn::Turn;
use kv_values::clock::Clock;

use super::WriteBatch;

/// Most work, in bytes that are copied or looked at. Old entries depend on this number and the next
/// three.
pub const MAX_WORK: usize = 2 << 30;

/// Most bytes of the replies of a transaction, but for the last of them.
pub const MAX_REPLY_BYTES: usize = 64 << 20;

/// The work of looking at a key. The unit of work is one copied byte.
pub(crate) const KEY_WORK: usize = 1024;

/// The work for one change of the entry, in copied bytes.
pub(crate) const CHANGE_WORK: usize = 64;

/// The work of changing or looking up one element of a collection, in copied bytes.
pub(crate) const ELEMENT_WORK: usize = 4 * CHANGE_WORK;

/// The copies of a payload that a leader makes: in the reader, the builder, the entry, the log and
/// the frames. The default budget has room for those of a command.
const PAYLOAD_COPIES: usize = 7;

/// The most work between two yields. It takes about a millisecond.
const TURN_WORK: usize = 4 << 20;

/// The work between two looks whether the [`Turn`] is over before that.
const LOOK_WORK: usize = TURN_WORK / 32;

/// The turns of all commands of a write batch.
#[derive(Default)]
pub(super) struct Turns {
    current: Turn,
    /// The work since the last look, and that of earlier looks towards [`TURN_WORK`].
    new_work: Cell<usize>,
    seen_work: Cell<usize>,
    has_taken_one: Cell<bool>,
}

#[derive(Default)]
pub(super) struct Meter {
    work: Cell<usize>,
    /// See [`WriteBatch::limit_time`].
    time_limit: Option<(Clock, Duration, Stop)>,
    /// The time of the first turn. So short commands read no clock.
    began: Cell<Option<Instant>>,
    stop: Cell<Option<Stop>>,
    /// See [`WriteBatch::allow_memory`].
    allows_memory: bool,
    /// See [`WriteBatch::note_no_room`].
    has_no_room: Cell<bool>,
    /// See [`WriteBatch::allow_effects`].
    allows_effects: bool,
    /// See [`WriteBatch::allow_payload`].
    payload_bytes: usize,
    cleanup: Cell<Cleanup>,
}

/// See [`WriteBatch::clean_up`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Cleanup {
    #[default]
    Allowed,
    Running,
    Used,
}

impl WriteBatch<'_> {
    /// Begins to count anew.
    #[inline]
    pub fn restart_meter(&mut self) {
        self.set_held(0);
        self.meter = Meter::default();
    }

    /// The work so far.
    pub fn work(&self) -> usize {
        self.meter.work.get()
    }

    /// Counts bytes that a command copies or looks at. In old entries the sum decides how many
    /// programs are executed, so there a command must count what it has always counted.
    #[inline]
    pub(crate) fn count_work(&self, bytes: usize) {
        self.meter.work.set(self.work().saturating_add(bytes));
        self.take_turn(bytes);
    }

    /// Runs `body`, and leaves the sum of the work as it was.
    pub(crate) fn without_work<T>(&mut self, body: impl FnOnce(&mut Self) -> T) -> T {
        let work = self.work();
        let result = body(self);
        self.meter.work.set(work);
        result
    }

    /// Whether `bytes` of further work are within the limit. Stops the entry if they are not.
    #[inline]
    pub(crate) fn affords(&self, bytes: usize) -> bool {
        if !self.is_old() && self.work().saturating_add(bytes) > MAX_WORK && !self.is_cleaning_up() {
            self.stop(Stop::Work);
        }
        self.is_old() || self.stopped().is_none()
    }

    /// Lets other fibers of the worker go on after enough work: one may be the owner of the log,
    /// whose heartbeats must not wait.
    #[inline]
    pub(crate) fn take_turn(&self, work: usize) {
        let work = self.turns.new_work.get().saturating_add(work);
        self.turns.new_work.set(work);
        if work >= LOOK_WORK {
            self.look_at_turn();
        }
    }

    #[cold]
    fn look_at_turn(&self) {
        let turns = &self.turns;
        let work = turns.seen_work.take().saturating_add(turns.new_work.take());
        if work < TURN_WORK {
            turns.seen_work.set(work);
            return turns.current.look();
        }
        turns.has_taken_one.set(true);
        self.check_time();
        turns.current.pass();
    }

    /// The time that other fibers have run between its turns.
    pub(crate) fn waited(&self) -> Duration {
        self.turns.current.waited()
    }

    /// Whether all its commands together have worked for a turn or longer.
    pub fn has_taken_turn(&self) -> bool {
        self.turns.has_taken_one.get()
    }

    /// Stops the entry with `stop` at the first turn after it has worked for `limit`. Long loops
    /// learn that from [`WriteBatch::affords`].
    #[inline]
    pub fn limit_time(&mut self, clock: Clock, limit: Duration, stop: Stop) {
        self.meter.time_limit = Some((clock, limit, stop));
    }

    fn check_time(&self) {
        let Some((clock, limit, stop)) = self.meter.time_limit else { return };
        let now = clock.now();
        let began = self.meter.began.get().unwrap_or(now);
        self.meter.began.set(Some(began));
        // A script has the time of its request, which nothing extends.
        if now - began >= limit && !(stop == Stop::Time && self.is_cleaning_up()) {
            self.stop(stop);
        }
    }

    /// Runs a step that only removes data, and whose work is in proportion to one collection. The
    /// limits on work and time do not apply to the first long one of an entry. They would refuse
    /// each retry, too, while the data grows.
    pub(crate) fn clean_up<T>(&self, remove: impl FnOnce() -> T) -> T {
        let meter = &self.meter;
        if meter.cleanup.get() != Cleanup::Allowed {
            return remove();
        }
        // Many short ones must not pass the limits together.
        if meter.began.get().is_some() {
            self.check_time();
        }
        let work = self.work();
        if self.affords(0) {
            meter.cleanup.set(Cleanup::Running);
        }
        let result = remove();
        meter.cleanup.set(Cleanup::Allowed);
        if self.work() - work >= TURN_WORK {
            meter.cleanup.set(Cleanup::Used);
            meter.work.set(work);
            if matches!(meter.time_limit, Some((_, _, Stop::Time))) {
                meter.began.set(None);
            }
        }
        result
    }

    fn is_cleaning_up(&self) -> bool {
        self.meter.cleanup.get() == Cleanup::Running
    }

    /// Lets other fibers go on now and then while a command goes through many keys.
    pub fn pass_key(&self) {
        self.take_turn(KEY_WORK);
    }

    /// Marks the entry as stopped. The first cause counts.
    #[cold]
    pub fn stop(&self, stop: Stop) {
        self.meter.stop.set(self.stopped().or(Some(stop)));
    }

    pub fn stopped(&self) -> Option<Stop> {
        self.meter.stop.get()
    }

    /// Returns why the entry was stopped, and lets it go on.
    pub fn take_stop(&self) -> Option<Stop> {
        self.meter.stop.take()
    }

    /// Notes that a command fails for lack of memory, with an error of its own. The executor then
    /// removes expired keys, evicts none, and executes the command again.
    #[cold]
    pub(crate) fn note_no_room(&self) {
        self.meter.has_no_room.set(true);
    }

    /// Whether a command has failed for lack of memory, with an error of its own.
    #[inline]
    pub fn has_no_room(&self) -> bool {
        self.meter.has_no_room.get()
    }

    /// Lets commands add data beyond `max_memory`, or ends that. The entry may still add no more
    /// than it could write to the log.
    pub(crate) fn allow_memory(&mut self, allows: bool) {
        self.meter.allows_memory = allows;
    }

    /// Lets the entry be as long as the log takes it, and take any time: its effects were within
    /// the limits of another shard.
    pub fn allow_effects(&mut self) {
        self.meter.allows_effects = true;
        self.meter.time_limit = None;
    }

    /// Lets the entry be longer by the `bytes` of a payload, which may exceed a command's limit.
    /// Stops the entry if a client's payload does so, and the budget has no room for its copies.
    pub(crate) fn allow_payload(&mut self, bytes: usize) {
        if bytes > self.bounds.effect_bytes / 2 && !self.meter.allows_effects {
            self.could_hold(PAYLOAD_COPIES * bytes);
        }
        self.meter.payload_bytes = self.meter.payload_bytes.max(bytes);
    }

    /// The most bytes of effects.
    #[inline]
    pub(crate) fn effect_limit(&self) -> usize {
        self.bounds.effect_bytes.saturating_add(self.meter.payload_bytes)
    }

    #[inline]
    pub(super) fn exceeds_effects(&self) -> bool {
        // The first comparison is the only one for most entries.
        self.effect_bytes() > self.bounds.effect_bytes
            && self.effect_bytes() > self.effect_limit()
            && !self.meter.allows_effects
    }

    /// See [`WriteBatch::allow_memory`].
    pub(super) fn may_exceed_memory(&self) -> bool {
        self.meter.allows_memory && self.growth_bytes() <= self.bounds.effect_bytes as i64
    }
}
