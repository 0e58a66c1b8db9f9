//! Opening a log: locks its directory, then continues what recovery has read or makes a new log.

use std::path::PathBuf;
use std::sync::Arc;

use fiber_runtime::time;

use crate::core::EntryId;
use crate::wal::config::{Beginning, ROOM_PAUSE, WalConfig};
use crate::wal::disk::Disk;
use crate::wal::end::EndFile;
use crate::wal::error::{WalError, twice};
use crate::wal::history::KeptFiles;
use crate::wal::identity::Identity;
use crate::wal::open_segment::{Head, NotWritten, OpenSegment, make_segment};
use crate::wal::reader::{Catalog, Spans};
use crate::wal::recovered::Recovered;
use crate::wal::recovery::{self, Opened};
use crate::wal::replay::Evicted;
use crate::wal::segment::{self, SegmentHeader};
use crate::wal::spares::Spares;
use crate::wal::stats::WalStats;
use crate::wal::terms::TermRuns;

use super::{Sealed, Wal};

impl<D: Disk> Wal<D> {
    /// Opens the log in `dir`, or makes one. The returned state is durable. That takes a write, so
    /// on a full copy-on-write disk it waits for room.
    ///
    /// # Errors
    /// [`WalError::Locked`] if another process has it open, [`WalError::Corrupt`] if durable bytes
    /// are damaged, [`WalError::WrongNode`], and errors of the file system.
    pub fn open(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: WalConfig,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        Wal::open_or_begin(disk, dir, config, Beginning::default())
    }

    /// As [`Wal::open`]; a log that does not exist yet begins with `beginning`.
    ///
    /// # Errors
    /// As [`Wal::open`].
    pub fn open_or_begin(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: WalConfig,
        beginning: Beginning,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        Wal::open_within(disk, dir.into(), config, beginning, None, |_, _, _| Ok(()))
            .map(|(wal, recovered, _)| (wal, recovered))
    }

    /// As [`Wal::open_or_begin`], but returns only about `memory_limit` bytes of committed entries.
    /// [`Wal::reader`] reads those before them. `check` gets the owner and the contents of the log,
    /// and may refuse it. Nothing is written before that. A log that does not exist yet is not
    /// checked.
    pub(crate) fn open_within<E: From<WalError>>(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        beginning: Beginning,
        memory_limit: Option<u64>,
        check: impl FnOnce(Option<&Identity>, &Recovered, &Evicted) -> Result<(), E>,
    ) -> Result<(Wal<D>, Recovered, Evicted), E> {
        config.validate()?;
        // Zeros in a part of an old sector would leave bytes without a mark in a reused file.
        let config = WalConfig { fill_bytes: config.fill_bytes.next_multiple_of(segment::SECTOR), ..config };
        disk.create_dir(&dir).map_err(WalError::io("create", &dir))?;
        let lock_path = dir.join("LOCK");
        let lock = twice(|| disk.lock(&lock_path))
            .map_err(WalError::read("lock", &lock_path))?
            .ok_or(WalError::Locked { path: lock_path })?;
        let read = recovery::read(&*disk, &dir, Some(config.node), memory_limit)?;
        if let Some(read) = &read {
            check(read.identity(), read.recovered(), read.evicted())?;
        }
        recovery::remove_unfinished(&*disk, &dir)?;
        // A process that was killed may have left a segment whose name is not durable yet.
        disk.sync_dir(&dir).map_err(WalError::io("sync", &dir))?;
        let Some(read) = read else {
            let (wal, recovered) = Wal::create(disk, dir, config, lock, beginning)?;
            return Ok((wal, recovered, Evicted::after(EntryId::default())));
        };
        let mut settled = read.settle();
        if let Err(error @ WalError::DiskFull { .. }) = &settled {
            tracing::error!(%error, "the log waits for room");
        }
        while let Err(WalError::DiskFull { .. }) = settled {
            time::sleep(ROOM_PAUSE);
            settled = read.settle();
        }
        settled?;
        Ok(Wal::resume(disk, dir, config, lock, read.into_opened()))
    }

    /// Continues a log that was read.
    fn resume(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        lock: D::Lock,
        mut opened: Opened<D::File>,
    ) -> (Wal<D>, Recovered, Evicted) {
        let last = opened.segments.pop().expect("a log has a segment");
        let sealed_bytes = opened.segments.iter().map(|segment| segment.bytes).sum::<u64>();
        let recovered = opened.recovered;
        let mut terms = TermRuns::of(&opened.evicted.marks);
        for entry in &recovered.entries {
            terms.append(entry.id);
        }
        let sealed = opened.segments.into_iter();
        let kept = KeptFiles::list(&*disk, &dir, last.header.store);
        let wal = Wal {
            end_file: EndFile::new(&disk, &dir, opened.recorded),
            recorder: None,
            disk,
            dir,
            config: WalConfig { block_bytes: last.header.block_bytes, ..config },
            identity: opened.identity,
            sealed: sealed
                .map(|info| Sealed {
                    path: info.path,
                    bytes: info.bytes,
                    max_index: info.max_index,
                    remains: None,
                })
                .collect(),
            covered: 0,
            spares: Spares::default(),
            filler: None,
            catalog: Catalog::new(opened.spans, kept),
            current: OpenSegment {
                file: opened.file,
                path: last.path,
                header: last.header,
                position: opened.position,
                filled: opened.position,
                length: last.bytes,
                spoiled: 0,
                is_after_large: false,
                is_fresh: opened.position <= 2 * u64::from(last.header.block_bytes),
                max_index: last.max_index,
                remains: None,
            },
            unsealed: None,
            place: opened.place,
            hard_state: recovered.hard_state,
            deferred: false,
            snapshot: recovered.snapshot.clone(),
            terms,
            reusable_bytes: u64::MAX,
            buffer: Vec::new(),
            failed: false,
            stats: WalStats { syncs: 1, opened_bytes: sealed_bytes + opened.position, ..WalStats::default() },
            _lock: lock,
        };
        (wal, recovered, opened.evicted)
    }

    /// Makes a log with its first segment.
    fn create(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        lock: D::Lock,
        Beginning { identity, hard_state }: Beginning,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let header = SegmentHeader {
            block_bytes: config.block_bytes,
            store: config.new_store_id,
            node: config.node,
            segment: 1,
            next_index: 1,
            batch: 1,
            chain: 0,
        };
        let mut spares = Spares::default();
        let mut stats = WalStats::default();
        let head = Head { identity: identity.as_ref(), hard_state, snapshot: None, last: EntryId::default() };
        let (current, place) = make_segment(&*disk, &dir, &config, header, &head, &mut spares, &mut stats)
            .map_err(NotWritten::into_error)?;
        let wal = Wal {
            end_file: EndFile::new(&disk, &dir, None),
            recorder: None,
            disk,
            dir,
            config,
            identity,
            sealed: Vec::new(),
            covered: 0,
            spares,
            filler: None,
            catalog: Catalog::new(Spans::default(), KeptFiles::default()),
            current,
            unsealed: None,
            place,
            hard_state,
            deferred: false,
            snapshot: None,
            terms: TermRuns::after(0),
            reusable_bytes: u64::MAX,
            buffer: Vec::new(),
            failed: false,
            stats,
            _lock: lock,
        };
        Ok((wal, Recovered { hard_state, ..Recovered::default() }))
    }
}
