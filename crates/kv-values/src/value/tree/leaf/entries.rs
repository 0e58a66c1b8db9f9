//! A leaf of the entries of a stream. A *header* before the first slot has what they share.
//!
//! | record | field | value |
//! |---|---|---|
//! | header | milliseconds, 8 bytes | the names of the entry that has begun the leaf |
//! | entry with these names | milliseconds after the header's, sequence number | its values |
//! | other entry | the same, and a zero byte | its names and values, unchanged |
//!
//! Numbers are varints. A value is `2 × code + 1` of an integer, or `2 × length` and its bytes.
//! The header never changes, so an edit of one entry leaves the others as they are.
//!
//! A stream is compact only in memory. The log, snapshots and the state hash see plain records, so
//! a read decodes its entries. Each node also derives an index of the pending entries by delivery
//! time, for `XREADGROUP` with `CLAIM`, which costs about 40 bytes for each pending entry.

use kv_protocol::command::codec::{put_varint, take_varint};
use kv_protocol::decimal::digits;

use super::{Form, LEAF_BYTES, Leaf, MAX_LEAF_BYTES, Splice};
use crate::value::allocation::SHARED_BYTES;
use crate::value::parse_integer;
use crate::value::record::{self, Record, Records, ordinal_of, unzigzag, zigzag};

/// The field of an entry: `e` and the ID, see [`stream`](crate::value::stream).
pub(in crate::value::tree) type Field = [u8; 17];

/// A longer entry stays a plain record, which is read without a copy.
const MAX_ENTRY_BYTES: usize = MAX_LEAF_BYTES / 2;

impl Form {
    /// Returns the form for a record of a stream.
    #[inline]
    pub(in crate::value) fn in_stream((field, value): Record<'_>) -> Form {
        let is_entry = field.len() == size_of::<Field>() && field[0] == b'e';
        if is_entry && value.len() <= MAX_ENTRY_BYTES { Form::Entries } else { Form::Records }
    }
}

fn take(rest: &mut &[u8]) -> u64 {
    take_varint(rest).expect("a leaf has whole varints")
}

/// Returns the record that an entry has after a header. `out` lends its memory.
fn encode<'a>((base, names): Record<'_>, (field, pairs): Record<'_>, out: &'a mut Vec<u8>) -> Record<'a> {
    out.clear();
    out.reserve(32 + pairs.len());
    put_varint(out, ordinal_of(&field[1..]).wrapping_sub(ordinal_of(base)));
    put_varint(out, ordinal_of(&field[9..]));
    let id_bytes = out.len();
    let mut matched_bytes = 0;
    for ((name, value), _) in Records(pairs).zip(Records(names)).take_while(|(own, name)| own.0 == name.0) {
        matched_bytes += record::size((name, value));
        if let Some(code) = parse_integer(value).map(zigzag).filter(|code| code >> 63 == 0) {
            put_varint(out, code << 1 | 1);
        } else {
            put_varint(out, (value.len() as u64) << 1);
            out.extend_from_slice(value);
        }
    }
    // The sizes also differ for bytes that `record::put` would not write again.
    if matched_bytes == pairs.len() {
        return out.split_at(id_bytes);
    }
    out.truncate(id_bytes);
    out.push(0);
    out.extend_from_slice(pairs);
    out.split_at(id_bytes + 1)
}

/// Returns the field of an entry, and whether the entry has the names of its header.
#[inline]
fn decode_field(base: &[u8], mut id: &[u8]) -> (Field, bool) {
    let mut field = [b'e'; _];
    field[1..9].copy_from_slice(&take(&mut id).wrapping_add(ordinal_of(base)).to_be_bytes());
    field[9..].copy_from_slice(&take(&mut id).to_be_bytes());
    (field, id.is_empty())
}

/// Returns the packed names and values of an entry. `out` lends its memory.
fn decode_pairs<'a>(names: &[u8], mut values: &[u8], out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    out.reserve(names.len() + 4 * values.len());
    let mut names = Records(names);
    let mut buffer = [0; 20];
    while !values.is_empty() {
        let value = match take(&mut values) {
            code if code & 1 == 1 => digits(unzigzag(code >> 1), &mut buffer),
            length => values.split_off(..length as usize >> 1).expect("a leaf has whole values"),
        };
        record::put(out, (names.next().expect("each value has a name").0, value));
    }
    out
}

impl Leaf {
    pub(super) fn of_entry(entry @ (field, pairs): Record<'_>) -> Leaf {
        let mut names = Vec::new();
        Records(pairs).for_each(|(name, _)| record::put(&mut names, (name, &[])));
        let header = (&field[1..9], &names[..]);
        let mut packed = Vec::with_capacity(64 + pairs.len());
        record::put(&mut packed, header);
        record::put(&mut packed, encode(header, entry, &mut Vec::new()));
        Leaf::new(&packed, Form::Entries).expect("it has one")
    }

    #[inline]
    fn header(&self) -> Record<'_> {
        Records(&self.buffer).next().expect("a leaf of entries has a header")
    }

    pub(super) fn first_entry(&self) -> Field {
        decode_field(self.header().0, self.records_from(0).next().expect("no leaf is empty").0).0
    }

    /// See [`Leaf::search`].
    #[inline(never)]
    pub(super) fn search_entries(&self, field: &[u8]) -> Result<usize, usize> {
        let (base, _) = self.header();
        self.starts().binary_search_by(|start| {
            let mut records = Records(&self.buffer[usize::from(u16::from_le_bytes(*start))..]);
            decode_field(base, records.next().expect("a slot has its record").0).0[..].cmp(field)
        })
    }

    /// Returns at most `count` entries from a slot on, as packed records.
    pub(super) fn entries(&self, slot: usize, count: usize) -> Vec<u8> {
        let (base, names) = self.header();
        let mut records = Vec::new();
        let mut pairs = Vec::new();
        for (id, stored) in self.records_from(slot).take(count) {
            let (field, has_names) = decode_field(base, id);
            let pairs = if has_names { decode_pairs(names, stored, &mut pairs) } else { stored };
            if records.is_empty() {
                records.reserve(count * (32 + pairs.len()));
            }
            record::put(&mut records, (&field, pairs));
        }
        records
    }

    /// See [`Leaf::splice`]. It also returns false for a record of another form.
    #[inline(never)]
    pub(super) fn splice_entries(&mut self, splice: &Splice<'_>) -> bool {
        if splice.new.is_some() && splice.form != Form::Entries {
            return false;
        }
        // A leaf with many names is larger, so that they take a small part of it.
        let room = (8 * self.start(0)).next_power_of_two() - SHARED_BYTES;
        let mut buffer = Vec::new();
        let new = splice.new.map(|entry| encode(self.header(), entry, &mut buffer));
        let coded = Splice { slots: splice.slots.clone(), new, ..*splice };
        self.splice_records(&coded, room.clamp(LEAF_BYTES, MAX_LEAF_BYTES))
    }

    /// Returns the most bytes that the entries of `next` take after the header of this leaf.
    pub(super) fn appended_bytes(&self, next: &Leaf) -> usize {
        // A difference of IDs grows by at most 9 bytes, and an integer to 4 times its bytes.
        if self.header().1 == next.header().1 {
            return next.used_bytes() + 9 * next.len();
        }
        4 * next.used_bytes() + next.start(0) * next.len()
    }

    /// Returns the header and the entries of this leaf, and then the entries of `next`.
    pub(super) fn appended(&self, next: &Leaf) -> Vec<u8> {
        let mut packed = self.packed().to_vec();
        let mut buffer = Vec::new();
        for entry in Records(&next.entries(0, next.len())) {
            record::put(&mut packed, encode(self.header(), entry, &mut buffer));
        }
        packed
    }
}
