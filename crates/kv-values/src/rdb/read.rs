//! Reads an RDB file part by part, in constant memory but for the value at hand.

use std::io::{BufRead, Read};

use super::mark;
use super::source::{Dialect, RdbError, Reader, Result, number};
use super::values::{self, Found};
use crate::value::Value;

/// The longest string that Redis takes unless it is configured otherwise.
const MAX_STRING_BYTES: u64 = 512 << 20;

/// The number of hexadecimal digits that end a diskless transfer, as by `redis-cli --rdb -`.
const TRANSFER_MARK_BYTES: usize = 40;

/// A record that holds data, or says that the file has only a part of the data.
#[derive(Debug, PartialEq, Eq)]
pub enum Part {
    /// A key.
    Key {
        /// The number of the key's database.
        database: u64,
        /// The name of the key.
        key: Vec<u8>,
        /// What it holds.
        value: Found,
        /// When it expires, in milliseconds since 1970.
        deadline: Option<u64>,
    },
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// The file is the base of an append-only file. Later changes are in other files.
    AofBase,
    /// The file names a slot of a Redis Cluster. Other masters have the other slots.
    Slot,
}

impl<R: BufRead> Reader<R> {
    /// Reads the beginning of a file.
    ///
    /// # Errors
    /// It is no RDB file.
    pub fn new(mut source: R) -> Result<Reader<R>> {
        let mut start = Vec::new();
        source.by_ref().take(9).read_to_end(&mut start).map_err(RdbError::Unreadable)?;
        let (dialect, digits) = match &start[..] {
            [b'R', b'E', b'D', b'I', b'S', digits @ ..] => (Dialect::Redis, digits),
            [b'V', b'A', b'L', b'K', b'E', b'Y', digits @ ..] => (Dialect::Valkey, digits),
            [b'*', ..] | [b'#', b'T', b'S', b':', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => {
                return Err(RdbError::Commands);
            }
            [] => return Err(RdbError::Foreign(": it is empty")),
            [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [b'B', b'Z', b'h', ..] => {
                return Err(RdbError::Foreign(": it is compressed"));
            }
            _ => return Err(RdbError::Foreign("")),
        };
        let version = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u32>().ok());
        let has_checksum = version.ok_or(RdbError::Foreign(""))? >= 5;
        let mut reader = Reader { dialect, has_checksum, ..Reader::of_records(source, MAX_STRING_BYTES) };
        reader.note(&start);
        Ok(reader)
    }

    /// The next part with data; `None` at the end of the file, whose checksum is right.
    ///
    /// # Errors
    /// The file is damaged, or has an unknown record.
    pub fn next(&mut self) -> Result<Option<Part>> {
        loop {
            match self.byte()? {
                mark::END => return self.end().map(|()| None),
                mark::DATABASE => self.database = self.length()?,
                mark::ENDS_AT_MS => self.deadline = Some(past_1970(i64::from_le_bytes(self.array()?))),
                mark::ENDS_AT => {
                    let seconds = i32::from_le_bytes(self.array()?);
                    self.deadline = Some(past_1970(i64::from(seconds) * 1000));
                }
                mark::LIBRARY => return self.string().map(|code| Some(Part::Library(code))),
                mark::REMARK => match (&self.string()?[..], &self.string()?[..]) {
                    (b"aof-base", b"1") => return Ok(Some(Part::AofBase)),
                    (b"repl-stream-db", database) => self.stream_database = number(database).unwrap_or(0),
                    // Valkey names its slots in remarks.
                    (b"slot-info", _) => return Ok(Some(Part::Slot)),
                    _ => {}
                },
                mark::SLOT => return self.skip_lengths(3).map(|()| Some(Part::Slot)),
                mark::SLOT_IMPORT if self.dialect == Dialect::Valkey => {
                    self.skip_strings(1)?;
                    return self.each(|range| range.skip_lengths(2)).map(|()| Some(Part::Slot));
                }
                mark::KEY_METADATA => {
                    self.each(|class| class.skip(4).and_then(|()| values::module_data(class)))?
                }
                mark::SIZES => self.skip_lengths(2)?,
                mark::IDLE | mark::LAST_USE => self.skip_lengths(1)?,
                mark::FREQUENCY => self.skip(1)?,
                mark::MODULE => self.skip_lengths(3).and_then(|()| values::module_data(self))?,
                mark::EARLY_LIBRARY => {
                    return Err(self.unknown("functions of a release candidate of Redis 7.0"));
                }
                kind => match self.key(kind)? {
                    // Old releases have written such keys, and Redis skips them, too.
                    Part::Key { value: Ok(Value::Collection(own)), .. } if own.is_empty() => {}
                    key => return Ok(Some(key)),
                },
            }
        }
    }

    fn key(&mut self, kind: u8) -> Result<Part> {
        let (key, value) = match kind {
            _ if values::is_known(self.dialect, kind) => {
                (self.string()?, values::read(self, kind, &|_| true)?)
            }
            // Only the module itself knows where such a value ends.
            6 => return Err(self.unknown("a value of a module of a release candidate of Redis 4.0")),
            _ => return Err(self.unknown(format!("a record of the type {kind}"))),
        };
        Ok(Part::Key { database: self.database, key, value, deadline: self.deadline.take() })
    }

    /// Reads the checksum, and checks that no data follows it.
    fn end(&mut self) -> Result<()> {
        let found = self.checksum;
        if self.has_checksum {
            let stated = u64::from_le_bytes(self.array()?);
            if stated != 0 && stated != found {
                return Err(RdbError::Checksum);
            }
        }
        if self.is_preamble {
            return Ok(());
        }
        let mut rest = Vec::new();
        let mut source = self.source.by_ref().take(TRANSFER_MARK_BYTES as u64 + 1);
        source.read_to_end(&mut rest).map_err(RdbError::Unreadable)?;
        match &rest[..] {
            [] => Ok(()),
            [b'*' | b'#', ..] => Err(RdbError::Commands),
            mark if mark.len() == TRANSFER_MARK_BYTES && mark.iter().all(u8::is_ascii_hexdigit) => Ok(()),
            _ => Err(self.damaged("more bytes follow its end")),
        }
    }
}

/// The time of a key. One before 1970 has passed as well as the first millisecond after it.
fn past_1970(time: i64) -> u64 {
    u64::try_from(time).unwrap_or(0).max(1)
}
