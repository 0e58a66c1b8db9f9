//! Snapshots on disk: one file each, written under a temporary name, renamed when complete, and
//! verified before use (paper §7).
//!
//! ```text
//! DIR/snapshots/INDEX-TERM.snap   a whole snapshot (numbers as 16 hex digits)
//! DIR/snapshots/INDEX-TERM.tmp    one that is being written; removed at start
//! DIR/snapshots/INDEX-TERM-SIZE-CHECKSUM.part   one that is being received; the transfer goes on after a restart
//! ```
//!
//! # Bytes of a file (little-endian)
//!
//! ```text
//!  0  u64  magic "MOONSNAP"     16  u64  term  } of the last entry      32   u64 each  voters
//!  8  u32  version, 1 or 2      24  u64  index } it includes            then in version 2: u32 bytes of the list of
//! 12  u32  number of voters                                                 members, u32 Raft group, the list, zeros up
//!                                                                           to a multiple of 8
//!                                                                      then u32 CRC32C of the header, u32 zero
//! ...      the state, as the state machine wrote it
//! -24 u64  magic "SNAPEND\0"   -16  u64  bytes of the state
//!  -8 u32  zero                 -4  u32  CRC32C of everything before
//! ```
//!
//! The list of members is described in `core/membership/encoding.rs`. A file has version 1 if the
//! numbers of the voters are all the information, so that earlier releases can read it. This
//! program keeps group 0 only, as the log does, and refuses the files of other groups.
//!
//! The log ([`crate::wal`]) names the current snapshot. It records a snapshot only after its file
//! is durable: a file that the log does not name was never needed.

mod crew;
mod error;
mod format;
mod spool;
mod store;
mod stream;

#[cfg(test)]
mod tests;

pub use crew::{Crew, with_crew};
pub use error::SnapshotError;
pub(crate) use spool::{CHECKSUM_BYTES, WINDOW_BYTES};
pub use spool::{ChunkRefusal, SnapshotAck, SnapshotChunk, Spool};
pub use store::{SnapshotFile, SnapshotReader, SnapshotStore, SnapshotStoreConfig, SnapshotWriter};
pub use stream::SnapshotStream;
