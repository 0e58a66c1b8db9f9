//! `Remains`: the old contents of a file that is reused for a new segment.
//!
//! Recovery recognises a torn batch by a sector that was never written. In a new file such a sector
//! is all zeros. In a reused file it holds bytes of an old segment. So the first batch of a reused
//! file lists a mark for each sector, and a sector that still has its mark counts as zeros:
//!
//! ```text
//!   marks        . . . . . . . .   m8   m9   m10  m11  m12
//!   file         header, marks     new  new  old  new  old
//!   recovery     header, marks     new  new  0    new  0
//! ```
//!
//! A mark has 31 bits from the beginning of its sector, and the key stream makes these random. So
//! one written sector in 2^31 keeps its old mark. That does not affect a batch that verifies,
//! because recovery uses the marks only behind the last of these.

use super::segment::{SECTOR, is_zero};

const SECTOR_BYTES: usize = SECTOR as usize;

type Mark = [u8; 4];

/// The mark of a sector of zeros, and of no other.
const BLANK: Mark = [0; 4];

/// The marks of the sectors of a file, in order. Sectors behind the last mark are all zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Remains(Vec<Mark>);

impl Remains {
    /// Notes that `sectors` were written at `offset`.
    pub(super) fn note(&mut self, offset: u64, sectors: &[u8]) {
        let (sectors, rest) = sectors.as_chunks();
        assert!(offset.is_multiple_of(SECTOR) && rest.is_empty(), "part of a sector at {offset}");
        let first = (offset / SECTOR) as usize;
        self.0.resize(self.0.len().max(first + sectors.len()), BLANK);
        self.0[first..].iter_mut().zip(sectors).for_each(|(noted, sector)| *noted = mark(sector));
    }

    /// Fills the sectors of `file` with zeros that still have their marks, from `offset` on.
    pub(super) fn erase(&self, file: &mut [u8], offset: u64) {
        let sectors = file.as_chunks_mut().0.iter_mut().zip(&self.0);
        for (sector, old) in sectors.skip((offset / SECTOR) as usize) {
            if mark(sector) == *old {
                *sector = [0; SECTOR_BYTES];
            }
        }
    }

    /// Returns the payload of a record.
    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    /// Reads the result of [`Remains::as_bytes`].
    pub(super) fn decode(payload: &[u8]) -> Result<Remains, String> {
        match payload.as_chunks() {
            (marks, []) => Ok(Remains(marks.to_vec())),
            _ => Err(format!("marks of sectors in {} bytes", payload.len())),
        }
    }
}

fn mark(sector: &[u8; SECTOR_BYTES]) -> Mark {
    if sector[0] == 0 && is_zero(sector) { BLANK } else { [sector[0] | 1, sector[1], sector[2], sector[3]] }
}
