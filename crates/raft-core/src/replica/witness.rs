//! A witness stores the log and a snapshot on its disk, and never loads them.
//!
//! ```text
//!   witness   a snapshot is due ──► asks ─────────────────► receives it ──► shortens its log
//!                                     │                          ▲
//!   leader                            └─► takes one if needed ──► sends it
//! ```
//!
//! The snapshot travels as that for a follower that lags does. The witness acknowledges entries
//! meanwhile. `core/node/witness.rs` has the rules for its elections.

use std::io;

use bytes::Bytes;

use crate::core::{EntryId, Index, NodeId};

use super::error::{ProposeError, ReadError};
use super::handle::Replica;
use super::state_machine::{FrozenState, StateMachine};

/// A snapshot for a witness may lack this part of the entries since the last one. So the leader
/// need not take another snapshot if it has just taken one.
const UNCOVERED_SHARE: u64 = 8;

/// The state machine of a witness, in a cluster of any other state machine. A program that runs
/// both kinds of node can implement [`StateMachine::is_witness`] instead.
#[derive(Clone, Copy, Debug, Default)]
pub struct Witness;

impl StateMachine for Witness {
    type Output = ();

    fn is_witness(&self) -> bool {
        true
    }

    fn apply(&mut self, id: EntryId, _: Bytes) {
        unreachable!("a witness is asked to apply {id:?}")
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        unreachable!("a witness is asked to freeze its state")
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        unreachable!("a witness is asked to restore a snapshot")
    }
}

/// Returns the entry that the next snapshot of a witness must include.
pub(super) fn wanted_entry(snapshot: Index, applied: Index) -> Index {
    let uncovered = applied.saturating_sub(snapshot) / UNCOVERED_SHARE;
    (applied - uncovered).max(snapshot + 1)
}

impl<S: StateMachine> Replica<S> {
    /// Whether this node runs as a witness: see [`StateMachine::is_witness`].
    pub fn is_witness(&self) -> bool {
        self.shared.is_witness
    }

    pub(super) fn refuse_proposal_without_state(&self) -> Result<(), ProposeError> {
        if self.is_witness() || !self.is_open() {
            Err(ProposeError::NotLeader { leader: self.other_leader() })
        } else {
            Ok(())
        }
    }

    pub(super) fn refuse_read_without_state(&self) -> Result<(), ReadError> {
        if self.is_witness() || !self.is_open() {
            Err(ReadError::NotLeader { leader: self.other_leader() })
        } else {
            Ok(())
        }
    }

    fn other_leader(&self) -> Option<NodeId> {
        self.shared.leader().filter(|leader| *leader != self.id())
    }
}
