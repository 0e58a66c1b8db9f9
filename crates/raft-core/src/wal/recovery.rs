//! Opens a log: reads the segments in order, replays their records, and refuses damage. Writing
//! begins only after that: a torn tail is cut off, and unfinished changes are completed or removed.

use std::io;
use std::path::Path;

use crate::core::NodeId;

use super::disk::{Disk, DiskFile};
use super::end::End;
use super::error::{WalError, is_damage, twice};
use super::identity::Identity;
use super::reader::Spans;
use super::recovered::{Recovered, SegmentInfo, TornTail};
use super::replay::{Evicted, Replay};
use super::segment::{self, BatchPlace, Framed, MAX_SEGMENT_BYTES, SECTOR, SegmentHeader};

/// With more unreadable sectors a segment is damaged, wherever they are. Each may take seconds.
const MAX_UNREADABLE_SECTORS: usize = 256;

/// The state that is needed to continue writing.
pub(super) struct Opened<F> {
    pub(super) recovered: Recovered,
    pub(super) evicted: Evicted,
    pub(super) spans: Spans,
    /// Missing in a log of format version 1.
    pub(super) identity: Option<Identity>,
    /// Segments in order. The last one is open for writing.
    pub(super) segments: Vec<SegmentInfo>,
    pub(super) file: F,
    /// Where the next batch goes in the last segment.
    pub(super) position: u64,
    pub(super) place: BatchPlace,
    /// The recorded end of this log, if it has one.
    pub(super) recorded: Option<End>,
}

/// A log that was read. Nothing was written yet.
pub(super) struct Read<F> {
    opened: Opened<F>,
    /// Segments that are full but have no seal: the node stopped between making the next segment
    /// and sealing this one.
    unsealed: Vec<(F, SegmentInfo)>,
    /// How the last segment ends, and its content.
    end: ScanEnd,
    content: Vec<u8>,
}

impl<F: DiskFile> Read<F> {
    pub(super) fn identity(&self) -> Option<&Identity> {
        self.opened.identity.as_ref()
    }

    pub(super) fn recovered(&self) -> &Recovered {
        &self.opened.recovered
    }

    pub(super) fn evicted(&self) -> &Evicted {
        &self.opened.evicted
    }

    /// Makes what was read durable, and the log ready for writing. May be retried after
    /// [`WalError::DiskFull`]. After a failed sync the error is another one.
    pub(super) fn settle(&self) -> Result<(), WalError> {
        for (file, info) in &self.unsealed {
            seal(file, &info.path, &info.header)?;
        }
        settle(
            &self.opened.file,
            self.opened.segments.last().expect("a log has a segment"),
            &self.end,
            &self.content,
        )
    }

    pub(super) fn into_opened(self) -> Opened<F> {
        self.opened
    }
}

/// See [`inspect`].
type Inspected = (NodeId, u64, Option<Identity>, Recovered);

/// Returns the owner, the incarnation, the identity and the contents of the log in `dir`, and
/// writes nothing. `None` if there is no log.
pub(crate) fn inspect<D: Disk>(disk: &D, dir: &Path) -> Result<Option<Inspected>, WalError> {
    let opened = read(disk, dir, None, None)?.map(Read::into_opened);
    Ok(opened.map(|opened| {
        let header = &opened.segments[0].header;
        (header.node, header.store, opened.identity, opened.recovered)
    }))
}

/// Removes unfinished segments and spares.
pub(super) fn remove_unfinished<D: Disk>(disk: &D, dir: &Path) -> Result<(), WalError> {
    for name in disk.list(dir).map_err(WalError::io("list", dir))? {
        let path = dir.join(&name);
        if path.extension().is_some_and(|extension| extension == segment::TEMP_EXTENSION) {
            disk.remove(&path).map_err(WalError::io("remove", &path))?;
        }
    }
    Ok(())
}

/// Reads the log in `dir`, which must be that of `node` if one is named. `None` if there is none.
/// Committed entries beyond `memory_limit` are evicted.
pub(super) fn read<D: Disk>(
    disk: &D,
    dir: &Path,
    node: Option<NodeId>,
    memory_limit: Option<u64>,
) -> Result<Option<Read<D::File>>, WalError> {
    let names = twice(|| disk.list(dir)).map_err(WalError::read("list", dir))?;
    let mut sequences: Vec<u64> = names.iter().filter_map(|name| segment::parse_name(name)).collect();
    sequences.sort_unstable();
    let recorded = End::read(disk, dir)?;
    let Some(&last) = sequences.last() else {
        return recorded.map_or(Ok(()), |recorded| recorded.check(dir, None)).map(|()| None);
    };

    let mut replay = Replay::new(memory_limit);
    let mut segments: Vec<SegmentInfo> = Vec::with_capacity(sequences.len());
    let (mut place, mut unsealed) = (None, Vec::new());
    // One buffer serves all segments, because new memory costs more than the read.
    let mut content = Vec::new();
    for &sequence in &sequences {
        let path = segment::segment_path(dir, sequence);
        let file = twice(|| disk.open(&path)).map_err(WalError::read("open", &path))?;
        let mut unreadable = read_whole(&file, &path, &mut content)?;
        // An unreadable sector reads as zeros here. It is the cause of what looks wrong then.
        let mut cause = |error| unreadable.take().map_or(error, |(_, cause)| cause);
        let header = SegmentHeader::decode(&path, &content).map_err(&mut cause)?;
        check_header(&path, &header, sequence, node.unwrap_or(header.node), segments.last(), place)?;
        if segments.is_empty() {
            replay.first = header.next_index;
        }
        let mut info = SegmentInfo { path, header, bytes: content.len() as u64, max_index: 0 };
        let scan = scan_segment(&mut content, &mut info, &mut replay, sequence == last).map_err(cause)?;
        // It is harmless only if the disk has shown that no batch begins after the last one.
        if let Some((_, error)) = unreadable.filter(|(at, _)| *at <= scan.position || scan.torn.is_some()) {
            return Err(error);
        }
        place = Some(scan.place);
        let is_sealed = header.is_sealed(&info.path, &content)?;
        if sequence == last && is_sealed {
            let missing = segment::segment_path(dir, sequence + 1);
            let expected = format!("this segment, since segment {sequence} is full");
            return Err(WalError::corrupt(&missing, 0, expected, "no such file"));
        }
        segments.push(info.clone());
        if sequence == last {
            let end = End { store: header.store, segment: last, batch: scan.place.batch - 1 };
            let recorded = recorded.filter(|recorded| recorded.store == end.store);
            if let Some(recorded) = recorded {
                recorded.check(dir, Some((end, scan.position)))?;
            }
            let (identity, spans) = (replay.identity.take(), std::mem::take(&mut replay.spans));
            let (recovered, evicted) = replay.finish(&info.path, scan.position, scan.torn.clone())?;
            let (position, place) = (scan.position, scan.place);
            let opened =
                Opened { recovered, evicted, spans, identity, segments, file, position, place, recorded };
            return Ok(Some(Read { opened, unsealed, end: scan, content }));
        }
        if !is_sealed {
            unsealed.push((file, info));
        }
    }
    unreachable!("the loop returns at the last segment {last}");
}

/// Returns where the entries of one full segment are.
pub(super) fn spans_of(disk: &impl Disk, path: &Path) -> Result<Spans, WalError> {
    let file = twice(|| disk.open(path)).map_err(WalError::read("open", path))?;
    let mut content = Vec::new();
    // An unreadable sector reads as zeros, which the scan refuses if a batch needs it.
    read_whole(&file, path, &mut content)?;
    let header = SegmentHeader::decode(path, &content)?;
    let mut info = SegmentInfo { path: path.to_owned(), header, bytes: content.len() as u64, max_index: 0 };
    let mut replay = Replay::new(Some(0));
    replay.first = header.next_index;
    scan_segment(&mut content, &mut info, &mut replay, false)?;
    Ok(replay.spans)
}

/// Marks a segment as full: from now on the log counts as damaged if the next one is missing. False
/// if there is no room for a seal.
pub(super) fn seal<F: DiskFile>(file: &F, path: &Path, header: &SegmentHeader) -> Result<bool, WalError> {
    let Some((at, seal)) = header.seal() else { return Ok(false) };
    file.write_at(&seal, at).map_err(WalError::io("write", path))?;
    file.sync_data().map_err(WalError::sync(path))?;
    Ok(true)
}

/// The offset of the first sector that cannot be read, and the error if the log needs it.
type Unreadable = Option<(u64, WalError)>;

/// Reads a segment in place of `content`. Sectors that cannot be read become zeros.
fn read_whole<F: DiskFile>(file: &F, path: &Path, content: &mut Vec<u8>) -> Result<Unreadable, WalError> {
    let size = twice(|| file.size()).map_err(WalError::read("read the size of", path))?;
    if size > MAX_SEGMENT_BYTES {
        let expected = format!("a segment of at most {MAX_SEGMENT_BYTES} bytes");
        return Err(WalError::corrupt(path, 0, expected, format!("{size} bytes")));
    }
    content.resize(size as usize, 0);
    match file.read_exact_at(content, 0) {
        Ok(()) => Ok(None),
        Err(error) if is_damage(&error) => read_sectors(file, path, content),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(WalError::corrupt(path, size, format!("{size} bytes"), "an earlier end of the file"))
        }
        Err(error) => Err(WalError::io("read", path)(error)),
    }
}

/// The second attempt to read a segment, sector by sector.
fn read_sectors<F: DiskFile>(file: &F, path: &Path, content: &mut [u8]) -> Result<Unreadable, WalError> {
    let mut unreadable = Vec::new();
    for (sector, at) in content.chunks_mut(SECTOR as usize).zip((0..).step_by(SECTOR as usize)) {
        match file.read_exact_at(sector, at) {
            Ok(()) => continue,
            Err(error) if !is_damage(&error) => return Err(WalError::io("read", path)(error)),
            Err(error) => {
                unreadable.push((at, WalError::corrupt(path, at, "readable data", error.to_string())))
            }
        }
        sector.fill(0);
        if unreadable.len() > MAX_UNREADABLE_SECTORS {
            return Err(unreadable.swap_remove(0).1);
        }
    }
    Ok(unreadable.into_iter().next())
}

/// Checks that a header fits its name, its node, and the segment before it.
fn check_header(
    path: &Path,
    header: &SegmentHeader,
    sequence: u64,
    node: NodeId,
    before: Option<&SegmentInfo>,
    place: Option<BatchPlace>,
) -> Result<(), WalError> {
    let fits = |offset: u64, what: &str, expected: u64, found: u64| {
        if expected == found {
            return Ok(());
        }
        Err(WalError::corrupt(path, offset, format!("{what} {expected}"), found.to_string()))
    };
    fits(32, "segment sequence", sequence, header.segment)?;
    if header.node != node {
        return Err(WalError::WrongNode { path: path.to_owned(), expected: node, found: header.node });
    }
    if let (Some(before), Some(place)) = (before, place) {
        fits(16, "the store id of the segment before,", before.header.store, header.store)?;
        fits(32, "the segment after the one before,", before.header.segment + 1, sequence)?;
        fits(48, "the batch after the last one of the segment before,", place.batch, header.batch)?;
        fits(56, "the checksum of the last batch before,", u64::from(place.chain), u64::from(header.chain))?;
    }
    Ok(())
}

/// Where a segment ends.
struct ScanEnd {
    /// Start of the last batch that verified, and of the free space after it.
    last_batch: u64,
    position: u64,
    /// The place of the next batch.
    place: BatchPlace,
    torn: Option<TornTail>,
}

/// Replays the batches of a segment. The remains of an old segment in `content` become zeros.
fn scan_segment(
    content: &mut [u8],
    info: &mut SegmentInfo,
    replay: &mut Replay,
    is_last: bool,
) -> Result<ScanEnd, WalError> {
    let header = info.header;
    let block = u64::from(header.block_bytes);
    let mut end = ScanEnd {
        last_batch: block,
        position: block,
        place: BatchPlace { batch: header.batch, chain: header.chain },
        torn: None,
    };
    while end.position < content.len() as u64 {
        let framed = segment::read_batch(&content[end.position as usize..], &header, end.position);
        if !matches!(framed, Framed::Batch(_))
            && let Some(remains) = replay.remains.take()
        {
            remains.erase(content, end.position);
            continue;
        }
        match framed {
            Framed::Batch(batch) => {
                if batch.place != end.place {
                    let expected = format!("batch {} chained to {:#010x}", end.place.batch, end.place.chain);
                    let found = format!("batch {} chained to {:#010x}", batch.place.batch, batch.place.chain);
                    return Err(WalError::corrupt(&info.path, end.position, expected, found));
                }
                end.place = BatchPlace { batch: batch.place.batch + 1, chain: batch.crc };
                end.last_batch = end.position;
                let length = batch.bytes.len() as u64;
                replay.batch(info, end.position, batch)?;
                end.position += length.next_multiple_of(block);
            }
            Framed::Damaged { at, expected, found } => {
                return Err(WalError::corrupt(&info.path, at, expected, found));
            }
            Framed::Empty if segment::is_zero(&content[end.position as usize..]) => break,
            Framed::Empty => {
                end.torn = Some(torn(info, end.position, end.position));
                break;
            }
            Framed::Torn { missing_at } => {
                end.torn = Some(torn(info, end.position, missing_at));
                break;
            }
        }
    }
    if end.position == block {
        return Err(WalError::corrupt(&info.path, block, "the first batch of the segment", "none"));
    }
    if let Some(torn) = &end.torn {
        if !is_last {
            let expected = format!("batch {}, since a later segment exists", end.place.batch);
            return Err(WalError::corrupt(&info.path, torn.missing_at, expected, "a sector of zeros"));
        }
        let mut offset = end.position + block;
        while offset < content.len() as u64 {
            if let Framed::Batch(later) = segment::read_batch(&content[offset as usize..], &header, offset)
                && later.place.batch > end.place.batch
            {
                let expected =
                    format!("batch {}, since batch {} follows", end.place.batch, later.place.batch);
                return Err(WalError::corrupt(&info.path, torn.missing_at, expected, "a sector of zeros"));
            }
            offset += block;
        }
    }
    Ok(end)
}

fn torn(info: &SegmentInfo, offset: u64, missing_at: u64) -> TornTail {
    TornTail { path: info.path.clone(), offset, missing_at }
}

/// Makes the contents durable before they are used: so far the last batch may be in memory only.
/// The rest of a torn batch becomes zeros again, which the next recovery expects in free space.
fn settle<F: DiskFile>(file: &F, info: &SegmentInfo, scan: &ScanEnd, content: &[u8]) -> Result<(), WalError> {
    let io = |action| WalError::io(action, &info.path);
    let (last, position) = (scan.last_batch as usize, scan.position as usize);
    file.write_at(&content[last..position], scan.last_batch).map_err(io("write"))?;
    if scan.torn.is_some() {
        let used = content[position..].iter().rposition(|&byte| byte != 0).map_or(0, |at| at + 1);
        let zeros = vec![0; used.min(1 << 20)];
        let mut at = 0;
        while at < used {
            let step = zeros.len().min(used - at);
            file.write_at(&zeros[..step], scan.position + at as u64).map_err(io("write"))?;
            at += step;
        }
    }
    file.sync_data().map_err(WalError::sync(&info.path))
}
