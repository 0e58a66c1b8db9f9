//! The expiry of the fields of a large hash, in a time that does not depend on their number.
//!
//! ```text
//!   ordered   10 a | 10 b | 12 c | 15 d | 15 e       expire(12) masks a, b and c
//!   shares    10: a + b   | 12: c | 15: d + e        and subtracts the first two shares
//! ```
//!
//! A *masked* field has expired, and is still in the trees. It is no part of the contents: the
//! length, the bytes and the sum are those of the other fields. Each edit *purges* some masked
//! fields, and the state machine purges the rest. That changes no state, so each node has its own
//! pace.
//!
//! One log entry must remove all due fields from the state, as it does in 0.4.0. The shares need no
//! new kind of entry, and cost about 30 bytes for each different deadline.

use std::sync::OnceLock;

use super::{HASH_BYTES, Large, ORDER_BYTES, Share, key};
use crate::value::allocation::allocation_bytes;
use crate::value::record::{self, Record};
use crate::value::tree::{Leaves, Tree};
use crate::value::{Mover, Progress};

/// Masked fields that each change of the hash purges.
const PURGED_PER_CHANGE: usize = 2;

/// The fields that are purged between two yields. [`TURN_RECORDS`] applies to skipped fields.
const TURN_PURGES: usize = 512;
const TURN_RECORDS: usize = 16 << 10;

/// A share is stored as its sum, and six bytes of its length.
const SHARE_BYTES: usize = 14;

/// What a hash has beside its trees while one of their fields has a deadline.
///
/// # Invariants
/// The masked fields are those with a deadline up to `until`. They are the first ones in `ordered`.
#[derive(Clone, Default)]
pub(super) struct Expiry {
    /// What the fields of each deadline add to the hash. The records up to `until` are void.
    shares: Tree,
    /// 0 while no field is masked.
    until: u64,
    masked: usize,
    /// `by_hash` without the masked fields, if a reader has needed their ranks.
    visible: OnceLock<Tree>,
}

impl Expiry {
    /// Takes the shares of fields in the order of their deadlines. `None` without fields.
    pub(super) fn of(fields: impl Iterator<Item = (u64, Share)>) -> Option<Box<Expiry>> {
        let mut fields = fields.peekable();
        fields.peek()?;
        let mut leaves = Leaves::default();
        while let Some((deadline, mut all)) = fields.next() {
            while let Some((_, share)) = fields.next_if(|(next, _)| *next == deadline) {
                all.add(share.sum, share.bytes);
            }
            leaves.push((&deadline.to_be_bytes(), &encode(all)));
        }
        Some(Box::new(Expiry { shares: leaves.into_tree(), ..Expiry::default() }))
    }

    /// See [`Tree::relocated`].
    pub(super) fn relocated(&self, progress: &mut Progress, mover: &mut Mover<'_>) -> Option<Box<Expiry>> {
        let shares = self
            .shares
            .relocated(progress, mover)
            .or_else(|| mover.takes(self).then(|| self.shares.clone()))?;
        Some(Box::new(Expiry { shares, visible: self.visible.clone(), ..*self }))
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        allocation_bytes(size_of::<Expiry>()) + self.shares.memory_bytes()
    }

    /// Whether the field that has this value is masked.
    #[inline]
    pub(super) fn masks(&self, value: &[u8]) -> bool {
        self.masked > 0 && (1..=self.until).contains(&record::split_deadline(value).0)
    }

    /// Changes the share of a deadline.
    fn count(&mut self, deadline: u64, removed: Share, added: Share) -> usize {
        let key = deadline.to_be_bytes();
        let position = self.shares.find(&key);
        let old = self.shares.value(&position).map(decode).unwrap_or_default();
        assert!(removed.bytes <= old.bytes, "{removed:?} of {old:?} at {deadline}");
        let sum = old.sum.wrapping_sub(removed.sum).wrapping_add(added.sum);
        let bytes = old.bytes - removed.bytes + added.bytes;
        let value = encode(Share { sum, bytes });
        self.shares.set(&position, (bytes > 0).then_some((&key, &value)))
    }
}

/// Reading.
impl Large {
    #[inline]
    pub(in crate::value) fn masked_fields(&self) -> usize {
        self.expiry.as_ref().map_or(0, |expiry| expiry.masked)
    }

    /// The first deadline of a field; 0 if none has one.
    #[inline]
    pub(in crate::value) fn next_expiry(&self) -> u64 {
        if self.expiry.is_none() {
            return 0;
        }
        self.expiring(0).next().map_or(0, |(deadline, _)| deadline)
    }

    /// Returns the fields of a hash that expire, each after its deadline, in that order. It leaves
    /// out the first `skipped` of them.
    #[inline]
    pub(in crate::value) fn expiring(&self, skipped: usize) -> impl Iterator<Item = (u64, &[u8])> {
        let ranks = self.expiry.as_ref().map_or(0..0, |it| it.masked + skipped..self.ordered.len());
        self.ordered.range(ranks).map(|(key, _)| (record::ordinal_of(key), &key[ORDER_BYTES..]))
    }

    /// Counts the fields whose deadline `time` has reached.
    #[inline]
    pub(in crate::value) fn count_expired(&self, time: u64) -> usize {
        self.expiry.as_ref().map_or(0, |it| rank_after(&self.ordered, time).saturating_sub(it.masked))
    }

    /// Returns the records of `by_hash` from a rank on, without the masked ones. It may yield.
    pub(super) fn visible_from(&self, rank: usize) -> impl Iterator<Item = Record<'_>> {
        let expiry = self.expiry.as_ref().filter(|expiry| expiry.masked > 0);
        let mut passed = 0_usize;
        self.by_hash.range(rank..self.by_hash.len()).filter(move |(_, value)| {
            let Some(expiry) = expiry else { return true };
            passed += 1;
            if passed.is_multiple_of(TURN_RECORDS) {
                fiber_runtime::yield_now();
            }
            !expiry.masks(value)
        })
    }

    /// Returns `by_hash` without the masked fields. The first call passes all fields, and may
    /// yield.
    #[cold]
    pub(super) fn visible(&self) -> &Tree {
        let Expiry { visible, .. } = self.expiry.as_deref().expect("fields are masked");
        visible.get().unwrap_or_else(|| {
            let mut leaves = Leaves::default();
            self.visible_from(0).for_each(|record| leaves.push(record));
            let tree = leaves.into_tree();
            visible.get_or_init(|| tree)
        })
    }
}

/// Changes.
impl Large {
    /// Removes the fields whose deadline `time` has reached from the contents. It reads one record
    /// for each of these deadlines.
    pub(in crate::value) fn expire(&mut self, time: u64) {
        let count = self.count_expired(time);
        let Some(expiry) = self.expiry.as_mut().filter(|_| count > 0) else { return };
        let mut removed = Share::default();
        let ranks = rank_after(&expiry.shares, expiry.until)..rank_after(&expiry.shares, time);
        for (deadline, share) in expiry.shares.range(ranks) {
            let share = decode(share);
            removed.add(share.sum, share.bytes);
            expiry.until = record::ordinal_of(deadline);
        }
        expiry.masked += count;
        expiry.visible.take();
        self.sum = self.sum.wrapping_sub(removed.sum);
        self.bytes -= removed.bytes;
        self.purge(PURGED_PER_CHANGE);
    }

    /// Removes up to `most` masked fields from the trees. It may yield.
    #[inline]
    pub(in crate::value) fn purge(&mut self, most: usize) {
        for count in 1..=most.min(self.masked_fields()) {
            let (first, _) = self.ordered.range(0..1).next().expect("a masked field has a deadline");
            let field = key(&[], &first[ORDER_BYTES..]);
            self.purge_field(&field);
            if count.is_multiple_of(TURN_PURGES) {
                fiber_runtime::yield_now();
            }
        }
    }

    fn purge_field(&mut self, field: &[u8]) {
        let position = self.find(field).position;
        let value = self.by_hash.value(&position).expect("a masked field is in both trees");
        let (deadline, _) = record::split_deadline(value);
        self.allocated += self.by_hash.set(&position, None);
        let position = self.ordered.find(&key(&deadline.to_be_bytes(), field));
        self.allocated += self.ordered.set(&position, None);

        let Some((next, _)) = self.ordered.range(0..1).next() else {
            self.expiry = None;
            return;
        };
        let expiry = self.expiry.as_mut().expect("a field was masked");
        let void = expiry.shares.rank(&next[..ORDER_BYTES]);
        if void > 0 {
            self.allocated += expiry.shares.splice(0..void, None);
        }
        expiry.masked -= 1;
        if expiry.masked == 0 {
            expiry.until = 0;
            expiry.visible.take();
        }
    }

    /// As [`Large::set`], while fields are masked. It may yield.
    #[cold]
    pub(super) fn set_among_masked(&mut self, field: &[u8], value: Option<&[u8]>) {
        let expiry = self.expiry.as_mut().expect("fields are masked");
        expiry.visible.take();
        // Such a deadline is in the future again after the clock was set back.
        let would_mask = value.is_some_and(|value| expiry.masks(value));
        self.purge(if would_mask { usize::MAX } else { PURGED_PER_CHANGE });
        if self.find(field).is_masked {
            self.purge_field(field);
        }
        self.set_found(&self.find(field), field, value, None);
    }

    /// Counts that a field has changed. Both pairs are a deadline and a share in `by_hash`.
    #[inline(never)]
    pub(super) fn count_deadlines(
        &mut self,
        field: &[u8],
        old: (Option<u64>, Share),
        new: (Option<u64>, Share),
    ) {
        if self.ordered.len() == 0 {
            self.expiry = None;
            return;
        }
        let expiry = self.expiry.get_or_insert_default();
        let removed = with_order(old.1, field);
        let added = with_order(new.1, field);
        if let Some(deadline) = old.0.filter(|_| old.0 == new.0) {
            self.allocated += expiry.count(deadline, removed, added);
            return;
        }
        if let Some(deadline) = old.0 {
            self.allocated += expiry.count(deadline, removed, Share::default());
        }
        if let Some(deadline) = new.0 {
            self.allocated += expiry.count(deadline, Share::default(), added);
        }
    }
}

/// Returns what a field with a deadline adds to its hash.
pub(super) fn share_of((field, value): Record<'_>) -> Share {
    let bytes = record::size_of_lengths(HASH_BYTES + field.len(), value.len());
    with_order(Share { sum: super::hash((field, value)), bytes }, field)
}

/// Adds the record that a field has in `ordered`.
fn with_order(share: Share, field: &[u8]) -> Share {
    Share { bytes: share.bytes + record::size_of_lengths(ORDER_BYTES + field.len(), 0), ..share }
}

/// Counts the records of a tree that begin with a deadline up to `time`.
#[inline]
fn rank_after(tree: &Tree, time: u64) -> usize {
    time.checked_add(1).map_or(tree.len(), |next| tree.rank(&next.to_be_bytes()))
}

fn encode(Share { sum, bytes }: Share) -> [u8; SHARE_BYTES] {
    let both = u128::from(sum) | (bytes as u128) << 64;
    *both.to_le_bytes().first_chunk().expect("a share is shorter")
}

fn decode(value: &[u8]) -> Share {
    let mut both = [0; 16];
    both[..SHARE_BYTES].copy_from_slice(value);
    let both = u128::from_le_bytes(both);
    Share { sum: both as u64, bytes: (both >> 64) as usize }
}
