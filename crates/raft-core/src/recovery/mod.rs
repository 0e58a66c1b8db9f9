//! Makes a stopped survivor the only voter of a new cluster, with all the data of its directory.
//!
//! Every entry of the log is applied, committed or not: the lost nodes may have acknowledged it.
//! The result becomes a snapshot with the new list of members, and a new log begins there.
//!
//! ```text
//!   write the snapshot ──► write wal.new ──► rename wal to wal.old ──► rename wal.new to wal
//! ```
//!
//! Until the first rename the directory is as before. Between the renames it counts as damaged, and
//! the next [`Recoverable::open`] goes back to `wal.old`. In the end the former files are kept for
//! an [`undo()`]. After a crash in that step, the next `open` completes it.

mod kept;
mod undo;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{offload, time};

use crate::core::{EntryId, HardState, Member, Membership, PROTOCOL, SnapshotMeta, Standing};
use crate::replica::{ReplicaConfig, ReplicaError, StateMachine, Stopped, Transport};
use crate::snapshot::{SnapshotError, SnapshotStore};
use crate::wal::{Beginning, Disk, Identity, Wal, WalConfig, WalError, Write};

use crate::members::facts::{
    Conf, Data, Facts, Holds, NodeInfo, PeerAddress, Question, is_recorded, recorded_address, successor,
};
use crate::members::inquiry::{Ask, inquire};
use crate::members::notes::{self, Notes};
use crate::members::precondition::objection;
use crate::members::random_number;

use kept::{copy_notes, keep, kept_path};
pub use undo::{Undone, check_unaffected, undo};

/// How long another member may take to answer. It may be far away, or busy.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes the stopped node of `config` the only voter of a new cluster, and returns the ID of that
/// cluster. Commands that only the lost nodes had are lost. `machine` must be empty, and
/// `transport` must have the addresses of the other members. Must be called in a fiber.
///
/// # Errors
/// [`RecoverError::Refused`] if a leader, a majority, a newer log or a recovered node answers. Or
/// the node runs, or its directory is empty or damaged.
pub fn recover<S: StateMachine, D: Disk>(
    config: ReplicaConfig,
    machine: S,
    disk: Arc<D>,
    transport: Arc<dyn Transport>,
) -> Result<u64, RecoverError> {
    let id = config.core.id;
    let directory = offload(move || Recoverable::open(config, machine, disk))?;
    let application = directory.survivor.members.get(id).map_or(0, |own| own.application);
    let mut conf = Conf { id, name: directory.survivor.name.clone(), application, ..Conf::default() };
    if let Some(inquirer) = transport.inquirer().filter(|_| !directory.is_only_voter(&conf)) {
        conf.nodes.extend(inquirer.addresses().into_iter().map(|((id, address), _)| (id, vec![address])));
        let ask = move |id, address: &str| {
            inquirer.ask(id, address, &Question::default(), time::now() + ANSWER_TIMEOUT)
        };
        directory.check(&conf)(ask).map_or(Ok(()), |reason| Err(RecoverError::Refused(reason)))?;
    }
    offload(move || directory.recover(&conf, false))
}

/// Why a directory was not recovered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The directory has no log.
    #[error("{} holds no data", .0.display())]
    NoData(PathBuf),
    /// The settings do not name the node.
    #[error("node {0} is not in the configuration file")]
    UnknownNode(u64),
    /// The directory is that of another node.
    #[error("{} belongs to node {owner}", path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node that has written it.
        owner: u64,
    },
    /// The other members show that the step is needless or harmful, or they cannot be asked.
    #[error("{0}. Nothing was changed")]
    Refused(String),
    /// The directory is in use or damaged, or an entry cannot be applied.
    #[error(transparent)]
    Read(#[from] ReplicaError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] WalError),
    /// A snapshot cannot be written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A file cannot be moved.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What the directory of a stopped node holds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Survivor {
    /// The name of its cluster; empty if version 0.1 has written it.
    pub name: String,
    /// The number of its cluster; 0 if that has none.
    pub cluster: u64,
    /// The last list in its log.
    pub members: Membership,
    /// The last entry. Of several survivors, the one with the highest term, and then the highest
    /// index, has the most.
    pub last: EntryId,
    /// The highest index that it knows to be committed.
    pub commit_index: u64,
}

/// The locked directory of a stopped node, with all of its entries applied.
pub struct Recoverable<S, D: Disk> {
    /// What the directory holds.
    pub survivor: Survivor,
    /// The state with which the new cluster begins.
    pub machine: S,
    config: ReplicaConfig,
    disk: Arc<D>,
    stopped: Stopped<D>,
    notes: Notes,
    /// Where the other members may be, beside the addresses in the conf file.
    peers: Vec<PeerAddress>,
    /// Whether the directory has all that its node has acknowledged, as far as it knows.
    remembers: bool,
}

impl<S: StateMachine, D: Disk> Recoverable<S, D> {
    /// Reads the directory into `machine`, which must be empty. Blocks the thread.
    ///
    /// # Errors
    /// The node runs, or the directory is empty, damaged or that of another node.
    pub fn open(
        config: ReplicaConfig,
        mut machine: S,
        disk: Arc<D>,
    ) -> Result<Recoverable<S, D>, RecoverError> {
        let wal = config.dir.join("wal");
        let old = config.dir.join("wal.old");
        if !has_log(&*disk, &wal) && has_log(&*disk, &old) {
            clear(&*disk, &wal)?;
            disk.rename(&old, &wal)?;
        }
        if !has_log(&*disk, &wal) {
            return Err(RecoverError::NoData(config.dir));
        }
        let stopped = Stopped::open_on(Arc::clone(&disk), &config.dir)?;
        if stopped.node != config.core.id {
            return Err(RecoverError::OtherNode { path: config.dir, owner: stopped.node.0 });
        }
        let last = stopped.last();
        let commit_index = stopped.commit_index();
        let members = stopped.replay(&mut machine, last.index)?;
        if members.is_empty() && last.index == 0 {
            return Err(RecoverError::NoData(config.dir));
        }
        let identity = stopped.identity.clone().unwrap_or_default();
        let cluster = if members.cluster() == 0 { identity.members.cluster() } else { members.cluster() };
        let survivor = Survivor { name: identity.cluster, cluster, members, last, commit_index };
        let read = |name: &str| notes::read_or_skip(&*disk, &config.dir.join(name));
        let notes = read(notes::STARTS)?.and_then(|text| Notes::parse(&text)).unwrap_or_default();
        let has_never_run = stopped.log.hard_state.voted_for.is_none() && stopped.log.entries.is_empty();
        if has_never_run && has_log(&*disk, &old) && disk.list(&kept_path(&config.dir, cluster)).is_ok() {
            finish(&*disk, &config.dir, cluster, &notes.ancestors, last, false)?;
        }
        let has_caught_up = identity.forgotten_term == 0 || last.term > identity.forgotten_term;
        let remembers = has_caught_up && read(notes::REFUSED)?.is_none();
        let peers = notes::read_peers(&*disk, &config.dir)?;
        Ok(Recoverable { survivor, machine, config, disk, stopped, notes, peers, remembers })
    }

    /// Whether a recovery has nothing to do: the node is the only voter, at its address in `conf`.
    pub fn is_only_voter(&self, conf: &Conf) -> bool {
        let members = &self.survivor.members;
        let is_listed = members.get(conf.id).is_some_and(|own| {
            is_recorded(own, self.stopped.incarnation)
                && recorded_address(own)
                    .is_none_or(|address| conf.address(conf.id).is_none_or(|own| own == address))
        });
        is_listed && self.remembers && members.quorum().voters().eq([conf.id])
    }

    /// Returns the check whether the cluster needs a recovery, to be called in a fiber. It
    /// returns the objection, if there is one.
    pub fn check<A: Ask>(&self, conf: &Conf) -> impl FnOnce(A) -> Option<String> + Send + use<A, S, D> {
        let data = Data {
            cluster: self.survivor.cluster,
            ancestors: self.notes.ancestors.clone(),
            members: self.survivor.members.clone(),
            last: self.survivor.last,
            remembers: self.remembers,
            stand_ins: self.notes.stand_ins.clone(),
            true_incarnations_since: conf.program.true_incarnations_since,
            ..Data::default()
        };
        let own = NodeInfo {
            id: conf.id,
            addresses: conf.nodes.get(&conf.id).cloned().unwrap_or_default(),
            incarnation: self.stopped.incarnation,
            holds: Holds::Data(Box::new(data)),
            ..NodeInfo::default()
        };
        let conf = conf.clone();
        let peers = self.peers.clone();
        move |ask: A| {
            let answers = inquire(&conf, &own, peers.into_iter().map(|address| (address, true)), &ask);
            objection(Facts::timeless(&conf, &own, &answers))
        }
    }

    /// Makes the node of `conf` the only member of a new cluster, at the addresses in `conf`.
    /// Returns the number of that cluster. Unless it `ignores_members`, the first start checks the
    /// precondition. Blocks the thread.
    ///
    /// # Errors
    /// The directory cannot be written. It may be recovered again.
    pub fn recover(self, conf: &Conf, ignores_members: bool) -> Result<u64, RecoverError> {
        if self.is_only_voter(conf) {
            if ignores_members {
                notes::remove(&*self.disk, &self.config.dir.join(notes::RECOVERED))?;
            }
            return Ok(self.survivor.cluster);
        }
        let Recoverable { survivor, mut machine, config, disk, stopped, notes: former, .. } = self;
        let store = SnapshotStore::open(Arc::clone(&disk), config.dir.join("snapshots"), config.snapshots)?;
        let cluster = successor(survivor.cluster, random_number());
        let wal_config = WalConfig { new_store_id: random_number(), ..config.wal() };
        let members = Membership::new(cluster, [only_member(conf, wal_config.new_store_id)]);
        let last = EntryId {
            term: stopped.log.hard_state.term.max(survivor.last.term) + 1,
            index: survivor.last.index + 1,
        };
        let meta = SnapshotMeta { last, conf: members.conf_state() };
        machine.applied(last.index);
        let mut snapshot = store.create_with(&meta, &members)?;
        machine.freeze().write_to(&mut snapshot)?;
        snapshot.finish()?;

        let [wal, new, old] = ["wal", "wal.new", "wal.old"].map(|name| config.dir.join(name));
        clear(&*disk, &new)?;
        clear(&*disk, &old)?;
        let identity = Identity {
            cluster: conf.name.clone(),
            members: Membership::new(cluster, []),
            ..Identity::default()
        };
        let hard_state = HardState { term: last.term, ..HardState::default() };
        let beginning = Beginning { identity: Some(identity), hard_state };
        let (mut log, _) = Wal::open_or_begin(Arc::clone(&disk), &new, wal_config, beginning)?;
        let hard_state = Some(HardState { commit_index: last.index, ..hard_state });
        log.append(&[Write { hard_state, snapshot: Some(meta), entries: Vec::new() }])?;
        drop(log);
        let kept = kept_path(&config.dir, cluster);
        disk.create_dir(&kept)?;
        copy_notes(&*disk, &config.dir, &kept)?;

        disk.rename(&wal, &old)?;
        disk.sync_dir(&config.dir)?;
        disk.rename(&new, &wal)?;
        let ancestors = Vec::from_iter(former.ancestors.into_iter().chain([survivor.cluster]));
        finish(&*disk, &config.dir, cluster, &ancestors, last, ignores_members)?;
        Ok(cluster)
    }
}

/// The steps after the new log, which begins at `first`, has its name. They can be repeated until
/// the last one has moved `wal.old`.
fn finish<D: Disk>(
    disk: &D,
    dir: &Path,
    cluster: u64,
    ancestors: &[u64],
    first: EntryId,
    ignores_members: bool,
) -> io::Result<()> {
    if ignores_members {
        notes::remove(disk, &dir.join(notes::RECOVERED))?;
    } else {
        notes::write(disk, dir, notes::RECOVERED, &format!("{cluster:016x}\n"))?;
    }
    notes::remove(disk, &dir.join(notes::REFUSED))?;
    let mut lineage = Notes::default();
    ancestors.iter().for_each(|ancestor| lineage.add_ancestor(*ancestor));
    notes::write(disk, dir, notes::STARTS, &lineage.to_text())?;
    keep(disk, dir, &dir.join("wal.old"), first, &kept_path(dir, cluster))
}

fn only_member(conf: &Conf, incarnation: u64) -> Member {
    let mut member = Member::new(conf.id).with(Standing::Voter);
    member.incarnation = incarnation;
    member.protocol = PROTOCOL;
    member.application = conf.application;
    member.addresses = conf.nodes.get(&conf.id).cloned().unwrap_or_default();
    member
}

/// Whether a directory has a segment of a log.
fn has_log<D: Disk>(disk: &D, dir: &Path) -> bool {
    disk.list(dir).is_ok_and(|names| names.iter().any(|name| name.ends_with(".wal")))
}

/// Removes the files of a directory, if there is one.
fn clear<D: Disk>(disk: &D, dir: &Path) -> io::Result<()> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        names => names?.iter().try_for_each(|name| disk.remove(&dir.join(name))),
    }
}
