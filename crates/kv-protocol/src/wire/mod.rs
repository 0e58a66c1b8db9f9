//! The calling side of `proto/kv.proto`: how a clerk asks any node, and a follower the leader.
//! `kvserver::service` has the serving side.

pub mod hot_keys;
pub mod login;
pub mod programs;
pub mod requests;
pub mod shards;
pub mod ticks;

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use fiber_rpc::intercept::{ClientInterceptor, Intercepted};
use fiber_rpc::{CallContext, CallError, Caller, ClientStream, Code, Reply, Request, Status};

use crate::command::change::{Change, Event};
use crate::command::{Health, MemberHealth, ReadMode};
use crate::slots::{self, SlotEpoch};
use proto::{ChangeKind, HealthEntry, HealthRequest, KeyChange, KvHealthClient};

/// Messages, client and server made from `proto/kv.proto`.
#[allow(missing_docs, reason = "the messages are documented in their .proto file")]
pub mod proto {
    // It is checked in, because the generator would double the crates that a client builds.
    include!("generated/moon.kv.rs");
}

/// The interval at which a watch gets a part even if nothing has changed.
pub const SIGN_OF_LIFE: Duration = Duration::from_secs(1);

/// How much longer a stream may take than the execution of its batch: time for the answers to
/// arrive.
const TRANSFER: Duration = Duration::from_secs(30);

/// Time for a whole dump. The answer to each part is waited for as long as the connection lives.
pub const DUMP_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// Which slots a backup of shards must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// Only the slots that are served.
    Partial,
}

/// Adds metadata to calls. Released messages cannot get new fields: they are public and exhaustive.
#[derive(Clone)]
pub struct Tagged(&'static str, Option<String>);

impl Tagged {
    /// Without a value, the calls stay as they are.
    pub fn on<C: Caller>(
        caller: C,
        name: &'static str,
        value: Option<impl ToString>,
    ) -> Intercepted<C, Tagged> {
        Intercepted::new(caller, Tagged(name, value.map(|value| value.to_string())))
    }

    fn add(&self, mut request: Request) -> Request {
        self.1.iter().for_each(|value| request.options.metadata.push(self.0, value.clone()));
        request
    }
}

impl ClientInterceptor for Tagged {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        next.unary(self.add(request))
    }

    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        next.open(self.add(request))
    }
}

/// Reads what [`Tagged`] has added to a call.
pub fn tag<T: std::str::FromStr>(cx: &CallContext, name: &str) -> Option<T> {
    str::from_utf8(cx.metadata().get(name)?).ok()?.parse().ok()
}

/// Whether a call was refused for its caller. Nothing was executed, and a retry does not help.
pub fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

/// Marks a witness in the place of its Redis address, which it does not have, in a
/// [`MemberEntry`](proto::MemberEntry) and an [`Acquaintance`](proto::Acquaintance).
pub const WITNESS: &str = "witness";

/// The reason with which a witness refuses a call that needs data.
#[doc(hidden)]
pub const ASK_A_DATA_NODE: &str = "this node is a witness: ask a data node";

impl proto::MemberEntry {
    /// Whether the member is a witness. Its `resp` is the word `witness` then.
    pub fn is_witness(&self) -> bool {
        self.resp == WITNESS
    }
}

/// Asks a node which members are up. The answer does not say which of them are witnesses.
pub fn ask_health(caller: impl Caller, deadline: Instant) -> Result<Health, CallError> {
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

/// The kind of a [`SlotEpoch`]. Only a watch that names its [shard](shards::SHARD) gets it, as the
/// only change of a part.
const SLOT_EPOCH: i32 = 4;

/// Writes an epoch, with the ID of the cluster whose log has it in place of a revision.
pub fn epoch_change(epoch: &SlotEpoch, cluster: u64) -> KeyChange {
    KeyChange { kind: SLOT_EPOCH, value: slots::encode(epoch), revision: cluster, ..KeyChange::default() }
}

/// Reads an epoch and the cluster ID, which nodes before 0.5.0 do not send. `None` for a change.
pub fn epoch(change: &KeyChange) -> Option<(SlotEpoch, Option<NonZeroU64>)> {
    let epoch = (change.kind == SLOT_EPOCH).then(|| slots::decode(&change.value).ok())??;
    Some((epoch, NonZeroU64::new(change.revision)))
}

impl From<Change> for KeyChange {
    fn from(Change { revision, event }: Change) -> KeyChange {
        let change = KeyChange { revision, ..KeyChange::default() };
        match event {
            Event::Set { key, value, deadline } => {
                KeyChange { kind: ChangeKind::Set.into(), key, value, deadline, ..change }
            }
            Event::Changed { key } => KeyChange { kind: CHANGED, key, ..change },
            Event::Removed { key } => KeyChange { kind: ChangeKind::Removed.into(), key, ..change },
            Event::AllRemoved => KeyChange { kind: ChangeKind::AllRemoved.into(), ..change },
        }
    }
}

/// Reads a change. `None` for a kind that only later releases know.
pub fn change(change: KeyChange) -> Option<Change> {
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

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_generated_code_is_that_of_the_schema() {
        const CODE: &str = "moon.kv.rs";
        const DESCRIPTORS: &str = "moon.kv.Kv.descriptors";
        let folder = tempfile::tempdir().unwrap();
        fiber_rpc_build::compile_to(&folder, &["proto/kv.proto"], &["proto"]).unwrap();
        let descriptors = fs::read(folder.path().join(DESCRIPTORS)).unwrap();
        let mut code = fs::read_to_string(folder.path().join(CODE)).unwrap();
        // The services of one file have the same descriptors.
        for file in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            if fs::read(file.path()).unwrap() == descriptors {
                code = code.replace(file.file_name().to_str().unwrap(), DESCRIPTORS);
            }
        }
        for (name, expected) in [(CODE, code.into_bytes()), (DESCRIPTORS, descriptors)] {
            let path = Path::new("src/wire/generated").join(name);
            if std::env::var_os("MOON_WRITE_DOCS").is_some() {
                fs::write(&path, &expected).unwrap();
            }
            assert!(
                fs::read(path).unwrap() == expected,
                "run: MOON_WRITE_DOCS=1 cargo test -p kv-protocol generated"
            );
        }
    }
}
