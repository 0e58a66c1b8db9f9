//! `Extent`: the least size of a result, as the sizes of its sources show it. A command whose
//! result cannot fit is refused here, before its work.
//!
//! An extent is a lower bound of what the command would count later. So it refuses no command that
//! would succeed, and the limits still apply while a command runs.

use std::ops::Range;

use kv_protocol::command::stop::Stop;
use kv_values::budget::SMALL_BYTES;
use kv_values::value::{Builder, Collection, Kind};

use super::{Reply, WriteBatch};
use crate::keyspace::write_batch::ELEMENT_WORK;

/// The fewest bytes that the tag and the two numbers of an edit take.
const EDIT_BYTES: usize = 3;

/// Lower bounds for the number of elements in a result, and for their total bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    pub(super) elements: usize,
    pub(super) bytes: usize,
}

/// Whether a command returns its result, or stores it in a key.
#[derive(Clone, Copy)]
pub(super) enum Output {
    Reply,
    /// A new collection.
    Key(Kind),
}

impl Extent {
    /// All records of a collection.
    #[inline]
    pub(super) fn of(collection: &Collection) -> Extent {
        Extent { elements: collection.len(), bytes: collection.least_element_bytes() }
    }

    /// `count` different records of a collection. A part of it may have only short ones.
    #[inline]
    pub(super) fn of_some(collection: &Collection, count: usize) -> Extent {
        if count < collection.len() { Extent { elements: count, bytes: 0 } } else { Extent::of(collection) }
    }

    /// Whether the result may fit, beside `working_bytes` that the command will hold by then. Stops
    /// the write batch if it cannot.
    #[inline]
    pub(super) fn fits(self, batch: &WriteBatch<'_>, output: Output, working_bytes: usize) -> bool {
        let memory_bytes = match output {
            Output::Reply => self.reply_bytes(),
            Output::Key(kind) => {
                let edit_bytes = self.elements.saturating_mul(EDIT_BYTES).saturating_add(self.bytes);
                if edit_bytes > batch.effect_limit() {
                    batch.stop(Stop::Effects);
                }
                if !batch.affords(self.elements.saturating_mul(ELEMENT_WORK)) {
                    return false;
                }
                Builder::memory_for(kind, self.elements, edit_bytes)
            }
        };
        let memory_bytes = memory_bytes.saturating_add(working_bytes);
        memory_bytes < SMALL_BYTES || batch.could_hold(memory_bytes)
    }

    /// See [`Reply::memory_bytes`].
    #[inline]
    pub(super) fn reply_bytes(self) -> usize {
        self.elements.saturating_mul(Reply::ELEMENT_BYTES).saturating_add(self.bytes.saturating_mul(2))
    }

    /// Returns the ranks of a reply of this extent, or none if it cannot fit.
    #[inline]
    pub(super) fn admit(self, batch: &WriteBatch<'_>, ranks: Range<usize>) -> Range<usize> {
        if self.fits(batch, Output::Reply, 0) { ranks } else { 0..0 }
    }
}

/// Returns `ranks`, or none if a reply with these records cannot fit.
#[inline]
pub(super) fn admitted(batch: &WriteBatch<'_>, collection: &Collection, ranks: Range<usize>) -> Range<usize> {
    Extent::of_some(collection, ranks.len()).admit(batch, ranks)
}
