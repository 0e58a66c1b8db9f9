//! The life of shards, and the restore of a new cluster.
//!
//! ```text
//!   Founding ──► Joining ──► Serving ──► Leaving ──► Removed
//!       │     add, rebalance            shard remove     ▲
//!       └──────────────── no longer wished ──────────────┘
//! ```
//!
//! The store keeps the state of a move. The rules only set its goal and read its map.

use std::time::Duration;

use crate::state::NO_RESTORE;
use crate::step::{act, wait};
use crate::{
    ACCEPT_NUMBER, Action, Cause, Claim, Entry, Facts, Map, Phase, Repair, Restore, Shard, ShardId, Step,
    Trends, adoption, guards,
};

/// A shard runs at least this long after its last slot has left: retries of clients still go there.
const LEAST_DRAIN: Duration = Duration::from_secs(60);

/// A shard is removed only if the others stay below this share of their memory limit.
const FULLEST_AFTER_REMOVAL: f64 = 0.9;

/// Stops everything while a shard answers as another Raft group than the recorded one.
pub(crate) fn check_numbers(facts: Facts<'_>) -> Option<Step> {
    facts.formed().find_map(|(id, entry, shard)| {
        let leader = shard.leader.as_ref().filter(|leader| entry.number.as_ref() != Some(&leader.number))?;
        if let Some(cause) = other_cluster(facts, id, entry, shard) {
            return Some(Step::Hold(cause));
        }
        // A group that is not part of the store cannot serve the slots of the recorded one.
        let is_stranger = entry.number.is_some() && leader.slots.is_none() && facts.record.shards.len() > 1;
        let repair = is_stranger.then_some(Repair::Replace);
        let entry = Entry { number: Some(leader.number.clone()), repair, ..entry.clone() };
        let message = format!("shard {id}: its cluster number is now {}", leader.number);
        facts.change("AcceptNumber", message, |record| {
            record.shards.insert(id, entry);
            // A recovered shard 0 may have an older map.
            record.map_version *= u64::from(id != 0);
        })
    })
}

/// Says so if a shard answers as another Raft group, and the user has not accepted that.
pub(crate) fn other_cluster(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Cause> {
    let found = &shard.leader.as_ref()?.number;
    let recorded = entry.number.as_ref().filter(|recorded| *recorded != found)?;
    let message = format!(
        "shard {id} has the cluster number {found}, not {recorded}, so nothing is changed. To accept it: {}",
        facts.annotate_command(ACCEPT_NUMBER, found)
    );
    (facts.wish.accepted_number.as_ref() != Some(found)).then(|| Cause::new("OtherCluster", message))
}

/// Reports a shard without a leader.
pub(crate) fn needs_leader(id: ShardId, shard: &Shard) -> Option<Step> {
    if shard.leader.is_some() { None } else { wait(id, "waiting for a leader") }
}

/// Takes a shard towards its next phase.
pub(crate) fn advance(
    facts: Facts<'_>,
    trends: &Trends,
    id: ShardId,
    entry: &Entry,
    shard: &Shard,
) -> Option<Step> {
    if entry.repair.is_some() {
        return None;
    }
    let enter = |phase, reason, message: &str| {
        facts.change_shard(id, Entry { phase, ..entry.clone() }, reason, message)
    };
    match entry.phase {
        Phase::Founding => return found(facts, id, entry, shard),
        Phase::Removed => return delete(facts, id, shard),
        Phase::Serving if id == 0 => return None,
        Phase::Adopted | Phase::Joining | Phase::Serving | Phase::Leaving => {}
    }
    let Some(map) = facts.map() else { return wait(0, "waiting for the slot map") };
    match (entry.phase, map.shards.get(&id)) {
        (Phase::Adopted, _) => adoption::sort(facts, map, id, entry, shard),
        (Phase::Joining, None) if !map.is_enabled => act(Action::EnableSharding),
        (Phase::Joining, None) => shard.leader.as_ref().and(act(Action::AddShard(id))),
        (Phase::Joining | Phase::Serving, Some(listed)) if listed.is_leaving => {
            enter(Phase::Leaving, "ShardLeaving", "the store is removing it")
        }
        (Phase::Joining, Some(_)) if map.is_moving => moving(id, map, "receiving slots"),
        (Phase::Joining, Some(listed)) if listed.slots == 0 => act(Action::Rebalance),
        (Phase::Joining, Some(_)) => enter(Phase::Serving, "ShardServing", "it has its slots"),
        (Phase::Serving, None) if shard.leader.as_ref().is_some_and(|leader| leader.slots == Some(0)) => {
            enter(Phase::Leaving, "ShardLeaving", "the store has removed it")
        }
        (Phase::Leaving, Some(listed)) if listed.is_leaving => moving(id, map, "giving its slots away"),
        (Phase::Leaving, Some(listed)) => act(Action::DrainShard(id, listed.store_id)),
        // The map is a hint for routing. The shard's own log says what it owns.
        (Phase::Leaving, None) if shard.leader.as_ref().is_some_and(|leader| leader.slots == Some(0)) => {
            let drained = trends.without_slots_for(id);
            if drained < facts.wish.drain_limit && (drained < LEAST_DRAIN || shard.clients > 0) {
                return wait(
                    id,
                    "it owns no slot any more, and runs on for a minute and until its clients have gone",
                );
            }
            enter(Phase::Removed, "ShardRemoved", "it owns no slot any more")
        }
        (Phase::Serving | Phase::Leaving, None) => {
            wait(id, "it is not in the slot map; waiting for its leader to confirm that it owns no slot")
        }
        _ => None,
    }
}

fn moving(id: ShardId, map: &Map, what: &str) -> Option<Step> {
    if map.problem.is_empty() { wait(id, what) } else { wait(id, format!("{what}: {}", map.problem)) }
}

fn found(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    // A shard that cannot be scheduled must not block a smaller wish.
    let is_unlisted = facts.map().is_some_and(|map| !map.shards.contains_key(&id));
    if id != 0 && is_unlisted && facts.record.shards.len() > facts.wanted_shards() as usize {
        let entry = Entry { phase: Phase::Removed, ..entry.clone() };
        return facts.change_shard(id, entry, "ShardRemoved", "it is no longer needed");
    }
    let Some(leader) = &shard.leader else {
        // A group forms only when all its nodes run, so one that is too large may never form.
        let voters = facts.wish.voters;
        let is_stuck = |node| !shard.pods.get(&node).is_some_and(|pod| pod.is_running);
        let is_empty = |node| shard.pods.get(&node).is_some_and(|pod| pod.is_empty);
        if shard.obstacle.is_some() && (voters..entry.size).any(is_stuck) && (0..voters).all(is_empty) {
            let entry = Entry { repair: Some(Repair::Restart), ..entry.clone() };
            return facts.change_shard(
                id,
                entry,
                "ScalePods",
                format!("starting anew with {voters} voter(s)"),
            );
        }
        return await_group(id, shard);
    };
    let message = format!("shard {id}: formed with the cluster number {}", leader.number);
    facts.change("ShardFormed", message, |record| {
        let phase = if id == 0 { Phase::Serving } else { Phase::Joining };
        record.shards.insert(id, Entry { phase, number: Some(leader.number.clone()), ..entry.clone() });
        record.is_restoring |= facts.wish.restore.is_some() && id == 0 && leader.keys == 0;
    })
}

/// Waits for a new group to form, and replaces the volumes that keep it from that.
pub(crate) fn await_group(id: ShardId, shard: &Shard) -> Option<Step> {
    let is_gone = |node| matches!(shard.claims.get(node), Some(Claim::Lost | Claim::Terminating));
    match shard.pods.iter().find(|(node, pod)| is_gone(node) && !pod.is_running && !pod.is_terminating) {
        Some((node, _)) => act(Action::ReplaceVolume(id, *node)),
        None => wait(id, "waiting for all its pods to form a group"),
    }
}

fn delete(facts: Facts<'_>, id: ShardId, shard: &Shard) -> Option<Step> {
    if shard.has_objects_in_use() {
        return act(Action::DeleteShard(id));
    }
    if !shard.pods.is_empty() {
        return wait(id, "waiting for its pods to stop");
    }
    facts.change("ShardDeleted", format!("shard {id}: deleted"), |record| {
        record.shards.remove(&id);
    })
}

/// Adds or removes one shard, after the previous change is complete. An upgrade goes first if it
/// `may_restart` pods.
pub(crate) fn resize(facts: Facts<'_>, may_restart: bool) -> Option<Step> {
    let (count, wanted) = (facts.record.shards.len(), facts.wanted_shards() as usize);
    let Some(map) = facts.map() else {
        return if count == wanted { None } else { wait(0, "waiting for the slot map") };
    };
    if !map.is_enabled && (wanted > 1 || facts.wish.sharding == Some(true)) {
        return guards::enable_sharding(facts);
    }
    if count == wanted {
        return None;
    }
    if let Some(name) = map.strangers.first() {
        return Some(Step::Wait(format!(
            "the slot map has the shard {name}, which this resource does not run"
        )));
    }
    let is_upgraded = facts.shards().all(|(_, _, shard)| shard.pods.values().all(|pod| pod.is_current));
    if !facts.is_settled() || may_restart && !is_upgraded {
        return Some(Step::Wait("waiting for the previous change to complete".to_owned()));
    }
    if count < wanted {
        let entry = Entry { phase: Phase::Founding, size: facts.wish.voters, number: None, repair: None };
        return facts.change_shard(facts.record.next_shard, entry, "CreateShard", "creating its pods");
    }
    let (id, entry, _) = facts.shards().last().filter(|(id, ..)| *id != 0)?;
    let memory: Vec<f64> =
        facts.shards().filter_map(|(_, _, shard)| Some(shard.leader.as_ref()?.load.memory)).collect();
    if crate::autoscaling::highest_without_last(&memory) > FULLEST_AFTER_REMOVAL {
        return wait(id, "not removed, because the other shards have no memory for its keys");
    }
    let entry = Entry { phase: Phase::Leaving, ..entry.clone() };
    facts.change_shard(id, entry, "ShardLeaving", "taking it out of the services")
}

/// Restores the backup when all shards have their slots, and then lets clients in.
pub(crate) fn restore(facts: Facts<'_>) -> Option<Step> {
    let source = facts.wish.restore.as_deref().unwrap_or(NO_RESTORE);
    let open = |reason, message: &str| {
        facts.change(reason, message.to_owned(), |record| {
            record.is_restoring = false;
            record.filled_by = Some(source.to_owned());
        })
    };
    if !facts.record.is_restoring {
        facts.record.filled_by.is_none().then_some(())?;
        return open("NoteSource", "noting on the PVCs which restore has filled them");
    }
    let waiting = |reason: &str| Some(Step::Wait(reason.to_owned()));
    let has_shards = facts.is_settled() && facts.record.shards.len() == facts.wanted_shards() as usize;
    match facts.observed.restore {
        // A Job replaces keys, so none may run beside clients or beside another.
        Restore::Obsolete => act(Action::StopRestore),
        Restore::Running => waiting("restoring the backup"),
        _ if facts.wish.restore.is_none() => open("RestoreCancelled", "serving clients without the restore"),
        Restore::Complete => open("Restored", "the backup is restored"),
        Restore::Absent if has_shards => act(Action::StartRestore),
        Restore::Absent => waiting("waiting for the shards before the restore"),
        Restore::Failed => {
            let occasion = format!("retry-{}", facts.observed.restore_attempt);
            if facts.allows(&occasion) {
                return act(Action::StopRestore);
            }
            let cause =
                facts.observed.restore_obstacle.as_ref().map_or("see the log of its Job", |it| &it.message);
            let command = facts.consent_command(&occasion);
            let message =
                format!("the restore has failed: {cause}. Correct `restore`, or run it again: {command}");
            Some(Step::Hold(Cause::new("RestoreFailed", message)))
        }
    }
}

/// Deletes the volumes of removed shards when their time is over.
pub(crate) fn purge(facts: Facts<'_>) -> Option<Step> {
    let mut removed = facts.observed.shards.iter().filter(|(id, _)| !facts.record.shards.contains_key(id));
    removed.find_map(|(id, shard)| {
        // A second operator with an older record may have applied the StatefulSet again.
        if shard.has_retired_claims() && shard.has_objects_in_use() {
            return act(Action::DeleteShard(*id));
        }
        let (node, _) = shard.claims.iter().find(|(_, claim)| **claim == Claim::Expired)?;
        act(Action::DeleteClaim(*id, *node))
    })
}
