//! Reads an RDB file part by part, in constant memory but for the value at hand.

use std::io::{self, BufRead, Read};

use super::values::{self, Found};
use super::{checksum, expand, mark};
use crate::value::Value;

/// The longest string that Redis takes unless it is told otherwise.
const MAX_STRING_BYTES: u64 = 512 << 20;

/// Memory for a string grows with what is read, not with what a damaged length announces.
const STEP_BYTES: u64 = 1 << 20;

/// A transfer without a file, as by `redis-cli --rdb -`, ends with so many hexadecimal digits.
const TRANSFER_MARK_BYTES: usize = 40;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// The source has failed.
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    /// The source ends too early.
    #[error("it is cut: it ends at byte {0}, in the middle of its data")]
    Cut(u64),
    /// It begins with other bytes.
    #[error("it is no RDB file{0}")]
    Foreign(&'static str),
    /// It has a record whose layout is unknown, so nothing after it can be read.
    #[error("at byte {at} it has {record}, which this program does not know")]
    Unknown {
        /// Bytes that were read.
        at: u64,
        /// What was found.
        record: String,
    },
    /// A part makes no sense.
    #[error("it is damaged at byte {at}: {problem}")]
    Damaged {
        /// Bytes before the end of the part.
        at: u64,
        /// What is wrong.
        problem: String,
    },
    /// The bytes are not those that were written.
    #[error("it is damaged: its checksum is wrong")]
    Checksum,
    /// It holds commands, after the data or in place of them, or is the manifest of such files.
    #[error("it is an append-only file, or a part of one")]
    Commands,
}

/// A record that holds data, or says that the file has only a part of the data.
#[derive(Debug, PartialEq, Eq)]
pub enum Part {
    /// A key.
    Key {
        /// Its database.
        database: u64,
        /// Its name.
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

/// Whose numbers the records have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

/// Reads one file. After an error or the end it is not used again.
pub struct Reader<R> {
    source: R,
    position: u64,
    checksum: u64,
    pub(super) dialect: Dialect,
    has_checksum: bool,
    /// Longer strings are refused.
    longest_bytes: u64,
    database: u64,
    deadline: Option<u64>,
}

pub(super) type Result<T, E = RdbError> = std::result::Result<T, E>;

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

    /// Reads records that have no header before them.
    pub(super) fn of_records(source: R, longest_bytes: u64) -> Reader<R> {
        let (dialect, has_checksum) = (Dialect::Redis, false);
        Reader {
            source,
            position: 0,
            checksum: 0,
            dialect,
            has_checksum,
            longest_bytes,
            database: 0,
            deadline: None,
        }
    }

    /// Bytes that were read.
    pub fn position(&self) -> u64 {
        self.position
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

    /// Reads a count, and as many things.
    pub(super) fn each(&mut self, mut thing: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        // A damaged count ends with the file.
        (0..self.length()?).try_for_each(|_| thing(self))
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub(super) fn skip_strings(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let length = match self.length_or_form()? {
                Ok(length) => length,
                Err(form @ 0..=2) => 1 << form,
                Err(3) => {
                    let compressed = self.length()?;
                    self.length()?;
                    compressed
                }
                Err(form) => return Err(self.unknown_form(form)),
            };
            self.skip(length)?;
        }
        Ok(())
    }

    pub(super) fn string(&mut self) -> Result<Vec<u8>> {
        let number = match self.length_or_form()? {
            Ok(length) => return self.take(length),
            Err(0) => i32::from(i8::from_le_bytes(self.array()?)),
            Err(1) => i32::from(i16::from_le_bytes(self.array()?)),
            Err(2) => i32::from_le_bytes(self.array()?),
            Err(3) => {
                let (compressed, length) = (self.length()?, self.length()?);
                let bytes = self.take(compressed)?;
                let length =
                    usize::try_from(length).ok().filter(|length| *length as u64 <= self.longest_bytes);
                let string = length.and_then(|length| expand(&bytes, length));
                return string.ok_or_else(|| self.damaged("a compressed string cannot be read"));
            }
            Err(form) => return Err(self.unknown_form(form)),
        };
        Ok(number.to_string().into_bytes())
    }

    fn unknown_form(&self, form: u8) -> RdbError {
        self.unknown(format!("a string in the encoding {form}"))
    }

    pub(super) fn length(&mut self) -> Result<u64> {
        self.length_or_form()?.map_err(|_| self.damaged("a length is missing"))
    }

    /// A length, or the number of the form of a string that has none.
    fn length_or_form(&mut self) -> Result<Result<u64, u8>> {
        let first = self.byte()?;
        Ok(Ok(match (first >> 6, first) {
            (0, _) => u64::from(first),
            (1, _) => u64::from(first & 63) << 8 | u64::from(self.byte()?),
            (_, 0x80) => u64::from(u32::from_be_bytes(self.array()?)),
            (_, 0x81) => u64::from_be_bytes(self.array()?),
            (3, _) => return Ok(Err(first & 63)),
            _ => return Err(self.damaged(format!("{first} begins no length"))),
        }))
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH]> {
        let mut bytes = [0; LENGTH];
        self.source.read_exact(&mut bytes).map_err(|error| self.unreadable(error))?;
        self.note(&bytes);
        Ok(bytes)
    }

    pub(super) fn take(&mut self, length: u64) -> Result<Vec<u8>> {
        if length > self.longest_bytes {
            return Err(self.damaged(format!("a string of {length} bytes is longer than Redis allows")));
        }
        let mut bytes = Vec::with_capacity(length.min(STEP_BYTES) as usize);
        let read = self.source.by_ref().take(length).read_to_end(&mut bytes).map_err(RdbError::Unreadable)?;
        self.note(&bytes);
        if read as u64 == length { Ok(bytes) } else { Err(RdbError::Cut(self.position)) }
    }

    pub(super) fn skip(&mut self, mut length: u64) -> Result<()> {
        while length > 0 {
            let bytes = match self.source.fill_buf() {
                Ok([]) => return Err(RdbError::Cut(self.position)),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(RdbError::Unreadable(error)),
            };
            let count = usize::try_from(length).map_or(bytes.len(), |length| length.min(bytes.len()));
            self.checksum = checksum(self.checksum, &bytes[..count]);
            self.position += count as u64;
            self.source.consume(count);
            length -= count as u64;
        }
        Ok(())
    }

    fn note(&mut self, bytes: &[u8]) {
        self.position += bytes.len() as u64;
        self.checksum = checksum(self.checksum, bytes);
    }

    fn unreadable(&self, error: io::Error) -> RdbError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => RdbError::Cut(self.position),
            _ => RdbError::Unreadable(error),
        }
    }

    pub(super) fn unknown(&self, record: impl Into<String>) -> RdbError {
        RdbError::Unknown { at: self.position, record: record.into() }
    }

    pub(super) fn malformed(&self) -> RdbError {
        self.damaged("a value does not fit its encoding")
    }

    fn damaged(&self, problem: impl Into<String>) -> RdbError {
        RdbError::Damaged { at: self.position, problem: problem.into() }
    }
}

/// The time of a key. One before 1970 has passed as well as the first millisecond after it.
fn past_1970(time: i64) -> u64 {
    u64::try_from(time).unwrap_or(0).max(1)
}
