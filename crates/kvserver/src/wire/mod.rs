//! The calling side of `proto/kv.proto`: how a clerk asks any node, and a follower the leader.
//! `service` has the serving side.

pub(crate) mod login;
pub(crate) mod programs;
pub(crate) mod requests;
pub(crate) mod shards;

use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Caller, Code, Status};

use crate::command::change::{Change, Event};
use crate::command::{Health, MemberHealth, ReadMode};
use proto::{ChangeKind, HealthEntry, HealthRequest, KeyChange, KvHealthClient};

/// Messages, client and server made from `proto/kv.proto`.
#[allow(missing_docs, reason = "the messages are documented in their .proto file")]
pub mod proto {
    fiber_rpc::include_proto!("moon.kv");
}

/// After so long a watch gets a part even if nothing has changed.
pub(crate) const SIGN_OF_LIFE: Duration = Duration::from_secs(1);

/// How much longer a stream may take than the execution of its batch: time for the answers to
/// arrive.
const TRANSFER: Duration = Duration::from_secs(30);

/// Whether a call was refused for its caller. Nothing was executed, and a retry does not help.
pub(crate) fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

/// Asks a node which members are up.
pub(crate) fn ask_health(caller: impl Caller, deadline: Instant) -> Result<Health, CallError> {
    let report = KvHealthClient::new(caller).report(&HealthRequest {}, deadline)?;
    let mut health = Health::default();
    for HealthEntry { id, votes, is_up, match_index, lag, round_trip_us, zone } in report.members {
        health.members.push(MemberHealth { id, votes, is_up, match_index, lag, round_trip_us });
        health.zones.extend((!zone.is_empty()).then_some((id, zone)));
    }
    Ok(health)
}

/// The kind of [`Event::Changed`]. [`ChangeKind`] is public and exhaustive, so it cannot grow.
const CHANGED: i32 = 3;

impl From<Change> for KeyChange {
    fn from(Change { revision, event }: Change) -> KeyChange {
        let change = KeyChange { revision, ..KeyChange::default() };
        match event {
            Event::Set { key, value, deadline } => {
                KeyChange { kind: ChangeKind::Set.into(), key, value, deadline, ..change }
            }
            // Clerks of 0.2.0 do not know it, and skip it.
            Event::Changed { key } => KeyChange { kind: CHANGED, key, ..change },
            Event::Removed { key } => KeyChange { kind: ChangeKind::Removed.into(), key, ..change },
            Event::AllRemoved => KeyChange { kind: ChangeKind::AllRemoved.into(), ..change },
        }
    }
}

/// Reads a change. `None` for a kind that only later releases know.
pub(crate) fn change(change: KeyChange) -> Option<Change> {
    let KeyChange { revision, kind, key, value, deadline } = change;
    if kind == CHANGED {
        return Some(Change { revision, event: Event::Changed { key } });
    }
    let event = match ChangeKind::try_from(kind).ok()? {
        ChangeKind::Set => Event::Set { key, value, deadline },
        ChangeKind::Removed => Event::Removed { key },
        ChangeKind::AllRemoved => Event::AllRemoved,
    };
    Some(Change { revision, event })
}

impl From<ReadMode> for proto::ReadMode {
    fn from(mode: ReadMode) -> proto::ReadMode {
        match mode {
            ReadMode::Configured => proto::ReadMode::Configured,
            ReadMode::Quorum => proto::ReadMode::Quorum,
            ReadMode::Lease => proto::ReadMode::Lease,
        }
    }
}
