//! `Breach`: why a slot has no owner that serves it, or may have two, and what the operator does.

use serde::{Deserialize, Serialize};

use super::{FIRST_SHARD, ShardId, Slots};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breach {
    pub kind: BreachKind,
    pub shard: ShardId,
    pub slots: Slots,
    /// The cause and the way out, for people.
    pub message: String,
}

/// In the order in which they are shown. [`Breach::new`] has their meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BreachKind {
    Twins,
    Empty,
    Silent,
    Lost,
    Recovered,
    Differs,
    Repairing,
    Fenced,
}

impl BreachKind {
    /// Whether it ends without an operator.
    pub fn passes(self) -> bool {
        matches!(self, BreachKind::Recovered | BreachKind::Differs | BreachKind::Repairing)
    }
}

impl Breach {
    pub fn new(kind: BreachKind, shard: ShardId, slots: Slots) -> Breach {
        let named = if slots.is_empty() { String::new() } else { format!(" (slots {slots})") };
        let message = match kind {
            BreachKind::Twins => {
                format!("shard {shard} was recovered or replaced twice: stop all but one of these clusters")
            }
            BreachKind::Empty => format!(
                "nodes at the addresses of shard {shard} run without its data, as a cluster of their own: \
                 keep clients away from them. If the data is lost, run {}",
                last_resort(shard)
            ),
            BreachKind::Silent => {
                format!("a repair waits, because {}. Send such commands to shard 0", silence(shard))
            }
            BreachKind::Lost => format!(
                "shard {shard} has lost the keys of slots {slots}, which are closed: \
                 run `kvctl shard reopen {slots}`, and then `kvctl restore FILE --slots {slots}`"
            ),
            BreachKind::Recovered => format!(
                "shard {shard} was recovered or replaced, and serves nothing until it is compared with the \
                 others. The leader of shard 0 does that"
            ),
            BreachKind::Differs => format!(
                "the log of shard {shard} disagrees with those of the others about moves{named}; \
                 shard 0 repairs that"
            ),
            BreachKind::Repairing => format!("a repair of shard {shard} is in progress{named}"),
            BreachKind::Fenced => format!(
                "nodes of a former shard {shard} still run, and are fenced: stop them. `kvserver backup` saves \
                 their keys. If shard {shard} is listed and has no other nodes, `kvctl shard add` takes them back"
            ),
        };
        Breach { kind, shard, slots, message }
    }
}

/// Says what to do about a shard without a leader.
pub fn silence(shard: ShardId) -> String {
    format!(
        "shard {shard} has no leader that serves: start its nodes, or give their new addresses to `kvctl shard add`. \
         If a majority is lost, use `kvserver recover`; if all are, {}",
        last_resort(shard)
    )
}

fn last_resort(shard: ShardId) -> String {
    let replace = format!("`kvctl shard replace {shard} HOST:PORT`");
    match shard {
        FIRST_SHARD => format!("{replace} at another shard"),
        _ => format!("{replace} or `kvctl shard remove {shard} --force`"),
    }
}
