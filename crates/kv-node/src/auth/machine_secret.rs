//! `MachineSecret`: the cluster secret of nodes whose configuration requires none.
//!
//! A password closes the peer port, so the nodes must be able to log in to each other. Nodes on one
//! machine share two files beside their data directories for that:
//!
//! | file | meaning |
//! |---|---|
//! | `cluster-secret` | A random secret, which the first node writes. Only its owner can read it. |
//! | `login-required` | The user `default` needs a password. A witness has no users, and a node that starts may have old ones. |
//!
//! The secret is not derived from the password, which would make each of its holders an
//! administrator.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use kv_config::{ClusterSecret, Settings};
use kv_process::durable::{self, NewFile};
use kv_protocol::secret;

const MARK_FILE: &str = "login-required";

#[derive(Debug)]
pub struct MachineSecret {
    pub(super) secret: ClusterSecret,
    mark: PathBuf,
}

impl MachineSecret {
    /// Reads the secret of the nodes with these settings, and writes it first if it is missing.
    ///
    /// # Errors
    /// Errors of the file system, with the name of the file.
    pub fn open(settings: &Settings) -> io::Result<MachineSecret> {
        let path = settings.machine_secret_file();
        write_once(&path, &secret::generate())?;
        Ok(MachineSecret { secret: ClusterSecret::from_file(&path)?, mark: settings.data.join(MARK_FILE) })
    }

    /// Gives this secret to the nodes with `other` settings, unless they have one.
    ///
    /// # Errors
    /// As [`MachineSecret::open`].
    pub fn share_with(&self, other: &Settings) -> io::Result<()> {
        write_once(&other.machine_secret_file(), &self.secret.reveal().join("\n"))
    }

    /// Whether a node has last seen that `default` needs a password. An error counts as yes.
    pub(super) fn is_marked(&self) -> bool {
        self.mark.try_exists().unwrap_or(true)
    }

    /// Records whether `default` needs a password. It blocks.
    pub(super) fn mark(&self, needs_password: bool) -> io::Result<()> {
        if needs_password {
            return File::create(&self.mark)?.sync_all();
        }
        match std::fs::remove_file(&self.mark) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// Writes a file that only its owner can read, unless it exists. Nodes may start at the same time.
///
/// # Errors
/// Errors of the file system, with the name of the file.
pub fn write_once(path: &Path, line: &str) -> io::Result<()> {
    let write = || {
        durable::create_directory(path.parent().unwrap_or(path), 0o700)?;
        let new = NewFile::at(path.with_extension(format!("{}.part", &secret::generate()[..16])))?;
        writeln!(new.file(), "{line}")?;
        new.finish(path)
    };
    match if path.exists() { Ok(()) } else { write() } {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn nodes_that_start_together_get_one_private_secret() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings { data: folder.path().join("data"), ..Settings::default() };
        let secrets = std::thread::scope(|scope| {
            let nodes = [(); 8].map(|()| scope.spawn(|| MachineSecret::open(&settings).unwrap().secret));
            nodes.map(|node| node.join().unwrap())
        });
        assert!(secrets.iter().all(|it| *it == secrets[0] && it.reveal()[0].len() == 64));
        assert_eq!(settings.machine_secret_file().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(settings.data.read_dir().unwrap().count(), 1);
    }
}
