//! `kvctl backup`: all keys in one file of Redis commands, and the decoder of such a file.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, Write as _};
use std::path::Path;

use bytes::{Bytes, BytesMut};
use kv_client::{Clerk, ClerkError, DumpError, RuntimeClerk};
use kv_listeners::resp::decode::{self, Arguments, Decoder, RequestBatch};
use kv_protocol::command::position::hash;
use kv_protocol::slots::{Slots, slot};
use kv_protocol::wire::Extent;
use kv_store::keyspace::dump::lacked_slots;
use kv_store::keyspace::reserved::{self, LIBRARY};
use kv_store::keyspace::{Totals, USERS, is_hidden};
use kv_values::value::{self, Collection, Kind, Value};

use crate::files;
use crate::progress::Progress;

/// What a part of a backup may contain.
const LIMITS: decode::Limits = decode::Limits {
    arguments: 1 << 20,
    bulk_bytes: 512 << 20,
    request_bytes: 512 << 20,
    inline_bytes: 1,
    batch_requests: 256,
};

/// How a `SELECT` begins, and the whole command for the first database.
const SELECT: &[u8] = b"*2\r\n$6\r\nSELECT\r\n";
const SELECT_FIRST: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";

/// How the text of each `ECHO` of a backup begins.
const TITLE: &[u8] = b"kvserver backup ";

/// Writes all keys to a new file, and returns their number.
///
/// # Errors
/// Why there is no file.
pub fn backup(clerk: &RuntimeClerk, path: &Path, extent: Extent) -> Result<u64, String> {
    let write = |mut file: File| {
        clerk
            .run(move |clerk| receive(clerk, extent, |part| file.write_all(part)))
            .map_err(|error| error.to_string())
    };
    files::create(path, write, |file| Totals::verify(file).map(drop))
}

/// Gives `take` a backup of the cluster in parts, and returns the number of keys.
///
/// # Errors
/// The parts are not a complete backup, or `take` has failed.
pub(crate) fn receive(
    clerk: &Clerk,
    extent: Extent,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> Result<u64, DumpError> {
    let mut found = Totals::default();
    let mut keys = None;
    let mut bytes = 0;
    let mut progress = Progress::new();
    clerk.dump_of(extent, |part| {
        if bytes == 0 && extent == Extent::Partial {
            Records::new().add(part, |record| {
                if let Record::Lacked(slots) = record {
                    note!("the file lacks slots {slots}, which no shard serves");
                }
                Ok(())
            })?;
        }
        keys = found.confirmed_by(part);
        found.add(part);
        bytes += part.len() as u64;
        progress.bytes(bytes, None);
        take(part)
    })?;
    keys.ok_or_else(|| io::Error::other("what the node has sent is incomplete or damaged").into())
}

/// Whether the cluster has no keys, or none in the `chosen` slots. Functions, scripts and users do
/// not count.
///
/// # Errors
/// It does not answer, or does not serve the chosen slots.
pub fn is_empty(clerk: &RuntimeClerk, chosen: Option<Slots>) -> Result<bool, ClerkError> {
    let extent = if chosen.is_some() { Extent::Partial } else { Extent::Whole };
    clerk.run(move |clerk| {
        let mut records = Records::new();
        let mut unserved = Slots::default();
        let result = clerk.dump_of(extent, |part| {
            records.add(part, |record| match record {
                Record::Lacked(lacked) => {
                    unserved = lacked.within(chosen.as_ref().unwrap_or(&lacked));
                    if unserved.is_empty() { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
                }
                // One is enough.
                Record::Key { key, .. } if chosen.as_ref().is_none_or(|it| it.contains(slot(&key))) => {
                    Err(io::ErrorKind::Interrupted.into())
                }
                _ => Ok(()),
            })
        });
        match result {
            Err(DumpError::Clerk(error)) => Err(error),
            _ if !unserved.is_empty() => Err(ClerkError::Invalid {
                message: format!("no shard serves slots {unserved}: `kvctl shard list` says why"),
            }),
            // A part that cannot be read has keys.
            Err(DumpError::Write(_)) => Ok(false),
            Ok(()) => Ok(true),
        }
    })
}

/// Whether a file of commands can be the beginning of a backup: it has no other commands, and its
/// keys have the [`Order`] of one.
///
/// An append-only file of Redis may have only such commands, too. It begins with a `SELECT`, which
/// a backup does only if database 0 is empty. The name of the file decides in that case.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn resembles(mut file: &File, path: &Path) -> io::Result<bool> {
    file.rewind()?;
    let mut input = BufReader::new(file);
    let head = input.fill_buf()?;
    let is_named_aof = path.file_name().is_some_and(|name| name.to_string_lossy().contains(".aof"));
    if !head.starts_with(b"*") || head.starts_with(if is_named_aof { SELECT } else { SELECT_FIRST }) {
        return Ok(false);
    }
    let mut records = Records::new();
    let mut order = Order::default();
    while let part @ [_, ..] = input.fill_buf()? {
        let length = part.len();
        if let Err(error) = records.add_commands(part, |words| order.add(words), |_| Ok(())) {
            // Any other error is damage.
            return Ok(error.kind() != io::ErrorKind::Unsupported);
        }
        input.consume(length);
    }
    // Damage may change the order.
    Ok(order.has_title || !order.is_broken)
}

/// Follows the order of the strings in a file. In the backup of any release, each database of a
/// shard is a series of runs: the keys ascend within a run, and their hashes from run to run.
#[derive(Default)]
struct Order {
    last_key: Option<Vec<u8>>,
    /// The highest hash since the last `SELECT`, and the highest one before the run at hand.
    highest: Option<u64>,
    floor: Option<u64>,
    is_broken: bool,
    has_title: bool,
}

impl Order {
    fn add(&mut self, words: Arguments<'_>) {
        match (words.get(0), words.len()) {
            (b"SELECT", 2) => (self.last_key, self.highest, self.floor) = (None, None, None),
            (b"ECHO", 2) => self.has_title |= words.get(1).starts_with(TITLE),
            (b"SET", 3..) => {
                let key = words.get(1);
                if self.last_key.as_deref().is_some_and(|last| key <= last) {
                    self.floor = self.highest;
                }
                let own = Some(hash(key));
                self.is_broken |= own <= self.floor;
                self.highest = self.highest.max(own);
                self.last_key = Some(key.to_vec());
            }
            _ => {}
        }
    }
}

/// What one command of a backup writes.
pub(crate) enum Record {
    /// A key of clients. Its `deadline` is in milliseconds since 1970.
    Key { database: u8, key: Bytes, value: Value, deadline: Option<u64> },
    /// The code of a library of functions.
    Library(Bytes),
    /// All users.
    Users(Bytes),
    /// Another key that clients do not see.
    Hidden { key: Bytes, value: Bytes },
    /// The slots that a partial backup lacks.
    Lacked(Slots),
}

/// Decodes a backup that comes in parts of any length.
pub(crate) struct Records {
    decoder: Decoder,
    buffer: BytesMut,
    batch: RequestBatch,
    database: u8,
    /// The collection whose parts are being read, and its key.
    collection: Option<(Bytes, Collection)>,
}

impl Records {
    pub(crate) fn new() -> Records {
        Records {
            decoder: Decoder::new(LIMITS),
            buffer: BytesMut::new(),
            batch: RequestBatch::default(),
            database: 0,
            collection: None,
        }
    }

    /// Adds a part, and gives `take` the records that are complete now.
    ///
    /// # Errors
    /// The backup has an unknown command, or `take` has failed.
    pub(crate) fn add(&mut self, part: &[u8], take: impl FnMut(Record) -> io::Result<()>) -> io::Result<()> {
        self.add_commands(part, |_| {}, take)
    }

    /// As [`Records::add`], and shows each command to `see`.
    fn add_commands(
        &mut self,
        part: &[u8],
        mut see: impl FnMut(Arguments<'_>),
        mut take: impl FnMut(Record) -> io::Result<()>,
    ) -> io::Result<()> {
        self.buffer.extend_from_slice(part);
        loop {
            self.decoder.decode(&mut self.buffer, &mut self.batch).map_err(io::Error::other)?;
            if self.batch.is_empty() {
                return Ok(());
            }
            for words in self.batch.iter() {
                see(words);
                let name = (words.get(0), words.len());
                let goes_on = name == (b"RECORDS", 5) && words.get(3) != b"0";
                if let Some((key, collection)) = self.collection.take_if(|_| !goes_on) {
                    let deadline = (name == (b"PEXPIREAT", 3)).then(|| number(words.get(2))).transpose()?;
                    take(Record::Key {
                        database: self.database,
                        key,
                        value: Value::Collection(collection),
                        deadline,
                    })?;
                }
                match name {
                    (b"RECORDS", 5) => {
                        let kind = Kind::of(number(words.get(2))?).map_err(io::Error::other)?;
                        let (_, own) =
                            self.collection.get_or_insert_with(|| (words.bytes(1), Collection::new(kind)));
                        own.extend(value::record::Records(words.get(4)));
                    }
                    (b"SELECT", 2) => self.database = number(words.get(1))?,
                    (b"SET", 3) => take(record(self.database, words, None))?,
                    (b"SET", 5) if words.get(3) == b"PXAT" => {
                        take(record(self.database, words, Some(number(words.get(4))?)))?;
                    }
                    (b"ECHO", 2) => {
                        lacked_slots(words.get(1)).map_or(Ok(()), |it| take(Record::Lacked(it)))?
                    }
                    (b"PEXPIREAT", 3) => {}
                    _ => {
                        return Err(io::Error::new(
                            io::ErrorKind::Unsupported,
                            "the backup has a command that this release does not know",
                        ));
                    }
                }
            }
        }
    }
}

fn record(database: u8, words: Arguments<'_>, deadline: Option<u64>) -> Record {
    let key = words.bytes(1);
    let value = words.bytes(2);
    if !is_hidden(database, &key) {
        Record::Key { database, key, value: Value::String(value), deadline }
    } else if key == USERS {
        Record::Users(value)
    } else if reserved::name(LIBRARY, &key).is_some() {
        Record::Library(value)
    } else {
        Record::Hidden { key, value }
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> io::Result<T> {
    let number = std::str::from_utf8(word).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| io::Error::other("the backup has a database or an expiry that is no number"))
}
