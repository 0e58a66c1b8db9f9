//! `kvctl shard`. It only sets the goal and shows the progress: the leader of shard 0 moves the
//! slots, so nothing depends on this program to go on.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use super::endpoints::{Endpoint, address};
use super::output::Output;
use super::progress::Progress;
use super::{Failure, OK, Session};
use crate::clerk::{BlockingClerk, Clerk, ClerkError};
use crate::slots::{BreachKind, ShardId, Slots, Wish, silence};
use crate::wire::shards::{Listed, Report};

/// Pause between two looks at the progress.
const PAUSE: Duration = Duration::from_millis(100);

/// A table shows at most so many ranges of slots in a row.
const SHOWN_RANGES: usize = 4;

#[derive(Subcommand)]
pub(super) enum ShardCommand {
    /// Show each shard with its slots, keys, memory and leader, and the move in progress
    List,
    /// Make the cluster shard 0, which owns all slots. This cannot be undone
    ///
    /// From then on, an atomic command whose keys have different slots may fail with CROSSSLOT. The
    /// metric kv_cross_slot_commands_total counts such commands beforehand.
    Enable {
        #[command(flatten)]
        flags: Flags,
    },
    /// Add an empty cluster as a shard. It has no slots until `rebalance` or `move`
    Add {
        /// Peer ports of the new cluster, which has the same cluster secret, password and CA
        /// certificate
        #[arg(value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = address, required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        flags: Flags,
    },
    /// Move the slots of a shard to the others, and remove it. Then its nodes may be stopped
    Remove {
        /// The id of the shard
        shard: ShardId,
        #[command(flatten)]
        flags: Flags,
    },
    /// Move slots until all shards have equally many
    Rebalance {
        #[command(flatten)]
        flags: Flags,
    },
    /// Move slots to a shard
    Move {
        /// Slots and ranges of slots, such as 0-100,200
        #[arg(value_parser = slots)]
        slots: Slots,
        /// The id of the shard that gets them
        #[arg(long, value_name = "SHARD")]
        to: ShardId,
        #[command(flatten)]
        flags: Flags,
    },
}

#[derive(Args)]
pub(super) struct Flags {
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return before the slots have moved; `kvctl shard list` shows the progress
    #[arg(long)]
    no_wait: bool,
}

fn slots(text: &str) -> Result<Slots, String> {
    Some(text.parse::<Slots>()?)
        .filter(|slots| !slots.is_empty())
        .ok_or_else(|| "it names no slot".to_owned())
}

/// Executes `kvctl shard`, and returns its exit status.
pub(super) fn run(session: &Session, action: &ShardCommand) -> Result<u8, Failure> {
    let Session { clerk, output, .. } = session;
    let (wish, &Flags { dry_run, no_wait }) = match action {
        ShardCommand::List => {
            show(output, &clerk.run(Clerk::shards)?);
            return Ok(OK);
        }
        ShardCommand::Enable { flags } => (Wish::Enable, flags),
        ShardCommand::Add { nodes, flags } => (Wish::Add(nodes.clone()), flags),
        ShardCommand::Remove { shard, flags } => (Wish::Remove(*shard), flags),
        ShardCommand::Rebalance { flags } => (Wish::Rebalance, flags),
        ShardCommand::Move { slots, to, flags } => (Wish::Move(slots.clone(), *to), flags),
    };
    // A new shard may be the remedy for a move that is stuck, so `add` does not wait for that.
    let waits = !dry_run && !no_wait && !matches!(wish, Wish::Enable | Wish::Add(_));
    let report = clerk.run(move |clerk| clerk.change_shards(&wish, dry_run))?;
    show(output, &if waits { settle(clerk, report, session.timeout, &|| false)? } else { report });
    if dry_run {
        say!("kvctl: dry run: nothing was changed");
    }
    Ok(OK)
}

/// Enables the shards of the clerk's cluster. If there are `new` clusters, given by their peer
/// ports, adds them and waits for the rebalance. It is the part of `kvserver cluster --shards` that
/// `kvctl shard` does otherwise.
///
/// # Errors
/// A step is refused, no node answers for `patience`, or `is_stopping` returns true.
pub fn join_shards(
    clerk: &BlockingClerk,
    new: &[Vec<String>],
    patience: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<(), ClerkError> {
    // Each wish is safe to retry.
    let change = |wish: Wish| {
        let end = Instant::now() + patience;
        loop {
            let wish = wish.clone();
            match clerk.run(move |clerk| clerk.change_shards(&wish, false)) {
                Err(ClerkError::NotAppended { .. } | ClerkError::OutcomeUnknown { .. })
                    if !is_stopping() && Instant::now() < end => {}
                result => return result,
            }
        }
    };
    change(Wish::Enable)?;
    for nodes in new {
        change(Wish::Add(nodes.clone()))?;
    }
    if !new.is_empty() {
        settle(clerk, change(Wish::Rebalance)?, patience, is_stopping)?;
    }
    Ok(())
}

/// Waits until the goal is reached. Asks the nodes of all shards in turn when one does not answer,
/// and gives up when none has answered for `patience`.
fn settle(
    clerk: &BlockingClerk,
    mut report: Report,
    patience: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<Report, ClerkError> {
    let (mut progress, mut total) = (Progress::new(), 0);
    let (mut unasked, mut answered) = (VecDeque::new(), Instant::now());
    let mut shown_problems = Vec::new();
    while !report.is_settled {
        total = report.slots_to_move.max(total);
        let keys = report.moving.as_ref().map_or(0, |moving| moving.keys);
        progress.slots(total - report.slots_to_move, total, keys);
        if !report.problem.is_empty() && !shown_problems.contains(&report.problem) {
            progress.end_line();
            say!("kvctl: warning: {}. The cluster retries", report.problem.trim_end_matches('.'));
            shown_problems.push(report.problem.clone());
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
                (report, answered) = (newer, Instant::now());
            }
            Ok(_) => (_, answered) = (unasked.pop_front(), Instant::now()),
            Err(problem) => {
                unasked.pop_front();
                if unasked.is_empty() && answered.elapsed() > patience {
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
        return output.line(&crate::slots::encode(report));
    }
    let titles = ["shard", "cluster", "slots", "ranges", "keys", "memory", "leader", "nodes"];
    let rows: Vec<_> = [titles.map(str::to_owned)].into_iter().chain(report.shards.iter().map(row)).collect();
    output.table(&rows, &["nodes", "ranges", "cluster"]);
    notes(report).iter().for_each(|note| output.line(note.as_bytes()));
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
pub(super) fn notes(report: &Report) -> Vec<String> {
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
                notes.push(format!(
                    "to move: {count} from shard {} to shard {}: {}",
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
        let (slots, keys) = (abridged(&it.slots), super::load::counted(it.keys, "copied"));
        notes.push(format!("moving: {slots} from shard {} to shard {}, {keys}", it.from, it.to));
    }
    notes.extend(report.breaches.iter().map(|breach| format!("problem: {}", breach.message)));
    let is_explained = |id| report.breaches.iter().any(|it| it.shard == id && it.kind != BreachKind::Fenced);
    let silent =
        report.shards.iter().filter(|it| report.enabled && it.leader.is_none() && !is_explained(it.id));
    notes.extend(silent.map(|shard| silence(shard.id)));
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
