//! The history: segments that a snapshot covers, kept for an application that reads old commands.
//!
//! Such a segment leaves the log under a name with its entries. So a start does not read it, and
//! its damage or loss concerns only the readers of these entries.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::core::{Entry, Index};

use super::disk::{Disk, DiskFile as _};
use super::error::WalError;
use super::reader::{LogReader, Span, Spans};
use super::recovery;

const EXTENSION: &str = "kept";

/// With more files, the oldest one is removed.
const MAX_FILES: usize = 1 << 16;

/// What a node has of its committed entries. See `Replica::history`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The oldest entry on disk. Later ones may be missing where a snapshot was installed.
    pub first: Index,
    /// The last entry of the oldest file that only the history needs.
    pub oldest_file_end: Option<Index>,
    /// The size of all such files.
    pub bytes: u64,
}

struct KeptFile {
    entries: RangeInclusive<Index>,
    path: PathBuf,
    bytes: u64,
    /// `None` after a start, until the file is read.
    spans: Option<Arc<Spans>>,
}

/// The files of the history. Their entries ascend without overlap.
#[derive(Default)]
pub(super) struct KeptFiles {
    files: VecDeque<KeptFile>,
    bytes: u64,
    /// The limit of the last trim. It also holds for files that are added later.
    pub(super) max_bytes: Option<u64>,
}

impl KeptFiles {
    /// Lists the files in `dir` that belong to the log `store`.
    pub(super) fn list(disk: &impl Disk, dir: &Path, store: u64) -> KeptFiles {
        let parse = |name: String| {
            let numbers = name.strip_suffix(EXTENSION)?.strip_suffix('.')?.split('-');
            let numbers: Vec<_> =
                numbers.map(|it| u64::from_str_radix(it, 16).ok()).collect::<Option<_>>()?;
            let [own, first, last] = numbers[..] else { return None };
            let path = dir.join(name);
            let bytes = disk.open(&path).and_then(|file| file.size()).unwrap_or(0);
            (own == store).then_some(KeptFile { entries: first..=last, path, bytes, spans: None })
        };
        let files: VecDeque<_> = disk.list(dir).unwrap_or_default().into_iter().filter_map(parse).collect();
        KeptFiles { bytes: files.iter().map(|file| file.bytes).sum(), files, max_bytes: None }
    }

    /// Takes over the segment at `from`, whose entries are all committed. Returns whether it has.
    pub(super) fn add(&mut self, disk: &impl Disk, from: &Path, bytes: u64, spans: Spans) -> bool {
        let Some((store, entries)) = spans.extent() else { return false };
        let name = format!("{store:016x}-{:016x}-{:016x}.{EXTENSION}", entries.start(), entries.end());
        let path = from.with_file_name(name);
        // A full disk may have no room for another name.
        let is_added = disk.rename(from, &path).is_ok();
        if is_added {
            self.bytes += bytes;
            self.files.push_back(KeptFile { entries, path, bytes, spans: Some(Arc::new(spans)) });
        }
        is_added
    }

    fn of_entry(&mut self, index: Index) -> Option<&mut KeptFile> {
        let place = self.files.partition_point(|file| *file.entries.end() < index);
        self.files.get_mut(place).filter(|file| file.entries.contains(&index))
    }
}

impl<D: Disk> LogReader<D> {
    pub(crate) fn history(&self) -> History {
        let kept = self.catalog.kept.lock();
        let oldest = kept.files.front().map(|file| &file.entries);
        let in_log = || self.catalog.spans.lock(|spans| spans.extent()).map(|(_, entries)| *entries.start());
        History {
            first: oldest.map(|entries| *entries.start()).or_else(in_log).unwrap_or(Index::MAX),
            oldest_file_end: oldest.map(|entries| *entries.end()),
            bytes: kept.bytes,
        }
    }

    /// Removes the files whose entries are all before `first`, and the oldest ones beyond
    /// `max_bytes`. Blocks the thread.
    pub(crate) fn trim_history(&self, first: Index, max_bytes: u64) {
        self.catalog.kept.lock().max_bytes = Some(max_bytes);
        let surplus = || {
            let mut kept = self.catalog.kept.lock();
            let is_too_much = kept.bytes > max_bytes || kept.files.len() > MAX_FILES;
            let file = kept.files.pop_front_if(|file| is_too_much || *file.entries.end() < first)?;
            kept.bytes -= file.bytes;
            Some(file.path)
        };
        while let Some(path) = surplus() {
            // The next start finds the file again.
            if let Err(error) = self.disk.remove(&path) {
                tracing::warn!(%error, path = %path.display(), "cannot remove a file of the history");
            }
        }
    }

    /// As [`LogReader::read`], but also finds the entries of the history.
    pub(crate) fn read_history(&self, first: Index) -> Result<Option<Vec<Entry>>, WalError> {
        if let Some(entries) = self.read(first)? {
            return Ok(Some(entries));
        }
        let find = || {
            let mut kept = self.catalog.kept.lock();
            kept.of_entry(first).map(|file| (file.path.clone(), *file.entries.end(), file.spans.clone()))
        };
        let Some((path, last, spans)) = find() else { return Ok(None) };
        let read = |span: Span| self.read_span(&path, &span, first);
        let spans = spans.map_or_else(|| self.scan(&path, first, last), Ok);
        match spans.and_then(|spans| spans.find(first).map(read).transpose()) {
            Err(_) if find().is_none() => Ok(None),
            result => result,
        }
    }

    /// Finds the entries up to `last` in the file that has the entry `index`.
    fn scan(&self, path: &Path, index: Index, last: Index) -> Result<Arc<Spans>, WalError> {
        let scanned = recovery::spans_of(&*self.disk, path).map(|mut spans| {
            spans.cut_after(last);
            Arc::new(spans)
        });
        if let Some(file) = self.catalog.kept.lock().of_entry(index) {
            // A damaged file is read only once.
            let is_damaged = matches!(scanned, Err(WalError::Corrupt { .. }));
            file.spans = scanned.as_ref().ok().cloned().or_else(|| is_damaged.then(Arc::default));
        }
        scanned
    }
}
