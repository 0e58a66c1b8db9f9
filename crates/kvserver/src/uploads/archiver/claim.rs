//! The file `archived` says that this very data directory has written the archive since the machine
//! has booted. A node that finds it so is no copy, and need not wait for the marker of an original.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use kv_node::storage::directory;
use raft_core::members::notes;

use super::Archiver;

const FILE: &str = "archived";

impl Archiver {
    /// Blocks the thread.
    pub(super) fn has_claim(&self) -> bool {
        let stored = || notes::read(self.space.volume(), &self.directory().join(FILE)).ok().flatten();
        self.identity().is_some_and(|own| stored() == Some(own))
    }

    /// Blocks the thread.
    pub(super) fn claim(&self) {
        if let Some(own) = self.identity().filter(|_| !self.has_claim())
            && let Err(error) = notes::write(self.space.volume(), &self.directory(), FILE, &own)
        {
            tracing::debug!(
                target: "kvserver::admin::archiver::claim",
                %error,
                "after a crash, this node will watch the archive for longer"
            );
        }
    }

    pub(super) fn directory(&self) -> PathBuf {
        directory::path(&self.config.settings.data, self.group.id())
    }

    fn identity(&self) -> Option<String> {
        let directory = std::fs::metadata(self.directory()).ok()?;
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(format!("{} {} {boot}", directory.dev(), directory.ino()))
    }
}
