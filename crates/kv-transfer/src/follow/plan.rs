//! The decision on a take-over. [`decide`] does no I/O and reads no clock.
//!
//! ```text
//!   the records, the servers, the Sentinels ──► Facts ──► decide ──► Plan ─┬─► --dry-run prints it
//!                                             (gather.rs)                  └─► take_over.rs
//! ```

use std::fmt;

use kv_node::for_redis::FIELD_TTL_COMMAND;
use kv_protocol::source::Link;
use serde::Serialize;

use super::history::{History, SHORT_BACKLOG};
use crate::load::counted;

#[cfg(test)]
mod tests;

/// The first versions that have `CLIENT PAUSE WRITE`, and that load the files of the store.
const PAUSE_VERSION: (u32, u32) = (6, 2);
const REPLICA_VERSION: (u32, u32) = (7, 0);

const DATABASES: u64 = kv_protocol::command::program::DATABASES as u64;

const NEW_COPY: &str = "To take its data, begin a new copy with --follow --force. To keep the data of the \
    cluster, stop the server and use --detach";
const OR_PAUSE: &str = "or take over without a way back, with --pause";

#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// One for each master.
    pub streams: Vec<Stream>,
    /// Whether the records have moved while they were watched.
    pub is_followed: bool,
    /// For each master of a Redis Cluster: a slot that it moves, or why that is unknown.
    pub moving_slots: Vec<(String, Result<Option<u16>, String>)>,
    /// The servers whose writers must wait: the masters, and the replicas of a Redis Cluster.
    pub paused: Vec<Pausable>,
    pub sentinels: Sentinels,
    /// The keys that only the masters have. `None` if that is not recorded.
    pub left_out: Option<u64>,
    /// Why the cluster is not known to have the users of the source.
    pub users_refusal: Option<String>,
    /// `None` if the old servers stay paused.
    pub replica: Option<Replica>,
}

/// The history of a master, and the position of each shard in it. The positions are read first.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    pub address: String,
    pub links: Vec<Link>,
    pub history: Option<History>,
}

#[derive(Clone, Debug, Default)]
pub struct Pausable {
    pub address: String,
    pub version: Option<(u32, u32)>,
    /// Why it takes no `CLIENT PAUSE`.
    pub refusal: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Sentinels {
    pub found: Vec<(String, SentinelState)>,
    /// The connections of Sentinels to the master.
    pub subscribers: usize,
    /// Why the master does not show them, or their messages.
    pub refusal: Option<String>,
    pub skips_dead: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentinelState {
    Ready,
    /// It knows no master of that name any more.
    NotWatching,
    FailingOver,
    NamesAnother(String),
    /// It runs, but kvctl cannot give it orders.
    Refusing(String),
    Dead,
}

/// The old master as a replica of the store.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub address: String,
    pub version: Option<(u32, u32)>,
    /// Why it takes no `REPLICAOF`.
    pub refusal: Option<String>,
    pub lacking_commands: Vec<&'static str>,
    pub databases: Option<u64>,
    /// Whether it has a configuration file, and the user may run `CONFIG REWRITE`.
    pub can_save: bool,
    pub node: String,
    /// Why the node would not take it.
    pub node_refusal: Option<String>,
    /// The node has a loopback address, and the server has not.
    pub is_node_local: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub checks: Vec<Check>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Check {
    pub name: &'static str,
    pub outcome: Outcome,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok,
    /// The operator has asked for it, or the take-over leaves nothing undone.
    Note,
    /// The take-over loses nothing, but the operator has something to do.
    Warning,
    Refused,
}

impl Plan {
    /// Why the take-over must not begin.
    pub fn refusal(&self) -> Option<String> {
        let refusals = Vec::from_iter(self.messages(Outcome::Refused));
        (!refusals.is_empty()).then(|| refusals.join(".\n"))
    }

    /// Prints the warnings, for the take-over and for its dry run.
    pub fn warn(&self) {
        self.messages(Outcome::Warning).for_each(|warning| warning!("{warning}"));
    }

    pub(super) fn messages(&self, outcome: Outcome) -> impl Iterator<Item = &str> {
        self.checks.iter().filter(move |check| check.outcome == outcome).map(|check| &*check.message)
    }

    fn add(&mut self, name: &'static str, (outcome, message): (Outcome, String)) {
        self.checks.push(Check { name, outcome, message });
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Outcome::Ok => "ok",
            Outcome::Note => "note",
            Outcome::Warning => "warning",
            Outcome::Refused => "refused",
        };
        write!(f, "{outcome:<8} {:<9} {}", self.name, self.message)
    }
}

impl Stream {
    /// Returns the history, and the offset up to which all shards have it.
    ///
    /// # Errors
    /// The server is no master, or the store has data that is not of its history.
    pub fn position(&self) -> Result<(&History, u64), String> {
        let Stream { address, links, history } = self;
        let history = history.as_ref().filter(|history| history.is_master);
        let history =
            history.ok_or_else(|| format!("{address} is not a master, or is loading: name its master"))?;
        match history.continuation(links) {
            Ok(offset) => Ok((history, offset)),
            Err(cause) => {
                Err(format!("{address} does not continue the stream of the cluster: {cause}. {NEW_COPY}"))
            }
        }
    }

    /// Whether the store has exactly the data of the master.
    ///
    /// # Errors
    /// See [`Stream::position`].
    pub fn is_drained(&self) -> Result<bool, String> {
        self.position().map(|(history, _)| history.is_applied(&self.links, history.offset))
    }
}

/// Returns all checks of a take-over with their outcomes.
pub fn decide(facts: &Facts) -> Plan {
    let mut plan = Plan::default();
    facts.streams.iter().for_each(|stream| plan.add("history", history(stream, facts.is_followed)));
    facts.moving_slots.iter().for_each(|(address, moving)| plan.add("slots", slots(address, moving)));
    facts.paused.iter().for_each(|server| plan.add("pause", pause(server)));
    let Sentinels { found, skips_dead, .. } = &facts.sentinels;
    found.iter().for_each(|(address, state)| plan.add("sentinel", sentinel(address, state, *skips_dead)));
    plan.add("sentinels", subscribers(&facts.sentinels));
    plan.add("keys", keys(facts));
    facts.users_refusal.iter().for_each(|refusal| plan.add("users", (Outcome::Refused, refusal.clone())));
    match &facts.replica {
        Some(old) => {
            plan.add("replica", replica(old));
            plan.add("node", node(old));
            plan.add("restart", restart(old));
        }
        None => {
            let message =
                "a restart ends the pause of an old server, which then takes writes. Stop them all for good";
            plan.add("restart", (Outcome::Note, message.to_owned()));
        }
    }
    plan
}

fn history(stream: &Stream, is_followed: bool) -> (Outcome, String) {
    let address = &stream.address;
    let (history, offset) = match stream.position() {
        Ok(position) => position,
        Err(problem) => return (Outcome::Refused, problem),
    };
    let lag = history.offset - offset;
    // A running `--follow` has buffered what the backlog has lost.
    if lag > 0 && !is_followed && !history.has_backlog_after(offset) {
        let problem =
            format!("{address} cannot continue the stream: {SHORT_BACKLOG}, and use --follow --force");
        return (Outcome::Refused, problem);
    }
    (Outcome::Ok, format!("the cluster has the history of {address}, and is {lag} bytes behind"))
}

fn slots(address: &str, moving: &Result<Option<u16>, String>) -> (Outcome, String) {
    match moving {
        Ok(None) => (Outcome::Ok, format!("{address} moves no slot")),
        Ok(Some(slot)) => (Outcome::Refused, moves_slot(address, *slot)),
        Err(cause) => (
            Outcome::Refused,
            format!(
                "{address} does not show whether it moves slots: {}. The user needs +cluster|nodes",
                unended(cause)
            ),
        ),
    }
}

/// The refusal of a master that moves a slot. Its stream shows the moved keys as deleted.
pub(super) fn moves_slot(address: &str, slot: u16) -> String {
    format!(
        "{address} is moving slot {slot}, so the cluster may lack keys of that slot. Complete the move, and begin \
         a new copy with --follow --force"
    )
}

fn pause(Pausable { address, version, refusal }: &Pausable) -> (Outcome, String) {
    const BY_HAND: &str = "stop its writers, wait until the cluster is 0 bytes behind, and use --detach";
    match (version, refusal) {
        (Some((major, minor)), _) if (*major, *minor) < PAUSE_VERSION => (
            Outcome::Refused,
            format!("{address} is Redis {major}.{minor}, which cannot pause only writes: {BY_HAND}"),
        ),
        (_, Some(cause)) => (
            Outcome::Refused,
            format!("{address} cannot be paused: {}. Allow CLIENT PAUSE there, or {BY_HAND}", unended(cause)),
        ),
        _ => (Outcome::Ok, format!("the writers of {address} can be paused")),
    }
}

fn sentinel(address: &str, state: &SentinelState, skips_dead: bool) -> (Outcome, String) {
    let (outcome, text) = match state {
        SentinelState::Ready => (Outcome::Ok, "will stop watching the master".to_owned()),
        SentinelState::NotWatching => (Outcome::Ok, "does not watch the master".to_owned()),
        SentinelState::FailingOver => {
            (Outcome::Refused, "is in a failover: try again when that has ended".to_owned())
        }
        SentinelState::NamesAnother(master) => (
            Outcome::Refused,
            format!("names {master} as the master: wait until all agree, and name that server"),
        ),
        SentinelState::Refusing(cause) => (
            Outcome::Refused,
            format!(
                "would promote a second master, and takes no orders: {}. Give its login with --sentinel-login, or \
                 run SENTINEL REMOVE there",
                unended(cause)
            ),
        ),
        SentinelState::Dead if skips_dead => {
            (Outcome::Note, "is skipped. Remove the master from its file before it starts again".to_owned())
        }
        SentinelState::Dead => (
            Outcome::Refused,
            "does not answer, and may promote a second master. Start it, or use --skip-dead-sentinels"
                .to_owned(),
        ),
    };
    (outcome, format!("the Sentinel {address} {text}"))
}

fn subscribers(Sentinels { found, subscribers, refusal, skips_dead }: &Sentinels) -> (Outcome, String) {
    let count = |is_it: fn(&SentinelState) -> bool| found.iter().filter(|(_, state)| is_it(state)).count();
    let running = count(|state| !matches!(state, SentinelState::Dead | SentinelState::NotWatching));
    match (refusal, subscribers.saturating_sub(running)) {
        (Some(cause), _) => (
            Outcome::Refused,
            format!(
                "the master does not show which Sentinels watch it: {}. The user needs +pubsub|numsub +subscribe \
                 &__sentinel__:hello",
                unended(cause)
            ),
        ),
        (None, 0) if found.is_empty() => (Outcome::Ok, "no Sentinel watches the source".to_owned()),
        (None, 0) => (Outcome::Ok, "no further Sentinel watches the master".to_owned()),
        (None, silent) => {
            let fact = format!("{silent} of the subscribers of __sentinel__:hello send no hello messages");
            match skips_dead {
                true => (Outcome::Note, format!("{fact}, and are skipped")),
                false => (
                    Outcome::Refused,
                    format!(
                        "{fact}, and may be Sentinels. If the master is paused, run CLIENT UNPAUSE. If they hang, \
                         stop them, or use --skip-dead-sentinels"
                    ),
                ),
            }
        }
    }
}

/// A replica loses the keys that only it has with its next full copy.
fn keys(facts: &Facts) -> (Outcome, String) {
    let lack = |count| counted(count, "that --skip-others has left out");
    match (facts.left_out, &facts.replica) {
        (Some(0), _) => (Outcome::Ok, "the copy has left out no key".to_owned()),
        (Some(count), Some(Replica { address, .. })) => (
            Outcome::Refused,
            format!(
                "only {address} has {}, and a replica loses its own keys. Move them away and begin a new copy \
                 with --follow --force, {OR_PAUSE}",
                lack(count)
            ),
        ),
        (Some(count), None) => (
            Outcome::Note,
            format!(
                "only the source has {}. Keep its data, and do not make it a replica",
                lack(count)
            ),
        ),
        (None, _) => (
            Outcome::Warning,
            "releases up to 0.5.0 do not record whether --skip-others has left keys out. Only --pause keeps such \
             keys at the source. If clients have changed one since the copy, Moon may have a part of its value"
                .to_owned(),
        ),
    }
}

fn replica(old: &Replica) -> (Outcome, String) {
    let address = &old.address;
    let needed =
        Vec::from_iter(old.lacking_commands.iter().copied().filter(|name| *name != FIELD_TTL_COMMAND));
    let problem = match (old.version, &old.refusal, old.databases) {
        (None, ..) => "it does not report its version. Name a Redis or Valkey server".to_owned(),
        (Some((major, minor)), ..) if (major, minor) < REPLICA_VERSION => {
            format!("it is Redis {major}.{minor}. Upgrade it to 7.0 or later")
        }
        (_, Some(cause), _) => format!("{}. Allow REPLICAOF there", unended(cause)),
        _ if !needed.is_empty() => {
            format!("it would drop writes, because it lacks {}. Remove rename-command", needed.join(", "))
        }
        (.., Some(databases @ ..DATABASES)) => format!("it has {databases} databases. Give it {DATABASES}"),
        _ if !old.lacking_commands.is_empty() => {
            let lack = "has no TTLs of hash fields. If clients set some, a failback needs --force";
            return (Outcome::Note, format!("{address} {lack}"));
        }
        _ => return (Outcome::Ok, format!("{address} has all that a replica of the cluster needs")),
    };
    (Outcome::Refused, format!("{address} cannot be a replica of the cluster: {problem}, {OR_PAUSE}"))
}

fn node(Replica { address, node, node_refusal, is_node_local, .. }: &Replica) -> (Outcome, String) {
    match node_refusal {
        Some(cause) => {
            (Outcome::Refused, format!("the old server could not follow {node}: {}", with_advice(cause)))
        }
        None if *is_node_local => {
            (Outcome::Note, format!("{address} reaches {node} only if both run on one machine"))
        }
        None => (Outcome::Ok, format!("{address} will follow {node}")),
    }
}

fn restart(old: &Replica) -> (Outcome, String) {
    match old.can_save {
        true => (Outcome::Ok, format!("CONFIG REWRITE will keep {} a replica after a restart", old.address)),
        false => {
            (Outcome::Warning, unsaved(&old.address, "it has no configuration file that kvctl may rewrite"))
        }
    }
}

/// The warning for a replica that does not remember its role.
pub(super) fn unsaved(address: &str, cause: &str) -> String {
    format!(
        "{address} will restart as a second master: {}. Add replicaof, masteruser, masterauth and tls-replication to \
         its flags or its file",
        unended(cause)
    )
}

/// Adds the remedy to the reason why the source cannot follow a node.
pub(super) fn with_advice(problem: &str) -> String {
    format!(
        "{}. Check the node's address and login, which --announce sets as a URL, or use --pause",
        unended(problem)
    )
}

/// A reply may be a sentence with a full stop.
pub(super) fn unended(text: &str) -> &str {
    text.trim_end_matches(['.', ' '])
}
