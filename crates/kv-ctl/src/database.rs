//! The commands on keys, in the database that `--database` names.
//!
//! The single operations of the Rust client reach only database 0. In the other databases, each
//! command is a transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kv_client::{ClerkError, Lifetime, Operation, RuntimeClerk, ScanPage, Transaction, TransactionOutcome};
use kv_protocol::command::{Call, Program, ReadMode, Reply};
use kv_protocol::table::CROSS_SLOT;

/// The keys that one `SCAN` looks at.
const SCAN_COUNT: &str = "1000";

type Result<T> = std::result::Result<T, ClerkError>;

/// One of the databases that Redis clients choose with `SELECT`.
pub(crate) struct Database<'a> {
    pub(crate) clerk: &'a RuntimeClerk,
    pub(crate) number: u8,
}

impl Database<'_> {
    pub(crate) fn get(&self, key: Bytes, mode: ReadMode) -> Result<Option<Bytes>> {
        let number = self.number;
        self.clerk.run(move |clerk| {
            let clerk = clerk.clone().with_read_mode(mode);
            if number == 0 {
                return clerk.get(key);
            }
            let get = Transaction::new().in_database(number).then(Operation::get(key));
            Ok(clerk.transact(get)?.replies.pop().and_then(string))
        })
    }

    /// Returns the revision of the write.
    pub(crate) fn put(&self, key: Bytes, value: Bytes, ttl: Option<Duration>) -> Result<u64> {
        let put = match ttl {
            Some(time) => Operation::put(key, value).ending_after(time),
            None if self.number == 0 => return self.clerk.put(key, value),
            None => Operation::put(key, value),
        };
        Ok(self.transact(Transaction::new().then(put))?.revision)
    }

    pub(crate) fn time_to_live(&self, key: Bytes) -> Result<Lifetime> {
        if self.number == 0 {
            return self.clerk.time_to_live(key);
        }
        Ok(match self.integer(Operation::time_to_live(key))? {
            -2 => Lifetime::Missing,
            -1 => Lifetime::Endless,
            left => Lifetime::Left(Duration::from_millis(left.unsigned_abs())),
        })
    }

    /// Returns the new length.
    pub(crate) fn append(&self, key: Bytes, value: Bytes) -> Result<u64> {
        match self.number {
            0 => self.clerk.append(key, value),
            _ => self.integer(Operation::append(key, value)).map(i64::unsigned_abs),
        }
    }

    pub(crate) fn increment(&self, key: Bytes, delta: i64) -> Result<i64> {
        match self.number {
            0 => self.clerk.increment(key, delta),
            _ => self.integer(Operation::increment(key, delta)),
        }
    }

    /// Returns how many keys existed. With shards, keys of different slots are removed one by one.
    pub(crate) fn delete(&self, keys: Vec<Bytes>) -> Result<u64> {
        if self.number == 0 {
            return self.clerk.delete(keys);
        }
        let words = [Bytes::from("DEL")].into_iter().chain(keys.iter().cloned());
        let removed = match self.integer(Operation::command(words)) {
            Err(ClerkError::Invalid { message }) if message == CROSS_SLOT => {
                keys.into_iter().map(|key| self.integer(Operation::delete(key))).sum()
            }
            removed => removed,
        };
        removed.map(i64::unsigned_abs)
    }

    /// Returns whether the key was set, and otherwise its value.
    pub(crate) fn compare_and_swap(
        &self,
        key: Bytes,
        expected: Option<Bytes>,
        value: Bytes,
    ) -> Result<(bool, Option<Bytes>)> {
        let condition = match expected {
            _ if self.number == 0 => return self.clerk.compare_and_swap(key, expected, value),
            Some(expected) => Transaction::new().when_value(key.clone(), expected),
            None => Transaction::new().when_missing(key.clone()),
        };
        let swap = condition.then(Operation::put(key.clone(), value)).otherwise(Operation::get(key));
        let mut outcome = self.transact(swap)?;
        Ok((outcome.holds, outcome.replies.pop().and_then(string)))
    }

    /// Returns the first `limit` keys with a prefix, in ascending order.
    pub(crate) fn scan(&self, prefix: Bytes, limit: u32, with_values: bool) -> Result<ScanPage> {
        if self.number != 0 {
            return self.scan_with_cursor(&prefix, limit as usize, with_values);
        }
        let mut all = ScanPage::default();
        loop {
            let after = all.entries.last().map(|(key, _)| key.clone());
            let page =
                self.clerk.scan(prefix.clone(), after, limit - all.entries.len() as u32, with_values)?;
            let is_empty = page.entries.is_empty();
            all.entries.extend(page.entries);
            all.more = page.more;
            if !all.more || is_empty || all.entries.len() >= limit as usize {
                return Ok(all);
            }
        }
    }

    /// `SCAN` has no order, so this passes over all keys of the database.
    fn scan_with_cursor(&self, prefix: &[u8], limit: usize, with_values: bool) -> Result<ScanPage> {
        let pattern: Bytes = prefix.iter().flat_map(|byte| [b'\\', *byte]).chain(*b"*").collect();
        let mut page = ScanPage::default();
        let mut keys = BTreeSet::new();
        let mut cursor = Bytes::from("0");
        loop {
            let scan = vec![
                "SCAN".into(),
                cursor,
                "MATCH".into(),
                pattern.clone(),
                "COUNT".into(),
                SCAN_COUNT.into(),
            ];
            let replies = self.read([scan])?;
            let [Reply::Array(parts)] = &replies[..] else { return Err(unexpected()) };
            let [Reply::Bulk(next), Reply::Array(found)] = &parts[..] else { return Err(unexpected()) };
            keys.extend(found.iter().cloned().filter_map(string));
            while keys.len() > limit {
                keys.pop_last();
                page.more = true;
            }
            cursor = next.clone();
            if cursor == "0" {
                break;
            }
        }
        // Unlike `GET`, `MGET` does not fail for a collection.
        let gets = keys.iter().filter(|_| with_values).map(|key| vec!["MGET".into(), key.clone()]);
        let mut values = self.read(gets)?.into_iter().map(|reply| match reply {
            Reply::Array(mut values) => values.pop().and_then(string),
            _ => None,
        });
        page.entries = keys.into_iter().map(|key| (key, values.next().flatten())).collect();
        Ok(page)
    }

    pub(crate) fn transact(&self, transaction: Transaction) -> Result<TransactionOutcome> {
        self.clerk.transact(transaction.in_database(self.number))
    }

    /// Executes an operation whose reply is an integer.
    pub(crate) fn integer(&self, operation: Operation) -> Result<i64> {
        match self.transact(Transaction::new().then(operation))?.replies[..] {
            [Reply::Integer(number)] => Ok(number),
            _ => Err(unexpected()),
        }
    }

    /// Executes commands that only read, in any shards.
    fn read(&self, commands: impl IntoIterator<Item = Vec<Bytes>>) -> Result<Vec<Reply>> {
        let program = |words| Program::Single(Call { database: self.number, words });
        let programs: Vec<Program> = commands.into_iter().map(program).collect();
        self.clerk.run(move |clerk| clerk.replies(&programs))
    }
}

fn string(reply: Reply) -> Option<Bytes> {
    if let Reply::Bulk(value) = reply { Some(value) } else { None }
}

fn unexpected() -> ClerkError {
    ClerkError::Invalid { message: "the reply does not fit the command".to_owned() }
}
