//! The life of shards, and the restore of a new cluster.
//!
//! ```text
//!   Founding ──► Joining ──► Serving ──► Leaving ──► Removed
//!       │     add, rebalance            shard remove     ▲
//!       └──────────────── no longer wished ──────────────┘
//! ```
//!
//! The store keeps the state of a move. The rules only set its goal and read its map.

use crate::step::{act, wait};
use crate::{Action, Claim, Entry, Facts, Map, Phase, Restore, Shard, ShardId, Step, adoption};

/// A shard is removed only if the others stay below this share of their memory limit.
const FULLEST_AFTER_REMOVAL: f64 = 0.9;

/// Stops everything while a shard answers as another Raft group than the recorded one.
pub(crate) fn check_numbers(facts: Facts<'_>) -> Option<Step> {
    facts.shards().filter(|(_, entry, _)| entry.phase.is_formed()).find_map(|(id, entry, shard)| {
        let found = &shard.leader.as_ref()?.number;
        match &entry.number {
            Some(recorded) if recorded == found => None,
            Some(recorded) if facts.wish.accepted_number.as_ref() != Some(found) => wait(
                id,
                format!("its leader has the cluster number {found}, not {recorded}; nothing is changed"),
            ),
            _ => {
                let entry = Entry { number: Some(found.clone()), ..entry.clone() };
                facts.change_shard(id, entry, "AcceptNumber", format!("its cluster number is now {found}"))
            }
        }
    })
}

/// Reports a shard without a leader. No rule repairs a lost majority.
pub(crate) fn needs_leader(id: ShardId, shard: &Shard) -> Option<Step> {
    if shard.leader.is_some() { None } else { wait(id, "waiting for a leader") }
}

/// Takes a shard towards its next phase.
pub(crate) fn advance(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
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
        (Phase::Serving, None) => enter(Phase::Leaving, "ShardLeaving", "the store has removed it"),
        (Phase::Leaving, Some(listed)) if listed.is_leaving => moving(id, map, "giving its slots away"),
        (Phase::Leaving, Some(listed)) => act(Action::DrainShard(id, listed.store_id)),
        // The map is a hint for routing. The shard's own log says what it owns.
        (Phase::Leaving, None) if shard.leader.as_ref().is_some_and(|leader| leader.slots == Some(0)) => {
            enter(Phase::Removed, "ShardRemoved", "it owns no slot any more")
        }
        (Phase::Leaving, None) => wait(id, "waiting for its leader to confirm that it owns no slot"),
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
        // A group forms only when all its nodes run.
        let is_gone = |node| matches!(shard.claims.get(node), Some(Claim::Lost | Claim::Terminating));
        return match shard
            .pods
            .iter()
            .find(|(node, pod)| is_gone(node) && !pod.is_running && !pod.is_terminating)
        {
            Some((node, _)) => act(Action::ReplaceVolume(id, *node)),
            None => wait(id, "waiting for all its pods to form a group"),
        };
    };
    let message = format!("shard {id}: formed with the cluster number {}", leader.number);
    facts.change("ShardFormed", message, |record| {
        let phase = if id == 0 { Phase::Serving } else { Phase::Joining };
        record.shards.insert(id, Entry { phase, size: entry.size, number: Some(leader.number.clone()) });
        record.is_restoring |= facts.wish.restores && id == 0 && leader.keys == 0;
    })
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

/// Adds or removes one shard, after the previous change is complete.
pub(crate) fn resize(facts: Facts<'_>) -> Option<Step> {
    let (count, wanted) = (facts.record.shards.len(), facts.wanted_shards() as usize);
    let Some(map) = facts.map() else {
        return if count == wanted { None } else { wait(0, "waiting for the slot map") };
    };
    // Commands across slots fail once sharding is on. That must not begin at the first peak.
    let may_grow = facts.wish.autoscaling.shards.is_some_and(|rule| rule.bounds.max > 1);
    if !map.is_enabled && (may_grow || wanted > 1) && facts.is_settled() {
        return act(Action::EnableSharding);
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
    if !facts.is_settled() || !is_upgraded {
        return Some(Step::Wait("waiting for the previous change to complete".to_owned()));
    }
    if count < wanted {
        let entry = Entry { phase: Phase::Founding, size: facts.wish.voters, number: None };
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
    if !facts.record.is_restoring {
        return None;
    }
    let open = |reason, message: &str| facts.change(reason, message.to_owned(), |it| it.is_restoring = false);
    let waiting = |reason: &str| Some(Step::Wait(reason.to_owned()));
    let has_shards = facts.is_settled() && facts.record.shards.len() == facts.wanted_shards() as usize;
    match facts.observed.restore {
        // A Job replaces keys, so none may run beside clients or beside another.
        Restore::Obsolete => act(Action::StopRestore),
        Restore::Running => waiting("restoring the backup"),
        _ if !facts.wish.restores => open("RestoreCancelled", "serving clients without the restore"),
        Restore::Complete => open("Restored", "the backup is restored"),
        Restore::Absent if has_shards => act(Action::StartRestore),
        Restore::Absent => waiting("waiting for the shards before the restore"),
        Restore::Failed => {
            waiting("the restore has failed: read the log of its Job, and delete that to retry")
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
