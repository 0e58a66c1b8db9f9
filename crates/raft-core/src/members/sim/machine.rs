//! The machine of one node: its conf file, its disk, and the directories that the operator keeps.

use std::path::Path;
use std::sync::Arc;

use crate::core::Membership;
use crate::sim::SimDisk;

use super::world::{DIRECTORY, Process};
use crate::members::Conf;
use crate::members::notes::{self, Notes};

/// See the module's documentation.
pub(super) struct Machine {
    pub(super) conf: Conf,
    pub(super) disk: SimDisk,
    /// Directories that it had before, and copies.
    pub(super) shelf: Vec<Kept>,
    pub(super) process: Option<Arc<Process>>,
    /// The members as its last process knew them.
    pub(super) members: Arc<Membership>,
    /// Whether it stays away for good.
    pub(super) is_gone: bool,
}

/// A directory on the shelf.
pub(super) struct Kept {
    pub(super) disk: SimDisk,
    pub(super) members: Arc<Membership>,
    /// Whether the directory has gone on after this was taken.
    pub(super) is_copy: bool,
}

impl Machine {
    pub(super) fn new(conf: Conf, disk: SimDisk) -> Machine {
        Machine { conf, disk, shelf: Vec::new(), process: None, members: Arc::default(), is_gone: false }
    }

    /// Copies the directory, as a snapshot of its volume does.
    pub(super) fn copy(&mut self) {
        let running = self.process.as_ref().and_then(|process| Some(process.replica()?.members()));
        let members = running.unwrap_or_else(|| Arc::clone(&self.members));
        self.shelf.push(Kept { disk: self.disk.fork().crash(), members, is_copy: true });
    }

    /// Puts the directory of the stopped node on the shelf, and gives it another.
    pub(super) fn exchange(&mut self, next: Kept) {
        let disk = std::mem::replace(&mut self.disk, next.disk);
        let members = std::mem::replace(&mut self.members, next.members);
        self.shelf.push(Kept { disk, members, is_copy: next.is_copy });
    }
}

impl Kept {
    pub(super) fn empty(seed: u64) -> Kept {
        Kept { disk: SimDisk::new(seed), members: Arc::default(), is_copy: false }
    }
}

/// The file `starts` of a disk.
pub(super) fn notes_of(disk: &SimDisk) -> Notes {
    let text = notes::read(disk, &Path::new(DIRECTORY).join(notes::STARTS)).unwrap();
    text.and_then(|text| Notes::parse(&text)).unwrap_or_default()
}
