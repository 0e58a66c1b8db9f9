//! The contents at one moment, as commands of Redis that make them again.
//!
//! ```text
//!   ECHO "kvserver backup lacks slots 0-100"      only in a partial backup of shards
//!   SELECT database        before the first key of a database, but for database 0
//!   SET key value [PXAT deadline]
//!   RECORDS key type rank records, ..., [PEXPIREAT key deadline]      a collection, since version 2
//!   ...
//!   ECHO "kvserver backup 1: 12 keys, crc32c 0a1b2c3d"
//! ```
//!
//! The checksum is that of all bytes before the last command. A file without collections has
//! version 1, and Redis takes it, too.

use std::collections::VecDeque;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::reserved::RESERVED_DATABASE;
use kv_protocol::command::resp::put;
use kv_protocol::slots::{FIRST_SHARD, Ownership, Slots, slot};
use kv_values::value::Value;

use super::item::Item;
use super::pin::Pin;
use super::reserved::{is_data, is_hidden};

/// Bytes of keys and values that are gathered at a time.
const PART_BYTES: usize = 256 << 10;

/// Bytes of a file that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// The last command is not longer.
const LAST_COMMAND: u64 = 256;

/// How the last command begins, and how its text does.
const LAST_BEGINS: &[u8] = b"*2\r\n$4\r\nECHO\r\n";
const TITLE: &str = "kvserver backup ";

/// How the text of the first command of a partial backup begins.
const LACKS: &str = "kvserver backup lacks slots ";

/// Returns the slots that a backup lacks, if that is what the text of an `ECHO` says.
pub fn lacked_slots(text: &[u8]) -> Option<Slots> {
    str::from_utf8(text).ok()?.strip_prefix(LACKS)?.parse().ok()
}

/// Returns the first command of a backup that lacks `slots`.
fn lack_command(slots: &Slots) -> Vec<u8> {
    let mut command = Vec::new();
    put(&mut command, &[b"ECHO", format!("{LACKS}{slots}").as_bytes()]);
    command
}

/// A backup in parts. Its last command is a part of its own.
pub type Parts = Box<dyn Iterator<Item = io::Result<Bytes>> + Send>;

/// Gives the commands in parts. Values that are replaced meanwhile stay in memory until the dump is
/// dropped.
pub struct Dump {
    pin: Pin,
    /// In a shard, the keys of other slots are left out.
    slots: Option<Slots>,
    /// The slots that are missing, until the first part has named them.
    lacked: Option<Slots>,
    /// Whether it has the users, the functions and the scripts.
    has_shared: bool,
    database: u8,
    /// The next hash in the database, or the last key in that of the reserved keys.
    from: Option<u64>,
    after: Option<Bytes>,
    /// The next keys, and the next rank of the first one.
    gathered: VecDeque<(Bytes, u64, Item)>,
    rank: usize,
    selected: u8,
    totals: Totals,
    is_complete: bool,
}

/// What the last command says about those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub keys: u64,
    checksum: u32,
    has_collections: bool,
}

impl Totals {
    /// Counts further bytes.
    pub fn add(&mut self, commands: &[u8]) {
        self.checksum = crc32c::crc32c_append(self.checksum, commands);
    }

    /// The last command.
    fn command(&self) -> Vec<u8> {
        let version = 1 + u8::from(self.has_collections);
        let text = format!("{TITLE}{version}: {} keys, crc32c {:08x}", self.keys, self.checksum);
        let mut command = Vec::new();
        put(&mut command, &[b"ECHO", text.as_bytes()]);
        command
    }

    /// Returns the number of keys if `command` is the last one of a backup, and states the checksum
    /// of the bytes that were counted.
    pub fn confirmed_by(&self, command: &[u8]) -> Option<u64> {
        self.completed_by(command).map(|totals| totals.keys)
    }

    fn completed_by(&self, command: &[u8]) -> Option<Totals> {
        let text = std::str::from_utf8(command.strip_prefix(LAST_BEGINS)?).ok()?;
        let (version, rest) = text.split_once(TITLE)?.1.split_once(": ")?;
        let keys = rest.split_once(' ')?.0.parse().ok()?;
        Some(Totals { keys, has_collections: version == "2", ..*self }).filter(|it| it.command() == command)
    }

    /// Reads a file, and returns what its last command says. `None` if it is no complete backup.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of_file(mut file: impl Read + Seek) -> io::Result<Option<Totals>> {
        let length = file.seek(SeekFrom::End(0))?;
        let mut end = Vec::new();
        file.seek(SeekFrom::Start(length.saturating_sub(LAST_COMMAND)))?;
        file.read_to_end(&mut end)?;
        let Some(index) = end.windows(LAST_BEGINS.len()).rposition(|bytes| bytes == LAST_BEGINS) else {
            return Ok(None);
        };
        let last = &end[index..];
        let mut found = Totals::default();
        let mut left = length.saturating_sub(last.len() as u64);
        file.rewind()?;
        let mut bytes = vec![0; READ_BYTES];
        while left > 0 {
            let room = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            file.read_exact(&mut bytes[..room])?;
            found.add(&bytes[..room]);
            left -= room as u64;
        }
        Ok(found.confirmed_by(last).map(|keys| Totals { keys, ..found }))
    }

    /// Reads a backup that was just written.
    ///
    /// # Errors
    /// The file cannot be read, or is no complete backup.
    pub fn verify(file: impl Read + Seek) -> io::Result<Totals> {
        Totals::of_file(file)?.ok_or_else(|| io::Error::other("the file does not contain what was written"))
    }
}

impl Dump {
    pub fn new(pin: Pin) -> Dump {
        Dump {
            slots: pin.routes().map(|routes| routes.own.slots.clone()),
            lacked: None,
            has_shared: true,
            pin,
            database: 0,
            from: Some(0),
            after: None,
            gathered: VecDeque::new(),
            rank: 0,
            selected: 0,
            totals: Totals::default(),
            is_complete: false,
        }
    }

    /// The part of one shard in a [`Joined`] backup. `own` is its ownership at `pin`.
    pub fn of_shard(pin: Pin, own: &Ownership) -> Dump {
        Dump { slots: Some(own.served()), has_shared: own.shard == FIRST_SHARD, ..Dump::new(pin) }
    }

    /// Makes the dump include this shard's copy of the users and functions, in place of shard 0's.
    pub fn with_shared(self) -> Dump {
        Dump { has_shared: true, ..self }
    }

    /// Makes the dump of a shard name the slots of the other shards, so that a restore does not
    /// take it for the whole store.
    pub fn naming_lacked_slots(self) -> Dump {
        let lacked = self.slots.as_ref().map(|own| Slots::all().without(own));
        Dump { lacked: lacked.filter(|slots| !slots.is_empty()), ..self }
    }

    pub fn into_parts(self) -> Parts {
        Box::new(self.map(|commands| Ok(commands.into())))
    }

    /// Gathers the next keys, or goes on to the next database.
    fn gather(&mut self) {
        if self.database == RESERVED_DATABASE {
            // The users come last: they may take rights from the client that restores the file.
            self.gathered = self.pin.data_after(self.database, self.after.as_ref(), PART_BYTES).into();
            self.after = self.gathered.back().map(|(last, ..)| last.clone());
        } else if let Some(from) = self.from {
            let (keys, next) = self.pin.data_from(self.database, from, PART_BYTES);
            self.gathered = keys.into();
            self.from = next;
        }
        if self.gathered.is_empty() {
            self.database += 1;
            self.from = Some(0);
        }
    }

    fn includes(&self, key: &[u8]) -> bool {
        if is_hidden(self.database, key) {
            self.has_shared && is_data(self.database, key)
        } else {
            self.slots.as_ref().is_none_or(|slots| slots.contains(slot(key)))
        }
    }

    /// The keys of clients in the parts so far.
    pub fn keys(&self) -> u64 {
        self.totals.keys
    }
}

impl Iterator for Dump {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut commands = self.lacked.take().as_ref().map(lack_command).unwrap_or_default();
        while self.database < DATABASES && commands.len() < PART_BYTES {
            let Some((key, _, item)) = self.gathered.front() else {
                self.gather();
                continue;
            };
            if !item.has_expired(self.pin.time()) && self.includes(key) {
                if self.selected != self.database {
                    self.selected = self.database;
                    put(&mut commands, &[b"SELECT", self.database.to_string().as_bytes()]);
                }
                self.totals.has_collections |= item.value.string_len().is_none();
                self.rank = put_key(&mut commands, key, item, self.rank);
                if self.rank > 0 {
                    continue;
                }
                // The number is compared with that of DBSIZE, which counts neither functions nor
                // users.
                self.totals.keys += u64::from(!is_hidden(self.database, key));
            }
            self.gathered.pop_front();
        }
        if commands.is_empty() {
            let is_last = !std::mem::replace(&mut self.is_complete, true);
            return is_last.then(|| self.totals.command());
        }
        self.totals.add(&commands);
        Some(commands)
    }
}

/// The backups of several shards as one. Each is checked against its own last command.
pub struct Joined {
    /// The slots that are missing, until the first part has named them.
    lacked: Option<Slots>,
    /// The backups that have not been read to their end.
    backups: VecDeque<Parts>,
    /// What the first of them has given so far.
    first: Totals,
    all: Totals,
}

impl Joined {
    pub fn new(backups: impl Iterator<Item = Parts>, lacked: Slots) -> Joined {
        let lacked = Some(lacked).filter(|slots| !slots.is_empty());
        Joined { lacked, backups: backups.collect(), first: Totals::default(), all: Totals::default() }
    }
}

impl Iterator for Joined {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        if let Some(slots) = self.lacked.take() {
            let first = lack_command(&slots);
            self.all.add(&first);
            return Some(Ok(first.into()));
        }
        let incomplete = || Err(io::Error::other("the backup of a shard is incomplete or damaged"));
        let mut part = match self.backups.front_mut()?.next().unwrap_or_else(incomplete) {
            Ok(part) => part,
            Err(error) => {
                self.backups.clear();
                return Some(Err(error));
            }
        };
        if let Some(ended) = self.first.completed_by(&part) {
            self.backups.pop_front();
            self.all.keys += ended.keys;
            self.all.has_collections |= ended.has_collections;
            if self.backups.is_empty() {
                return Some(Ok(self.all.command().into()));
            }
            self.first = Totals::default();
            // Only an append-only file begins with `SELECT 0`, so an import can distinguish them.
            if self.all == Totals::default() {
                return self.next();
            }
            // The next one begins in the first database.
            let mut select = Vec::new();
            put(&mut select, &[b"SELECT", b"0"]);
            part = select.into();
        } else {
            self.first.add(&part);
        }
        self.all.add(&part);
        Some(Ok(part))
    }
}

/// Adds a string, or the part of a collection from `rank` on. Returns the next rank; 0 at the end.
fn put_key(commands: &mut Vec<u8>, key: &Bytes, Item { value, deadline }: &Item, rank: usize) -> usize {
    let until = if *deadline == 0 { String::new() } else { deadline.to_string() };
    match (value.string(), value) {
        (Some(value), _) if *deadline == 0 => put(commands, &[b"SET", key, &value]),
        (Some(value), _) => put(commands, &[b"SET", key, &value, b"PXAT", until.as_bytes()]),
        (None, Value::Collection(collection)) => {
            let (part, next) = collection.part(rank, PART_BYTES);
            let kind = (collection.kind() as u8).to_string();
            put(commands, &[b"RECORDS", key, kind.as_bytes(), rank.to_string().as_bytes(), &part]);
            if next < collection.len() {
                return next;
            } else if *deadline != 0 {
                put(commands, &[b"PEXPIREAT", key, until.as_bytes()]);
            }
        }
        (None, Value::String(_)) => unreachable!("a string has its bytes"),
    }
    0
}
