//! What the status says of the store. A condition is true or false only if that was observed.

use std::time::Duration;

use crate::{
    Cause, Entry, Facts, Phase, Pressure, Problem, Repair, Shard, ShardId, Trends, adoption, repairs, shards,
};

/// A shard without a leader counts as having an election for this long.
const ELECTION: Duration = Duration::from_secs(10);

/// The conditions that [`conditions`] returns.
pub const HEALTH_CONDITIONS: [&str; 8] = [
    "Ready",
    "Degraded",
    "MemoryPressure",
    "DiskPressure",
    "BackupFailing",
    "ArchiveFailing",
    "ScalingLimited",
    "SpecIgnored",
];

/// The value of a condition, which is `None` if it is not known, and its cause.
pub type Finding = (Option<bool>, Cause);

/// Returns the values of [`HEALTH_CONDITIONS`]. `trends` must include these facts.
pub fn conditions(facts: Facts<'_>, trends: &Trends) -> [Finding; 8] {
    let limit = trends.pressures().into_iter().find_map(|pressure| match pressure {
        Pressure::Limited(cause) => Some(cause.clone()),
        _ => None,
    });
    let outage = outage(facts, trends);
    let unknown = blindness(facts).map(|cause| (None, cause));
    let fault = outage.clone().or_else(|| pods_down(facts)).or_else(|| store_problem(facts));
    let not_ready = starting(facts).or(outage).or_else(|| skipped_restore(facts));
    let of_kinds = |kinds: &[(&str, &str)]| match &facts.observed.problems {
        Some(problems) => found(first_of(problems, kinds), "NoProblem"),
        None => (None, blindness(facts).unwrap_or_else(no_verdict)),
    };
    [
        (not_ready.map(|cause| (Some(false), cause)).or(unknown.clone()))
            .unwrap_or((Some(true), Cause::new("Serving", ""))),
        fault.map(|cause| (Some(true), cause)).or(unknown).unwrap_or(found(None, "AllPodsReady")),
        of_kinds(&[("out_of_memory", "OutOfMemory"), ("memory", "MemoryLow")]),
        of_kinds(&[("disk_full", "DiskFull"), ("disk", "DiskLow")]),
        of_kinds(&[("backup", "BackupFailed")]),
        of_kinds(&[("archive", "ArchiveFailed")]),
        found(limit, "NotLimited"),
        found(ignored(facts), "AllFieldsApply"),
    ]
}

/// Says why a pod of a shard or of the restore does not run.
pub fn obstacle(facts: Facts<'_>) -> Option<&Cause> {
    let of_restore = facts.observed.restore_obstacle.as_ref().filter(|_| facts.record.is_restoring);
    facts.shards().find_map(|(_, _, shard)| shard.obstacle.as_ref()).or(of_restore)
}

fn found(cause: Option<Cause>, otherwise: &str) -> Finding {
    (Some(cause.is_some()), cause.unwrap_or_else(|| Cause::new(otherwise, "")))
}

fn no_verdict() -> Cause {
    Cause::new("NoVerdict", "no node reports the state of the store")
}

/// The first problem of the first of these kinds that has one, with the reason for that kind.
fn first_of(problems: &[Problem], kinds: &[(&str, &str)]) -> Option<Cause> {
    kinds.iter().find_map(|(kind, reason)| {
        problems
            .iter()
            .find(|problem| problem.kind == *kind)
            .map(|problem| Cause::new(reason, &problem.message))
    })
}

fn with_obstacle(reason: &str, message: &str, obstacle: Option<&Cause>) -> Cause {
    Cause::new(reason, obstacle.map_or(message.to_owned(), |it| format!("{message}: {}", it.message)))
}

fn starting(facts: Facts<'_>) -> Option<Cause> {
    let first = facts.record.shards.get(&0);
    if first.is_none() {
        // Pods that are not adopted yet may serve.
        let may_serve = facts.observed.shards.values().any(Shard::runs);
        let waiting = (!may_serve).then(|| Cause::new("Creating", "no pod runs yet"));
        return adoption::other_volumes(facts).or(waiting);
    }
    if first.is_some_and(|entry| entry.phase == Phase::Founding && entry.repair != Some(Repair::Replace)) {
        let silence = facts.observed.shards.get(&0).and_then(|shard| shard.blindness.as_ref());
        return Some(with_obstacle("Creating", "shard 0 is not in service yet", obstacle(facts).or(silence)));
    }
    let message = "clients are kept out until the backup is restored";
    facts.record.is_restoring.then(|| with_obstacle("Restoring", message, obstacle(facts)))
}

/// Why the operator cannot know whether the store serves.
fn blindness(facts: Facts<'_>) -> Option<Cause> {
    if facts.record.shards.is_empty() {
        let cause = facts.observed.shards.values().find_map(|shard| shard.blindness.clone());
        return cause
            .or_else(|| Some(Cause::new("NotAdopted", "the operator has not adopted the objects yet")));
    }
    facts.formed().find_map(|(id, _, shard)| {
        let cause = shard.blindness.as_ref().filter(|_| shard.leader.is_none())?;
        Some(offer_restart(facts, id, shard, cause.clone()))
    })
}

fn offer_restart(facts: Facts<'_>, id: ShardId, shard: &Shard, mut cause: Cause) -> Cause {
    if let Some(occasion) = repairs::restart_occasion(id, shard) {
        let command = facts.consent_command(&occasion);
        cause.message +=
            &format!(". If its pods need the new spec or Secrets, restart them all at once: {command}");
    }
    cause
}

/// Why requests are known to fail.
fn outage(facts: Facts<'_>, trends: &Trends) -> Option<Cause> {
    let of_shard = facts.shards().find_map(|(id, entry, shard)| {
        if entry.repair.is_some_and(|repair| entry.phase.is_formed() || repair == Repair::Replace) {
            return Some(with_obstacle(
                "Recovering",
                &format!("shard {id} is being repaired"),
                shard.obstacle.as_ref(),
            ));
        }
        match &shard.leader {
            _ if !entry.is_formed() => None,
            Some(_) => shards::other_cluster(facts, id, entry, shard),
            None => without_leader(facts, id, entry, shard, trends.without_leader_for(id) > ELECTION),
        }
    });
    let critical: Vec<Problem> =
        facts.observed.problems.iter().flatten().filter(|it| it.is_critical).cloned().collect();
    // If the operator cannot look either, a shard that another one does not reach proves nothing.
    let unreachable =
        blindness(facts).is_none().then(|| first_of(&critical, &[("unreachable", "ShardUnreachable")]));
    let refusals = [("out_of_memory", "OutOfMemory"), ("disk_full", "DiskFull"), ("slots", "SlotsClosed")];
    let refusal = || first_of(&critical, &refusals).or(unreachable.flatten());
    of_shard.or_else(|| repairs::closed_slots(facts)).or_else(refusal)
}

fn without_leader(
    facts: Facts<'_>,
    id: ShardId,
    entry: &Entry,
    shard: &Shard,
    has_lasted: bool,
) -> Option<Cause> {
    if let Some(occasion) = repairs::replacement(facts, id, entry, shard).filter(|_| has_lasted) {
        let message = format!(
            "no node of shard {id} has data. Bring its volumes back if you can. To give up its keys, and start \
             it empty: {}",
            facts.consent_command(&occasion)
        );
        return Some(Cause::new("ShardLost", message));
    }
    if !shard.runs() {
        return Some(with_obstacle(
            "PodsNotRunning",
            &format!("no pod of shard {id} runs"),
            shard.obstacle.as_ref(),
        ));
    }
    if shard.blindness.is_some() {
        return None;
    }
    if !shard.says_no_majority || !has_lasted {
        let cause = with_obstacle("NoLeader", &format!("shard {id} has no leader"), shard.obstacle.as_ref());
        return Some(offer_restart(facts, id, shard, cause));
    }
    let message =
        format!("the nodes of shard {id} report that most voters are down, unreachable or without data");
    let mut cause = with_obstacle("NoMajority", &message, shard.obstacle.as_ref());
    cause.message += ". Nothing is lost if you bring them back";
    let Some((occasion, survivor)) = repairs::recovery(id, entry, shard) else {
        return Some(offer_restart(facts, id, shard, cause));
    };
    cause.message += &format!(
        ". If they are lost for good, go on with node {survivor}, which deletes the other volumes of the shard \
         and may lose acknowledged writes: {}",
        facts.consent_command(&occasion)
    );
    Some(cause)
}

fn pods_down(facts: Facts<'_>) -> Option<Cause> {
    let mut down = Vec::new();
    for (id, entry, shard) in facts.shards().filter(|(id, ..)| facts.record.serves(*id)) {
        let is_up = |node: &u32| match shard.blindness {
            Some(_) => shard.pods.get(node).is_some_and(|pod| pod.passes_probe),
            None => shard.is_ready(*node),
        };
        let nodes = (0..entry.size).filter(|node| !is_up(node));
        down.extend(nodes.map(|node| format!("{}-s{id}-{node}", facts.wish.name)));
    }
    let obstacle = obstacle(facts);
    if down.is_empty() {
        return obstacle.cloned();
    }
    let reason = obstacle.map_or("PodsNotReady", |it| &it.reason);
    Some(with_obstacle(reason, &format!("not ready: {}", down.join(", ")), obstacle))
}

fn store_problem(facts: Facts<'_>) -> Option<Cause> {
    let problems = facts.observed.problems.as_ref()?;
    let problem = problems.iter().find(|it| it.is_critical).or(problems.first())?;
    Some(Cause::new("StoreProblem", &problem.message))
}

/// Says so if the store runs with other data than `restore` names.
fn skipped_restore(facts: Facts<'_>) -> Option<Cause> {
    let Some(source) = &facts.record.filled_by else { return adoption::other_volumes(facts) };
    let is_pending = starting(facts).is_some();
    facts.wish.restore.as_ref().filter(|wanted| *wanted != source && !is_pending)?;
    let message = format!(
        "the cluster serves other data than `restore` names. Remove `restore` to keep that data. To restore, \
         delete the resource, run `{}`, and create it again",
        adoption::deletion_command(facts)
    );
    Some(Cause::new("RestoreNotApplied", message))
}

/// The first field of the spec that has no effect.
fn ignored(facts: Facts<'_>) -> Option<Cause> {
    let (wish, rules) = (facts.wish, facts.wish.autoscaling);
    // The default of a number is no statement of the user.
    let numbers = [
        ("shards", wish.shards, 1, rules.shards.map(|rule| rule.bounds)),
        ("readReplicas", wish.replicas, 0, rules.replicas.map(|rule| rule.bounds)),
    ];
    let outside = numbers.into_iter().find_map(|(field, number, default, bounds)| {
        let bounds = bounds.filter(|it| number != default && it.clamp(number) != number)?;
        let message =
            format!("{field} is {number}, and autoscaling keeps it from {} to {}", bounds.min, bounds.max);
        Some(Cause::new("OutsideBounds", message))
    });
    let has_no_target = rules.shards.is_some_and(|rule| rule.writes.is_none()) && wish.capacity.is_none();
    let message = "autoscaling.shards has no target: there is no memory limit, and no writesPerSecond";
    let class = facts.observed.claim_of_other_class.as_ref().map(|claim| {
        let message =
            format!("the kept PVC {claim} has another storage class. Delete it, and its node gets a new one");
        Cause::new("OtherStorageClass", message)
    });
    let no_target = has_no_target.then(|| Cause::new("NoMemoryLimit", message));
    let is_sharded = facts.map().is_some_and(|map| map.is_enabled);
    let sharding = (wish.sharding == Some(false) && is_sharded)
        .then(|| Cause::new("ShardingIsOn", "sharding is false, but it is on, and cannot be turned off"));
    let unapplied = facts.observed.unapplied.as_ref().map(|problem| Cause::new("NotApplied", problem));
    skipped_restore(facts).or(outside).or(no_target).or(class).or(sharding).or(unapplied)
}
