//! The write-ahead log: the state that a node must keep across a restart (paper Figure 2,
//! "persistent state"), in one stream of files.
//!
//! Term, vote, commit index, entries and snapshot marks are written to the same stream in the order
//! in which the core gave them. So one write and one `fdatasync` make a whole batch durable,
//! whatever it contains.
//!
//! # Files
//!
//! ```text
//! DIR/wal/LOCK                   held while the log is open
//! DIR/wal/0000000000000000.end   how far the log was durable (`end.rs`)
//! DIR/wal/0000000000000001.wal   segments, by sequence number, 64 MiB each by default
//! DIR/wal/0000000000000002.wal
//! DIR/wal/0000000000000003.tmp   a segment in the making, or a spare file; removed at start
//! DIR/wal/STORE-FIRST-LAST.kept   a segment that has left the log (`history.rs`)
//! DIR/wal/after-0000000000000002.tmp   a spare file of zeros (`filler.rs`); likewise
//! ```
//!
//! # Bytes of a segment (all numbers little-endian)
//!
//! ```text
//! block 0            segment header, 64 bytes, then zeros
//!    0  u64  magic "MOONWAL\0"            32  u64  segment sequence
//!    8  u32  version                      40  u64  index the log continues at
//!   12  u32  block size                   48  u64  sequence of the first batch
//!   16  u64  store id (salt)              56  u32  chain: CRC of the last batch of the segment before
//!   24  u64  node id                      60  u32  CRC32C of bytes 0..60
//!
//!  512  u64  magic "WALSEAL\0"   } seal: zeros until the segment is full and the next one is durable
//!  520  u64  sequence of the next segment
//!  528  u32  zero                532  u32  CRC32C of the seal, salted
//!
//! block b            a batch: head, records, commit; then zeros up to the next block
//!    head   0  u32  magic                  8  u64  batch sequence     24  u32  zero
//!           4  u32  bytes of the batch    16  u32  chain (CRC of the batch before)
//!                                         20  u32  number of records  28  u32  CRC32C of bytes 0..28, salted
//!    record 0  u8   kind                   4  u32  payload length     16  u64  index
//!           1  u8   detail                 8  u64  term               24  payload, zeros up to 8 bytes
//!           2  u16  zero
//!    commit 0  u32  magic                  8  u64  term  } of the last entry of the log,
//!           4  u32  number of records     16  u64  index } once more
//!                                         24  u32  zero               28  u32  CRC32C of the whole batch, salted
//!
//! record kinds       1 entry         detail = kind of entry; term and index are its own
//!                    2 hard state    detail = 1 if a vote is recorded; term; index = commit index; payload = vote
//!                    3 snapshot      detail = 1 if the entries after it stay; term and index of its last entry;
//!                                    payload = voters
//!                    4 identity      term = last term of forgotten votes; detail = 1 if the node votes all the same;
//!                                    payload = u16 bytes of the cluster's name, the name, the members
//!                                    (`core/membership/encoding.rs`)
//!                    5 group         index = number of a Raft group, below 2^32; reserved, see below
//!                    6 remains       payload = 4 bytes for each sector of a reused file (`remains.rs`)
//! ```
//!
//! An entry whose index is not past the end first cuts the log there, so no truncation record is
//! needed.
//!
//! # Bytes of the record of the end
//!
//! ```text
//!    0  u64  magic "MOONEND\0"            24  u64  sequence of the last durable batch
//!    8  u64  store id                     32  u64  0, or the boot of a disk without syncs
//!   16  u64  segment of that batch        40  u32  version, 1      44  u32  CRC32C of bytes 0..44
//! ```
//!
//! # Versions
//!
//! - *1* knows the record kinds 1 to 3.
//! - *2* adds the kinds 4 and 5. The first batch of a segment has an identity. A log of version 1
//!   gets its identity, and with it a new segment, when it is opened.
//! - *3* adds kind 6, in the first batch of a segment that reuses a file (`spares.rs`).
//!
//! New segments have the newest version. Old segments stay as they are.
//!
//! A file may hold the logs of several Raft groups. The records after one of kind 5 belong to the
//! group that it names, up to the next such record or the end of the batch; the commit record then
//! names the last entry of the last group. Records before the first one of kind 5 belong to
//! group 0. This program writes group 0 only, and refuses others.
//!
//! # How damage is distinguished from a torn write
//!
//! *Corrupt is not missing*: a node that mistakes a damaged entry for one that it never had forgets
//! a promise. So:
//!
//! 1. A batch is written only after the one before it is durable. At most the last one can be torn.
//! 2. A batch starts a block of its own: no later write touches a sector that holds durable bytes.
//! 3. Before a batch is written, its place exists durably and reads as zeros. For small batches
//!    zeros were written; for large ones, and a small one among them, the file system has reserved
//!    the blocks (`fallocate`). In a reused file, recovery takes the listed remains for zeros.
//!    A sector that was not written is therefore all zeros, and a file never ends inside a batch.
//!    File systems that may show old bytes there after a power cut, as ext4 does with
//!    `data=writeback` and `dioread_lock`, can make a torn batch look damaged.
//! 4. Batch bytes are XORed with a key stream of store id, segment and offset. So a sector that
//!    *was* written is not all zeros, whatever a client stored in it, and a batch that was copied
//!    to another place is not valid there.
//!
//! A log that ends before its recorded end is damaged, whatever follows its last batch. The end is
//! recorded when the log is dropped, and by the [writer loop](run) about a second after a batch. An
//! unusable record is damage, too. A log without a record of its own, such as one of an earlier
//! release, opens and gets one.
//!
//! A later batch that does not verify is *torn* if one of its sectors is all zeros, nothing after
//! it verifies, and it is in the last segment. It is cut off, because no promise depends on it.
//! Everything else is *damage*: the log does not open, and the error names file, offset, and the
//! expected and the found value. A seal names the next segment, so the loss of the newest file is
//! detected, too. Blocks of 512 bytes have no room for it. Recovery also rewrites and syncs the
//! last batch: after a failed `fdatasync` the kernel may hold it in memory, marked as written,
//! while the disk does not have it.
//!
//! A sector that the disk cannot read is damage, too, unless it lies in space that no batch has
//! reached.
//!
//! A full disk only delays the log until there is room. Room for a batch is made before the batch
//! is written. On a copy-on-write file system the write may still find none: its place then becomes
//! zeros again before the next batch. A *sync* that finds no room is fatal, as every failed sync.
//!
//! Left out: repairing damage from peers while the node runs (it refuses to start instead), and a
//! spare segment for votes on a full disk (a node without room does not vote).

mod config;
mod disk;
mod end;
mod error;
mod filler;
mod history;
mod identity;
mod log;
mod numbers;
mod open_segment;
mod reader;
mod record;
mod recorder;
mod recovered;
mod recovery;
mod remains;
mod removal;
mod replay;
mod segment;
mod spares;
mod stats;
mod terms;
mod writer;

#[cfg(test)]
mod tests;

pub use config::{Beginning, WalConfig};
pub use disk::{Disk, DiskFile, RealDisk};
pub(crate) use error::twice;
pub use error::{WalError, is_damage, is_full};
pub use history::History;
pub use identity::Identity;
pub(crate) use log::PackedWrite;
pub use log::{Wal, Write};
pub(crate) use reader::LogReader;
pub(crate) use record::{entry_kind, entry_kind_byte};
pub use recovered::{Recovered, TornTail};
pub(crate) use recovery::inspect;
pub(crate) use removal::unfreed_bytes;
pub(crate) use replay::Evicted;
pub use stats::WalStats;
pub(crate) use writer::{Job, serve};
pub use writer::{WalEvent, WalJob, run};
