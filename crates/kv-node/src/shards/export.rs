//! The export: one node of a source copies the keys of a move while clients go on.
//!
//! ```text
//!   all keys of the slots at one revision ──► the keys that have changed since, until they are few
//!   ──► Freeze ──► the rest, and Own ──► End
//! ```
//!
//! A client waits for the throttle, for the commits of `Freeze`, `Own` and `End`, and for the
//! [rest](super::pace). If the rest would take too long, a move of several slots is aborted, and
//! the driver tries fewer. A single slot stays frozen as long as its rest needs, so each slot
//! moves in the end.
//!
//! The shards compare the count and the checksum of the parts, because a hash of all keys would
//! need a pass during the freeze.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{Decision, Move, Ownership, Phase, Step, slot};
use kv_store::keyspace::capture::{Changed, Listener};
use kv_store::keyspace::{Pin, View, is_hidden};
use kv_values::tunable::Tunable;

use super::mirror::Mirror;
use super::outbox::{Outbox, Purpose, Rest, TOO_BUSY, step_with};
use super::{BusySlot, ShardTask, Shards};

/// The number of rounds after which the export stops waiting for the changes to become few.
const MAX_ROUNDS: usize = 32;

/// The first and the longest pause for writers while the changes do not become fewer.
const THROTTLE_PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(32)];

/// Keys that are looked at with one pin, when the foreign ones are removed.
const CLEAN_KEYS: Tunable = Tunable::new(1024, &[3, 1024]);

/// Pause between two looks at the applied state.
const PAUSE: Duration = Duration::from_micros(500);

impl Shards {
    /// Does a task in this node's shard. Returns the slot that has aborted a move, if one has.
    pub fn perform(&self, task: &ShardTask) -> Result<Option<BusySlot>, String> {
        let mut busy = None;
        match task {
            ShardTask::Clean(number) => self.clean(*number).map(|()| None),
            ShardTask::Export(open) => match self.export(open, &mut busy) {
                Ok(target) => self.end(open, &target).map(|_| None),
                Err(problem) if self.settle(open)? == Decision::Aborted => busy.map(Some).ok_or(problem),
                Err(_) => Ok(None),
            },
        }
    }

    /// Returns the ownership of the target after `Own`. Sets `busy` if a slot outruns the move.
    fn export(&self, open: &Move, busy: &mut Option<BusySlot>) -> Result<Ownership, String> {
        let capture = self.group.store.capture.open(&open.slots).ok_or("an earlier export has not ended")?;
        self.step(open.from, &Step::Offer(open.clone()))?;
        self.step(open.to, &Step::Begin(open.clone()))?;
        let import = Purpose::Import { parts: 0, checksum: 0 };
        let mut mirror = Mirror::new(Outbox::open(self, open.to, open.number, import)?);
        let (pin, _) = self.take(&capture, self.deadline())?;
        mirror.add_slots(&pin, &open.slots)?;
        drop(pin);
        let time = self.add_all_changes(open, &capture, &mut mirror).inspect_err(|problem| {
            *busy = mirror.outbox.busy_slot().filter(|_| problem == TOO_BUSY).map(BusySlot);
        })?;
        mirror.outbox.close(time)
    }

    /// Catches up, freezes the slots, and adds the rest. Returns the time for `Own`.
    fn add_all_changes(
        &self,
        open: &Move,
        capture: &Listener<'_>,
        mirror: &mut Mirror<'_>,
    ) -> Result<u64, String> {
        let is_single = open.slots.len() == 1;
        if !self.catch_up(capture, mirror)? {
            if !is_single {
                return Err(TOO_BUSY.to_owned());
            }
            mirror.outbox.flush()?;
        }
        self.step(open.from, &Step::Freeze { number: open.number })?;
        capture.set_throttle(Duration::ZERO);
        mirror.outbox.begin_rest(if is_single { Rest::Unlimited } else { Rest::Limited });
        let mut deadline = self.deadline();
        let pin = loop {
            let (pin, changed) = self.take(capture, deadline)?;
            let began = time::now();
            mirror.add_changes(&pin, changed)?;
            deadline += time::now().saturating_duration_since(began);
            if pin.routes().is_some_and(|routes| routes.own.moving(Phase::Frozen) == Some(open)) {
                break pin;
            }
            self.wait(deadline)?;
        };
        mirror.add_deadlines(&pin)?;
        if mirror.outbox.holds_rest() {
            return Ok(pin.time());
        }
        // After a long rest, the target would take the time of the pin for a wrong clock.
        mirror.outbox.flush()?;
        Ok(pin.time().max(self.group.stamp()))
    }

    /// Sends the changes in rounds, and returns whether those of one round have become few. These
    /// stay in the outbox: while they travelled, many more could come.
    fn catch_up(&self, capture: &Listener<'_>, mirror: &mut Mirror<'_>) -> Result<bool, String> {
        let mut former = mirror.outbox.take_added();
        let mut throttle = Duration::ZERO;
        for _ in 0..MAX_ROUNDS {
            mirror.outbox.flush()?;
            mirror.outbox.begin_round();
            let (pin, changed) = self.take(capture, self.deadline())?;
            mirror.add_changes(&pin, changed)?;
            let added = mirror.outbox.take_added();
            if mirror.outbox.is_small(added) {
                return Ok(true);
            }
            let has_no_remedy = throttle == THROTTLE_PAUSES[1] && added.weight() >= former.weight();
            if has_no_remedy && mirror.outbox.busy_slot().is_some() {
                break;
            }
            if added.weight() > former.weight() / 2 {
                throttle = (2 * throttle).clamp(THROTTLE_PAUSES[0], THROTTLE_PAUSES[1]);
                capture.set_throttle(throttle);
                mirror.follow_busy_values();
            }
            former = added;
        }
        Ok(false)
    }

    /// Reports to the source what `target` has decided, and at which time.
    pub(super) fn end(&self, open: &Move, target: &Ownership) -> Result<Decision, String> {
        let decision = target.decision().ok_or("the target has not decided")?;
        let end = Step::End(open.clone(), decision.clone());
        if decision != Decision::Aborted {
            let handover = Step::Handover { number: open.number, time: target.handover };
            let both = [&handover, &end].map(|step| step_with(step, Bytes::new()));
            return self.call_all(open.from, &both, self.deadline()).map(|_| decision);
        }
        self.step(open.from, &end).map(|_| decision)
    }

    fn take(&self, capture: &Listener<'_>, deadline: Instant) -> Result<(Pin, Changed), String> {
        loop {
            match capture.take()? {
                Some(taken) => return Ok(taken),
                None => self.wait(deadline)?,
            }
        }
    }

    fn wait(&self, deadline: Instant) -> Result<(), String> {
        if time::now() >= deadline || self.group.stop.has_begun() {
            return Err("a node has not applied the steps of a move in time".to_owned());
        }
        time::sleep(PAUSE);
        Ok(())
    }

    /// Removes the foreign keys that a move has left.
    fn clean(&self, number: u64) -> Result<(), String> {
        let deadline = self.deadline();
        let (view, own) = loop {
            let view = self.group.keys().map_err(|error| error.to_string())?;
            let own = view.pin_long().routes().map(|routes| routes.own);
            match own.filter(|own| own.number() >= number && !own.is_moving()) {
                Some(own) => break (view, own),
                None => self.wait(deadline)?,
            }
        };
        if own.number() > number || own.foreign.is_none() {
            return Ok(());
        }
        let mut outbox = Outbox::open(self, own.shard, number, Purpose::Clean)?;
        for database in 0..DATABASES {
            let mut next = Some(0);
            while let Some(from) = next {
                next = self.clean_some(&view, &own, (database, from), &mut outbox, deadline)?;
                fiber_runtime::yield_now();
            }
        }
        outbox.close(view.summary().time).map(drop)
    }

    /// Removes the foreign keys among those of a database from a hash on. Returns the hash to go on
    /// from. No foreign key can appear meanwhile, so each call has its own pin. A pin that lasted
    /// would preserve every value that is removed.
    fn clean_some(
        &self,
        view: &View,
        own: &Ownership,
        (database, from): (u8, u64),
        outbox: &mut Outbox<'_>,
        deadline: Instant,
    ) -> Result<Option<u64>, String> {
        let pin = view.pin_long();
        let time = pin.time();
        let mut names = Vec::new();
        let mut spans = Vec::new();
        let mut has_expired = false;
        let next = pin.visit_some(database, from, CLEAN_KEYS.get(), |key, _, held| {
            if !own.slots.contains(slot(key)) && !is_hidden(database, key) {
                has_expired |= (1..=own.handover).contains(&held.due())
                    && held.datum().item.expires_within(time, own.handover);
                spans.push(names.len()..names.len() + key.len());
                names.extend_from_slice(key);
            }
        });
        drop(pin);
        // A key has expired by the target's clock, and only this shard reports that.
        if has_expired {
            self.await_clock(own.handover, deadline);
        }
        spans.into_iter().try_for_each(|span| outbox.add(&Effect::Remove { database, key: &names[span] }))?;
        Ok(next)
    }

    fn await_clock(&self, time: u64, deadline: Instant) {
        while self.group.stamp() < time && self.wait(deadline).is_ok() {}
    }
}
