//! `Defragmentation`: one pass over all lasting blocks of the store, in bounded steps. The caller
//! chooses the blocks, and the pass copies them to new addresses.
//!
//! ```text
//!   each database ──► table ──► page ──► long value, nodes of trees
//!                 └─► index of deadlines, index of names ──► block
//! ```
//!
//! A copy replaces its block under the lock that readers and the writer take anyway. It changes no
//! revision, hash or count, so any fiber of any node may take a step at any time, without the log.
//! A reader that holds the former block keeps it until it is done.

use kv_protocol::command::program::DATABASES;
use kv_values::value::{Mover, Moves};

use super::database::MoveCursor;
use super::view::View;

/// See the module's documentation.
#[derive(Default)]
pub struct Defragmentation {
    database: u8,
    cursor: MoveCursor,
    /// What the steps have done so far.
    pub moves: Moves,
    /// The revision of the collection that the last step has moved in part. A version that the
    /// executor has made before a step still has the former blocks, and brings them back.
    pub unfinished: Option<u64>,
}

impl Defragmentation {
    pub fn is_done(&self) -> bool {
        self.database == DATABASES
    }

    /// Works about as long as a copy of `work_bytes` takes, and never suspends the fiber. `choose`
    /// gets the address and the used length of each block, under a lock.
    pub fn step(&mut self, view: &View, work_bytes: usize, choose: &mut dyn FnMut(usize, usize) -> bool) {
        let mut mover = Mover {
            choose,
            work_bytes,
            has_long_pin: view.has_long_pin(),
            moves: &mut self.moves,
            unfinished: None,
        };
        while self.database < DATABASES && !mover.is_spent() {
            let has_more = view.contents.database(self.database).relocate(&mut self.cursor, &mut mover);
            if !has_more {
                self.database += 1;
                self.cursor = MoveCursor::default();
            }
        }
        self.unfinished = mover.unfinished;
    }
}
