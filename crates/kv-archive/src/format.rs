//! Archive format 1: the names of objects, and their bytes.
//!
//! ```text
//!   CLUSTER/SHARD/BEGAN-GROUP/base/INDEX-TIME               a snapshot file, unchanged
//!   CLUSTER/SHARD/BEGAN-GROUP/log/FIRST-LAST-TIME[.flush]   committed entries
//!   CLUSTER/SHARD/BEGAN-GROUP/log/LAST-pack-FIRST-PAUSE-TIME   log objects: see `pack`
//!   CLUSTER/SHARD/BEGAN-GROUP/branch                        empty: see [`Timeline::branch_note`]
//!   CLUSTER/SHARD/BEGAN-GROUP/fork-resolved                 empty: [`Timeline::resolution_note`]
//!   CLUSTER/SHARD/inventory/...                             empty: see `inventory`
//! ```
//!
//! `CLUSTER` and `GROUP` have 16 hexadecimal digits, indices 20 decimal ones, and times 13: they
//! are milliseconds since 1970 by the clock of the cluster. `BEGAN-GROUP` is a [`Timeline`].
//!
//! The time of a base is not before that of any entry in it. The time of a log object says that the
//! entries up to `LAST` include every write that was acknowledged before it. So an idle shard
//! writes a *marker*: a log object without entries, whose `FIRST` is `LAST` + 1. The next object
//! replaces it, so a marker may be gone soon after a listing. A marker stays if no later name has
//! its information: before a jump of the clock, and before entries whose time stands still.
//!
//! ```text
//!   "MOONARCH" | version u32 | bytes of the name u16 | the name | link: term u64, checksum u32 |
//!   compression u8 (0 none, 1 an LZ4 block) | bytes of the entries u32 | the entries | CRC32C u32
//!
//!   an entry:  kind u8 (0 command, 1 no-op, 2 members) | rise of the term | length | data
//! ```
//!
//! Fixed numbers are little-endian, and the others varints. The checksum covers all before it.

use std::fmt;
use std::io::{self, Read};

use bytes::Bytes;
use kv_protocol::command::codec::{put_varint, take_varint};
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::program;
use kv_protocol::slots::ShardId;
use raft_core::core::{Entry, EntryId, EntryKind, Index, Term};
use raft_core::snapshot::{SnapshotError, SnapshotStream};

const MAGIC: &[u8; 8] = b"MOONARCH";
const VERSION: u32 = 1;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;

/// An LZ4 block expands by no more than this factor.
const MAX_LZ4_RATIO: usize = 255;

const KINDS: [EntryKind; 3] = [EntryKind::Command, EntryKind::Noop, EntryKind::ConfChange];

/// A log object ends with the entry that brings its entries to this size.
const FULL_BYTES: usize = 8 << 20;

/// No log object is larger, nor are its entries: a full one, and the largest entry of Raft.
pub(crate) const MAX_LOG_BYTES: usize = FULL_BYTES + (65 << 20);

/// A base is read in pieces of this size.
const READ_BYTES: usize = 256 << 10;

/// One history of one shard. A writer begins a new one unless it finds the last archived entry in
/// its own log: after a long outage, a recovery, or the return of older data directories. Objects
/// of two timelines are never combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// The ID that all shards share. Without shards it is `group`, and the shard is 0.
    pub cluster: u64,
    pub shard: ShardId,
    pub began_ms: u64,
    /// The cluster ID of the shard's own Raft group.
    pub group: u64,
}

/// The name of an object below the prefix of the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub timeline: Timeline,
    pub kind: Kind,
    /// The last entry that the object includes.
    pub last: Index,
    pub time_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Base,
    /// The entries after the index `after`. `has_flush` says whether one of them [`flushes`].
    Log {
        after: Index,
        has_flush: bool,
    },
    /// A [pack](crate::pack), with its [longest pause](Name::pause_ms). Its name sorts just after
    /// those of its objects, so a listing that misses them finds the pack.
    Pack {
        after: Index,
        pause_ms: u64,
    },
    /// Stands in a [listing](crate::listing) for a run of objects. A count of 0 means that they
    /// were skipped.
    Span {
        after: Index,
        pause_ms: u64,
        objects: u32,
    },
}

/// Identifies the entry at a known index. A term is not enough: a data directory that was restored
/// from a copy uses its terms again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub term: Term,
    /// Of its data; 0 if only a snapshot has the entry.
    pub checksum: u32,
}

/// A verified log object.
#[derive(Debug)]
pub struct Log {
    /// The entry before the first one.
    after: (Index, Link),
    pub(crate) entries: Vec<Entry>,
}

/// Builds a log object.
pub struct LogBuilder {
    after: (Index, Link),
    last: EntryId,
    has_flush: bool,
    /// Whether its entries set the time of the log back.
    sets_back: bool,
    /// The latest time that an entry has named; 0 if none has.
    time_ms: u64,
    body: Vec<u8>,
    /// Where the data of the last entry begins in `body`.
    last_data: usize,
}

impl Timeline {
    /// The prefix of all objects of a shard.
    pub fn prefix(cluster: u64, shard: ShardId) -> String {
        format!("{cluster:016x}/{shard}/")
    }

    /// Its name for `--timeline`.
    pub fn id(&self) -> String {
        format!("{:013}-{:016x}", self.began_ms, self.group)
    }

    /// What it shares with the other timelines of its Raft group and shard.
    pub fn home(self) -> Timeline {
        Timeline { began_ms: 0, ..self }
    }

    /// The prefix of its objects.
    pub fn folder(&self) -> String {
        format!("{}{}/", Timeline::prefix(self.cluster, self.shard), self.id())
    }

    /// A text that sorts just before the names of the log objects that begin after an entry.
    pub(crate) fn before_log(&self, after: Index) -> String {
        format!("{}log/{:020}", self.folder(), after + 1)
    }

    /// The name of the object which says that this timeline is a *branch*: the earlier timelines
    /// of its group have entries that its history lacks.
    pub fn branch_note(&self) -> String {
        self.folder() + "branch"
    }

    /// The name of the object which says that this timeline has a fork, and that an operator trusts
    /// the later timelines.
    pub fn resolution_note(&self) -> String {
        self.folder() + "fork-resolved"
    }

    /// The inverse of [`Timeline::branch_note`].
    pub(crate) fn of_branch_note(text: &str) -> Option<Timeline> {
        let folder = text.strip_suffix("branch")?;
        Some(Name::parse(&format!("{folder}base/{:020}-{:013}", 0, 0))?.timeline)
    }
}

impl Name {
    /// Returns `None` for a name that this format does not write.
    pub fn parse(text: &str) -> Option<Name> {
        let hexadecimal = |digits| u64::from_str_radix(digits, 16).ok();
        let unmarked = text.strip_suffix(".flush").unwrap_or(text);
        let parts: Vec<&str> = unmarked.split(['/', '-']).collect();
        let [cluster, shard, began_ms, group, ref rest @ .., time_ms] = parts[..] else { return None };
        let timeline = Timeline {
            cluster: hexadecimal(cluster)?,
            shard: shard.parse().ok()?,
            began_ms: began_ms.parse().ok()?,
            group: hexadecimal(group)?,
        };
        let index = |digits: &str| digits.parse().ok().filter(|index| *index < Index::MAX);
        let before = |first: &str| first.parse::<Index>().ok()?.checked_sub(1);
        let (kind, last) = match rest {
            ["base", last] => (Kind::Base, index(last)?),
            ["log", first, last] => {
                (Kind::Log { after: before(first)?, has_flush: unmarked != text }, index(last)?)
            }
            ["log", last, "pack", first, pause_ms] if first <= last => {
                (Kind::Pack { after: before(first)?, pause_ms: pause_ms.parse().ok()? }, index(last)?)
            }
            _ => return None,
        };
        let name = Name { timeline, kind, last, time_ms: time_ms.parse().ok()? };
        (name.after() <= last && name.to_string() == text).then_some(name)
    }

    /// The index before its first entry. For a base it is `last`.
    pub fn after(&self) -> Index {
        match self.kind {
            Kind::Base => self.last,
            Kind::Log { after, .. } | Kind::Pack { after, .. } | Kind::Span { after, .. } => after,
        }
    }

    /// In a pack or a span, the most by which a log object is later than the one before it.
    pub(crate) fn pause_ms(&self) -> Option<u64> {
        match self.kind {
            Kind::Pack { pause_ms, .. } | Kind::Span { pause_ms, .. } => Some(pause_ms),
            Kind::Base | Kind::Log { .. } => None,
        }
    }

    /// Whether it has an entry of `other`, or is a marker between two of them.
    pub fn overlaps(&self, other: Name) -> bool {
        self.last > other.after() && self.after() < other.last
    }

    pub fn is_span(&self) -> bool {
        matches!(self.kind, Kind::Span { .. })
    }

    pub fn is_skipped(&self) -> bool {
        matches!(self.kind, Kind::Span { objects: 0, .. })
    }

    pub fn is_marker(&self) -> bool {
        self.kind != Kind::Base && self.after() == self.last
    }

    pub fn has_flush(&self) -> bool {
        matches!(self.kind, Kind::Log { has_flush: true, .. })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name { timeline, kind, last, time_ms } = *self;
        f.write_str(&timeline.folder())?;
        match kind {
            Kind::Base => write!(f, "base/{last:020}-{time_ms:013}"),
            Kind::Log { after, has_flush } => {
                let suffix = if has_flush { ".flush" } else { "" };
                write!(f, "log/{:020}-{last:020}-{time_ms:013}{suffix}", after + 1)
            }
            Kind::Pack { after, pause_ms } => {
                write!(f, "log/{last:020}-pack-{:020}-{pause_ms}-{time_ms:013}", after + 1)
            }
            Kind::Span { after, .. } => write!(f, "log/{:020}-*", after + 1),
        }
    }
}

impl Link {
    pub fn of(entry: &Entry) -> Link {
        Link::of_data(entry.id.term, &entry.data)
    }

    /// The link of the last entry of a snapshot.
    pub fn of_snapshot(last: EntryId) -> Link {
        Link { term: last.term, checksum: 0 }
    }

    fn of_data(term: Term, data: &[u8]) -> Link {
        Link { term, checksum: crc32c::crc32c(data).max(1) }
    }

    /// Whether both may be of the same entry.
    pub fn matches(self, other: Link) -> bool {
        self.term == other.term && (self.checksum == other.checksum || self.checksum.min(other.checksum) == 0)
    }
}

impl LogBuilder {
    /// Begins an object after the entry `after`, which has `link`.
    pub fn new(after: Index, link: Link) -> LogBuilder {
        let last = EntryId { term: link.term, index: after };
        LogBuilder {
            after: (after, link),
            last,
            has_flush: false,
            sets_back: false,
            time_ms: 0,
            body: Vec::new(),
            last_data: 0,
        }
    }

    /// # Panics
    /// If `entry` is not the next one.
    pub fn push(&mut self, entry: &Entry) {
        let (id, last) = (entry.id, self.last);
        assert!(id.index == last.index + 1 && id.term >= last.term, "{id:?} does not follow {last:?}");
        self.body.push(KINDS.iter().position(|kind| *kind == entry.kind).expect("all are listed") as u8);
        put_varint(&mut self.body, id.term - last.term);
        put_varint(&mut self.body, entry.data.len() as u64);
        self.last_data = self.body.len();
        self.body.extend_from_slice(&entry.data);
        self.last = id;
        self.time_ms = time_of(entry).unwrap_or(self.time_ms);
        self.has_flush |= flushes(entry);
        self.sets_back = sets_back(entry);
    }

    /// Begins the object after this one, in the same memory.
    pub fn begin_next(&mut self) {
        self.after = (self.last.index, self.link());
        self.has_flush = false;
        self.sets_back = false;
        self.body.clear();
    }

    /// Whether `entry` belongs into this object. Entries that set the time back get an object of
    /// their own, so that the names show both times.
    pub fn takes(&self, entry: &Entry) -> bool {
        self.is_empty() || (self.body.len() < FULL_BYTES && sets_back(entry) == self.sets_back)
    }

    /// The memory that it holds.
    pub fn held_bytes(&self) -> usize {
        self.body.capacity()
    }

    pub fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    pub fn sets_back(&self) -> bool {
        self.sets_back
    }

    /// Returns a marker at the entry before the first one.
    pub fn marker_before(&self) -> LogBuilder {
        LogBuilder::new(self.after.0, self.after.1)
    }

    /// The index of the last entry.
    pub fn last(&self) -> Index {
        self.last.index
    }

    /// The link of the last entry.
    pub fn link(&self) -> Link {
        match self.body.is_empty() {
            true => self.after.1,
            false => Link::of_data(self.last.term, &self.body[self.last_data..]),
        }
    }

    /// The time that the entries have named last; 0 if none has.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Returns the name and the bytes of the object.
    pub fn finish(&self, timeline: Timeline, time_ms: u64, compresses: bool) -> (Name, Vec<u8>) {
        let (after, link) = self.after;
        let kind = Kind::Log { after, has_flush: self.has_flush };
        let name = Name { timeline, kind, last: self.last.index, time_ms };
        let text = name.to_string();
        let compressed = compresses.then(|| lz4_flex::block::compress(&self.body));
        let compressed = compressed.filter(|compressed| compressed.len() < self.body.len());
        let mut object = [
            MAGIC,
            &VERSION.to_le_bytes()[..],
            &(text.len() as u16).to_le_bytes(),
            text.as_bytes(),
            &link.term.to_le_bytes(),
            &link.checksum.to_le_bytes(),
            &[if compressed.is_some() { LZ4 } else { PLAIN }],
            &(self.body.len() as u32).to_le_bytes(),
            compressed.as_ref().unwrap_or(&self.body),
            &[0; 4],
        ]
        .concat();
        let (content, checksum) = object.split_last_chunk_mut::<4>().expect("it ends with four bytes");
        *checksum = crc32c::crc32c(content).to_le_bytes();
        (name, object)
    }
}

impl Log {
    /// Reads and verifies the log object `name`.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] with the name and the damage.
    pub(crate) fn read(name: &Name, object: &Bytes) -> io::Result<Log> {
        Log::decode(name, object).map_err(|problem| refused(name, problem))
    }

    /// Returns the name that a log object claims, and the bytes of its entries, unverified.
    pub(crate) fn peek(object: &[u8]) -> Option<(Name, usize)> {
        let mut rest = object.get(MAGIC.len() + size_of_val(&VERSION)..)?;
        let length = u16::from_le_bytes(take(&mut rest)?);
        let name = Name::parse(str::from_utf8(rest.split_off(..usize::from(length))?).ok()?)?;
        let _link_and_compression: [u8; 13] = take(&mut rest)?;
        let bytes = u32::from_le_bytes(take(&mut rest)?) as usize;
        matches!(name.kind, Kind::Log { .. }).then_some((name, bytes.min(MAX_LOG_BYTES)))
    }

    /// The link of the entry at `index`, which may be the one before the first.
    pub fn link_at(&self, index: Index) -> Option<Link> {
        match index.checked_sub(self.after.0)?.checked_sub(1) {
            None => Some(self.after.1),
            Some(position) => self.entries.get(usize::try_from(position).ok()?).map(Link::of),
        }
    }

    /// Returns the entries after `index`, if the entry there has `link`. `None` means that the
    /// object is of another history, or does not reach `index`.
    pub(crate) fn continuation(&self, index: Index, link: Link) -> Option<&[Entry]> {
        self.link_at(index)?.matches(link).then(|| &self.entries[(index - self.after.0) as usize..])
    }

    fn decode(name: &Name, object: &Bytes) -> Result<Log, String> {
        const SHORT: &str = "it is cut short";
        let (content, checksum) = object.split_last_chunk::<4>().ok_or(SHORT)?;
        let mut rest = content.strip_prefix(MAGIC).ok_or("it is no log object")?;
        if object.len() > MAX_LOG_BYTES || crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return Err("it is damaged: its checksum is wrong".to_owned());
        }
        let version = u32::from_le_bytes(take(&mut rest).ok_or(SHORT)?);
        if version != VERSION {
            return Err(format!("it has archive format {version}: read it with the release that wrote it"));
        }
        let length = u16::from_le_bytes(take(&mut rest).ok_or(SHORT)?);
        let own = rest.split_off(..usize::from(length)).ok_or(SHORT)?;
        if own != name.to_string().as_bytes() {
            return Err(format!("it was written under the name {}", own.escape_ascii()));
        }
        let term = u64::from_le_bytes(take(&mut rest).ok_or(SHORT)?);
        let link = Link { term, checksum: u32::from_le_bytes(take(&mut rest).ok_or(SHORT)?) };
        let [compression] = take(&mut rest).ok_or(SHORT)?;
        let length = u32::from_le_bytes(take(&mut rest).ok_or(SHORT)?) as usize;
        let body = match compression {
            PLAIN => Some(object.slice_ref(rest)),
            LZ4 if length <= MAX_LOG_BYTES.min(rest.len().saturating_mul(MAX_LZ4_RATIO)) => {
                lz4_flex::block::decompress(rest, length).ok().map(Bytes::from)
            }
            _ => None,
        };
        let body = body.filter(|body| body.len() == length).ok_or("its entries cannot be decompressed")?;
        let entries = decode_entries(&body, EntryId { term, index: name.after() }, name.last);
        Ok(Log { after: (name.after(), link), entries: entries.ok_or("its entries do not match its name")? })
    }
}

/// Returns the entries after `id` up to `last`, if `body` has exactly these.
fn decode_entries(body: &Bytes, mut id: EntryId, last: Index) -> Option<Vec<Entry>> {
    let mut rest = &body[..];
    let mut entries = Vec::new();
    while id.index < last {
        let kind = *KINDS.get(usize::from(*rest.split_off_first()?))?;
        id = EntryId { term: id.term.checked_add(take_varint(&mut rest).ok()?)?, index: id.index + 1 };
        let length = usize::try_from(take_varint(&mut rest).ok()?).ok()?;
        entries.push(Entry { id, kind, data: body.slice_ref(rest.split_off(..length)?) });
    }
    rest.is_empty().then_some(entries)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Gives the state in the base `name`, an object of `bytes`, to `load`, and then verifies the whole
/// object. Returns the link of its last entry. After an error, what `load` has read is worthless.
///
/// # Errors
/// Those of `source` and `load`, or [`io::ErrorKind::InvalidData`] with the name and the damage.
pub fn read_base(
    name: &Name,
    bytes: u64,
    source: impl Read,
    load: impl FnOnce(&mut dyn Read) -> io::Result<()>,
) -> io::Result<Link> {
    let unreadable = |error: SnapshotError| match error {
        SnapshotError::Corrupt { .. } => io::Error::new(io::ErrorKind::InvalidData, error),
        _ => io::Error::other(error),
    };
    let mut stream = SnapshotStream::new(source, bytes, name.to_string()).map_err(unreadable)?;
    let (last, group) = (stream.meta().last, stream.members().cluster());
    if last.index != name.last || ![0, name.timeline.group].contains(&group) {
        return Err(refused(name, format!("it is the snapshot at entry {} of {group:016x}", last.index)));
    }
    let mut state = io::BufReader::with_capacity(READ_BYTES, &mut stream);
    let loaded = load(&mut state);
    io::copy(&mut state, &mut io::sink())?;
    stream.finish().map_err(unreadable)?;
    loaded.map_err(|error| refused(name, error.to_string()))?;
    Ok(Link::of_snapshot(last))
}

/// Whether the object is at fault, and not the connection.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
}

pub(crate) fn refused(name: &Name, problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the object {name} is refused: {problem}"))
}

/// The time that an entry names. An entry without one has the time of the entry before it.
#[inline]
pub fn time_of(entry: &Entry) -> Option<u64> {
    if entry.kind != EntryKind::Command {
        return None;
    }
    match effect::read_entry(&entry.data).ok()? {
        Some((time, _)) => time,
        None => program::Entry::decode(entry.data.clone()).ok()?.time,
    }
}

/// Whether an entry sets the time of the log back.
#[inline]
pub(crate) fn sets_back(entry: &Entry) -> bool {
    /// Its tags and its time take no more.
    const MAX_BYTES: usize = 12;
    let is_one = |time| [true, false].iter().any(|removes| entry.data == program::set_back(time, *removes));
    entry.data.len() <= MAX_BYTES && time_of(entry).is_some_and(is_one)
}

/// Whether an entry empties a database.
#[inline]
pub(crate) fn flushes(entry: &Entry) -> bool {
    let (EntryKind::Command, Ok(Some((_, mut effects)))) = (entry.kind, effect::read_entry(&entry.data))
    else {
        return false;
    };
    while !effects.is_empty() {
        match effects.take() {
            Ok(Effect::Flush { .. }) => return true,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMELINE: Timeline = Timeline { cluster: 0xabc, shard: 2, began_ms: 1000, group: 7 };
    const LINK: Link = Link { term: 3, checksum: 9 };

    fn entries() -> Vec<Entry> {
        let entry = |index, term, kind, data: &[u8]| Entry {
            id: EntryId { term, index },
            kind,
            data: Bytes::copy_from_slice(data),
        };
        vec![
            entry(11, 3, EntryKind::ConfChange, &[7; 200]),
            entry(12, 5, EntryKind::Noop, &[]),
            // A flush of database 0 at the time 99.
            entry(13, 5, EntryKind::Command, &[3, 99, 6, 0]),
        ]
    }

    fn object(compresses: bool) -> (Name, Vec<u8>) {
        let mut builder = LogBuilder::new(10, LINK);
        entries().iter().for_each(|entry| builder.push(entry));
        assert_eq!((builder.time_ms(), builder.link()), (99, Link::of(&entries()[2])));
        builder.finish(TIMELINE, 2000, compresses)
    }

    #[test]
    fn a_log_object_returns_its_entries_to_its_own_history() {
        assert!(object(true).1.len() < object(false).1.len());
        for (name, bytes) in [object(false), object(true)] {
            assert!(name.has_flush());
            assert_eq!(Name::parse(&name.to_string()), Some(name));
            let log = Log::read(&name, &bytes.into()).unwrap();
            assert_eq!(log.continuation(10, LINK), Some(&entries()[..]));
            assert_eq!(log.continuation(11, Link::of(&entries()[0])), Some(&entries()[1..]));
            assert_eq!(log.continuation(10, Link { checksum: 8, ..LINK }), None);
            assert_eq!(log.continuation(9, LINK), None);
        }
    }

    #[test]
    fn a_log_object_that_is_cut_changed_or_renamed_is_refused() {
        let (name, bytes) = object(true);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(
                Log::read(&name, &flipped.into()).is_err()
                    && Log::read(&name, &bytes[..at].to_vec().into()).is_err()
            );
        }
        let renamed = Name { timeline: Timeline { shard: 1, ..TIMELINE }, ..name };
        assert!(Log::read(&renamed, &bytes.into()).unwrap_err().to_string().contains("under the name"));
    }
}
