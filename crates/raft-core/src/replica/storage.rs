//! Opens the log and the newest snapshot of a node, and refuses a directory that another node or
//! cluster has written.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::core::{ConfigError, EntryKind, Index, Membership};
use crate::snapshot::SnapshotStore;
use crate::wal::{Disk, Evicted, Identity, Recovered, Wal, WalConfig, WalError, is_damage, twice};

use super::config::ReplicaConfig;
use super::error::ReplicaError;
use super::loading::LoadProgress;
use super::origin::{self, Origin};
use super::snapshots;
use super::state_machine::StateMachine;

/// The memory of a witness must not grow with its log, as that for the reuse of files does.
const WITNESS_REUSED_BYTES: u64 = 256 << 20;

/// The state that was found in storage.
pub(super) struct Storage<D: Disk> {
    pub(super) wal: Wal<D>,
    pub(super) recovered: Recovered,
    pub(super) evicted: Evicted,
    pub(super) store: Arc<SnapshotStore<D>>,
    /// See [`StateMachine::durable_index`]. A witness needs no entry, so it has the highest index.
    pub(super) durable: Index,
    /// The members at the newest snapshot, or at the beginning of the log.
    pub(super) members: Membership,
    /// Size of the newest snapshot.
    pub(super) snapshot_bytes: u64,
}

/// Whether a node has, or had, data in its directory. The directory of snapshots is made after the
/// log is durable. Blocks the thread.
///
/// # Errors
/// Errors of the file system that are no damage.
pub fn has_data<D: Disk>(disk: &D, dir: &Path) -> io::Result<bool> {
    let has = |name: &str, is_data: fn(Vec<String>) -> bool| match disk.list(&dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        // The log reports the damage when it is opened.
        Err(error) if is_damage(&error) => Ok(true),
        names => names.map(is_data),
    };
    Ok(has("wal", |names| names.iter().any(|name| name.ends_with(".wal")))? || has("snapshots", |_| true)?)
}

/// Opens the storage of a node, and keeps about `log_memory` bytes of its committed entries. Blocks
/// the thread.
pub(super) fn open<S: StateMachine, D: Disk>(
    config: &ReplicaConfig,
    origin: &Origin,
    machine: &mut S,
    disk: Arc<D>,
    log_memory: u64,
    progress: &LoadProgress,
) -> Result<Storage<D>, ReplicaError> {
    let wal_config = WalConfig { new_store_id: origin.incarnation, ..config.wal() };
    let (wal_dir, snapshot_dir) = (config.dir.join("wal"), config.dir.join("snapshots"));
    refuse_missing_log(&*disk, &wal_dir, &snapshot_dir)?;
    // Snapshots that the log does not name are kept: if the log has lost its end, one of them may
    // be the last copy.
    let store = SnapshotStore::read_only(disk.clone(), snapshot_dir, config.snapshots);
    let (mut members, mut snapshot_bytes) = (None, 0);
    let is_witness = machine.is_witness();
    let durable = if is_witness { Index::MAX } else { machine.durable_index() };
    // Opens the log first: its lock protects the whole directory. A refused directory does not
    // change.
    let check = |identity: Option<&Identity>, recovered: &Recovered, evicted: &Evicted| {
        origin::check_cluster(&config.dir, origin, identity)?;
        let mut present = identity.map_or(origin.founders(), Identity::founders);
        if let Some(id) = recovered.snapshot.as_ref().map(|meta| meta.last) {
            let named = snapshots::restore(&store, id, machine, durable, progress)?;
            present = if named.is_empty() { present } else { named };
            if !is_witness {
                machine.applied(id.index.max(durable));
            }
            snapshot_bytes = store.file(id)?.bytes();
        }
        let (_, latest) = members_after(evicted, &present)?;
        origin::check_version(&config.dir, config.core.id, origin, &latest, recovered)?;
        members = Some(present);
        Ok::<(), ReplicaError>(())
    };
    let (mut wal, recovered, evicted) =
        Wal::open_within(disk, wal_dir, wal_config, origin.beginning(), Some(log_memory), check)?;
    if is_witness {
        wal.limit_reuse(WITNESS_REUSED_BYTES);
    }
    let members = members.unwrap_or_else(|| wal.identity().map_or(origin.founders(), Identity::founders));
    store.prepare()?;
    if !is_witness {
        refuse_state_ahead(durable, &recovered, &store)?;
    }
    if wal.identity().is_none() {
        wal.identify(origin.identity_of_old_log())?;
    }
    if let Some(meta) = &recovered.snapshot {
        // A crash may have come before the log that the snapshot covers was removed, and a full
        // disk needs the room.
        wal.reader().keep_history(machine.wants_history());
        wal.compact(meta)?;
    }
    Ok(Storage { wal, recovered, evicted, store: Arc::new(store), durable, members, snapshot_bytes })
}

/// Returns the members at the last evicted entry, and the index since which they are in effect.
/// `members` are those before the first one.
pub(super) fn members_after(
    evicted: &Evicted,
    members: &Membership,
) -> Result<(Index, Membership), ConfigError> {
    let Some(change) = &evicted.change else { return Ok((evicted.marks.base().index, members.clone())) };
    let members = Membership::decode(&change.data)
        .map_err(|error| ConfigError::new(format!("stored entry {:?}: {error}", change.id)))?;
    Ok((change.id.index, members))
}

/// Refuses a state that this directory cannot have led to: new commands would be skipped as
/// applied.
fn refuse_state_ahead<D: Disk>(
    durable: Index,
    recovered: &Recovered,
    store: &SnapshotStore<D>,
) -> Result<(), ReplicaError> {
    let snapshot = recovered.snapshot.as_ref().map_or(0, |meta| meta.last.index);
    let last = recovered.entries.last().map_or(snapshot, |entry| entry.id.index);
    // A snapshot from the leader may be restored before the log names it.
    if durable <= last || store.list().is_ok_and(|files| files.iter().any(|id| id.index >= durable)) {
        return Ok(());
    }
    Err(state_ahead(durable, last))
}

pub(super) fn state_ahead(durable: Index, last: Index) -> ReplicaError {
    ReplicaError::Config(format!(
        "the state machine has applied entry {durable}, but the log ends at entry {last}. Start with the \
         directory that belongs to this state, or with an empty state"
    ))
}

/// Returns the number of the cluster, if it got one after this log began. `members` are those
/// before the entries of `recovered`.
pub(super) fn committed_cluster(members: &Membership, recovered: &Recovered) -> u64 {
    let committed = recovered.entries.iter().rev().filter(|entry| {
        entry.kind == EntryKind::ConfChange && entry.id.index <= recovered.hard_state.commit_index
    });
    let latest = committed.filter_map(|entry| Membership::decode(&entry.data).ok()).next();
    latest.as_ref().unwrap_or(members).cluster()
}

/// Refuses a directory that has lost its whole log. The directory of snapshots is made after the
/// log is durable, so it never exists without one.
fn refuse_missing_log<D: Disk>(disk: &D, wal_dir: &Path, snapshot_dir: &Path) -> Result<(), WalError> {
    let list = |dir: &Path| match twice(|| disk.list(dir)) {
        Ok(names) => Ok(Some(names)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(WalError::read("list", dir)(error)),
    };
    let has_log = list(wal_dir)?.is_some_and(|names| names.iter().any(|name| name.ends_with(".wal")));
    if has_log || list(snapshot_dir)?.is_none() {
        return Ok(());
    }
    let expected = format!("a log, since {} exists", snapshot_dir.display());
    Err(WalError::corrupt(wal_dir, 0, expected, "none"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::RealDisk;

    #[test]
    fn a_directory_has_data_as_soon_as_its_log_is_durable_and_until_all_of_it_is_gone() {
        let has_data_with = |paths: &[&str]| {
            let dir = tempfile::tempdir().unwrap();
            for path in paths.iter().map(|path| dir.path().join(path)) {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "").unwrap();
            }
            has_data(&RealDisk, dir.path()).unwrap()
        };
        assert!(has_data_with(&["wal/0000000000000001.wal"]));
        assert!(!has_data_with(&["wal/LOCK", "wal/0000000000000001.tmp"]));
        assert!(
            has_data_with(&["wal/LOCK", "snapshots/a"]) && has_data_with(&["snapshots/a"]),
            "the log is lost"
        );
    }
}
