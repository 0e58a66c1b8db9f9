//! A leaf of a list whose elements are all integers: one varint after the other, without starts.
//!
//! Only the last byte of a varint is below 0x80, so an element is found from either end.

use std::ops::Range;

use kv_protocol::command::codec::{put_varint, take_varint};
use kv_protocol::decimal::digits;

use super::{Form, LEAF_BYTES, Leaf, Splice};
use crate::value::allocation::make_mut;
use crate::value::parse_integer;
use crate::value::record::{self, unzigzag, zigzag};

/// The middle of the integers that take one byte: 0 to 127.
const MIDDLE: i64 = 64;

/// Adds an element to the bytes of such a leaf. Returns false if it is no integer.
pub(in crate::value::tree) fn put(out: &mut Vec<u8>, element: &[u8]) -> bool {
    let Some(integer) = parse_integer(element) else { return false };
    put_varint(out, zigzag(integer.wrapping_sub(MIDDLE)));
    true
}

/// Returns the packed records of these varints.
pub(in crate::value::tree) fn records(mut varints: &[u8]) -> Vec<u8> {
    let mut records = Vec::with_capacity(4 * varints.len());
    while !varints.is_empty() {
        let code = take_varint(&mut varints).expect("a leaf has whole varints");
        record::put(&mut records, (digits(unzigzag(code).wrapping_add(MIDDLE), &mut [0; 20]), &[]));
    }
    records
}

impl Leaf {
    /// `None` without varints.
    #[inline]
    pub(in crate::value::tree) fn of_integers(varints: &[u8]) -> Option<Leaf> {
        if varints.is_empty() {
            return None;
        }
        let len = varints.iter().filter(|byte| **byte < 0x80).count();
        let mut leaf = Leaf::zeroed(Form::Integers, varints.len(), len, varints.len());
        leaf.parts_mut().0.copy_from_slice(varints);
        Some(leaf)
    }

    /// Returns the varints in these slots.
    pub(in crate::value::tree) fn varints(&self, slots: Range<usize>) -> &[u8] {
        &self.packed()[self.varint_start(slots.start)..self.varint_start(slots.end)]
    }

    fn varint_start(&self, slot: usize) -> usize {
        let mut ends = self.packed().iter().enumerate().filter(|(_, byte)| **byte < 0x80);
        let before = match slot {
            0 => return 0,
            _ if slot <= self.len() / 2 => ends.nth(slot - 1),
            _ => ends.nth_back(self.len() - slot),
        };
        before.expect("a slot has its varint").0 + 1
    }

    /// See [`Leaf::splice`]. It also returns false for an element that is no integer.
    #[inline(never)]
    pub(super) fn splice_integers(
        &mut self,
        &Splice { ref slots, new, keeps_room, .. }: &Splice<'_>,
    ) -> bool {
        let mut varint = Vec::new();
        let is_integer = new.is_none_or(|(element, _)| put(&mut varint, element));
        let span = self.varint_start(slots.start)..self.varint_start(slots.end);
        let old_bytes = self.used_bytes();
        let new_bytes = old_bytes - span.len() + varint.len();
        if !is_integer || !(1..=LEAF_BYTES).contains(&new_bytes) {
            return false;
        }
        if new_bytes > self.capacity() {
            self.resize(if keeps_room { LEAF_BYTES } else { new_bytes });
        }
        let buffer = make_mut(&mut self.buffer, |bytes| bytes.into());
        buffer.copy_within(span.end..old_bytes, span.start + varint.len());
        buffer[span.start..][..varint.len()].copy_from_slice(&varint);
        self.record_bytes = new_bytes as u32;
        self.len = self.len - slots.len() as u16 + u16::from(new.is_some());
        if !keeps_room && self.is_oversized() {
            self.resize(new_bytes);
        }
        true
    }
}
