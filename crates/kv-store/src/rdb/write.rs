//! Writes an RDB file with keys and libraries of functions. Each value has the oldest encoding
//! that can hold it.

use std::io::{self, Write};

use super::sink::{put_length, put_string};
use super::{checksum, mark, streams};
use crate::value::record::{score, split_deadline};
use crate::value::stream::Stream;
use crate::value::{Kind, Value};

/// Redis 5 and later, and Valkey, read this version. They take newer encodings in it if they know
/// them.
const HEADER: &[u8] = b"REDIS0009";

/// Writes a file part by part. Without [`Writer::finish`] it is incomplete, and no reader takes it.
pub struct Writer<W> {
    out: W,
    checksum: u64,
    database: Option<u8>,
}

impl<W: Write> Writer<W> {
    /// Begins a file.
    ///
    /// # Errors
    /// The errors of `out`, as everywhere here.
    pub fn new(out: W) -> io::Result<Writer<W>> {
        let mut writer = Writer { out, checksum: 0, database: None };
        writer.put(HEADER)?;
        Ok(writer)
    }

    /// Adds a key. A `deadline` is in milliseconds since 1970.
    pub fn key(&mut self, database: u8, key: &[u8], value: &Value, deadline: Option<u64>) -> io::Result<()> {
        if self.database != Some(database) {
            self.put(&[mark::DATABASE, database])?;
            self.database = Some(database);
        }
        if let Some(deadline) = deadline {
            self.put(&[mark::ENDS_AT_MS])?;
            self.put(&deadline.to_le_bytes())?;
        }
        let mut record = vec![encoding(value).0];
        put_string(&mut record, key);
        put_value(&mut record, value, &|| ());
        self.put(&record)
    }

    /// Adds a library of functions. Redis 7 and later, and Valkey, read such a file.
    pub fn library(&mut self, code: &[u8]) -> io::Result<()> {
        let mut record = vec![mark::LIBRARY];
        put_string(&mut record, code);
        self.put(&record)
    }

    /// Ends the file, and returns what it was written to.
    pub fn finish(mut self) -> io::Result<W> {
        self.put(&[mark::END])?;
        let checksum = self.checksum.to_le_bytes();
        self.put(&checksum)?;
        Ok(self.out)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = checksum(self.checksum, bytes);
        self.out.write_all(bytes)
    }
}

/// Returns the encoding of a value, and the first version that has it. Only Redis 7.4 and later
/// read a hash whose fields expire.
pub(super) fn encoding(value: &Value) -> (u8, u16) {
    let Value::Collection(collection) = value else { return (0, 9) };
    match collection.kind() {
        Kind::Pieces => (0, 9),
        Kind::List => (1, 9),
        Kind::Set => (2, 9),
        Kind::Hash if collection.next_expiry() == 0 => (4, 9),
        Kind::SortedSet => (5, 9),
        Kind::Stream => (streams::ENCODING, 10),
        Kind::Hash => (24, 12),
    }
}

/// Appends a value in its [`encoding`]. `pass` is called for each element.
pub(super) fn put_value(out: &mut Vec<u8>, value: &Value, pass: &dyn Fn()) {
    let collection = match value {
        Value::Collection(stream) if stream.kind() == Kind::Stream => {
            return streams::write(out, Stream(stream), pass);
        }
        Value::Collection(collection) if collection.kind() != Kind::Pieces => collection,
        _ => return put_string(out, &value.string().unwrap_or_default()),
    };
    let first = collection.next_expiry();
    out.extend(first.to_le_bytes().into_iter().filter(|_| first > 0));
    put_length(out, collection.len() as u64);
    for (field, value) in collection.iter().inspect(|_| pass()) {
        let (deadline, text) = split_deadline(value);
        if first > 0 {
            put_length(out, deadline.checked_sub(first).map_or(0, |later| later.saturating_add(1)));
        }
        put_string(out, field);
        match collection.kind() {
            Kind::Hash => put_string(out, text),
            Kind::SortedSet => out.extend(score(value).to_le_bytes()),
            _ => {}
        }
    }
}
