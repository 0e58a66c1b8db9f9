//! `Uncut`: a long string that counts as [pieces](super::pieces), but lies in one allocation.
//!
//! The state hash of a whole string depends on its key and its revision, so each `EXPIRE` or
//! `RENAME` reads all of it. That of pieces is a sum that is kept. An uncut string has the sum, and
//! `GET` still copies nothing.
//!
//! All releases must agree on the hash of a whole string. So a string above 64 KiB becomes uncut at
//! its first new TTL or name. It stays in one allocation until it is changed in part, or until a
//! snapshot loads it with more than 4 MiB. `GET` copies a string that is cut.

use std::sync::OnceLock;

use bytes::Bytes;

use super::allocation_bytes;
use super::large::{Large, Totals};
use super::record;

/// Part of the state machine.
pub(super) const PIECE_BYTES: usize = 4 << 10;

pub(super) struct Uncut {
    pub(super) string: Bytes,
    pub(super) totals: Totals,
    /// Only for a caller that borrows records. A clone lacks it.
    pieces: OnceLock<Box<Large>>,
}

impl Uncut {
    pub(super) fn new(string: Bytes) -> Uncut {
        let memory_bytes = allocation_bytes(string.len()) + size_of::<Uncut>();
        let totals = Totals { memory_bytes, ..Totals::of_pieces(string.chunks(PIECE_BYTES)) };
        Uncut { string, totals, pieces: OnceLock::new() }
    }

    #[cold]
    pub(super) fn pieces(&self) -> &Large {
        self.pieces.get_or_init(|| Box::new(Large::of_pieces(self.string.chunks(PIECE_BYTES))))
    }

    /// See [`Collection::part`](super::Collection::part).
    pub(super) fn part(&self, rank: usize, bytes: usize) -> (Vec<u8>, usize) {
        let mut part = Vec::new();
        let mut next = rank;
        for piece in self.string.chunks(PIECE_BYTES).skip(rank) {
            let record = (&(next as u32).to_be_bytes()[..], piece);
            if next > rank && part.len() + record::size(record) > bytes {
                break;
            }
            record::put(&mut part, record);
            next += 1;
        }
        (part, next)
    }
}

impl Clone for Uncut {
    fn clone(&self) -> Uncut {
        Uncut { string: self.string.clone(), totals: self.totals, pieces: OnceLock::new() }
    }
}
