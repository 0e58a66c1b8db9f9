//! What `redis-server` does to its process before the node starts: it becomes a daemon, enters its
//! directory, drops the rights of root in the image, and finds its ports and its secret.

use std::fs::Permissions;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use kv_node::storage::append_only::AppendOnly;
use kv_process::durable::NewFile;
use kv_protocol::secret;
use kv_transfer::terminal::say;
use rustix::process::{DumpableBehavior, Gid, Uid};

use crate::home;
use crate::plan::{CONF_NAME, Plan};

/// The image sets it to the user that runs the node.
const IMAGE_VARIABLE: &str = "MOON_IMAGE_USER";

/// It is set for the process that `daemonize yes` starts.
const DAEMON_VARIABLE: &str = "MOON_DAEMON";

/// The line by which a daemon lets the process end that has started it.
const READY: &str = "ready";

const SECRET_NAME: &str = "kvserver.secret";

/// Returns the user of the container image. `None` outside of it.
///
/// # Errors
/// The variable is not a number.
pub fn image_user() -> Result<Option<u32>, String> {
    let Some(text) = std::env::var_os(IMAGE_VARIABLE) else { return Ok(None) };
    let id = text.to_str().and_then(|text| text.parse().ok()).filter(|id| *id != u32::MAX);
    id.map(Some).ok_or_else(|| format!("{IMAGE_VARIABLE} is not the number of a user"))
}

/// Starts this program again in the background, with `input` as its standard input, and waits until
/// it serves. Returns false in that daemon.
///
/// # Errors
/// The daemon has ended. Its own message is on standard error.
pub fn daemonize(input: &[u8]) -> Result<bool, String> {
    let failed = |error: io::Error| format!("cannot start the daemon: {error}");
    if std::env::var_os(DAEMON_VARIABLE).is_some() {
        rustix::process::setsid().map_err(|error| failed(error.into()))?;
        return Ok(false);
    }
    let mut arguments = kv_process::arguments::original().iter().cloned();
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.arg0(arguments.next().unwrap_or_default()).args(arguments).env(DAEMON_VARIABLE, "1");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut daemon = command.spawn().map_err(failed)?;
    daemon.stdin.take().expect("it is a pipe").write_all(input).map_err(failed)?;
    for line in BufReader::new(daemon.stderr.take().expect("it is a pipe")).lines().map_while(Result::ok) {
        if line == READY {
            return Ok(true);
        }
        say(&line);
    }
    Err(format!("the daemon has ended: {}", daemon.wait().map_err(failed)?))
}

/// Lets the process end that has started this daemon.
pub(crate) fn report_ready() {
    if std::env::var_os(DAEMON_VARIABLE).is_some() {
        say(READY);
    }
}

/// Makes the directory of the plan the working directory. If root runs the image, `image_user`
/// becomes the owner of the node's files and the user of the process. Called before the process
/// has a second thread.
///
/// # Errors
/// The directory is missing, or the user cannot be changed.
pub fn enter(plan: &mut Plan, image_user: Option<u32>) -> Result<(), String> {
    let entered = std::env::set_current_dir(&plan.directory).and_then(|()| std::env::current_dir());
    let directory = entered.map_err(|error| format!("dir {}: {error}", plan.directory.display()))?;
    plan.set_directory(directory.clone());
    let Some(id) = image_user.filter(|_| rustix::process::geteuid().is_root()) else { return Ok(()) };
    // The directory may be one of the host, with files that are not the node's.
    let append_only = directory.join(plan.append_only_name());
    let own = [
        plan.node_directory(),
        plan.rdb_file(),
        AppendOnly::at(&append_only).single_file(),
        append_only.parent().expect("it has the name of a directory").to_owned(),
        directory.join(CONF_NAME),
        directory.join(SECRET_NAME),
    ];
    let taken = lchown(&directory, Some(id), Some(id))
        .and_then(|()| home::further_homes(&directory))
        .and_then(|homes| own.iter().chain(&homes).try_for_each(|it| take(it, id)));
    if let Err(error) = taken {
        say(&format!("redis-server: warning: cannot give {} to user {id}: {error}", directory.display()));
    }
    become_user(id).map_err(|error| format!("cannot become user {id}: {error}"))
}

/// Gives a file, or a directory with all its files, to a user. It follows no link.
fn take(path: &Path, id: u32) -> io::Result<()> {
    let Ok(file) = path.symlink_metadata() else { return Ok(()) };
    if file.is_dir() {
        path.read_dir()?.try_for_each(|entry| take(&entry?.path(), id))?;
    }
    lchown(path, Some(id), Some(id))
}

/// The calls change one thread, and the threads that it starts later.
fn become_user(id: u32) -> rustix::io::Result<()> {
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_gid(Gid::from_raw(id))?;
    rustix::thread::set_thread_uid(Uid::from_raw(id))?;
    // Otherwise root keeps the files in /proc/self, from which the metrics come.
    rustix::process::set_dumpable_behavior(DumpableBehavior::Dumpable)
}

/// Returns the file with the cluster secret, and writes it at the first start. Without a secret,
/// the peer port would give other users of the machine a way around the password.
///
/// # Errors
/// The file cannot be written.
pub fn secret_file(directory: &Path) -> Result<PathBuf, String> {
    let path = directory.join(SECRET_NAME);
    if !path.exists() {
        let write =
            |new: NewFile| writeln!(new.file(), "{}", secret::generate()).and_then(|()| new.finish(&path));
        NewFile::for_path(&path)
            .and_then(write)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(path)
}

/// Returns `usual` if it is free on the loopback address, and else a port that is.
pub fn free_port(usual: Option<u16>) -> u16 {
    let free =
        |port: u16| Some(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?.local_addr().ok()?.port());
    // Without any free port, the start reports why.
    usual.and_then(free).or_else(|| free(0)).unwrap_or(crate::plan::PEER_PORT)
}

/// The file of `pidfile`. As in Redis, a node also runs if it cannot be written.
pub struct PidFile {
    path: Option<PathBuf>,
    /// A start that fails must not remove the file of the process that runs.
    is_written: AtomicBool,
}

impl PidFile {
    pub fn new(path: Option<PathBuf>) -> PidFile {
        PidFile { path, is_written: AtomicBool::new(false) }
    }

    pub(crate) fn write(&self) {
        let Some(path) = &self.path else { return };
        let written = std::fs::write(path, pid_line());
        self.is_written.store(written.is_ok(), Ordering::SeqCst);
        if let Err(error) =
            written.and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(0o644)))
        {
            tracing::warn!(
                target: "kvserver::redis_server::process",
                file = %path.display(),
                %error,
                "cannot write the PID file"
            );
        }
    }

    /// Removes the file if it names this process. Another server may run already, or still.
    pub fn remove(&self) {
        let is_own = |path: &&PathBuf| std::fs::read_to_string(path).is_ok_and(|text| text == pid_line());
        if let Some(path) =
            self.path.as_ref().filter(is_own).filter(|_| self.is_written.load(Ordering::SeqCst))
        {
            let _ = std::fs::remove_file(path); // the next start replaces it
        }
    }
}

fn pid_line() -> String {
    format!("{}\n", std::process::id())
}
