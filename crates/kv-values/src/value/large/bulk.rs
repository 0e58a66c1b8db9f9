//! Bulk loading of a large collection: its records are sorted, and each is copied once into each
//! tree. The result has the same records, bytes and sum as after one edit at a time.

use kv_protocol::command::edit::Edit;
use kv_protocol::turn;

use super::expiry::{Expiry, share_of};
use super::{Chain, Large, Share, Totals, hash, key, ordinal, sort_key};
use crate::value::record::{self, Record};
use crate::value::tree::Leaves;
use crate::value::{Kind, Pace};

/// The number before a field in a tree, and the offset of its edit.
type Entry = (u64, usize);

/// Edits that each add a record.
#[derive(Clone, Copy)]
pub(in crate::value) struct Additions<'a> {
    kind: Kind,
    edits: &'a [u8],
}

impl<'a> Additions<'a> {
    /// `None` if one of the edits does something else to an empty collection.
    #[inline]
    pub(in crate::value) fn of(kind: Kind, edits: &'a [u8]) -> Option<Additions<'a>> {
        let adds = |(length, (_, edit))| match edit {
            Edit::Put { .. } => kind != Kind::List,
            Edit::Insert { rank, .. } => kind == Kind::List && rank == length,
            Edit::Delete { .. } | Edit::Remove { .. } => false,
        };
        turn::paced(Edit::with_offsets(edits)).enumerate().all(adds).then_some(Additions { kind, edits })
    }

    /// `None` if it is stopped.
    #[inline]
    pub(in crate::value) fn load(self, pace: &Pace<'_>) -> Option<Large> {
        let large = match self.kind {
            Kind::List => self.load_list(pace)?,
            Kind::Stream => self.load_stream(pace)?,
            _ => self.load_fields(pace)?,
        };
        Some(Large { allocated: large.memory_bytes(), ..large })
    }

    /// The entries of a stream come in their order, so single edits leave full leaves, too.
    fn load_stream(self, pace: &Pace<'_>) -> Option<Large> {
        let mut large = Large::new(Kind::Stream);
        for (_, edit) in Edit::with_offsets(self.edits) {
            pace.edit()?;
            let (field, value) = self.record(&edit);
            large.set(&large.find(field), field, Some(value), None);
        }
        Some(large)
    }

    fn load_list(self, pace: &Pace<'_>) -> Option<Large> {
        let mut leaves = Leaves::default();
        let mut all = Chain::default();
        for (_, edit) in Edit::with_offsets(self.edits) {
            pace.step()?;
            let record = self.record(&edit);
            all.push(hash(record), record::size(record));
            leaves.push(record);
        }
        let ordered = leaves.into_tree();
        let first_hash = ordered.range(0..1).next().map_or(0, hash);
        let Chain { share: Share { sum, bytes }, last_hash } = all;
        Some(Large { ordered, sum, bytes, first_hash, last_hash, ..Large::new(Kind::List) })
    }

    fn load_fields(self, pace: &Pace<'_>) -> Option<Large> {
        let mut large = Large::new(self.kind);
        let is_hashed = large.is_hashed();
        let mut entries = Vec::new();
        for (offset, edit) in Edit::with_offsets(self.edits) {
            pace.step()?;
            entries.push((if is_hashed { sort_key(self.record(&edit).0).into() } else { 0 }, offset));
        }
        pace.sort(&mut entries, |one, other| self.compare(one, other))?;

        let mut fields = Leaves::default();
        let mut ordered = Vec::new();
        for same in entries.chunk_by(|one, other| self.compare(one, other).is_eq()) {
            pace.step()?;
            // The last edit of a field counts.
            let (sort_key, offset) = same[same.len() - 1];
            let (field, value) = self.record_at(offset);
            let own = if is_hashed { key(&(sort_key as u32).to_be_bytes(), field) } else { key(&[], field) };
            fields.push((&own, value));
            large.bytes += record::size((&own, value));
            large.sum = large.sum.wrapping_add(hash((field, value)));
            ordered.extend(ordinal(self.kind, value).map(|number| (number, offset)));
        }
        drop(entries);
        if !is_hashed {
            return Some(Large { ordered: fields.into_tree(), ..large });
        }

        pace.sort(&mut ordered, |one, other| self.compare(one, other))?;
        let mut leaves = Leaves::default();
        for &(number, offset) in &ordered {
            pace.step()?;
            let own = key(&number.to_be_bytes(), self.record_at(offset).0);
            leaves.push((&own, &[]));
            large.bytes += record::size((&own, &[]));
        }
        if self.kind == Kind::Hash {
            let shares = ordered.into_iter().map_while(|(deadline, offset)| {
                pace.step().map(|()| (deadline, share_of(self.record_at(offset))))
            });
            large.expiry = Expiry::of(shares);
            pace.step()?;
        }
        Some(Large { by_hash: fields.into_tree(), ordered: leaves.into_tree(), ..large })
    }

    fn compare(self, one: &Entry, other: &Entry) -> std::cmp::Ordering {
        one.0.cmp(&other.0).then_with(|| self.record_at(one.1).0.cmp(self.record_at(other.1).0))
    }

    fn record_at(self, offset: usize) -> Record<'a> {
        let (_, edit) = Edit::with_offsets(&self.edits[offset..]).next().expect("an edit begins there");
        self.record(&edit)
    }

    fn record(self, edit: &Edit<'a>) -> Record<'a> {
        match *edit {
            Edit::Put { field, value } if self.kind == Kind::SortedSet => (field, record::trimmed(value)),
            Edit::Put { field, value } => (field, value),
            Edit::Insert { element, .. } => (element, &[]),
            Edit::Delete { .. } | Edit::Remove { .. } => unreachable!("{edit:?} is no addition"),
        }
    }
}

impl Large {
    /// Loads the pieces of a long string. The field of a piece is its rank.
    pub(in crate::value) fn of_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Large {
        let mut leaves = Leaves::default();
        let all = count_pieces(pieces, |record| leaves.push(record));
        let mut large = Large { ordered: leaves.into_tree(), ..Large::new(Kind::Pieces) };
        large.count(Share::default(), all);
        large
    }
}

impl Totals {
    /// Returns those of [`Large::of_pieces`], without its memory.
    pub(in crate::value) fn of_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Totals {
        let mut len = 0;
        let Share { bytes, sum } = count_pieces(pieces, |_| len += 1);
        Totals { len, bytes, memory_bytes: 0, sum, next_expiry: 0 }
    }
}

fn count_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>, mut visit: impl FnMut(Record<'_>)) -> Share {
    let mut all = Share::default();
    for (rank, piece) in (0u32..).zip(pieces) {
        let record = (&rank.to_be_bytes()[..], piece);
        all.add(hash(record), record::size(record));
        visit(record);
    }
    all
}
