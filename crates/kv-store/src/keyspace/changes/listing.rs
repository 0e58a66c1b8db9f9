//! Reads the history for `CHANGES`: the keys of all databases, without their values.

use kv_protocol::command::glob::Matcher;

use super::{Changes, Compacted, Kind};

/// Bytes of a packed change before its key: revision, database, happening and the key's length.
const HEAD_BYTES: usize = 8 + 1 + 1 + 4;

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happening {
    Written,
    Deleted,
    Expired,
    Evicted,
    /// All keys of the database are gone, in the slots that stand in the place of the key.
    Flushed,
}

const HAPPENINGS: [(Happening, &str); 5] = [
    (Happening::Written, "written"),
    (Happening::Deleted, "deleted"),
    (Happening::Expired, "expired"),
    (Happening::Evicted, "evicted"),
    (Happening::Flushed, "flushed"),
];

impl Happening {
    /// The word that clients get.
    pub fn as_str(self) -> &'static str {
        HAPPENINGS[self as usize].1
    }
}

/// One change in a [`Listing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyChange<'a> {
    pub revision: u64,
    pub database: u8,
    pub happening: Happening,
    pub key: &'a [u8],
}

/// Changes in order, packed as they travel between nodes.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    bytes: Vec<u8>,
    len: usize,
}

impl Listing {
    /// Returns `None` unless `bytes` are the result of [`Listing::as_bytes`].
    pub fn decode(bytes: &[u8]) -> Option<Listing> {
        let mut rest = bytes;
        let len = std::iter::from_fn(|| take(&mut rest)).count();
        rest.is_empty().then(|| Listing { bytes: bytes.to_vec(), len })
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn push(&mut self, KeyChange { revision, database, happening, key }: KeyChange<'_>) {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&revision.to_le_bytes());
        head[8] = database;
        head[9] = happening as u8;
        head[10..].copy_from_slice(&(key.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(&head);
        self.bytes.extend_from_slice(key);
        self.len += 1;
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = KeyChange<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take(&mut rest))
    }
}

#[inline]
fn take<'a>(bytes: &mut &'a [u8]) -> Option<KeyChange<'a>> {
    let (revision, rest) = bytes.split_first_chunk()?;
    let (&[database, happening], rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let (happening, _) = *HAPPENINGS.get(usize::from(happening))?;
    *bytes = rest;
    Some(KeyChange { revision: u64::from_le_bytes(*revision), database, happening, key })
}

/// Which changes a reader wants.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    pub pattern: Option<&'a [u8]>,
    /// A listing ends with the revision in which it reaches this number of changes, or these bytes.
    pub count: usize,
    pub bytes: usize,
    /// The slots of the shard, as a flush names them.
    pub slots: &'a [u8],
}

impl Changes {
    /// The revision after the last one that is published.
    pub fn end(&self) -> u64 {
        self.kept.lock(|kept| kept.next)
    }

    /// Returns the selected changes of the revisions from `from` up to `end`, which is not among
    /// them and not after [`Changes::end`]. Also returns the revision at which to go on.
    ///
    /// # Errors
    /// If changes from `from` on are gone.
    pub fn list(&self, from: u64, end: u64, selection: Selection<'_>) -> Result<(Listing, u64), Compacted> {
        let mut permit = None;
        let mut listing = Listing::default();
        let mut matcher = Matcher::default();
        let mut next = from;
        while let Some(batch) = self.batch_from(next)?.0.filter(|_| next < end) {
            let first = batch.records.partition_point(|record| record.revision < next);
            let mut revision = 0;
            for record in &batch.records[first..] {
                let is_full = listing.len() >= selection.count || listing.bytes.len() >= selection.bytes;
                if record.revision >= end || is_full && record.revision != revision {
                    return Ok((listing, record.revision.min(end)));
                }
                revision = record.revision;
                if permit.is_none() && listing.bytes.len() >= 2 * selection.bytes {
                    permit = Some(self.large_parts.acquire());
                }
                let key = batch.key(record);
                matcher.count(HEAD_BYTES + key.len());
                let (happening, key) = match record.kind {
                    Kind::AllRemoved => (Happening::Flushed, selection.slots),
                    _ if selection.pattern.is_some_and(|pattern| !matcher.matches(pattern, key)) => continue,
                    Kind::Set | Kind::SetLarge | Kind::Changed => (Happening::Written, key),
                    Kind::Removed(happening) => (happening, key),
                };
                listing.push(KeyChange { revision, database: record.database, happening, key });
            }
            next = batch.last_revision() + 1;
        }
        Ok((listing, end.max(from)))
    }
}
