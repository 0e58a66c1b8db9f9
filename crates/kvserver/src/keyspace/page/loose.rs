//! `Loose` gathers the records of a shard from a snapshot, and makes their pages at once.

use fiber_runtime::cache::prefetch;

use super::{Datum, Head, HeldValue, Large, MAX_BYTES, MAX_RECORDS, Page, Record};

/// A new page ends with so many records or bytes, so that later keys find some room.
const FILLED_RECORDS: usize = MAX_RECORDS * 3 / 4;
const FILLED_BYTES: usize = MAX_BYTES * 3 / 4;

/// Bytes of a chunk. One buffer that grows would touch twice as much fresh memory.
const CHUNK_BYTES: usize = 16 << 10;

/// Records in any order of their places.
///
/// # Invariants
/// `large` has one element for each record without a body, in the order of `chunks`.
#[derive(Debug, Default)]
pub(crate) struct Loose {
    /// Each body behind its head. No record spans two chunks.
    chunks: Vec<Vec<u8>>,
    large: Vec<Option<Large>>,
    records: usize,
}

/// A record, and where its contents are.
#[derive(Clone, Copy)]
struct Found {
    head: Head,
    chunk: u32,
    /// The offset of the body in the chunk, or the index in [`Loose::large`].
    at: u32,
}

impl Loose {
    /// Adds a key with its `share` of the state hash. Keys of one place come in ascending order.
    pub(crate) fn push(&mut self, place: u64, key: &[u8], revision: u64, string: HeldValue<'_>, share: u64) {
        let record = Record::new(place, key, revision, Some(string));
        let head = record.head();
        match self.chunks.last() {
            // Most shards are small.
            None => self.chunks.push(Vec::new()),
            Some(last) if last.len() + size_of::<Head>() + head.bytes() > CHUNK_BYTES => {
                self.chunks.push(Vec::with_capacity(CHUNK_BYTES));
            }
            Some(_) => {}
        }
        let chunk = self.chunks.last_mut().expect("there is one");
        chunk.extend_from_slice(&head.0.to_le_bytes());
        record.body().iter().for_each(|part| chunk.extend_from_slice(part));
        // A snapshot fills hundreds of shards in turns: too many for the processor's own prefetch.
        let spare = chunk.spare_capacity_mut();
        prefetch(&spare[..spare.len().min(2 * head.bytes())]);
        if record.is_large() {
            let datum = Some(Datum { hash: Some(share), ..string.datum() });
            self.large.push(Some(Large { key: key.into(), revision, datum }));
        }
        self.records += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.records
    }

    /// Returns pages with all records, and their first places.
    pub(crate) fn into_pages(mut self) -> Vec<(u64, Page)> {
        let sorted = self.sorted();
        let (mut pages, mut rest) = (Vec::new(), &sorted[..]);
        while !rest.is_empty() {
            let records;
            (records, rest) = rest.split_at(first_page_length(rest));
            // The first page begins at 0.
            let first = if pages.is_empty() { 0 } else { records[0].head.place() };
            pages.push((first, self.take_page(records)));
        }
        pages
    }

    /// Returns all records by their places. Keys of one place stay in their order.
    fn sorted(&self) -> Vec<Found> {
        let (mut all, mut large) = (Vec::with_capacity(self.records), 0);
        for (chunk, bytes) in (0..).zip(&self.chunks) {
            prefetch(&bytes[..]);
            let mut at = 0;
            while let Some(head) = bytes[at..].first_chunk() {
                let head = Head(u64::from_le_bytes(*head));
                at += size_of::<Head>();
                all.push(Found { head, chunk, at: if head.is_large() { large } else { at as u32 } });
                at += head.bytes();
                large += u32::from(head.is_large());
            }
        }
        all.sort_by_key(|found| found.head.place());
        all
    }

    fn take_page(&mut self, records: &[Found]) -> Page {
        let heads: Vec<Head> = records.iter().map(|found| found.head).collect();
        let mut bodies = Vec::with_capacity(heads.iter().map(|head| head.bytes()).sum());
        let mut large = Vec::with_capacity(heads.iter().filter(|head| head.is_large()).count());
        for &Found { head, chunk, at } in records {
            if head.is_large() {
                large.push(self.large[at as usize].take().expect("a record is in one page"));
            } else {
                bodies.extend_from_slice(&self.chunks[chunk as usize][at as usize..][..head.bytes()]);
            }
        }
        Page { heads, bodies, large }
    }
}

/// Returns how many of the sorted records fill a page. Records of one place stay together.
fn first_page_length(records: &[Found]) -> usize {
    let mut bytes = 0;
    for (count, pair) in (1..).zip(records.windows(2)) {
        bytes += size_of::<Head>() + pair[0].head.bytes();
        if (count >= FILLED_RECORDS || bytes >= FILLED_BYTES) && pair[0].head.place() != pair[1].head.place()
        {
            return count;
        }
    }
    records.len()
}
