//! Makes a state of a [snapshot](super::snapshot), on all cores.
//!
//! ```text
//!   this thread    reads parcels ──┐                             ┌──► adds the pages, counts
//!   the crew                       └──► verifies, hashes, packs ─┘    in the order of the file
//! ```

use std::io;

use kv_values::value::Collection;
use raft_core::snapshot::with_crew;

use super::KvMachine;
use super::snapshot::parcel::{Header, PARCEL_BYTES, Parcel, Unpacked};
use super::snapshot::{self, SnapshotError};
use crate::hash::HashSet;

/// The thread that reads cannot feed more.
const MAX_THREADS: usize = 16;

/// How far the snapshot is read ahead for each thread, in parcels of the usual size.
const PARCELS_AHEAD: usize = 4;

/// A state that is being restored.
struct Restore {
    fresh: KvMachine,
    /// Only for the formats whose keys ascend.
    last_key: Option<(u8, Vec<u8>)>,
    last_client: Option<u128>,
    /// The entries that have used the sessions so far.
    session_uses: HashSet<u64>,
    trailer: Option<[u64; 4]>,
    /// See [`Unpacked::unfinished`].
    unfinished: Option<Collection>,
}

impl KvMachine {
    /// Replaces the state by what [`Frozen::write`](super::Frozen::write) wrote. Readers see the
    /// old state or the new one.
    ///
    /// # Errors
    /// The snapshot cannot be read or is damaged. The state is then what it was.
    pub fn restore_from(&mut self, source: &mut dyn io::Read) -> Result<(), SnapshotError> {
        self.restore_on(crew_threads(), source)
    }

    /// [Restores](KvMachine::restore_from) the state from a snapshot, with `threads` threads beside
    /// this one.
    pub(super) fn restore_on(
        &mut self,
        threads: usize,
        source: &mut dyn io::Read,
    ) -> Result<(), SnapshotError> {
        let header = Header::read(source)?;
        let mut restore = Restore::new(KvMachine::create(None), header);
        restore.read(source, header, threads)?;
        let Restore { mut fresh, trailer, .. } = restore;
        let summary = fresh.summary();
        snapshot::verify(trailer.expect("the last parcel has the trailer"), &summary)?;
        fresh.contents.publish(summary, fresh.hidden);
        fresh.contents.effort.note_snapshot(fresh.contents.effort.mark(&summary));
        fresh.store = self.store.clone();
        fresh.take_over();
        *self = fresh;
        Ok(())
    }
}

impl Restore {
    fn new(mut fresh: KvMachine, header: Header) -> Restore {
        fresh.index = header.applied_index;
        fresh.revision = header.revision;
        fresh.has_effects = header.has_effects;
        if header.time > 0 {
            fresh.set_time(fresh.index, header.time);
        }
        Restore {
            fresh,
            last_key: None,
            last_client: None,
            session_uses: HashSet::default(),
            trailer: None,
            unfinished: None,
        }
    }

    /// Adds all blocks after the header.
    fn read(
        &mut self,
        source: &mut dyn io::Read,
        header: Header,
        threads: usize,
    ) -> Result<(), SnapshotError> {
        let unpack = |parcel: Parcel| parcel.unpack(header);
        let mut parcel = Parcel::read(source, 1)?;
        let threads = if parcel.is_last() { 0 } else { threads };
        with_crew(threads, unpack, |crew| {
            let mut bytes_ahead = 0;
            loop {
                let next_block = parcel.next_block();
                // The parcel after a cut one needs its result.
                let must_wait = parcel.is_last() || parcel.is_cut();
                let most_ahead = if must_wait { 0 } else { threads * PARCELS_AHEAD * PARCEL_BYTES.get() };
                bytes_ahead += parcel.bytes();
                crew.begin(parcel);
                while bytes_ahead > most_ahead {
                    let unpacked = crew.take().expect("the bytes are those of parcels in progress")?;
                    bytes_ahead -= unpacked.bytes;
                    let block = unpacked.first_block;
                    self.add(unpacked)
                        .map_err(|what| SnapshotError::damaged(block, format!("from here on, {what}")))?;
                }
                if self.trailer.is_some() {
                    return Ok(());
                }
                parcel = Parcel::read(source, next_block)?;
                parcel.unfinished = self.unfinished.take();
            }
        })
    }

    fn add(&mut self, unpacked: Unpacked) -> Result<(), String> {
        if !self.fresh.has_effects {
            self.check_order(&unpacked)?;
        }
        let fresh = &mut self.fresh;
        for (database, key, share) in unpacked.keys() {
            fresh.count(database, key, share);
            fresh.contents.database(database).load_name(key);
        }
        for (database, pages) in unpacked.pages {
            let are_new = fresh.contents.database(database).load(pages);
            if !are_new {
                return Err("a key comes twice".to_owned());
            }
        }
        fresh.contents.removals.restore(&unpacked.removals);
        fresh.contents.departed.unrecorded.restore(&unpacked.removals);
        for (client_id, record) in unpacked.sessions {
            if self.last_client >= Some(client_id) {
                return Err("sessions are not in ascending order".to_owned());
            }
            self.last_client = Some(client_id);
            let is_first = self.session_uses.insert(record.used);
            if !is_first {
                return Err(format!("entry {} used two sessions", record.used));
            }
            fresh.sessions.insert(&fresh.contents.sessions, client_id, record);
        }
        self.trailer = unpacked.trailer;
        self.unfinished = unpacked.unfinished;
        Ok(())
    }

    fn check_order(&mut self, unpacked: &Unpacked) -> Result<(), String> {
        let mut last = self.last_key.as_ref().map(|(database, key)| (*database, &key[..]));
        for (database, key, _) in unpacked.keys() {
            if last >= Some((database, key)) {
                return Err("keys are not in ascending order".to_owned());
            }
            last = Some((database, key));
        }
        self.last_key = last.map(|(database, key)| (database, key.to_vec()));
        Ok(())
    }
}

/// Returns one thread for each core. A single core gains nothing, and the simulator has no threads.
fn crew_threads() -> usize {
    if fiber_runtime::sim::is_simulated() {
        return 0;
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores == 1 { 0 } else { cores.min(MAX_THREADS) }
}
