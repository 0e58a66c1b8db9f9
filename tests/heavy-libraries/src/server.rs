//! A server program that a test starts for itself.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// How long a server may take to start on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running server with a folder of its own. Dropping it kills it.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    address: SocketAddr,
    _folder: TempDir,
}

impl Server {
    /// Starts `command`, which serves `address` and has its files in `folder`, and waits until it
    /// accepts connections.
    pub(crate) fn start(mut command: Command, address: SocketAddr, folder: TempDir) -> Server {
        let log = folder.path().join("log");
        run_in(&mut command, folder.path(), &log);
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let mut server = Server { child, address, _folder: folder };
        let began = Instant::now();
        while TcpStream::connect(address).is_err() {
            let ended = server.child.try_wait().expect("the child is ours");
            if ended.is_some() || began.elapsed() > TIMEOUT {
                let text = std::fs::read_to_string(&log).unwrap_or_default();
                panic!("{command:?} does not accept connections, ended: {ended:?}\n{text}");
            }
            thread::sleep(Duration::from_millis(20));
        }
        server
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Its files go with it, so it need not end in order.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Makes `command` run in `folder` and write to the file `log`.
pub(crate) fn run_in(command: &mut Command, folder: &Path, log: &Path) {
    let output = File::options().create(true).append(true).open(log).expect("the log can be written");
    let errors = output.try_clone().expect("a descriptor is free");
    command.current_dir(folder).stdin(Stdio::null()).stdout(output).stderr(errors);
}

/// The path of a program that Debian keeps in one of its folders.
///
/// # Panics
/// If it is not installed.
pub(crate) fn find(name: &str) -> PathBuf {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<_> = std::env::split_paths(&folders).collect();
    folders.push("/usr/sbin".into());
    let found = folders.into_iter().map(|folder| folder.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{name} is not installed: run .ci/release heavy-libraries"))
}

/// A free port below the range of outgoing connections.
pub(crate) fn free_address() -> SocketAddr {
    const FIRST: u16 = 20_000;
    const COUNT: u16 = 12_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id() % u32::from(COUNT)) as u16;
    for _ in 0..COUNT {
        let port = FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if TcpListener::bind(address).is_ok() {
            return address;
        }
    }
    panic!("no free port between {FIRST} and {}", FIRST + COUNT);
}

/// The user and the group that a package of Debian has made for its server, if the test runs as
/// root: servers refuse that. `folder` is given to them.
pub(crate) fn user_for(folder: &Path, name: &str) -> Option<(u32, u32)> {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
    let mut numbers = line.split(':').skip(2).map_while(|field| field.parse().ok());
    let (user, group) = (numbers.next()?, numbers.next()?);
    // Only root may give a folder away.
    chown(folder, Some(user), Some(group)).ok().map(|()| (user, group))
}
