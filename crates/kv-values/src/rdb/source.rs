//! `Reader` as a source of lengths and strings, of which all records and values consist.

use std::io::{self, BufRead, Read};

use super::{checksum, expand};

/// Memory for a string grows with what is read, not with what a damaged length announces.
const STEP_BYTES: u64 = 1 << 20;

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

/// Whose numbers the records have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

/// Reads one file. After an error or the end it is not used again.
pub struct Reader<R> {
    pub(super) source: R,
    pub(super) position: u64,
    pub(super) checksum: u64,
    pub(super) dialect: Dialect,
    pub(super) has_checksum: bool,
    /// Longer strings are refused.
    pub(super) longest_bytes: u64,
    pub(super) database: u64,
    pub(super) deadline: Option<u64>,
    /// The database that a master has selected in the stream which follows the file.
    pub stream_database: u64,
    /// The file is the preamble of an append-only file, so commands may follow its end.
    pub is_preamble: bool,
}

pub(super) type Result<T, E = RdbError> = std::result::Result<T, E>;

/// Called for each element, with its bytes. Returns whether the reader is to go on.
pub(crate) type Pass<'a> = &'a dyn Fn(usize) -> bool;

impl<R: BufRead> Reader<R> {
    /// Reads records that have no header before them.
    pub(super) fn of_records(source: R, longest_bytes: u64) -> Reader<R> {
        let dialect = Dialect::Redis;
        let has_checksum = false;
        Reader {
            source,
            position: 0,
            checksum: 0,
            dialect,
            has_checksum,
            longest_bytes,
            database: 0,
            deadline: None,
            stream_database: 0,
            is_preamble: false,
        }
    }

    /// Bytes that were read.
    pub fn position(&self) -> u64 {
        self.position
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
                let compressed = self.length()?;
                let length = self.length()?;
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

    pub(super) fn note(&mut self, bytes: &[u8]) {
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

    pub(super) fn damaged(&self, problem: impl Into<String>) -> RdbError {
        RdbError::Damaged { at: self.position, problem: problem.into() }
    }
}

pub(super) fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
