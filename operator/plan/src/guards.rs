//! Changes that are held back because they would break a store that works: too little memory for
//! its data, and sharding beside commands over several slots.

use crate::step::{act, wait};
use crate::{Action, Cause, Facts, Step, Trends};

/// Says why the StatefulSets must keep their pod template, if they must.
pub fn held_template(facts: Facts<'_>, trends: &Trends) -> Option<Cause> {
    let capacity = facts.wish.capacity?;
    let occasion = format!("shrink-{}", facts.wish.edition);
    if facts.allows(&occasion) {
        return None;
    }
    facts.formed().find_map(|(id, _, shard)| {
        if !shard.has_set || shard.capacity.is_some_and(|present| present <= capacity) {
            return None;
        }
        let finding = match trends.data_bytes(id) {
            Some(bytes) if bytes > capacity => "has more data than",
            // Pods that do not run may need the lower limit to be scheduled.
            None if shard.runs() => "does not report its data, which may be more than",
            _ => return None,
        };
        let message = format!(
            "the pods are not changed: shard {id} {finding} the {} MiB that the new memory limit and max_memory \
             allow. Take the change back, delete keys, or add shards. To accept OOM errors or evictions: {}",
            capacity >> 20,
            facts.consent_command(&occasion)
        );
        Some(Cause::new("MemoryBelowData", message))
    })
}

/// Records that commands over several slots are in use, before a restart resets their counters.
pub(crate) fn note_cross_slot_commands(facts: Facts<'_>) -> Option<Step> {
    let is_new = !facts.record.has_cross_slot_commands && has_cross_slot_commands(facts);
    if !is_new || facts.map()?.is_enabled {
        return None;
    }
    let message =
        "clients use commands over several slots, so only `sharding: true` turns sharding on".to_owned();
    facts.change("CrossSlotCommands", message, |record| record.has_cross_slot_commands = true)
}

fn has_cross_slot_commands(facts: Facts<'_>) -> bool {
    facts.record.has_cross_slot_commands || facts.shards().any(|(_, _, shard)| shard.has_cross_slot_commands)
}

/// Says why sharding must not be turned on, if it must not.
pub(crate) fn against_sharding(facts: Facts<'_>) -> Option<Cause> {
    let (reason, why) = match facts.wish.sharding {
        Some(false) => ("ShardingForbidden", "the spec has `sharding: false`"),
        None if has_cross_slot_commands(facts) => (
            "CrossSlotCommands",
            "clients have used commands over several slots (kv_cross_slot_commands_total), which would get \
             CROSSSLOT for good",
        ),
        _ => return None,
    };
    let message = format!(
        "no shard is added, because {why}. To allow sharding: kubectl patch -n {} mooncluster {} --type=merge \
         -p '{{\"spec\":{{\"sharding\":true}}}}'",
        facts.wish.namespace, facts.wish.name
    );
    Some(Cause::new(reason, message))
}

/// Turns sharding on, unless that is held back.
pub(crate) fn enable_sharding(facts: Facts<'_>) -> Option<Step> {
    if let Some(cause) = against_sharding(facts) {
        return Some(Step::Hold(cause));
    }
    // Each node counts the commands of its own clients.
    let is_counted = facts.shards().all(|(_, entry, shard)| (0..entry.size).all(|node| shard.is_ready(node)));
    if !facts.is_settled() || facts.wish.sharding.is_none() && !is_counted {
        return wait(0, "waiting for its nodes before sharding is turned on");
    }
    act(Action::EnableSharding)
}
