//! `kvctl shard`. It only sets the goal and shows the progress: the leader of shard 0 moves the
//! slots, so nothing depends on this program to go on.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use kv_client::{Clerk, ClerkError, RuntimeClerk};
use kv_protocol::slots::limits::{check_clocks, mebibytes};
use kv_protocol::slots::{Breach, BreachKind, Loss, ReshardRequest, ShardId, Slots, silence};
use kv_protocol::wire::shards::{Listed, Report};
use kv_transfer::progress::Progress;
use kv_transfer::restore::selection::slots;
use kv_transfer::{note, say, warning};

use crate::endpoints::{Endpoint, address};
use crate::output::Output;
use crate::{CtlError, FAILED, OK, Session};

/// Pause between two looks at the progress.
const PAUSE: Duration = Duration::from_millis(100);

/// Time without a change after which a wait ends, if a breach needs the operator.
const STUCK_TIME: Duration = Duration::from_secs(15);

/// The most ranges of slots in one row of a table.
const SHOWN_RANGES: usize = 4;

#[derive(Subcommand)]
pub(crate) enum ShardCommand {
    /// Show each shard with its slots, keys, memory and leader, the move in progress, and problems
    List,
    /// Make the cluster shard 0, which owns all slots. This cannot be undone
    ///
    /// From then on, a command whose keys have different slots fails with CROSSSLOT. It is refused
    /// if clients have sent such requests, or if a node cannot know because it does not answer or
    /// has restarted.
    Enable {
        /// Enable sharding even if that may break applications
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: Flags,
    },
    /// Add an empty cluster as a shard. It has no slots until `rebalance` or `move`
    ///
    /// Given the nodes of a listed shard, it records their addresses and cancels its removal.
    Add {
        /// Peer ports of the new cluster, which has the same cluster secret, password and CA
        /// certificate
        #[arg(value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = address, required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        flags: Flags,
    },
    /// Move the slots of a shard to the others, and remove it
    ///
    /// Leave its nodes running until their clients have left and a minute has passed, because
    /// retries of kvctl and the Rust client still go to them.
    Remove {
        /// The ID of the shard
        shard: ShardId,
        /// Give up a lost shard WITH ITS KEYS: the others get its slots empty. Refused while one of
        /// its nodes answers
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: Flags,
    },
    /// Give an empty cluster the ID and the slots of a lost shard, also of shard 0
    ///
    /// The keys of that shard are given up. It is refused while one of its nodes answers.
    Replace {
        /// The ID of the lost shard
        shard: ShardId,
        /// Peer ports of the new cluster, as for `add`
        #[arg(value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = address, required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        flags: Flags,
    },
    /// Let slots whose keys are lost serve again, empty. Other slots stay as they are
    Reopen {
        /// The slots that `shard list` reports as closed
        #[arg(value_parser = slots)]
        slots: Slots,
        #[command(flatten)]
        flags: Flags,
    },
    /// Move slots until all shards have equally many
    Rebalance {
        /// Give all shards about equally many bytes of keys and values, in place of slots
        #[arg(long)]
        by_size: bool,
        #[command(flatten)]
        flags: Flags,
    },
    /// Move slots to a shard
    Move {
        /// Slots and ranges of slots, such as 0-100,200
        #[arg(value_parser = slots)]
        slots: Slots,
        /// The ID of the shard that gets them
        #[arg(long, value_name = "SHARD")]
        to: ShardId,
        #[command(flatten)]
        flags: Flags,
    },
}

#[derive(Args)]
pub(crate) struct Flags {
    /// Show what would change and whether it fits, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only set the goal, whether or not it fits now; `kvctl shard list` shows the progress
    #[arg(long)]
    no_wait: bool,
}

/// Executes `kvctl shard`, and returns its exit status.
pub(crate) fn run(session: &Session, action: &ShardCommand) -> Result<u8, CtlError> {
    let Session { clerk, output, .. } = session;
    let (request, &Flags { dry_run, no_wait }) = match action {
        ShardCommand::List => {
            let report = clerk.run(Clerk::shards)?;
            report.warnings.iter().for_each(|line| warning!("{line}"));
            show(output, &report);
            return Ok(OK);
        }
        ShardCommand::Enable { force: false, flags } => (ReshardRequest::Enable, flags),
        ShardCommand::Enable { force: true, flags } => (ReshardRequest::ForceEnable, flags),
        ShardCommand::Add { nodes, flags } => (ReshardRequest::Add(nodes.clone()), flags),
        ShardCommand::Remove { shard, force: false, flags } => (ReshardRequest::Remove(*shard), flags),
        ShardCommand::Remove { shard, force: true, flags } => (ReshardRequest::GiveUp(*shard), flags),
        ShardCommand::Replace { shard, nodes, flags } => {
            (ReshardRequest::Replace(*shard, nodes.clone()), flags)
        }
        ShardCommand::Reopen { slots, flags } => (ReshardRequest::Reopen(slots.clone()), flags),
        ShardCommand::Rebalance { by_size: true, flags } => (ReshardRequest::RebalanceBySize, flags),
        ShardCommand::Rebalance { by_size: false, flags } => (ReshardRequest::Rebalance, flags),
        ShardCommand::Move { slots, to, flags } => (ReshardRequest::Move(slots.clone(), *to), flags),
    };
    // A new shard may be the remedy for a move that is stuck, so `add` does not wait for that.
    let is_immediate =
        matches!(request, ReshardRequest::Enable | ReshardRequest::ForceEnable | ReshardRequest::Add(_));
    let waits = !dry_run && !no_wait && !is_immediate;
    if let ReshardRequest::Reopen(slots) = &request {
        check_closed(slots, &clerk.run(Clerk::shards)?).map_err(invalid)?;
    }
    let sent = request.clone();
    let mut report = clerk.run(move |clerk| clerk.change_shards(&sent, dry_run))?;
    // The table shows the present problem.
    for line in report.warnings.iter().filter(|line| **line != report.problem) {
        // The other requests accept their consequences, or are judged by their outcome below.
        if request == ReshardRequest::Enable { warning!("{line}") } else { note!("{line}") }
    }
    let first = report.clone();
    let announce =
        |last: &Report| losses(&request, &first, last).iter().for_each(|line| say!("kvctl: {line}"));
    if waits {
        report =
            settle(clerk, &request, report, session.timeout, &|| false).inspect_err(|_| announce(&first))?;
    }
    show(output, &report);
    announce(&report);
    if dry_run {
        say!("kvctl: dry run: nothing was changed");
    }
    if matches!(request, ReshardRequest::Add(_)) {
        let empty = report.shards.iter().filter(|shard| shard.slots.is_empty() && !shard.is_leaving);
        for shard in empty.filter(|shard| check_clock(shard, &report.shards[0]).is_err()) {
            warning!("shard {} can get no slots until the clocks agree", shard.id);
        }
    }
    let objection = match waits {
        true => check_goal(&request, &first, &report).err(),
        false => check_plan(&request, &report).err().filter(|_| !no_wait),
    };
    // The report is the output, also with `--json`.
    Ok(objection.inspect(|objection| say!("kvctl: {objection}")).map_or(OK, |_| FAILED))
}

fn invalid(message: String) -> ClerkError {
    ClerkError::Invalid { message }
}

/// Refuses to reopen slots that serve while others are closed. A repeated request passes.
fn check_closed(slots: &Slots, report: &Report) -> Result<(), String> {
    let lost = report.breaches.iter().filter(|breach| breach.kind == BreachKind::Lost);
    let closed = lost.fold(Slots::default(), |all, breach| all.with(&breach.slots));
    if closed.is_empty() || !closed.within(slots).is_empty() {
        return Ok(());
    }
    Err(format!("none of the slots {slots} is closed. The closed slots are {closed}"))
}

/// Checks that the settled shards are those that a request has asked for, whose own report is
/// `first`.
fn check_goal(request: &ReshardRequest, first: &Report, last: &Report) -> Result<(), String> {
    let slots_of = |id| last.shards.iter().find(|shard| shard.id == id).map(|shard| &shard.slots);
    let is_reached = match request {
        ReshardRequest::Remove(id) => slots_of(*id).is_none(),
        ReshardRequest::Move(slots, to) => slots_of(*to).is_some_and(|own| slots.without(own).is_empty()),
        ReshardRequest::Rebalance | ReshardRequest::RebalanceBySize => first
            .shards
            .iter()
            .all(|shard| slots_of(shard.id).map_or(shard.goal.is_empty(), |own| *own == shard.goal)),
        _ => true,
    };
    let advice = "another command has changed the goal meanwhile. Check the shards, and repeat this one";
    if is_reached { Ok(()) } else { Err(advice.to_owned()) }
}

/// Checks that nothing is known which would keep the moves of a dry run from ending.
fn check_plan(request: &ReshardRequest, report: &Report) -> Result<(), String> {
    use ReshardRequest::{Move, Rebalance, RebalanceBySize, Remove};
    if !matches!(request, Move(..) | Rebalance | RebalanceBySize | Remove(_)) {
        return Ok(());
    }
    if let Some(obstacle) = obstacle(report) {
        return Err(format!("the plan cannot be completed: {}", obstacle.message));
    }
    report.shards.iter().try_for_each(|shard| {
        let mut sources = report.shards.iter().filter(|source| !source.slots.within(&shard.goal).is_empty());
        sources.try_for_each(|source| check_clock(shard, source))?;
        if shard.leader.is_none() && shard.slots != shard.goal {
            return Err(format!("the plan is not checked, because shard {} has no leader", shard.id));
        }
        let too_small = |_| format!("the plan does not fit into shard {}", shard.id);
        shard.check_room(&report.planned).map_err(too_small)
    })
}

/// Checks that the clocks of two shards allow a move between them, as far as they are known.
fn check_clock(shard: &Listed, other: &Listed) -> Result<(), String> {
    let ahead_ms = shard.clock_offset_ms.zip(other.clock_offset_ms).map_or(0, |(own, other)| own - other);
    check_clocks(&format!("shard {}", shard.id), other.id, ahead_ms)
}

/// Returns the first breach if only the operator can end it.
fn obstacle(report: &Report) -> Option<&Breach> {
    report.breaches.first().filter(|it| !it.kind.passes() && it.kind != BreachKind::Fenced)
}

/// Enables the shards of the clerk's cluster. If there are `new` clusters, given by their peer
/// ports, adds them and waits for the rebalance. It is the part of `kvserver cluster --shards` that
/// `kvctl shard` does otherwise.
///
/// # Errors
/// A step is refused, no node answers for `timeout`, or `is_stopping` returns true.
pub fn join_shards(
    clerk: &RuntimeClerk,
    new: &[Vec<String>],
    timeout: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<(), ClerkError> {
    // Each reshard request is safe to retry.
    let change = |request: ReshardRequest| {
        let end = Instant::now() + timeout;
        loop {
            let request = request.clone();
            match clerk.run(move |clerk| clerk.change_shards(&request, false)) {
                Err(ClerkError::NotAppended { .. } | ClerkError::OutcomeUnknown { .. })
                    if !is_stopping() && Instant::now() < end => {}
                result => return result,
            }
        }
    };
    change(ReshardRequest::Enable)?;
    for nodes in new {
        change(ReshardRequest::Add(nodes.clone()))?;
    }
    if !new.is_empty() {
        settle(clerk, &ReshardRequest::Rebalance, change(ReshardRequest::Rebalance)?, timeout, is_stopping)?;
    }
    Ok(())
}

/// Whether the wait for a reshard request is over. A repair does not wait for moves.
fn is_granted(request: &ReshardRequest, report: &Report) -> bool {
    let is_repaired = !report.breaches.iter().any(|breach| breach.kind.passes());
    match request {
        ReshardRequest::GiveUp(_) | ReshardRequest::Reopen(_) => is_repaired,
        ReshardRequest::Replace(id, _) => {
            is_repaired && report.shards.iter().any(|it| it.id == *id && it.leader.is_some())
        }
        _ => report.is_settled,
    }
}

/// Returns lines about what a reshard request gives up, from its own report and the last one. A
/// repeated reshard request must not advise a second restore.
fn losses(request: &ReshardRequest, first: &Report, last: &Report) -> Vec<String> {
    let (ReshardRequest::GiveUp(id) | ReshardRequest::Replace(id, _)) = request else { return Vec::new() };
    let Some(shard) = first.shards.iter().find(|it| it.id == *id && !is_granted(request, first)) else {
        return vec![format!(
            "that was done before, and nothing was changed: `losses` in `kvctl shard list --json` has what shard {id} \
             lost then"
        )];
    };
    let recorded = added_slots(&first.losses, &last.losses);
    let emptied = if recorded.is_empty() { &shard.slots } else { &recorded };
    let rolled_back = added_slots(&first.rollbacks, &last.rollbacks);
    let mut lines = Vec::new();
    if !rolled_back.is_empty() {
        lines
            .push(format!("slots {rolled_back} were moving to a lost shard, and may lack their last writes"));
    }
    if !emptied.is_empty() {
        lines.push(format!(
            "slots {emptied} lose their keys: refill them with `kvctl restore FILE --slots {emptied}`"
        ));
    }
    lines
}

/// The slots of the new entries in a list that drops its oldest ones.
fn added_slots(before: &[Loss], after: &[Loss]) -> Slots {
    let added = (0..before.len()).find_map(|dropped| after.strip_prefix(&before[dropped..])).unwrap_or(after);
    added.iter().fold(Slots::default(), |all, loss| all.with(&loss.slots))
}

/// Waits until the goal is reached. Asks the nodes of all shards in turn when one does not answer,
/// and gives up when none has answered for `timeout`.
fn settle(
    clerk: &RuntimeClerk,
    request: &ReshardRequest,
    mut report: Report,
    timeout: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<Report, ClerkError> {
    let mut progress = Progress::new();
    let mut total = 0;
    let mut unasked = VecDeque::new();
    let mut answered = Instant::now();
    let mut shown_problems = Vec::new();
    let mut changed = Instant::now();
    while !is_granted(request, &report) {
        total = report.slots_to_move.max(total);
        let keys = report.moving.as_ref().map_or(0, |moving| moving.keys);
        progress.slots(total - report.slots_to_move, total, keys);
        if !report.problem.is_empty() && !shown_problems.contains(&report.problem) {
            progress.end_line();
            let outlook = if report.breaches.is_empty() { ". The cluster retries" } else { "" };
            say!("kvctl: waiting: {}{outlook}", report.problem.trim_end_matches('.'));
            shown_problems.push(report.problem.clone());
        }
        if let Some(obstacle) = obstacle(&report).filter(|_| changed.elapsed() > STUCK_TIME) {
            return Err(invalid(format!("the goal is set, but {}", obstacle.message)));
        }
        std::thread::sleep(PAUSE);
        if unasked.is_empty() {
            unasked.extend(report.shards.iter().flat_map(|shard| shard.nodes.clone()));
        }
        let node = unasked.front().ok_or_else(|| interrupted("the address of no node is known"))?;
        match Endpoint::new(node.clone()).shards(clerk) {
            _ if is_stopping() => return Err(interrupted("the nodes are stopping")),
            // Without shard 0 a node reports its copy of the map, which may not have the goal yet.
            Ok(newer) if newer.version >= report.version => {
                if newer.shards.first().is_none_or(|first| first.leader.is_none()) {
                    unasked.pop_front();
                }
                if newer.slots_to_move != report.slots_to_move
                    || newer.moving.as_ref().is_some_and(|it| it.keys != keys)
                {
                    changed = Instant::now();
                }
                report = newer;
                answered = Instant::now();
            }
            Ok(_) => {
                unasked.pop_front();
                answered = Instant::now();
            }
            Err(problem) => {
                unasked.pop_front();
                if unasked.is_empty() && answered.elapsed() > timeout {
                    return Err(interrupted(&format!("no node answers ({problem})")));
                }
            }
        }
    }
    Ok(report)
}

fn interrupted(why: &str) -> ClerkError {
    ClerkError::OutcomeUnknown { reason: format!("{why}. The slots go on moving when the nodes run") }
}

fn show(output: &Output, report: &Report) {
    if output.is_json() {
        return output.line(&kv_protocol::slots::encode(report));
    }
    let titles = ["shard", "cluster", "slots", "ranges", "keys", "memory", "leader", "nodes"];
    let rows: Vec<_> = [titles.map(str::to_owned)].into_iter().chain(report.shards.iter().map(row)).collect();
    output.table(&rows, &["nodes", "ranges", "cluster"]);
    notes(report, true).iter().for_each(|note| output.line(note.as_bytes()));
}

fn row(shard: &Listed) -> [String; 8] {
    let memory = match (shard.used_memory, shard.max_memory) {
        (None, _) => "-".to_owned(),
        (Some(used), None | Some(0)) => format!("{} MiB", used >> 20),
        (Some(used), Some(most)) => format!("{} of {} MiB", used >> 20, most >> 20),
    };
    let no_leader = if shard.keys.is_some() { "no leader" } else { "no answer" };
    [
        shard.id.to_string(),
        shard.cluster.clone(),
        shard.slot_count.to_string(),
        abridged(&shard.slots),
        shard.keys.map_or("-".to_owned(), |keys| keys.to_string()),
        memory,
        shard.leader.as_deref().unwrap_or(no_leader).to_owned(),
        shard.nodes.join(","),
    ]
}

/// Returns lines about what is left to do.
pub(crate) fn notes(report: &Report, advises_recovery: bool) -> Vec<String> {
    let mut notes = Vec::new();
    if !report.enabled {
        notes.push("sharding is off: `kvctl shard enable` turns it on".to_owned());
    }
    for from in &report.shards {
        for to in report.shards.iter().filter(|to| to.id != from.id) {
            let slots = from.slots.within(&to.goal);
            if !slots.is_empty() {
                let count =
                    if slots.len() == 1 { "1 slot".to_owned() } else { format!("{} slots", slots.len()) };
                let planned = report.planned.iter().find(|it| (it.from, it.to) == (from.id, to.id));
                let size = planned.map(|it| format!(" ({})", mebibytes(it.bytes))).unwrap_or_default();
                notes.push(format!(
                    "to move: {count} from shard {} to shard {}: {}{size}",
                    from.id,
                    to.id,
                    abridged(&slots)
                ));
            }
        }
        if from.is_leaving {
            notes.push(format!("to remove: shard {}", from.id));
        }
    }
    if let Some(it) = &report.moving {
        let slots = abridged(&it.slots);
        let keys = kv_transfer::load::counted(it.keys, "copied");
        notes.push(format!("moving: {slots} from shard {} to shard {}, {keys}", it.from, it.to));
    }
    notes.extend(report.breaches.iter().map(|breach| format!("problem: {}", breach.message)));
    let is_explained = |id| report.breaches.iter().any(|it| it.shard == id && it.kind != BreachKind::Fenced);
    let silent =
        report.shards.iter().filter(|it| report.enabled && it.leader.is_none() && !is_explained(it.id));
    notes.extend(silent.filter(|_| advises_recovery).map(|shard| silence(shard.id)));
    if !report.problem.is_empty() && report.breaches.iter().all(|it| it.message != report.problem) {
        notes.push(format!("problem: {}", report.problem));
    }
    notes
}

/// Returns the first ranges of a set of slots.
fn abridged(slots: &Slots) -> String {
    let text = slots.to_string();
    match text.match_indices(',').nth(SHOWN_RANGES - 1) {
        Some((end, _)) => format!("{},...", &text[..end]),
        None if text.is_empty() => "-".to_owned(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use kv_protocol::wire::shards::Planned;

    use super::*;

    /// A report whose shards have these slots and goals.
    fn report(shards: &[(&str, &str)]) -> Report {
        let listed = |(id, (own, goal)): (ShardId, &(&str, &str))| Listed {
            id,
            slots: own.parse().unwrap(),
            goal: goal.parse().unwrap(),
            leader: Some("leader".to_owned()),
            ..Listed::default()
        };
        Report { shards: (0..).zip(shards).map(listed).collect(), ..Report::default() }
    }

    #[test]
    fn a_goal_that_another_command_has_replaced_is_not_reached() {
        let first = report(&[("0-9", "0-19"), ("10-19", "")]);
        let reached = report(&[("0-19", "0-19")]);
        let replaced = report(&[("0-14", "0-14"), ("15-19", "15-19")]);
        let moved = ReshardRequest::Move(slots("10-19").unwrap(), 0);
        for request in [ReshardRequest::Remove(1), moved, ReshardRequest::Rebalance] {
            assert_eq!(check_goal(&request, &first, &reached), Ok(()), "{request:?}");
            assert!(check_goal(&request, &first, &replaced).is_err(), "{request:?}");
        }
    }

    #[test]
    fn a_plan_passes_only_if_it_is_known_to_fit() {
        let mut plan = report(&[("0-9", "0-19"), ("10-19", "")]);
        plan.planned.push(Planned { from: 1, to: 0, bytes: 200 << 20 });
        let check = |plan: &Report| check_plan(&ReshardRequest::Remove(1), plan);
        assert_eq!(check(&plan), Ok(()));
        plan.shards[0].max_memory = Some(100 << 20);
        assert_eq!(check(&plan).unwrap_err(), "the plan does not fit into shard 0");
        plan.planned.clear();
        plan.shards[1].leader = None;
        assert_eq!(check(&plan).unwrap_err(), "the plan is not checked, because shard 1 has no leader");
    }

    #[test]
    fn a_plan_fails_where_the_real_run_would_not_end() {
        let mut plan = report(&[("0-9", "0-19"), ("10-19", ""), ("20-29", "20-29")]);
        let check = |plan: &Report| check_plan(&ReshardRequest::Remove(1), plan);
        plan.shards[0].clock_offset_ms = Some(0);
        plan.shards[2].clock_offset_ms = Some(60_000);
        assert_eq!(check(&plan), Ok(()));
        plan.shards[1].clock_offset_ms = Some(60_000);
        assert!(check(&plan).unwrap_err().contains("60 s behind"));
        plan.shards[1].clock_offset_ms = Some(0);
        plan.breaches.push(Breach::new(BreachKind::Lost, 1, slots("10").unwrap()));
        assert!(check(&plan).unwrap_err().contains("cannot be completed"));
    }

    #[test]
    fn slots_that_serve_are_not_reopened_in_place_of_closed_ones() {
        let mut report = Report::default();
        assert_eq!(check_closed(&slots("0").unwrap(), &report), Ok(()));
        report.breaches.push(Breach::new(BreachKind::Lost, 1, slots("10-19").unwrap()));
        assert_eq!(check_closed(&slots("5-10").unwrap(), &report), Ok(()));
        assert!(check_closed(&slots("0").unwrap(), &report).unwrap_err().ends_with("are 10-19"));
    }
}
