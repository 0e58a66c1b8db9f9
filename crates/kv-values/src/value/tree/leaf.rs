//! `Leaf`: the records at the bottom of a tree, as a slotted page in one allocation.
//!
//! ```text
//!   record | record | ... | unused | start of the first record, 16 bits | of the second | ...
//! ```
//!
//! The unused bytes are about those that the allocator's size class would waste. So a leaf takes
//! the memory of its contents, and most edits need no allocation. Only the leaves at the ends of a
//! long list [have more](Splice::keeps_room).

pub(super) mod entries;

use std::cmp::Ordering;
use std::ops::Range;

use fiber_runtime::cache::prefetch;

use crate::value::Mover;
use crate::value::allocation::{SHARED_BYTES, Shared, allocation_bytes, make_mut};
use crate::value::arena::Arena;
use crate::value::record::{self, Record, Records};

/// Most bytes of the records and their starts, unless a leaf has only one record.
pub(super) const LEAF_BYTES: usize = 1024 - SHARED_BYTES;

/// In place of [`LEAF_BYTES`], for a leaf of [entries] that have many names.
pub(super) const MAX_LEAF_BYTES: usize = 4096 - SHARED_BYTES;

/// A leaf with one piece of a long string is shorter.
const PIECE_LEAF_BYTES: usize = MAX_LEAF_BYTES + 64;

pub(super) const START_BYTES: usize = size_of::<u16>();

/// A clone shares the buffer. The rank of a record within a leaf is its *slot*.
///
/// # Invariants
/// A leaf has at least one slot.
#[derive(Clone)]
pub(super) struct Leaf {
    buffer: Shared<[u8]>,
    record_bytes: u32,
    len: u16,
    form: Form,
}

/// How a leaf stores its records. Only memory depends on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::value) enum Form {
    Records,
    /// See [entries].
    Entries,
}

/// An edit within one leaf: `new` replaces the records in `slots`.
pub(super) struct Splice<'a> {
    pub(super) slots: Range<usize>,
    pub(super) new: Option<Record<'a>>,
    /// The leaf grows to [`LEAF_BYTES`] at once, and does not shrink. So pushes and pops at an end
    /// of a long list allocate once for each leaf.
    pub(super) keeps_room: bool,
    /// The form of a leaf that `new` begins.
    pub(super) form: Form,
}

/// Reading.
impl Leaf {
    /// `None` without records. The first record of [entries] is their header, which has no slot.
    pub(super) fn new(packed: &[u8], form: Form) -> Option<Leaf> {
        let spans = || record::spans(packed).skip(usize::from(form == Form::Entries));
        let len = spans().count();
        if len == 0 {
            return None;
        }
        let mut leaf = Leaf::zeroed(form, packed.len(), len, packed.len() + len * START_BYTES);
        let (records, starts) = leaf.parts_mut();
        records.copy_from_slice(packed);
        for (start, (span, _)) in starts.iter_mut().zip(spans()) {
            assert!(span.start < MAX_LEAF_BYTES, "a record of a leaf is at {span:?}");
            *start = (span.start as u16).to_le_bytes();
        }
        Some(leaf)
    }

    /// See [`Splice`] for the last two arguments.
    pub(super) fn of_one(record: Record<'_>, keeps_room: bool, form: Form) -> Leaf {
        if form == Form::Entries {
            return Leaf::of_entry(record);
        }
        let bytes = record::size(record);
        let room = (bytes + START_BYTES).max(if keeps_room { LEAF_BYTES } else { 0 });
        let mut leaf = Leaf::zeroed(Form::Records, bytes, 1, room);
        record::write(leaf.parts_mut().0, record);
        leaf
    }

    /// A leaf that has room for `used_bytes`. The caller fills its [parts](Leaf::parts_mut).
    fn zeroed(form: Form, record_bytes: usize, len: usize, used_bytes: usize) -> Leaf {
        let buffer = if used_bytes > MAX_LEAF_BYTES {
            std::iter::repeat_n(0, used_bytes).collect()
        } else {
            // A copy is several times faster than an iterator. A full leaf fills its size class.
            static ZEROS: [u8; MAX_LEAF_BYTES] = [0; _];
            ZEROS[..allocation_bytes(SHARED_BYTES + used_bytes) - SHARED_BYTES].into()
        };
        Leaf {
            buffer,
            record_bytes: record_bytes.try_into().expect("no record has 4 GiB"),
            len: len as u16,
            form,
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.record_bytes as usize + self.table_bytes()
    }

    /// The bytes of the starts.
    #[inline]
    fn table_bytes(&self) -> usize {
        self.len() * START_BYTES
    }

    /// Returns the most bytes that the [joined](Leaf::join) leaf uses.
    #[inline]
    pub(super) fn joined_bytes(&self, next: &Leaf) -> usize {
        match (self.form, next.form) {
            (Form::Entries, Form::Entries) => self.used_bytes() + self.appended_bytes(next),
            (Form::Entries, _) | (_, Form::Entries) => usize::MAX,
            (Form::Records, Form::Records) => self.used_bytes() + next.used_bytes(),
        }
    }

    pub(super) fn join(&self, next: &Leaf) -> Leaf {
        let packed = match self.form {
            Form::Records => [self.packed(), next.packed()].concat(),
            Form::Entries => self.appended(next),
        };
        Leaf::new(&packed, self.form).expect("no leaf is empty")
    }

    #[inline]
    pub(super) fn capacity(&self) -> usize {
        self.buffer.len()
    }

    /// Whether a smaller buffer is worth a copy. A size class adds at most a quarter, so a push and
    /// a pop in turns seldom resize.
    fn is_oversized(&self) -> bool {
        self.capacity() > self.used_bytes() + self.used_bytes() / 4 + 32
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        allocation_bytes(SHARED_BYTES + self.buffer.len())
    }

    /// Returns a copy if its buffer is chosen.
    pub(super) fn relocated(&self, mover: &mut Mover<'_>) -> Option<Leaf> {
        mover.takes(&self.buffer[..]).then(|| Leaf { buffer: self.buffer[..].into(), ..*self })
    }

    #[inline]
    pub(super) fn is_shared(&self) -> bool {
        !self.buffer.is_unique()
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(&self.buffer[..self.capacity().min(LEAF_BYTES)]);
    }

    #[inline]
    pub(super) fn prefetch_piece(&self) {
        prefetch(&self.buffer[..self.capacity().min(PIECE_LEAF_BYTES)]);
    }

    #[inline]
    fn packed(&self) -> &[u8] {
        &self.buffer[..self.record_bytes as usize]
    }

    /// Returns the records from a slot on. A leaf that must decode them returns at most `count`,
    /// and leaves them in `texts`.
    #[inline(always)]
    pub(super) fn read<'a>(&'a self, slot: usize, count: usize, texts: Option<&'a Arena>) -> Records<'a> {
        match self.form {
            Form::Records => self.records_from(slot),
            Form::Entries => {
                let decoded = self.entries(slot, count.min(self.len().saturating_sub(slot)));
                Records(texts.expect("only streams have such leaves").keep(decoded))
            }
        }
    }

    /// `buffer` lends its memory.
    #[inline]
    pub(super) fn first_field<'a>(&'a self, buffer: &'a mut entries::Field) -> &'a [u8] {
        match self.form {
            Form::Records => self.records_from(0).next().expect("no leaf is empty").0,
            Form::Entries => {
                *buffer = self.first_entry();
                buffer
            }
        }
    }

    #[inline]
    pub(super) fn records_from(&self, slot: usize) -> Records<'_> {
        Records(&self.packed()[self.start(slot)..])
    }

    /// Returns the slot of a field, or as the error the slot that it would get.
    #[inline]
    pub(super) fn search(&self, field: &[u8]) -> Result<usize, usize> {
        if self.form == Form::Entries {
            return self.search_entries(field);
        }
        let wanted = record::ordinal_of(field);
        let starts = self.starts();
        let mut slots = 0..starts.len();
        while !slots.is_empty() {
            let middle = (slots.start + slots.end) / 2;
            let start = usize::from(u16::from_le_bytes(starts[middle]));
            let (own, _) = Records(&self.buffer[start..]).next().expect("a slot has its record");
            // The first bytes mostly decide, without a call of `memcmp`.
            let first = record::ordinal_of(own);
            let is_before = if first != wanted {
                first < wanted
            } else {
                match own.cmp(field) {
                    Ordering::Equal => return Ok(middle),
                    order => order.is_lt(),
                }
            };
            if is_before {
                slots.start = middle + 1;
            } else {
                slots.end = middle;
            }
        }
        Err(slots.start)
    }

    /// A leaf of the records in these slots. A whole leaf is not copied: its record may be long.
    pub(super) fn part(&self, slots: Range<usize>) -> Option<Leaf> {
        if slots.len() == self.len() && !self.is_oversized() {
            Some(self.clone())
        } else if self.form == Form::Entries {
            Leaf::new(&[&self.buffer[..self.start(0)], &self.buffer[self.span(&slots)]].concat(), self.form)
        } else {
            Leaf::new(&self.buffer[self.span(&slots)], self.form)
        }
    }

    #[inline]
    fn starts(&self) -> &[[u8; START_BYTES]] {
        self.buffer[self.buffer.len() - self.table_bytes()..].as_chunks().0
    }

    #[inline]
    fn start(&self, slot: usize) -> usize {
        self.starts().get(slot).map_or(self.record_bytes as usize, |start| u16::from_le_bytes(*start).into())
    }

    fn span(&self, slots: &Range<usize>) -> Range<usize> {
        self.start(slots.start)..self.start(slots.end)
    }
}

/// Changes.
impl Leaf {
    /// Returns false, with nothing changed, if the edit keeps no record or overfills the leaf. A
    /// record may always replace one of the same size.
    #[inline]
    pub(super) fn splice(&mut self, splice: &Splice<'_>) -> bool {
        match self.form {
            Form::Records => splice.form != Form::Entries && self.splice_records(splice, LEAF_BYTES),
            Form::Entries => self.splice_entries(splice),
        }
    }

    #[inline(always)]
    fn splice_records(&mut self, splice: &Splice<'_>, max_bytes: usize) -> bool {
        let &Splice { ref slots, new, keeps_room, .. } = splice;
        let old_len = self.len();
        assert!(slots.end <= old_len, "slots {slots:?} of {old_len}");
        let old_bytes = self.record_bytes as usize;
        let span = self.span(slots);
        let end = span.start + new.map_or(0, record::size);
        let record_bytes = end + (old_bytes - span.end);
        let following = old_len - slots.end;
        let len = slots.start + usize::from(new.is_some()) + following;
        let used_bytes = record_bytes + len * START_BYTES;
        if (slots.len() == old_len || used_bytes > max_bytes) && (len, record_bytes) != (old_len, old_bytes) {
            return false;
        }
        if used_bytes > self.capacity() {
            self.resize(if keeps_room { max_bytes } else { used_bytes });
        }

        // The starts move first, because the records may need the room of removed ones.
        let buffer = make_mut(&mut self.buffer, |bytes| bytes.into());
        let old_table = buffer.len() - old_len * START_BYTES;
        let table = buffer.len() - len * START_BYTES;
        if table != old_table && slots.start > 0 {
            buffer.copy_within(old_table..old_table + slots.start * START_BYTES, table);
        }
        if end != span.end && following > 0 {
            let shift = end.wrapping_sub(span.end) as u16;
            for start in &mut buffer[table..].as_chunks_mut().0[len - following..] {
                *start = u16::from_le_bytes(*start).wrapping_add(shift).to_le_bytes();
            }
            buffer.copy_within(span.end..old_bytes, end);
        }
        if let Some(new) = new {
            buffer[table..].as_chunks_mut().0[slots.start] = (span.start as u16).to_le_bytes();
            record::write(&mut buffer[span.start..end], new);
        }
        self.record_bytes = record_bytes as u32;
        self.len = len as u16;
        if !keeps_room && self.is_oversized() {
            self.resize(used_bytes);
        }
        true
    }

    #[inline(never)]
    fn resize(&mut self, used_bytes: usize) {
        let mut resized = Leaf::zeroed(self.form, self.packed().len(), self.len(), used_bytes);
        let (records, starts) = resized.parts_mut();
        records.copy_from_slice(self.packed());
        starts.copy_from_slice(self.starts());
        *self = resized;
    }

    /// The records and their starts.
    #[inline]
    fn parts_mut(&mut self) -> (&mut [u8], &mut [[u8; START_BYTES]]) {
        let table = self.capacity() - self.table_bytes();
        let (records, starts) = make_mut(&mut self.buffer, |bytes| bytes.into()).split_at_mut(table);
        (&mut records[..self.record_bytes as usize], starts.as_chunks_mut().0)
    }
}
