//! `Listing`: changes of keys in order, packed as they travel between nodes.

use kv_protocol::command::glob::Matcher;

/// Bytes of a packed change before its key: revision, database, happening and the key's length.
const HEAD_BYTES: usize = 8 + 1 + 1 + 4;

/// Set in the byte of the happening if commands follow the key, after their length.
const HAS_COMMANDS: u8 = 0x80;

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happening {
    Written,
    Deleted,
    Expired,
    Evicted,
    /// All keys of the database are gone, in the slots that stand in the place of the key.
    Flushed,
    /// The key belongs to a first copy.
    Copied,
}

const HAPPENINGS: [(Happening, &str); 6] = [
    (Happening::Written, "written"),
    (Happening::Deleted, "deleted"),
    (Happening::Expired, "expired"),
    (Happening::Evicted, "evicted"),
    (Happening::Flushed, "flushed"),
    (Happening::Copied, "copied"),
];

impl Happening {
    /// The word that clients get.
    pub fn as_str(self) -> &'static str {
        HAPPENINGS[self as usize].1
    }

    pub(super) fn of(number: u8) -> Option<Happening> {
        Some(HAPPENINGS.get(usize::from(number))?.0)
    }
}

/// One change in a [`Listing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyChange<'a> {
    pub revision: u64,
    pub database: u8,
    pub happening: Happening,
    pub key: &'a [u8],
    /// The [commands](super::commands) that repeat the change, for a reader of values.
    pub commands: Option<&'a [u8]>,
}

/// Which changes a reader wants.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection<'a> {
    pub pattern: Option<&'a [u8]>,
    pub database: Option<u8>,
    pub values: bool,
}

impl Selection<'_> {
    /// Whether the reader wants the changes of a key. `None` stands for a flush. It may yield.
    #[inline]
    pub fn has(&self, matcher: &mut Matcher, database: u8, key: Option<&[u8]>) -> bool {
        self.database.is_none_or(|own| own == database)
            && self.pattern.zip(key).is_none_or(|(pattern, key)| matcher.matches(pattern, key))
    }
}

/// See the module's documentation.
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
    pub fn push(&mut self, KeyChange { revision, database, happening, key, commands }: KeyChange<'_>) {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&revision.to_le_bytes());
        head[8] = database;
        head[9] = happening as u8 | commands.map_or(0, |_| HAS_COMMANDS);
        head[10..].copy_from_slice(&(key.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(&head);
        self.bytes.extend_from_slice(key);
        if let Some(commands) = commands {
            self.bytes.extend_from_slice(&(commands.len() as u32).to_le_bytes());
            self.bytes.extend_from_slice(commands);
        }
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
    let counted = |bytes: &'a [u8]| {
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    };
    let (revision, rest) = bytes.split_first_chunk()?;
    let (&[database, flags], rest) = rest.split_first_chunk()?;
    let (key, mut rest) = counted(rest)?;
    let mut commands = None;
    if flags & HAS_COMMANDS != 0 {
        let (own, after) = counted(rest)?;
        commands = Some(own);
        rest = after;
    }
    let happening = Happening::of(flags & !HAS_COMMANDS)?;
    *bytes = rest;
    Some(KeyChange { revision: u64::from_le_bytes(*revision), database, happening, key, commands })
}
