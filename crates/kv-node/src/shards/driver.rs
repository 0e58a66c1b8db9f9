//! The driver: the leader of shard 0 does the [tasks](Map::task) of the map. It keeps only hints in
//! memory, so the next leader goes on wherever this one has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_process::background::Job;
use kv_process::runtime::at_once;
use kv_protocol::command::Reply;
use kv_protocol::slots::{
    self, Decision, FIRST_SHARD, Map, Move, Ownership, Phase, Routes, ShardId, Slots, Standing, Step, Task,
};

use super::{BusySlot, ShardTask, Shards, command, unexpected};

/// Pause between two looks for work.
const PERIOD: Duration = Duration::from_millis(50);

/// Pause between two looks for work in a cluster without shards.
const IDLE_PERIOD: Duration = Duration::from_millis(500);

/// The longest pause after a task has failed. A change of the map ends it.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Time for bringing a copy up to date in the background. It is tried again.
const COPY_TIME: Duration = Duration::from_secs(2);

/// How long a source stays frozen before it asks the target for the decision itself.
const FROZEN_TIME: Duration = Duration::from_secs(1);

impl Shards {
    /// Calls `work` while this node leads a shard, until it stops. `work` returns whether there is
    /// more to do at once, and reports the failures of `job`.
    fn as_leader(&self, job: Job, mut work: impl FnMut(&Arc<Routes>) -> bool) {
        let group = &*self.group;
        while !group.stop.has_begun() {
            match self.routes() {
                None => group.stop.sleep(IDLE_PERIOD),
                Some(_) if !group.leads() => {
                    group.failures.clear(job);
                    group.stop.sleep(PERIOD);
                }
                Some(routes) if work(&routes) => {}
                Some(_) => group.stop.sleep(PERIOD),
            }
        }
    }

    /// Moves slots until the node stops.
    pub(crate) fn drive(&self) {
        // The version of the map at the last failure, the pause after it, and its end.
        let mut failed: Option<(u64, Duration, Instant)> = None;
        let mut failures = 0;
        let mut busy = None;
        self.as_leader(Job::SlotMove, |routes| {
            let may_drive = routes.own.shard == FIRST_SHARD
                && routes.own.is_active()
                && self.group.permits.is_newest(&routes.map);
            let task = may_drive.then(|| routes.map.task_after(failures)).flatten();
            let Some(task) = task else {
                self.group.failures.clear(Job::SlotMove);
                return false;
            };
            // Only a new move is expensive, and the others may hold up clients.
            let is_start = matches!(task, Task::Start(_));
            if is_start
                && failed.is_some_and(|(goal, _, end)| goal == goal_of(&routes.map) && time::now() < end)
            {
                return false;
            }
            let Err(problem) = self.do_task(&task, &routes.map, failures, &mut busy) else {
                if is_start {
                    failed = None;
                }
                if failed.is_none() {
                    self.group.failures.clear(Job::SlotMove);
                }
                return true;
            };
            failures += usize::from(self.routes().is_some_and(|now| now.map.finished == routes.map.finished));
            self.group.failures.set(Job::SlotMove, Some(problem.clone()));
            if problem != routes.map.problem {
                tracing::warn!(
                    target: "kvserver::shards::driver",
                    problem,
                    "slots cannot be moved now; it is retried"
                );
            }
            let pause =
                failed.map_or(PERIOD, |(_, pause, _)| pause * (1 + u32::from(is_start))).min(MAX_BACKOFF);
            failed = Some((goal_of(&routes.map), pause, time::now() + pause));
            // If that fails, too, the log has it.
            let _ = self.change_map(|map| {
                map.problem.clone_from(&problem);
                Ok(())
            });
            false
        });
    }

    /// `busy` is the slot that has aborted an earlier move. It moves next, and alone.
    fn do_task(
        &self,
        task: &Task,
        known: &Map,
        failures: usize,
        busy: &mut Option<BusySlot>,
    ) -> Result<(), String> {
        match task {
            Task::Start(wanted) => {
                let alone = busy.take_if(|BusySlot(slot)| wanted.slots.contains(*slot));
                let mut new = self.admit(wanted, known)?;
                if let Some(BusySlot(slot)) = alone {
                    new = self.admit(&Move { slots: Slots::from_iter([slot]), ..*wanted }, known)?;
                }
                let new = &new;
                for shard in [new.from, new.to] {
                    self.copy_shared(shard, self.deadline())?;
                    let served = self.call(shard, command("shardslots", []), self.deadline())?;
                    if served != Reply::text(known.shards[&shard].held().to_string()) {
                        return Err(format!("shard {shard} has other slots than the map shows"));
                    }
                }
                let start = |map: &mut Map| {
                    if map.task_after(failures).as_ref() == Some(task) {
                        map.moving = Some(new.clone());
                    }
                    Ok(())
                };
                if self.change_map(start)?.moving.as_ref() != Some(new) {
                    return Ok(());
                }
                tracing::info!(
                    target: "kvserver::shards::driver",
                    number = new.number,
                    from = new.from,
                    to = new.to,
                    slots = %new.slots,
                    "moving slots"
                );
                let exported = self.perform_in(new.from, &ShardTask::Export(new.clone()));
                match self.finish(new)? {
                    Decision::Owned(_) => Ok(()),
                    Decision::Aborted => {
                        *busy = Some(exported?.ok_or_else(|| format!("move {} was aborted", new.number))?);
                        Ok(())
                    }
                }
            }
            Task::Settle(open) => self.finish(open).map(drop),
            Task::Clean(shard, number) => {
                self.perform_in(*shard, &ShardTask::Clean(*number))?;
                let clean = |map: &mut Map| {
                    map.unclean.take_if(|_| map.finished == *number);
                    if map.task().is_none() {
                        map.problem.clear();
                    }
                    Ok(())
                };
                self.change_map(clean).map(drop)
            }
            Task::Discard(ended) => {
                self.step(ended.to, &Step::Abort(ended.clone()))?;
                self.perform_in(ended.to, &ShardTask::Clean(ended.number))?;
                let forget = |map: &mut Map| {
                    map.shards.get_mut(&ended.to).and_then(|it| it.withdrawn.take_if(|it| it == ended));
                    Ok(())
                };
                self.change_map(forget).map(drop)
            }
            Task::Retire(shard) => {
                // The others must not send anything to it when its operator sees that it is gone.
                at_once(self.ids(false), |shard| {
                    self.copy_shared(shard, self.group.call_deadline(COPY_TIME))
                });
                let retire = |map: &mut Map| {
                    if map.task().as_ref() == Some(task) {
                        map.retire(*shard);
                        map.problem.clear();
                    }
                    Ok(())
                };
                self.change_map(retire).map(|_| tracing::info!(target: "kvserver::shards::driver", shard, "a shard has left the cluster"))
            }
        }
    }

    pub fn perform_in(&self, shard: ShardId, task: &ShardTask) -> Result<Option<BusySlot>, String> {
        if self.is_own(shard) { self.perform(task) } else { self.leaders.perform_there(shard, task) }
    }

    /// Ends a move, and records how.
    fn finish(&self, ended: &Move) -> Result<Decision, String> {
        let decision = match self.step(ended.to, &Step::Abort(ended.clone())) {
            Ok(target) => self.end(ended, &target)?,
            Err(problem) => return self.withdraw(ended).ok_or(problem),
        };
        let record = |map: &mut Map| {
            map.finish(ended, &decision);
            if decision != Decision::Aborted {
                map.problem.clear();
            }
            Ok(())
        };
        self.change_map(record).map(|_| decision)
    }

    /// Has the source abort a move without its target. `None` if it is frozen or does not answer.
    fn withdraw(&self, open: &Move) -> Option<Decision> {
        self.step(open.from, &Step::Withdraw(open.clone())).ok()?;
        let record = |map: &mut Map| {
            map.withdraw(open);
            Ok(())
        };
        self.change_map(record).ok().map(|_| Decision::Aborted)
    }

    /// Aborts a move unless its target owns the slots, and reports the decision to the source.
    pub(super) fn settle(&self, open: &Move) -> Result<Decision, String> {
        let target = self.step(open.to, &Step::Abort(open.clone()))?;
        self.end(open, &target)
    }

    /// Has a shard commit a step. Returns its ownership after that.
    pub(super) fn step(&self, shard: ShardId, step: &Step) -> Result<Ownership, String> {
        record(&self.call(shard, command("shardstep", [slots::encode(step)]), self.deadline())?)
    }

    /// Reads the map at the leader of shard 0.
    pub(super) fn original_map(&self, deadline: Instant) -> Result<Map, String> {
        record(&self.call(FIRST_SHARD, command("shardmap", []), deadline)?)
    }

    /// Changes the map in shard 0, and returns it. `change` is called again if another change has
    /// come between, or if its own has an unknown outcome.
    pub fn change_map(&self, mut change: impl FnMut(&mut Map) -> Result<(), String>) -> Result<Map, String> {
        let deadline = self.deadline();
        loop {
            let former = self.original_map(deadline)?;
            let mut map = former.clone();
            change(&mut map)?;
            if map == former {
                return Ok(map);
            }
            map.version += 1;
            if self.call(FIRST_SHARD, command("shardmap", [slots::encode(&map)]), deadline)?
                == Reply::Integer(1)
            {
                return Ok(map);
            }
        }
    }

    /// Until the node stops: as the leader of shard 0, brings all copies up to date. Whoever has
    /// changed the original may have died before it has done so.
    pub(crate) fn keep_copies(&self) {
        let group = &*self.group;
        let mut copied = BTreeMap::<ShardId, u64>::new();
        let copy = |shard| self.copy_shared(shard, group.call_deadline(COPY_TIME)).map(|()| shard);
        self.as_leader(Job::ShardCopy, |routes| {
            let own = routes.own.shard;
            let is_outside = routes.own.standing == Standing::Fenced
                || routes.map.shards.get(&own).is_none_or(|it| it.is_leaving);
            if own == FIRST_SHARD && routes.map.recognises(&routes.own) {
                let changes = group.store.apply_events.shared_changes.load(Ordering::SeqCst);
                let behind = self.ids(false).into_iter().filter(|it| copied.get(it) != Some(&changes));
                let done = at_once(behind, copy);
                group.failures.set(Job::ShardCopy, done.iter().find_map(|it| it.clone().err()));
                copied.extend(done.into_iter().flatten().map(|shard| (shard, changes)));
            } else if routes.own.copied > 0 && is_outside {
                // A removed shard forwards as long as it runs, so it must know the users and the
                // map.
                group.failures.note(Job::ShardCopy, &copy(own));
                group.stop.sleep(COPY_TIME);
            } else {
                group.failures.clear(Job::ShardCopy);
            }
            false
        });
    }

    /// Until the node stops: ends a move whose export has died after the freeze, also without shard
    /// 0.
    pub(crate) fn watch_freezes(&self) {
        let mut since: Option<(u64, Instant)> = None;
        self.as_leader(Job::SlotThaw, |routes| {
            let frozen = if routes.own.is_active() { routes.own.moving(Phase::Frozen) } else { None };
            let Some(frozen) = frozen else {
                self.group.failures.clear(Job::SlotThaw);
                return false;
            };
            since.take_if(|(number, _)| *number != frozen.number);
            let (_, since) = *since.get_or_insert((frozen.number, time::now()));
            #[cfg(test)]
            if super::tests::THAWS_BY_TIMER.get() {
                return self.step(frozen.from, &Step::End(frozen.clone(), Decision::Aborted)).is_ok();
            }
            let group = &*self.group;
            if time::now() < since + FROZEN_TIME + group.round_trip() * 12
                || group.store.capture.is_exporting()
            {
                return false;
            }
            let settled = self.settle(frozen);
            group.failures.note(Job::SlotThaw, &settled);
            settled.is_ok()
        });
    }
}

/// Differs after an operator has changed the goal.
fn goal_of(map: &Map) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&slots::encode(
        &map.shards.values().map(|shard| &shard.goal).collect::<Vec<_>>(),
    ))
}

pub(crate) fn record<T: serde::de::DeserializeOwned>(reply: &Reply) -> Result<T, String> {
    if let Reply::Bulk(bytes) = reply { slots::decode(bytes) } else { Err(unexpected(reply)) }
}
