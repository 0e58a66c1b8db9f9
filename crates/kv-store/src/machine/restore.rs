//! Makes a state of a [snapshot](super::snapshot).

use std::io;

use kv_protocol::command::program::DATABASES;

use super::KvMachine;
use super::share::share;
use super::snapshot::{SnapshotError, SnapshotReader, StoredKey};
use crate::keyspace::deadlines::Expiring;
use crate::keyspace::page::HeldValue;

impl KvMachine {
    /// Replaces the state by what [`Frozen::write`](super::Frozen::write) wrote. Readers see the
    /// old state or the new one.
    ///
    /// # Errors
    /// The snapshot cannot be read or is damaged. The state is then what it was.
    pub fn restore_from(&mut self, source: &mut dyn io::Read) -> Result<(), SnapshotError> {
        let mut reader = SnapshotReader::open(source)?;
        let header = reader.header();
        let mut fresh = KvMachine::create(None, self.execute);
        fresh.index = header.applied_index;
        fresh.revision = header.revision;
        fresh.has_effects = header.has_effects;
        if header.time > 0 {
            fresh.set_time(fresh.index, header.time);
        }
        let mut expiring: [Expiring; DATABASES as usize] = Default::default();
        while let Some(block) = reader.next_block(|stored| fresh.load(&mut expiring, stored))? {
            fresh.contents.removals.restore(&block.removals);
            fresh.contents.departed.unrecorded.restore(&block.removals);
            for (client_id, record) in block.sessions {
                let is_first = fresh.sessions.restore(client_id, &record);
                if !is_first {
                    return Err(reader.damaged(format!("entry {} used two sessions", record.used)));
                }
                fresh.contents.sessions.insert(client_id, record.used, Some(record));
            }
        }
        for (totals, expiring) in fresh.databases.iter_mut().zip(expiring) {
            totals.deadlines.fill(expiring);
        }
        reader.verify(fresh.summary())?;
        fresh.contents.publish(fresh.summary());
        fresh.store = self.store.clone();
        fresh.take_over();
        *self = fresh;
        Ok(())
    }

    /// Adds a key. False if it is there already.
    fn load(
        &mut self,
        expiring: &mut [Expiring],
        StoredKey { database, key, revision, string }: StoredKey<'_>,
    ) -> bool {
        let share = share(database, key, revision, string);
        if share.due.time != 0 {
            expiring[usize::from(database)].push(share.due, key);
        }
        self.count(database, key, &share);
        self.contents.database(database).load(key, revision, HeldValue { hash: Some(share.hash), ..string })
    }
}
