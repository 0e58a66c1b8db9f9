//! The steps that can lose data or stop a shard. Each needs the user's consent to its occasion.
//!
//! ```text
//!   no majority ──► Recover: no pods ──► Job ──► other volumes deleted ──► one voter, new number
//!   no data ──────► Restart: no pods ──► Replace: new group ──► shard replace ──► Joining
//! ```
//!
//! An occasion has something that the step ends, such as the cluster number. So a consent that is
//! forgotten on the resource never acts again. The entry keeps the old number until the repair is
//! complete: if the status is lost meanwhile, the new group is reported as another cluster.

use crate::state::NO_RESTORE;
use crate::step::{act, wait};
use crate::{
    Action, Cause, Claim, Entry, Facts, NodeId, Phase, Repair, Restore, Shard, ShardId, Step, Survivor,
    shards,
};

/// The occasion to recover a shard, with the node to recover. Each attempt replaces its pod.
pub(crate) fn recovery(id: ShardId, entry: &Entry, shard: &Shard) -> Option<(String, NodeId)> {
    let is_known = shard.says_no_majority && shard.blindness.is_none() && !may_serve(shard);
    let Survivor { node, index } = shard.survivor.filter(|_| is_known)?;
    shard.claims.get(&node).filter(|claim| **claim == Claim::Bound)?;
    let number = entry.number.as_deref().unwrap_or("unknown");
    let pod = shard.pods.get(&node)?.uid;
    Some((format!("recover-s{id}-{number}-node{node}-{index}-{pod:08x}"), node))
}

/// The occasion to replace a shard, if each of its nodes is known to have no data. A volume that
/// comes back needs a new pod, so it ends the occasion.
pub(crate) fn replacement(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<String> {
    let has_no_data = |node: NodeId| match shard.pods.get(&node) {
        Some(pod) if pod.is_running => pod.is_empty,
        _ => shard.claims.get(&node) == Some(&Claim::Lost),
    };
    let is_lost = !may_serve(shard) && (0..entry.size).all(has_no_data);
    let pods = shard.pods.values().fold(0_u32, |sum, pod| sum.wrapping_add(pod.uid));
    let number = entry.number.as_ref().unwrap_or(&facts.wish.edition);
    is_lost.then(|| format!("replace-s{id}-{number}-{pods:08x}"))
}

/// A kubelet may reach a majority that the operator does not reach.
fn may_serve(shard: &Shard) -> bool {
    shard.leader.is_some() || shard.pods.values().any(|pod| pod.passes_probe)
}

/// The occasion to restart the outdated pods of a shard whose leader is not known.
pub(crate) fn restart_occasion(id: ShardId, shard: &Shard) -> Option<String> {
    let is_outdated = shard.pods.values().any(|pod| !pod.is_current && pod.is_running && !pod.is_terminating);
    (shard.leader.is_none() && is_outdated).then(|| format!("restart-s{id}-{}", shard.outdated_pods))
}

/// Restarts these pods, if the user allows it.
pub(crate) fn restart(facts: Facts<'_>, id: ShardId, shard: &Shard) -> Option<Step> {
    restart_occasion(id, shard).filter(|occasion| facts.allows(occasion)).and(act(Action::RestartShard(id)))
}

/// Reopens the slots whose keys are lost if the user allows it, and reports them otherwise.
pub(crate) fn reopen(facts: Facts<'_>) -> Option<Step> {
    let (occasion, slots) = reopening(facts)?;
    if facts.allows(&occasion) {
        return act(Action::ReopenSlots(slots.to_owned()));
    }
    closed_slots(facts).map(Step::Hold)
}

/// Says so if slots are closed.
pub(crate) fn closed_slots(facts: Facts<'_>) -> Option<Cause> {
    let (occasion, slots) = reopening(facts)?;
    let command = facts.consent_command(&occasion);
    let message =
        format!("the slots {slots} have lost their keys, and are closed. To reopen them, empty: {command}");
    Some(Cause::new("SlotsClosed", message))
}

fn reopening(facts: Facts<'_>) -> Option<(String, &str)> {
    let map = facts.map()?;
    let number = facts.record.shards.get(&0)?.number.as_ref()?;
    Some((format!("reopen-{number}-{}", map.version), map.closed_slots.as_deref()?))
}

/// Begins a repair that the user has allowed, or takes it one step further.
pub(crate) fn advance(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    match entry.repair {
        // A Job that has ended must not count for the next recovery.
        None if matches!(shard.recovery, Restore::Complete | Restore::Failed) => {
            act(Action::DeleteRecovery(id))
        }
        None if entry.is_formed() && shard.recovery == Restore::Absent => begin(facts, id, entry, shard),
        None => None,
        Some(Repair::Replace) => replace(facts, id, entry, shard),
        Some(_) if shard.set_size > 0 || !shard.pods.is_empty() => {
            wait(id, "waiting for its pods to stop. A pod on a dead machine ends when you delete that Node")
        }
        Some(Repair::Recover(survivor)) => recover(facts, id, entry, shard, survivor),
        Some(Repair::Restart) => {
            // A shard that never had a group has no slots to take over.
            let repair = entry.phase.is_formed().then_some(Repair::Replace);
            let entry = Entry { phase: Phase::Founding, size: facts.wish.voters, repair, ..entry.clone() };
            facts.change_shard(id, entry, "CreateShard", "starting its pods as a new group")
        }
    }
}

fn begin(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    if replacement(facts, id, entry, shard).is_some_and(|occasion| facts.allows(&occasion)) {
        let entry = Entry { repair: Some(Repair::Restart), ..entry.clone() };
        return facts.change_shard(id, entry, "GiveUpShard", "giving up its keys, and stopping its pods");
    }
    let (_, survivor) = recovery(id, entry, shard).filter(|(it, _)| facts.allows(it))?;
    let entry = Entry { repair: Some(Repair::Recover(survivor)), ..entry.clone() };
    facts.change_shard(id, entry, "RecoverShard", format!("stopping its pods to recover node {survivor}"))
}

fn recover(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard, survivor: NodeId) -> Option<Step> {
    let has_volume = shard.claims.get(&survivor) == Some(&Claim::Bound);
    let mut others = shard.claims.iter().filter(|(node, _)| **node != survivor);
    match shard.recovery {
        Restore::Absent if has_volume => act(Action::StartRecovery(id, survivor)),
        Restore::Running => wait(id, format!("a Job recovers node {survivor}")),
        Restore::Complete if has_volume => match others.find(|(_, claim)| claim.is_in_use()) {
            Some((node, _)) => act(Action::DeleteClaim(id, *node)),
            None if shard.claims.len() > 1 => wait(id, "waiting for the other volumes to be deleted"),
            None => facts.change(
                "ShardRecovered",
                format!("shard {id}: node {survivor} is recovered"),
                |record| {
                    record.shards.insert(id, Entry { number: None, repair: None, ..entry.clone() });
                },
            ),
        },
        _ => {
            let cause = shard.obstacle.as_ref().map_or("its Job or its volume has failed", |it| &it.message);
            let message = format!("node {survivor} is not recovered, and the pods start again: {cause}");
            facts.change_shard(id, Entry { repair: None, ..entry.clone() }, "RecoveryFailed", message)
        }
    }
}

fn replace(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    let Some(leader) = &shard.leader else { return shards::await_group(id, shard) };
    let finish = |phase, message: &str| {
        facts.change("ShardReplaced", format!("shard {id}: {message}"), |record| {
            record.shards.insert(
                id,
                Entry { phase, size: entry.size, number: Some(leader.number.clone()), repair: None },
            );
            if record.shards.len() == 1 && leader.keys == 0 {
                record.map_version = 0;
                record.is_restoring = facts.wish.restore.is_some();
                record.filled_by = Some(NO_RESTORE.to_owned());
            }
        })
    };
    if leader.slots.is_some() || facts.record.shards.len() == 1 {
        return finish(if id == 0 { Phase::Serving } else { Phase::Joining }, "a new group has its slots");
    }
    if id == 0 {
        let mut others =
            facts.formed().filter(|(_, _, it)| it.leader.as_ref().is_some_and(|it| it.slots.is_some()));
        return match others.next() {
            Some((through, ..)) => act(Action::ReplaceShard { id, store_id: 0, through }),
            None => wait(id, "waiting for another shard that has a copy of the slot map"),
        };
    }
    let Some(map) = facts.map() else { return wait(0, "waiting for the slot map") };
    match map.shards.get(&id) {
        Some(listed) => act(Action::ReplaceShard { id, store_id: listed.store_id, through: 0 }),
        None => finish(Phase::Removed, "the lost shard is not in the slot map"),
    }
}
