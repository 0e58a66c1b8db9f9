//! Header and trailer of a snapshot file. The byte map is in the [module](super) docs.

use std::io;
use std::path::Path;

use crate::core::{ConfState, EntryId, MAX_MEMBERSHIP_BYTES, Membership, NodeId, SnapshotMeta};

use super::error::SnapshotError;

const MAGIC: u64 = u64::from_le_bytes(*b"MOONSNAP");
const END_MAGIC: u64 = u64::from_le_bytes(*b"SNAPEND\0");
/// The version that knows voters only. Files have this version if no other information is needed.
const VERSION: u32 = 1;
/// The version with the whole list of members and the Raft group after the voters.
const VERSION_WITH_MEMBERS: u32 = 2;

/// The Raft group whose state a snapshot holds. A replica has one group, and files of version 1
/// belong to it.
const GROUP: u32 = 0;

const VERSION_AT: usize = 8;
const VOTER_COUNT_AT: usize = VERSION_AT + 4;
const TERM_AT: usize = VOTER_COUNT_AT + 4;
const INDEX_AT: usize = TERM_AT + 8;
/// Bytes of the header before the voters.
pub(super) const FIXED_BYTES: usize = INDEX_AT + 8;
const _: () = assert!(FIXED_BYTES == 32, "the byte map in snapshot/mod.rs says 32");

/// Bytes of the trailer.
pub(super) const TRAILER_BYTES: usize = 8 + 8 + 4 + 4;
const _: () = assert!(TRAILER_BYTES == 24, "the byte map in snapshot/mod.rs says 24");

/// More voters than any cluster has; checked before memory is taken.
const MAX_VOTERS: usize = 1024;

/// Bytes of a header with this many voters, without a list of members.
const fn header_bytes(voters: usize) -> usize {
    FIXED_BYTES + 8 * voters + 8
}

/// The largest header.
pub(super) const MAX_HEADER_BYTES: usize = header_bytes(MAX_VOTERS) + 8 + MAX_MEMBERSHIP_BYTES;

/// The decoded header.
pub(super) struct Header {
    pub(super) meta: SnapshotMeta,
    pub(super) members: Membership,
    /// The header's size.
    pub(super) bytes: usize,
}

pub(super) fn encode_header(meta: &SnapshotMeta, members: &Membership) -> Vec<u8> {
    let voters = &meta.conf.voters;
    let members = (!members.is_empty() && !members.is_plain()).then(|| members.encode());
    let version = if members.is_some() { VERSION_WITH_MEMBERS } else { VERSION };
    let mut bytes = Vec::with_capacity(header_bytes(voters.len()));
    bytes.extend_from_slice(&MAGIC.to_le_bytes());
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&(voters.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&meta.last.term.to_le_bytes());
    bytes.extend_from_slice(&meta.last.index.to_le_bytes());
    for voter in voters {
        bytes.extend_from_slice(&voter.0.to_le_bytes());
    }
    if let Some(members) = members {
        bytes.extend_from_slice(&(members.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&GROUP.to_le_bytes());
        bytes.extend_from_slice(&members);
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes
}

/// Decodes the header at the start of `bytes`, which is the start of the file.
pub(super) fn decode_header(path: &Path, bytes: &[u8]) -> Result<Header, SnapshotError> {
    let corrupt = |expected: &str, found: String| Err(SnapshotError::corrupt(path, expected, found));
    if bytes.len() < FIXED_BYTES {
        return corrupt("a header of at least 32 bytes", format!("{} bytes", bytes.len()));
    }
    if u64_at(bytes, 0) != MAGIC {
        return corrupt("the magic MOONSNAP", format!("{:#018x}", u64_at(bytes, 0)));
    }
    let version = u32_at(bytes, VERSION_AT);
    if version != VERSION && version != VERSION_WITH_MEMBERS {
        // A flipped bit in the version number is damage, which other nodes can mend.
        let mut mended = bytes.to_vec();
        for known in [VERSION, VERSION_WITH_MEMBERS] {
            mended[VERSION_AT..VOTER_COUNT_AT].copy_from_slice(&known.to_le_bytes());
            if decode_header(path, &mended).is_ok() {
                return corrupt(&format!("format version {known}"), version.to_string());
            }
        }
        let supported = VERSION_WITH_MEMBERS;
        return Err(SnapshotError::Version { path: path.to_owned(), found: version, supported });
    }
    let count = u32_at(bytes, VOTER_COUNT_AT) as usize;
    if count > MAX_VOTERS || bytes.len() < header_bytes(count) {
        return corrupt("a header that fits its file", format!("{count} voters"));
    }
    let voters_end = FIXED_BYTES + 8 * count;
    let (mut members, mut end, mut group) = (voters_end..voters_end, voters_end, GROUP);
    if version == VERSION_WITH_MEMBERS {
        let length = u32_at(bytes, voters_end) as usize;
        let start = voters_end + 8;
        if length > MAX_MEMBERSHIP_BYTES || bytes.len() < start + length + 16 {
            return corrupt("a list of members that fits its file", format!("{length} bytes"));
        }
        members = start..start + length;
        end = members.end.next_multiple_of(8);
        group = u32_at(bytes, voters_end + 4);
    }
    let (crc, stored) = (crc32c::crc32c(&bytes[..end]), u32_at(bytes, end));
    if crc != stored {
        return corrupt(&format!("header checksum {crc:#010x}"), format!("{stored:#010x}"));
    }
    if group != GROUP {
        // This is not damage, so neither an older snapshot nor the data of a peer may replace it.
        let reason = format!("it belongs to Raft group {group}, and this program keeps group {GROUP} only");
        return Err(SnapshotError::io("read", path)(io::Error::new(io::ErrorKind::Unsupported, reason)));
    }
    let voters =
        bytes[FIXED_BYTES..voters_end].as_chunks().0.iter().map(|voter| NodeId(u64::from_le_bytes(*voter)));
    let conf = ConfState { voters: voters.collect() };
    let members = match members.is_empty() {
        true => Membership::of_voters(&conf.voters),
        false => match Membership::decode(&bytes[members]) {
            Ok(members) => members,
            Err(error) => return corrupt("a list of members", error.to_string()),
        },
    };
    let last = EntryId { term: u64_at(bytes, TERM_AT), index: u64_at(bytes, INDEX_AT) };
    Ok(Header { meta: SnapshotMeta { last, conf }, members, bytes: end + 8 })
}

/// Encodes the trailer after `state_bytes` of state; `crc` is the checksum of everything before it.
pub(super) fn encode_trailer(state_bytes: u64, crc: u32) -> [u8; TRAILER_BYTES] {
    let mut bytes = [0; TRAILER_BYTES];
    bytes[..8].copy_from_slice(&END_MAGIC.to_le_bytes());
    bytes[8..16].copy_from_slice(&state_bytes.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &bytes[..TRAILER_BYTES - 4]);
    bytes[TRAILER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Checks the trailer of a file with `state_bytes` of state, `crc` being that of everything before
/// it.
pub(super) fn check_trailer(
    path: &Path,
    bytes: &[u8],
    state_bytes: u64,
    crc: u32,
) -> Result<(), SnapshotError> {
    let expected = encode_trailer(state_bytes, crc);
    if bytes == expected {
        return Ok(());
    }
    Err(SnapshotError::corrupt(path, format!("trailer {expected:02x?}"), format!("{bytes:02x?}")))
}

/// As [`check_trailer`], without the checksum.
pub(super) fn check_length(path: &Path, bytes: &[u8], state_bytes: u64) -> Result<(), SnapshotError> {
    if u64_at(bytes, 0) == END_MAGIC && u64_at(bytes, 8) == state_bytes {
        return Ok(());
    }
    Err(SnapshotError::corrupt(path, format!("a trailer after {state_bytes} bytes"), format!("{bytes:02x?}")))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("a slice of 4 bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("a slice of 8 bytes"))
}
