//! The replicated session table: which client's write was applied last, and what it gave (thesis
//! §6.3).
//!
//! The table is bounded. When it is full the session that was used longest ago goes, "ago" counted
//! in log entries: every replica evicts the same one. A client whose session is gone gets an error
//! and its command is not applied, because it is not known any more whether an earlier copy of it
//! was.
//!
//! The table has only the newest record of each session. The executor may read it beyond its pinned
//! revision, because it looks at its pending entries first. A snapshot takes a copy.

use std::cmp::Reverse;

use fiber_runtime::sync::Spin;
use kv_protocol::command::codec::put_varint;
use kv_protocol::command::{CommandError, Outcome, Session, Write};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::hash::HashMap;

/// Most sessions; at the limit the one used longest ago is evicted. Part of the state machine:
/// equal on every node.
pub const MAX_SESSIONS: usize = 64 << 10;

/// Most bytes of values that remembered outcomes carry; beyond it sessions are evicted as at
/// [`MAX_SESSIONS`]. Part of the state machine: equal on every node.
pub const MAX_SESSION_BYTES: usize = 64 << 20;

/// The memory that is kept for the binary form of a record.
const KEPT_BYTES: usize = 1024;

/// What is remembered of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRecord {
    /// Number of its last write.
    pub(crate) sequence: u64,
    /// Index of the entry that used it last.
    pub(crate) used: u64,
    /// What that write gave.
    pub(crate) outcome: Outcome,
}

impl SessionRecord {
    /// The record's share of the state hash. `bytes` is memory for its binary form.
    fn hash(&self, client_id: u128, bytes: &mut Vec<u8>) -> u64 {
        bytes.extend_from_slice(&client_id.to_be_bytes());
        put_varint(bytes, self.sequence);
        put_varint(bytes, self.used);
        self.outcome.put(bytes);
        let hash = xxh3_64_with_seed(bytes, xxh3_64(b"session"));
        bytes.clear();
        bytes.shrink_to(KEPT_BYTES);
        hash
    }
}

/// What the table says about a command before it is applied.
#[derive(Debug)]
pub enum Admission {
    /// It is new: apply it and [`SessionTable::remember`] what it gave.
    New,
    /// It was applied before, or is refused: this is its outcome, and the state stays as it is.
    Answered(Outcome),
}

/// Decides whether a command is to be applied. `record` is what is remembered of its session.
pub fn admit(record: Option<SessionRecord>, session: Session, write: &Write) -> Admission {
    let refuse = |error| Admission::Answered(Outcome::Failed(error));
    match (record, write) {
        (None, Write::OpenSession) => Admission::New,
        (Some(record), Write::OpenSession) => Admission::Answered(Outcome::Done { revision: record.used }),
        (None, _) => refuse(CommandError::UnknownSession),
        (Some(record), _) if session.sequence == record.sequence && record.sequence > 0 => {
            Admission::Answered(record.outcome)
        }
        (Some(record), _) if session.sequence <= record.sequence => refuse(CommandError::StaleSequence),
        (Some(_), _) => Admission::New,
    }
}

/// The record of each session, with its share of the state hash.
#[derive(Debug, Default)]
pub(crate) struct Records(Spin<HashMap<u128, (SessionRecord, u64)>>);

/// The writer's side of the table.
#[derive(Debug, Default)]
pub(crate) struct SessionTable {
    len: usize,
    /// Bytes of values in remembered outcomes.
    bytes: usize,
    /// Sum of the records' hashes.
    hash: u64,
    /// The last use and the client of each session at some earlier time, the oldest use last. A
    /// session that was used since is newer than all others here, and is skipped. So a write does
    /// not maintain the order.
    candidates: Vec<(u64, u128)>,
    /// Memory for the binary form of a record.
    encoded: Vec<u8>,
}

impl Records {
    pub(crate) fn get(&self, client_id: u128) -> Option<SessionRecord> {
        self.0.lock(|records| records.get(&client_id).map(|(record, _)| record.clone()))
    }

    /// Returns a copy of all records, in no order.
    pub(crate) fn all(&self) -> Vec<(u128, SessionRecord)> {
        self.0.lock(|records| records.iter().map(|(id, (record, _))| (*id, record.clone())).collect())
    }
}

impl SessionTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Notes what the write of entry `index` gave, and evicts what no longer fits.
    pub(crate) fn remember(&mut self, records: &Records, session: Session, index: u64, outcome: Outcome) {
        let record = SessionRecord { sequence: session.sequence, used: index, outcome };
        self.insert(records, session.client_id, record);
        // The newest session stays, whatever its size is.
        while self.len > MAX_SESSIONS || (self.bytes > MAX_SESSION_BYTES && self.len > 1) {
            self.evict_oldest(records);
        }
    }

    /// Adds a record, in place of an earlier one of its session.
    pub(crate) fn insert(&mut self, records: &Records, client_id: u128, record: SessionRecord) {
        let hash = record.hash(client_id, &mut self.encoded);
        self.len += 1;
        self.bytes += record.outcome.payload_bytes();
        self.hash = self.hash.wrapping_add(hash);
        if let Some(former) = records.0.lock(|records| records.insert(client_id, (record, hash))) {
            self.discount(&former);
        }
    }

    #[cold]
    fn evict_oldest(&mut self, Records(records): &Records) {
        while let Some((used, client_id)) = self.candidates.pop() {
            let evicted = records.lock(|records| {
                let is_unused = records.get(&client_id)?.0.used == used;
                if is_unused { records.remove(&client_id) } else { None }
            });
            if let Some(evicted) = evicted {
                return self.discount(&evicted);
            }
        }
        // The caller's next attempt finds the oldest one.
        self.candidates =
            records.lock(|all| all.iter().map(|(id, (record, _))| (record.used, *id)).collect());
        self.candidates.sort_unstable_by_key(|(used, _)| Reverse(*used));
    }

    fn discount(&mut self, (record, hash): &(SessionRecord, u64)) {
        self.len -= 1;
        self.bytes -= record.outcome.payload_bytes();
        self.hash = self.hash.wrapping_sub(*hash);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fiber_runtime::sim::SplitMix64;

    use super::*;

    /// The table is full three times over, so its candidates are renewed while sessions are used.
    #[test]
    fn each_eviction_takes_the_least_recently_used_session() {
        let mut random = SplitMix64::new(7);
        let records = Records::default();
        let mut table = SessionTable::default();
        let mut by_use = BTreeMap::new();
        for index in 1..5 * MAX_SESSIONS as u64 {
            let client_id = u128::from(random.below(3 * MAX_SESSIONS as u64));
            if let Some(former) = records.get(client_id) {
                assert_eq!(by_use.remove(&former.used), Some(client_id));
            }
            by_use.insert(index, client_id);
            table.remember(&records, Session { client_id, sequence: index }, index, Outcome::Count(index));
            if by_use.len() > MAX_SESSIONS {
                let (_, oldest) = by_use.pop_first().unwrap();
                assert_eq!(records.get(oldest), None, "at entry {index}");
            }
            assert_eq!(table.len(), by_use.len());
        }
        let hashes = records.all().into_iter().map(|(id, record)| record.hash(id, &mut Vec::new()));
        assert_eq!(table.hash(), hashes.fold(0, u64::wrapping_add));
    }
}
