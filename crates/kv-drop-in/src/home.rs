//! `Home`: the directory with the node, the conf file and the secret of one [`Instance`].
//!
//! ```text
//!   DIR/node-0/redis-instance                    the first instance has DIR itself
//!   DIR/kvserver-NAME/node-0/redis-instance      each further one has a directory in it
//! ```
//!
//! A start locks DIR until it has recorded its instance, and `node-0` for as long as it runs.
//!
//! The first instance has DIR itself whatever its names, because 0.4.0 keeps `node-0` there.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use kv_config::Config;
use kv_node::storage::directory;
use kv_node::storage::ledger::{self, Ledger};
use kv_node::storage::volume::Volume;
use kv_process::durable::{self, replace};
use raft_core::core::NodeId;

use crate::instance::{Conflict, Instance, InstancePlace, Known};
use crate::plan::{CONF_NAME, HEADER};

const PREFIX: &str = "kvserver-";
const RECORD_NAME: &str = "redis-instance";

/// The file with the [twins](Known::twins) of an instance, one on each line.
const TWINS_NAME: &str = "redis-twins";

/// The most files that are compared with the ledger of a node that has recorded no instance.
const MAX_COMPARED_FILES: usize = 1000;

pub struct Home {
    pub path: PathBuf,
    pub instance: Instance,
    /// The append-only files of the other instances, as in [`Instance::append_only`].
    pub taken_append_only: Vec<String>,
    /// What the log is to say about the choice.
    pub warnings: Vec<String>,
    is_running: bool,
    /// Whether an earlier start has left a log.
    has_log: bool,
    /// Holds the lock of DIR.
    lock: File,
}

impl Home {
    /// Finds the home of an instance in the directory of Redis, or chooses a new one.
    ///
    /// # Errors
    /// Another instance has a file that this one needs, an instance without persistence finds a
    /// log, or the directory cannot be read.
    pub fn find(top: &Path, mut instance: Instance) -> Result<Home, String> {
        let failed = |error: io::Error| format!("cannot find the instances in {}: {error}", top.display());
        let lock = File::open(top).map_err(failed)?;
        // Some network file systems have no locks. The lock of the log remains.
        let _ = lock.lock();
        let (paths, known): (Vec<PathBuf>, Vec<Known>) =
            survey(top, &instance).map_err(failed)?.into_iter().unzip();
        let InstancePlace { own, has_private_rdb } =
            match instance.choose(&known, top.join(&instance.rdb).exists()) {
                Ok(choice) => choice,
                Err(conflict) => return Err(refuse(&conflict, &instance, &paths, &known)),
            };
        instance.has_private_rdb = has_private_rdb;
        let path = own.map_or_else(|| unused(top, &instance.rdb), |own| paths[own].clone());
        let others = || known.iter().zip(&paths).filter(|(_, other)| **other != path);

        let mut warnings = Vec::new();
        match own.map(|own| &known[own].instance) {
            Some(before) if before.address == instance.address => {}
            Some(before) => {
                warnings.push(format!("this instance has the keys that were served at {}", before.address))
            }
            None => warnings.extend(others().map(|(other, path)| {
                format!(
                    "this instance is new, and has none of the keys of {}",
                    describe(&other.instance, path)
                )
            })),
        }
        if has_private_rdb {
            let node = node_of(&path);
            warnings.push(format!(
                "another instance has {}, so this one saves that file in {}",
                instance.rdb,
                node.display()
            ));
        }
        let taken_append_only =
            others().filter_map(|(other, _)| other.instance.append_only.clone()).collect();
        let is_running = own.is_some_and(|own| known[own].is_running);
        let node = node_of(&path);
        let has_log = raft_core::replica::has_data(&Volume::REAL, &node).map_err(failed)?;
        if has_log && !instance.is_persistent() {
            return Err(format!(
                "without save points and appendonly, the node keeps no keys on disk, but {} has those of an earlier \
                 start. To keep them, add save points such as --save 3600 1. Otherwise remove that directory",
                node.display()
            ));
        }
        Ok(Home { path, instance, taken_append_only, warnings, is_running, has_log, lock })
    }

    /// Returns the ledger of the node. It describes a log, so it is empty without one.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub fn ledger(&self) -> Result<Ledger, String> {
        let ledger = if self.has_log { Ledger::read(&node_of(&self.path)) } else { Ok(None) };
        ledger.map(Option::unwrap_or_default).map_err(|error| error.to_string())
    }

    /// Records the instance, and lets the next start go on. The instance counts as running while
    /// the returned file is open. `None` if it runs already: this start then fails at its log.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn enter(self) -> Result<Option<File>, String> {
        if self.is_running {
            return Ok(None);
        }
        let node = node_of(&self.path);
        let record = || {
            durable::create_directory(&node, 0o700)?;
            if !self.has_log {
                Ledger::remove(&node)?;
            }
            if read(&node.join(RECORD_NAME))? != Some(self.instance.text()) {
                replace(&node.join(RECORD_NAME), self.instance.text())?;
            }
            let running = File::open(&node)?;
            // As for the lock of DIR.
            let _ = running.try_lock();
            Ok(running)
        };
        let running =
            record().map_err(|error: io::Error| format!("cannot write in {}: {error}", node.display()))?;
        drop(self.lock);
        Ok(Some(running))
    }
}

pub(crate) fn node_of(home: &Path) -> PathBuf {
    directory::path(home, NodeId(0))
}

/// Returns the homes in a directory that have a node.
pub(crate) fn further_homes(top: &Path) -> io::Result<Vec<PathBuf>> {
    let mut homes = Vec::new();
    for entry in top.read_dir()? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) && entry.path().is_dir() {
            homes.push(entry.path());
        }
    }
    // A home that cannot be read may have one.
    homes.retain(|home| node_of(home).try_exists().unwrap_or(true));
    Ok(homes)
}

/// Returns the instances that have run in a directory, with their homes.
fn survey(top: &Path, start: &Instance) -> io::Result<Vec<(PathBuf, Known)>> {
    let homes = BTreeSet::from_iter(further_homes(top)?.into_iter().chain([top.to_owned()]));
    let mut found = Vec::new();
    for home in homes {
        let node = node_of(&home);
        let record = node.join(RECORD_NAME);
        let Some(text) = read(&record)? else { continue };
        let damaged = || io::Error::other(format!("{} is damaged, or of a newer release", record.display()));
        let instance = Instance::parse(&text).ok_or_else(damaged)?;
        let twins = read(&node.join(TWINS_NAME))?.unwrap_or_default().lines().map(str::to_owned).collect();
        found.push((home, Known { instance, is_running: is_locked(&node), twins }));
    }
    let node = node_of(top);
    if !node.join(RECORD_NAME).exists() && raft_core::replica::has_data(&Volume::REAL, &node)? {
        // 0.4.0 had one instance for all settings, and recorded none.
        let config = former_config(top)?;
        let rdb = former_rdb_name(top, config.as_ref(), &start.rdb)?.unwrap_or_else(|| start.rdb.clone());
        let is_unclaimed = found.iter().all(|(_, known)| known.instance.rdb != rdb);
        let instance = match config.and_then(|config| as_before(start, &config)) {
            Some(before) if rdb == start.rdb => before,
            None if rdb == start.rdb && is_unclaimed => start.clone(),
            _ => Instance { address: "an unknown port".to_owned(), rdb, ..Instance::default() },
        };
        found.push((
            top.to_owned(),
            Known { instance, is_running: is_locked(&node.join("wal/LOCK")), twins: Vec::new() },
        ));
    }
    Ok(found)
}

/// Returns the conf file that the last start has written.
fn former_config(top: &Path) -> io::Result<Option<Config>> {
    let conf = top.join(CONF_NAME);
    let text = read(&conf)?.filter(|text| text.starts_with(HEADER));
    Ok(text.and_then(|text| Config::parse(&conf, &text, [], []).ok()).map(|(config, _)| config))
}

/// Returns the instance with the port and the save points of a conf file, if that has a port.
fn as_before(start: &Instance, config: &Config) -> Option<Instance> {
    let address = format!("port {}", config.nodes.get(&0)?.resp?.port());
    Some(Instance { address, has_save_points: !config.settings.rdb_save.is_empty(), ..start.clone() })
}

/// Returns the `dbfilename` of a node that has recorded no instance. Its conf file has the name,
/// and without that file its ledger knows the RDB file. `likely` is tried first.
fn former_rdb_name(top: &Path, config: Option<&Config>, likely: &str) -> io::Result<Option<String>> {
    let name_of = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    if let Some(path) = config.and_then(|config| config.settings.rdb_file.as_ref()) {
        return Ok(name_of(path));
    }
    let dumps = Ledger::read(&node_of(top))?.unwrap_or_default().dumps;
    let is_known = |path: &PathBuf| -> io::Result<bool> {
        let mut magic = [0; 5];
        let mut file = File::open(path)?;
        file.read_exact(&mut magic)?;
        Ok([b"REDIS", b"VALKE"].contains(&&magic) && dumps.contains(&ledger::checksum(&file)?))
    };
    let others = top.read_dir()?.flatten().map(|entry| entry.path()).take(MAX_COMPARED_FILES);
    let mut files = [top.join(likely)].into_iter().chain(others).filter(|path| path.is_file());
    Ok(files.find(|path| is_known(path).unwrap_or(false)).and_then(|path| name_of(&path)))
}

/// Returns a home without a node.
fn unused(top: &Path, rdb: &str) -> PathBuf {
    let is_free = |home: &PathBuf| {
        let node = node_of(home);
        let can_be_directory = home.is_dir() || !home.exists();
        can_be_directory
            && !node.join(RECORD_NAME).exists()
            && raft_core::replica::has_data(&Volume::REAL, &node).is_ok_and(|has| !has)
    };
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
    let name = String::from_iter(rdb.strip_suffix(".rdb").unwrap_or(rdb).chars().map(plain).take(64));
    let numbered = (2..u16::MAX).map(|number| top.join(format!("{PREFIX}{name}-{number}")));
    let mut homes = [top.to_owned(), top.join(format!("{PREFIX}{name}"))].into_iter().chain(numbered);
    // If no directory can be read, the start fails there with the cause.
    homes.find(is_free).unwrap_or_else(|| top.join(format!("{PREFIX}{name}-0")))
}

/// Returns the message for a conflict. A twin is recorded, so that it cannot take the keys of the
/// other instance by starting first after a reboot.
fn refuse(conflict: &Conflict, start: &Instance, paths: &[PathBuf], known: &[Known]) -> String {
    let (Conflict::Twin(index) | Conflict::Rdb(index) | Conflict::AppendOnly(index)) = *conflict;
    let Known { instance, twins, .. } = &known[index];
    let (file, setting) = match (&start.append_only, conflict) {
        (Some(name), Conflict::Twin(_) | Conflict::AppendOnly(_)) => (name, "appendfilename"),
        _ => (&start.rdb, "dbfilename"),
    };
    let other = describe(instance, &paths[index]);
    let refusal = format!(
        "{file} has the keys of {other}. Give this instance its own {setting} or dir. If it is the same instance,"
    );
    if !matches!(conflict, Conflict::Twin(_)) {
        return format!("{refusal} change its port and its other settings in separate starts");
    }
    let path = node_of(&paths[index]).join(TWINS_NAME);
    let lines = String::from_iter(twins.iter().chain([&start.address]).map(|address| format!("{address}\n")));
    match if twins.contains(&start.address) { Ok(()) } else { replace(&path, &lines) } {
        Ok(()) => format!("{refusal} stop it there, and remove {}", path.display()),
        Err(error) => format!("{refusal} stop it there. {} cannot be written: {error}", path.display()),
    }
}

fn describe(instance: &Instance, home: &Path) -> String {
    format!(
        "the instance at {} with {}, whose data is in {}",
        instance.address,
        instance.rdb,
        node_of(home).display()
    )
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

/// `None` if the file does not exist.
fn read(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::other(format!("{}: {error}", path.display()))),
    }
}
