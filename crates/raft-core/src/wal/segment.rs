//! Framing: the header of a segment, and batches with their checksums and key stream.
//! The byte map and the reasons are in the [module](super) docs.

use std::path::{Path, PathBuf};

use fiber_runtime::sim::SplitMix64;

use crate::core::{EntryId, Index, NodeId};

use super::error::WalError;
use super::numbers::{u32_at, u64_at};

/// Records start at multiples of this within a batch.
pub(super) const RECORD_ALIGN: usize = 8;

const MAGIC: u64 = u64::from_le_bytes(*b"MOONWAL\0");
/// The version of new segments. Older ones are read, too.
const VERSION: u32 = 3;

mod header {
    pub(super) const MAGIC: usize = 0;
    pub(super) const VERSION: usize = MAGIC + 8;
    pub(super) const BLOCK: usize = VERSION + 4;
    pub(super) const STORE: usize = BLOCK + 4;
    pub(super) const NODE: usize = STORE + 8;
    pub(super) const SEGMENT: usize = NODE + 8;
    pub(super) const NEXT_INDEX: usize = SEGMENT + 8;
    pub(super) const BATCH: usize = NEXT_INDEX + 8;
    pub(super) const CHAIN: usize = BATCH + 8;
    pub(super) const CRC: usize = CHAIN + 4;
    pub(super) const BYTES: usize = CRC + 4;
    const _: () = assert!(BYTES == 64, "the byte map in wal/mod.rs says 64");
}
const HEADER_BYTES: usize = header::BYTES;

mod head {
    pub(super) const MAGIC: usize = 0;
    pub(super) const LENGTH: usize = MAGIC + 4;
    pub(super) const BATCH: usize = LENGTH + 4;
    pub(super) const CHAIN: usize = BATCH + 8;
    pub(super) const RECORDS: usize = CHAIN + 4;
    pub(super) const RESERVED: usize = RECORDS + 4;
    pub(super) const CRC: usize = RESERVED + 4;
    pub(super) const BYTES: usize = CRC + 4;
    pub(super) const MARK: u32 = u32::from_le_bytes(*b"BTCH");
    const _: () = assert!(BYTES == 32, "the byte map in wal/mod.rs says 32");
    // A head must lie in one sector: then it is written completely or not at all.
    const _: () = assert!(BYTES <= super::SECTOR as usize);
}
/// Bytes of a batch before its first record.
pub(super) const BATCH_HEAD: usize = head::BYTES;

mod commit {
    pub(super) const MAGIC: usize = 0;
    pub(super) const RECORDS: usize = MAGIC + 4;
    pub(super) const TERM: usize = RECORDS + 4;
    pub(super) const INDEX: usize = TERM + 8;
    pub(super) const RESERVED: usize = INDEX + 8;
    pub(super) const CRC: usize = RESERVED + 4;
    pub(super) const BYTES: usize = CRC + 4;
    pub(super) const MARK: u32 = u32::from_le_bytes(*b"CMMT");
    const _: () = assert!(BYTES == 32, "the byte map in wal/mod.rs says 32");
}
/// Bytes of a batch after its last record.
pub(super) const COMMIT_BYTES: usize = commit::BYTES;

/// The unit that a disk writes completely or not at all.
pub(super) const SECTOR: u64 = 512;

mod seal {
    /// A sector of its own, so that writing it touches no durable byte.
    pub(super) const AT: usize = super::SECTOR as usize;
    pub(super) const MAGIC: usize = 0;
    pub(super) const NEXT: usize = MAGIC + 8;
    pub(super) const RESERVED: usize = NEXT + 8;
    pub(super) const CRC: usize = RESERVED + 4;
    pub(super) const BYTES: usize = CRC + 4;
    pub(super) const MARK: u64 = u64::from_le_bytes(*b"WALSEAL\0");
    const _: () = assert!(BYTES == 24, "the byte map in wal/mod.rs says 24");
}

/// The most bytes of a file of the log; checked before a file is read into memory.
pub(super) const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// The most bytes of one batch.
pub(super) const MAX_BATCH_BYTES: usize = 512 << 20;

/// Whether the version number of a header is damaged, and nothing else.
fn is_valid_but_for_version(header: &[u8]) -> bool {
    let mut mended = header[..header::CRC].to_vec();
    (1..=VERSION).any(|version| {
        mended[header::VERSION..header::BLOCK].copy_from_slice(&version.to_le_bytes());
        crc32c::crc32c(&mended) == u32_at(header, header::CRC)
    })
}

/// Name of a segment.
pub(super) fn segment_path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:016x}.wal"))
}

/// The end of the name of a file that is no part of the log: an unfinished segment or a spare.
pub(super) const TEMP_EXTENSION: &str = "tmp";

/// Name of a segment in the making.
pub(super) fn temp_path(dir: &Path, sequence: u64) -> PathBuf {
    segment_path(dir, sequence).with_extension(TEMP_EXTENSION)
}

/// The sequence number in the name of a segment.
pub(super) fn parse_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// The first block of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) block_bytes: u32,
    pub(super) store: u64,
    pub(super) node: NodeId,
    pub(super) segment: u64,
    /// Index of the entry that would be appended next when the segment was made.
    pub(super) next_index: Index,
    pub(super) batch: u64,
    pub(super) chain: u32,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut put = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
        put(header::MAGIC, &MAGIC.to_le_bytes());
        put(header::VERSION, &VERSION.to_le_bytes());
        put(header::BLOCK, &self.block_bytes.to_le_bytes());
        put(header::STORE, &self.store.to_le_bytes());
        put(header::NODE, &self.node.0.to_le_bytes());
        put(header::SEGMENT, &self.segment.to_le_bytes());
        put(header::NEXT_INDEX, &self.next_index.to_le_bytes());
        put(header::BATCH, &self.batch.to_le_bytes());
        put(header::CHAIN, &self.chain.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..header::CRC]);
        bytes[header::CRC..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<SegmentHeader, WalError> {
        if bytes.len() < HEADER_BYTES {
            let found = format!("a file of {} bytes", bytes.len());
            return Err(WalError::corrupt(path, 0, "a segment header of 64 bytes", found));
        }
        let magic = u64_at(bytes, header::MAGIC);
        let version = u32_at(bytes, header::VERSION);
        let crc = crc32c::crc32c(&bytes[..header::CRC]);
        let stored = u32_at(bytes, header::CRC);
        if crc != stored {
            // A newer version may have another header; only then is the version number used without
            // a valid checksum.
            let is_newer = magic == MAGIC && version > VERSION && version < VERSION + 256;
            if is_newer && !is_valid_but_for_version(bytes) {
                return Err(WalError::Version { path: path.to_owned(), found: version, supported: VERSION });
            }
            let expected = format!("header checksum {crc:#010x}");
            return Err(WalError::corrupt(path, header::CRC as u64, expected, format!("{stored:#010x}")));
        }
        if magic != MAGIC {
            return Err(WalError::corrupt(path, 0, format!("magic {MAGIC:#018x}"), format!("{magic:#018x}")));
        }
        if !(1..=VERSION).contains(&version) {
            return Err(WalError::Version { path: path.to_owned(), found: version, supported: VERSION });
        }
        let header = SegmentHeader {
            block_bytes: u32_at(bytes, header::BLOCK),
            store: u64_at(bytes, header::STORE),
            node: NodeId(u64_at(bytes, header::NODE)),
            segment: u64_at(bytes, header::SEGMENT),
            next_index: u64_at(bytes, header::NEXT_INDEX),
            batch: u64_at(bytes, header::BATCH),
            chain: u32_at(bytes, header::CHAIN),
        };
        if header.next_index == 0 {
            return Err(WalError::corrupt(path, header::NEXT_INDEX as u64, "an index of at least 1", "0"));
        }
        if !valid_block_bytes(header.block_bytes) {
            let expected = "a block size of 512 to 65536 bytes, a power of two";
            return Err(WalError::corrupt(
                path,
                header::BLOCK as u64,
                expected,
                header.block_bytes.to_string(),
            ));
        }
        Ok(header)
    }

    pub(super) fn salt(&self) -> Salt {
        Salt(SplitMix64::mix(self.store ^ SplitMix64::mix(self.segment)))
    }

    /// Returns the seal of this segment and its position in the file. `None` if the first block has
    /// no sector for it.
    pub(super) fn seal(&self) -> Option<(u64, [u8; seal::BYTES])> {
        if u64::from(self.block_bytes) < 2 * SECTOR {
            return None;
        }
        let mut bytes = [0; seal::BYTES];
        bytes[seal::MAGIC..seal::NEXT].copy_from_slice(&seal::MARK.to_le_bytes());
        bytes[seal::NEXT..seal::RESERVED].copy_from_slice(&(self.segment + 1).to_le_bytes());
        let crc = self.salt().crc(seal::AT as u64, &bytes[..seal::CRC]);
        bytes[seal::CRC..].copy_from_slice(&crc.to_le_bytes());
        Some((seal::AT as u64, bytes))
    }

    /// Whether `content`, the whole file, has its seal.
    pub(super) fn is_sealed(&self, path: &Path, content: &[u8]) -> Result<bool, WalError> {
        let Some((at, expected)) = self.seal() else { return Ok(false) };
        let found = &content[seal::AT..seal::AT + seal::BYTES];
        if found == expected {
            return Ok(true);
        }
        if is_zero(found) {
            return Ok(false);
        }
        Err(WalError::corrupt(path, at, "the seal of this segment, or zeros", format!("{found:02x?}")))
    }
}

/// Blocks hold whole sectors and fit the smallest segment.
pub(super) fn valid_block_bytes(bytes: u32) -> bool {
    bytes.is_power_of_two() && (SECTOR as u32..=65536).contains(&bytes)
}

/// Whether all bytes are zero. Comparing whole slices is fast in unoptimised builds, too.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; SECTOR as usize] = [0; SECTOR as usize];
    bytes.chunks(ZEROS.len()).all(|part| *part == ZEROS[..part.len()])
}

/// Binds a batch to its place: computed from store id and segment sequence.
#[derive(Clone, Copy, Debug)]
pub(super) struct Salt(u64);

impl Salt {
    /// XORs `bytes`, which are at `offset` of the segment, with the key stream. Applying it twice
    /// restores the bytes.
    fn whiten(self, offset: u64, bytes: &mut [u8]) {
        debug_assert!(offset.is_multiple_of(8));
        let start = self.0.wrapping_add((offset / 8).wrapping_mul(SplitMix64::STEP));
        let mut keys = SplitMix64::new(start);
        let (words, rest) = bytes.as_chunks_mut::<8>();
        let last_key = fiber_runtime::cpu::with_wide_vectors(
            #[inline(always)]
            move || {
                for word in words {
                    *word = (u64::from_le_bytes(*word) ^ keys.next()).to_le_bytes();
                }
                keys.next()
            },
        );
        rest.iter_mut().zip(last_key.to_le_bytes()).for_each(|(byte, key)| *byte ^= key);
    }

    fn crc(self, offset: u64, bytes: &[u8]) -> u32 {
        let place = crc32c::crc32c([self.0, offset].map(u64::to_le_bytes).as_flattened());
        crc32c::crc32c_append(place, bytes)
    }
}

/// Makes room for the head of a batch. Records are pushed after it.
pub(super) fn begin_batch(buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.resize(BATCH_HEAD, 0);
}

/// Completes the batch in `buffer`, which will be written at `offset`: adds head, commit,
/// checksums, key stream, and zeros up to the next block. Returns the CRC for the chain field of
/// the next batch.
pub(super) fn finish_batch(
    buffer: &mut Vec<u8>,
    header: &SegmentHeader,
    offset: u64,
    place: BatchPlace,
    records: u32,
    last: EntryId,
) -> u32 {
    let salt = header.salt();
    let commit_at = buffer.len();
    assert!(commit_at.is_multiple_of(RECORD_ALIGN), "records end at {commit_at}, not at a multiple of 8");
    buffer.resize(commit_at + COMMIT_BYTES, 0);
    let length = u32::try_from(buffer.len()).expect("the batch limit is below 4 GiB");

    let mut put = |at: usize, value: &[u8]| buffer[at..at + value.len()].copy_from_slice(value);
    put(head::MAGIC, &head::MARK.to_le_bytes());
    put(head::LENGTH, &length.to_le_bytes());
    put(head::BATCH, &place.batch.to_le_bytes());
    put(head::CHAIN, &place.chain.to_le_bytes());
    put(head::RECORDS, &records.to_le_bytes());
    put(commit_at + commit::MAGIC, &commit::MARK.to_le_bytes());
    put(commit_at + commit::RECORDS, &records.to_le_bytes());
    put(commit_at + commit::TERM, &last.term.to_le_bytes());
    put(commit_at + commit::INDEX, &last.index.to_le_bytes());
    let head_crc = salt.crc(offset, &buffer[..head::CRC]);
    buffer[head::CRC..head::BYTES].copy_from_slice(&head_crc.to_le_bytes());
    let end = buffer.len();
    let crc = salt.crc(offset, &buffer[..end - 4]);
    buffer[end - 4..].copy_from_slice(&crc.to_le_bytes());

    salt.whiten(offset, buffer);
    buffer.resize(buffer.len().next_multiple_of(header.block_bytes as usize), 0);
    crc
}

/// Position of a batch in the stream of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchPlace {
    pub(super) batch: u64,
    pub(super) chain: u32,
}

/// A batch that verified.
pub(super) struct Batch {
    /// Head, records and commit, without the key stream.
    pub(super) bytes: Vec<u8>,
    pub(super) place: BatchPlace,
    pub(super) records: u32,
    pub(super) last: EntryId,
    pub(super) crc: u32,
}

impl Batch {
    /// Where the records are in `bytes`.
    pub(super) fn records_end(&self) -> usize {
        self.bytes.len() - COMMIT_BYTES
    }
}

/// The contents of a block of a segment.
pub(super) enum Framed {
    /// A valid batch.
    Batch(Batch),
    /// Nothing: the place of the head is all zeros.
    Empty,
    /// Part of a batch: some sector of it was never written.
    Torn { missing_at: u64 },
    /// Something that is neither.
    Damaged { at: u64, expected: String, found: String },
}

/// Reads the batch at `offset` of a segment. `rest` are the bytes from there on.
pub(super) fn read_batch(rest: &[u8], header: &SegmentHeader, offset: u64) -> Framed {
    let salt = header.salt();
    let damaged = |at: usize, expected: String, found: String| Framed::Damaged {
        at: offset + at as u64,
        expected,
        found,
    };
    if rest.iter().take(BATCH_HEAD).all(|&byte| byte == 0) {
        return Framed::Empty;
    }
    if rest.len() < BATCH_HEAD {
        return damaged(0, "a batch head of 32 bytes".into(), format!("{} bytes", rest.len()));
    }
    let mut start = [0; BATCH_HEAD];
    start.copy_from_slice(&rest[..BATCH_HEAD]);
    salt.whiten(offset, &mut start);
    let head_crc = salt.crc(offset, &start[..head::CRC]);
    let stored = u32_at(&start, head::CRC);
    if head_crc != stored || u32_at(&start, head::MAGIC) != head::MARK {
        return damaged(
            head::CRC,
            format!("batch head checksum {head_crc:#010x}"),
            format!("{stored:#010x}"),
        );
    }
    let length = u32_at(&start, head::LENGTH) as usize;
    if !(BATCH_HEAD + COMMIT_BYTES..=MAX_BATCH_BYTES).contains(&length)
        || !length.is_multiple_of(RECORD_ALIGN)
    {
        return damaged(head::LENGTH, "a possible batch length".into(), length.to_string());
    }
    if length.next_multiple_of(header.block_bytes as usize) >= rest.len() {
        let expected =
            format!("{length} bytes of a batch and a block after it (space is made durable first)");
        return damaged(rest.len(), expected, format!("the end of the file after {} bytes", rest.len()));
    }
    let mut bytes = rest[..length].to_vec();
    salt.whiten(offset, &mut bytes);
    let crc = salt.crc(offset, &bytes[..length - 4]);
    let stored = u32_at(&bytes, length - 4);
    if crc != stored {
        return match rest[..length].chunks(SECTOR as usize).position(is_zero) {
            Some(sector) => Framed::Torn { missing_at: offset + sector as u64 * SECTOR },
            None => damaged(length - 4, format!("batch checksum {crc:#010x}"), format!("{stored:#010x}")),
        };
    }
    let commit = &bytes[length - COMMIT_BYTES..];
    let batch = Batch {
        place: BatchPlace { batch: u64_at(&bytes, head::BATCH), chain: u32_at(&bytes, head::CHAIN) },
        records: u32_at(&bytes, head::RECORDS),
        last: EntryId { term: u64_at(commit, commit::TERM), index: u64_at(commit, commit::INDEX) },
        crc,
        bytes,
    };
    Framed::Batch(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_stream_and_the_checksum_follow_the_format_at_every_length() {
        let mut keys = SplitMix64::new(77);
        let stream: Vec<u8> = (0..100).flat_map(|_| keys.next().to_le_bytes()).collect();
        for length in 0..200 {
            let mut bytes = vec![0; length];
            Salt(77).whiten(512, &mut bytes);
            assert_eq!(bytes, stream[512..512 + length]);
            let salted = [&77_u64.to_le_bytes()[..], &512_u64.to_le_bytes(), &bytes].concat();
            assert_eq!(Salt(77).crc(512, &bytes), crc32c::crc32c(&salted));
        }
    }
}
