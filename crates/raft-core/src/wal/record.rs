//! One record of a batch: an entry, the hard state, a snapshot mark, an identity, or the remains
//! in a reused file. The byte map is in the [module](super) docs.

use bytes::Bytes;

use crate::core::{ConfState, Entry, EntryId, EntryKind, HardState, NodeId, Run, SnapshotMeta};

use super::identity::Identity;
use super::numbers::{u32_at, u64_at};
use super::remains::Remains;
use super::segment::RECORD_ALIGN;

const KIND: usize = 0;
const DETAIL: usize = KIND + 1;
const RESERVED: usize = DETAIL + 1;
const LENGTH: usize = RESERVED + 2;
const TERM: usize = LENGTH + 4;
const INDEX: usize = TERM + 8;
/// Bytes of a record before its payload.
pub(super) const RECORD_HEAD: usize = INDEX + 8;
const _: () =
    assert!(RECORD_HEAD == 24 && RECORD_HEAD.is_multiple_of(8), "the byte map in wal/mod.rs says 24");

/// The most voters a snapshot mark can name; far above any cluster, checked before memory is taken.
const MAX_VOTERS: usize = 1024;

const KIND_ENTRY: u8 = 1;
const KIND_HARD_STATE: u8 = 2;
const KIND_SNAPSHOT: u8 = 3;
const KIND_IDENTITY: u8 = 4;
const KIND_GROUP: u8 = 5;
const KIND_REMAINS: u8 = 6;

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Entry(Entry),
    HardState(HardState),
    /// Everything up to `meta.last` is in a snapshot; unless `keeps_suffix`, the log holds nothing
    /// after it either.
    Snapshot {
        meta: SnapshotMeta,
        keeps_suffix: bool,
    },
    Identity(Identity),
    Remains(Remains),
}

/// Bytes that an entry of `payload` bytes takes.
pub(super) const fn record_bytes(payload: usize) -> usize {
    aligned(RECORD_HEAD + payload)
}

/// Rounds up to [`RECORD_ALIGN`] without a branch.
const fn aligned(bytes: usize) -> usize {
    (bytes + RECORD_ALIGN - 1) & !(RECORD_ALIGN - 1)
}

#[inline]
fn push_head(out: &mut Vec<u8>, kind: u8, detail: u8, length: usize, id: EntryId) {
    let length = u32::try_from(length).expect("payload lengths are checked before encoding");
    let first = u64::from(kind) | u64::from(detail) << 8 | u64::from(length) << 32;
    out.extend_from_slice([first, id.term, id.index].map(u64::to_le_bytes).as_flattened());
}

#[inline]
fn pad(out: &mut Vec<u8>) {
    let end = aligned(out.len());
    // A fixed number of zeros is one store, and no call of `memset`.
    out.extend_from_slice(&[0; RECORD_ALIGN]);
    out.truncate(end);
}

/// Returns the byte for a kind of entry, in the log and on the wire.
pub(crate) fn entry_kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Command => 0,
        EntryKind::Noop => 1,
        EntryKind::ConfChange => 2,
    }
}

/// Returns the kind of entry for a byte.
pub(crate) fn entry_kind(byte: u8) -> Option<EntryKind> {
    match byte {
        0 => Some(EntryKind::Command),
        1 => Some(EntryKind::Noop),
        2 => Some(EntryKind::ConfChange),
        _ => None,
    }
}

/// Appends entries. `out` is a multiple of [`RECORD_ALIGN`] long before and after.
pub(super) fn push_entries(out: &mut Vec<u8>, run: &Run) {
    let kind = entry_kind_byte(run.kind());
    for (index, payload) in (run.first().index..).zip(run.payloads()) {
        push_head(out, KIND_ENTRY, kind, payload.len(), EntryId { index, ..run.first() });
        out.extend_from_slice(payload);
        pad(out);
    }
}

/// Appends the hard state.
pub(super) fn push_hard_state(out: &mut Vec<u8>, hard_state: &HardState) {
    let id = EntryId { term: hard_state.term, index: hard_state.commit_index };
    push_head(out, KIND_HARD_STATE, u8::from(hard_state.voted_for.is_some()), 8, id);
    out.extend_from_slice(&hard_state.voted_for.map_or(0, |node| node.0).to_le_bytes());
}

/// Appends a snapshot mark.
pub(super) fn push_snapshot(out: &mut Vec<u8>, meta: &SnapshotMeta, keeps_suffix: bool) {
    push_head(out, KIND_SNAPSHOT, u8::from(keeps_suffix), meta.conf.voters.len() * 8, meta.last);
    for voter in &meta.conf.voters {
        out.extend_from_slice(&voter.0.to_le_bytes());
    }
}

/// Appends an identity.
pub(super) fn push_identity(out: &mut Vec<u8>, identity: &Identity) {
    let payload = identity.encode();
    let id = EntryId { term: identity.forgotten_term, index: 0 };
    push_head(out, KIND_IDENTITY, u8::from(identity.votes_at_once), payload.len(), id);
    out.extend_from_slice(&payload);
    pad(out);
}

/// Appends the remains in a reused file.
pub(super) fn push_remains(out: &mut Vec<u8>, remains: &Remains) {
    push_head(out, KIND_REMAINS, 0, remains.as_bytes().len(), EntryId::default());
    out.extend_from_slice(remains.as_bytes());
    pad(out);
}

/// Decodes the record at `at` of a batch whose checksum was verified, and returns where the next
/// one starts.
///
/// # Errors
/// The invalid part. Since the checksum matched, the cause is a bug of the writer or another
/// version of it.
pub(super) fn decode(batch: &Bytes, at: usize, end: usize) -> Result<(Record, usize), String> {
    if end - at < RECORD_HEAD {
        return Err(format!("a record head in the {} bytes left of the batch", end - at));
    }
    let head = &batch[at..at + RECORD_HEAD];
    let length = u32_at(head, LENGTH) as usize;
    let next = at + record_bytes(length);
    if next > end {
        return Err(format!("a payload of {length} bytes in the {} bytes left of the batch", end - at));
    }
    let payload = at + RECORD_HEAD..at + RECORD_HEAD + length;
    let id = EntryId { term: u64_at(head, TERM), index: u64_at(head, INDEX) };
    let detail = head[DETAIL];
    let record = match head[KIND] {
        KIND_ENTRY => {
            let kind = entry_kind(detail).ok_or_else(|| format!("entry kind {detail}"))?;
            Record::Entry(Entry { id, kind, data: batch.slice(payload) })
        }
        KIND_HARD_STATE if length == 8 => {
            let voted_for = (detail == 1).then(|| NodeId(u64_at(&batch[payload], 0)));
            Record::HardState(HardState { term: id.term, voted_for, commit_index: id.index })
        }
        KIND_SNAPSHOT if length.is_multiple_of(8) && length / 8 <= MAX_VOTERS => {
            let voters =
                batch[payload].as_chunks().0.iter().map(|voter| NodeId(u64::from_le_bytes(*voter))).collect();
            Record::Snapshot {
                meta: SnapshotMeta { last: id, conf: ConfState { voters } },
                keeps_suffix: detail == 1,
            }
        }
        KIND_IDENTITY => Record::Identity(Identity::decode(id.term, detail == 1, &batch[payload])?),
        KIND_REMAINS => Record::Remains(Remains::decode(&batch[payload])?),
        KIND_GROUP => {
            return Err(format!("entries of group {}, this program keeps one group a log", id.index));
        }
        kind => return Err(format!("record kind {kind} with {length} bytes")),
    };
    Ok((record, next))
}
