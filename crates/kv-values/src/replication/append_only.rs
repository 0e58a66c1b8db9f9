//! Reads the append-only files of Redis, and their manifest.
//!
//! ```text
//!   REDIS0011 ...               a preamble in the RDB format, or none
//!   #TS:1700000000\r\n          annotations, between any two commands
//!   *2\r\n$3\r\nDEL\r\n ...     commands, as in the stream of a master
//!   *3\r\n$3\r\nSE              a torn tail: the part of a write that was on disk at a crash
//! ```

use std::io::{self, Read};

use kv_protocol::command::inline::split_line;

use super::stream::{TOO_LARGE, take_command};

/// The fewest bytes that are read at a time.
const READ_BYTES: usize = 256 << 10;

/// A longer command is an error.
const MAX_COMMAND_BYTES: usize = 256 << 20;

/// The number of offsets at which a tail is searched for complete commands.
const PROBES: usize = 64;

/// Why the commands of a file cannot be read. An offset is that of a command's first byte.
#[derive(Debug, thiserror::Error)]
pub enum AofError {
    #[error("cannot read it: {0}")]
    Unreadable(#[from] io::Error),
    #[error("it is damaged at offset {0}: no valid command begins there")]
    Malformed(u64),
    #[error("it is damaged at offset {0}: the command there ends after the file, but other commands follow")]
    Overlong(u64),
    #[error("at offset {0} it is damaged, or has a value of over 30 MiB or a command of over 256 MiB")]
    TooLarge(u64),
}

/// Reads commands in constant memory, but for the command at hand.
pub struct CommandReader<R> {
    source: R,
    buffer: Vec<u8>,
    /// The first unread byte, as an index of the buffer and as an offset in the file.
    index: usize,
    offset: u64,
}

impl<R: Read> CommandReader<R> {
    /// `source` stands at `offset` of its file, after the preamble.
    pub fn new(source: R, offset: u64) -> CommandReader<R> {
        CommandReader { source, buffer: Vec::new(), index: 0, offset }
    }

    /// Calls `visit` with the offset and the words of the next command. `None` if no complete
    /// command follows.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn next<T>(&mut self, visit: impl FnOnce(u64, &[&[u8]]) -> T) -> Result<Option<T>, AofError> {
        loop {
            let offset = self.offset;
            let mut rest = &self.buffer[self.index..];
            match take_record(&mut rest) {
                Ok(Some(words)) => {
                    let length = self.buffer.len() - self.index - rest.len();
                    self.index += length;
                    self.offset += length as u64;
                    if !words.is_empty() {
                        return Ok(Some(visit(offset, &words)));
                    }
                }
                Ok(None) => {
                    let bytes = self.fill()?;
                    if bytes == 0 {
                        return Ok(None);
                    }
                }
                Err(TOO_LARGE) => return Err(AofError::TooLarge(offset)),
                Err(_) => return Err(AofError::Malformed(offset)),
            }
        }
    }

    /// Returns the offset at which the file ends, or its torn tail begins. A transaction without
    /// its `EXEC` belongs to the tail.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn find_end(mut self) -> Result<u64, AofError> {
        let mut transaction = None;
        while let Some(()) = self.next(|offset, words| {
            if words[0].eq_ignore_ascii_case(b"multi") {
                transaction.get_or_insert(offset);
            } else if words[0].eq_ignore_ascii_case(b"exec") {
                transaction = None;
            }
        })? {}
        // A damaged length would otherwise drop all later writes.
        if ends_with_commands(&self.buffer[self.index..]) {
            return Err(AofError::Overlong(self.offset));
        }
        Ok(transaction.unwrap_or(self.offset))
    }

    /// Doubles the unread bytes, so a long command is parsed only a few times. Returns how many
    /// are new.
    fn fill(&mut self) -> Result<usize, AofError> {
        self.buffer.drain(..std::mem::take(&mut self.index));
        if self.buffer.len() >= MAX_COMMAND_BYTES {
            return Err(AofError::TooLarge(self.offset));
        }
        let wanted = self.buffer.len().max(READ_BYTES).min(MAX_COMMAND_BYTES - self.buffer.len());
        Ok(self.source.by_ref().take(wanted as u64).read_to_end(&mut self.buffer)?)
    }
}

/// Takes a command, or an annotation, which has no words.
fn take_record<'a>(rest: &mut &'a [u8]) -> Result<Option<Vec<&'a [u8]>>, &'static str> {
    if !rest.starts_with(b"#") {
        return take_command(rest);
    }
    let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    *rest = &rest[end + 1..];
    Ok(Some(Vec::new()))
}

/// Whether complete commands begin at some line of `tail`, and reach its end.
fn ends_with_commands(tail: &[u8]) -> bool {
    let starts = (2..tail.len()).filter(|index| tail[index - 2..].starts_with(b"\r\n*"));
    starts.take(PROBES).any(|start| {
        let mut rest = &tail[start..];
        while let Ok(Some(_)) = take_record(&mut rest) {
            if rest.is_empty() {
                return true;
            }
        }
        false
    })
}

/// The files that Redis 7 and later load.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The base, if there is one, and then the increments. No name has a directory.
    pub files: Vec<String>,
    /// The number of the last increment, or 0.
    pub sequence: u64,
}

impl Manifest {
    /// Reads lines such as `file appendonly.aof.1.base.rdb seq 1 type b`.
    ///
    /// # Errors
    /// Names the offset of a line that Redis would refuse.
    pub fn parse(text: &[u8]) -> Result<Manifest, String> {
        let mut manifest = Manifest::default();
        let mut has_base = false;
        let mut offset = 0;
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let damaged = move |problem| format!("it is damaged at offset {offset}: {problem}");
            offset += line.len();
            if line.starts_with(b"#") || line.trim_ascii().is_empty() {
                continue;
            }
            let (name, sequence, kind) =
                fields(line).ok_or_else(|| damaged("a line is `file NAME seq NUMBER type LETTER`"))?;
            match kind.as_str() {
                "b" if has_base => return Err(damaged("there is a second base")),
                "b" => {
                    has_base = true;
                    manifest.files.insert(0, name);
                }
                "i" if sequence <= manifest.sequence => return Err(damaged("an increment is out of order")),
                "i" => {
                    manifest.sequence = sequence;
                    manifest.files.push(name);
                }
                // A rewrite has replaced the file.
                "h" => {}
                _ => return Err(damaged("the type of a file is b, i or h")),
            }
        }
        if manifest.files.is_empty() {
            return Err(format!("it is damaged at offset {offset}: it names no file"));
        }
        Ok(manifest)
    }
}

/// Returns the name, the number and the type in a line of a manifest. It may have further fields.
fn fields(line: &[u8]) -> Option<(String, u64, String)> {
    let words = split_line(line.trim_ascii())?;
    let (pairs, []) = words.as_chunks() else { return None };
    let value = |key| pairs.iter().find(|[own, _]| own.eq_ignore_ascii_case(key)).map(|[_, it]| it.clone());
    let name = value("file").filter(|name| !name.contains('/') && !matches!(&**name, "" | "." | ".."))?;
    let sequence = value("seq")?.parse::<i64>().ok()?.try_into().ok()?;
    Some((name, sequence, value("type")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEL: &str = "*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";

    fn end(text: &str) -> Result<u64, String> {
        CommandReader::new(text.as_bytes(), 0).find_end().map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_that_is_cut_anywhere_ends_after_its_last_whole_transaction() {
        let transaction = format!("*1\r\n$5\r\nMULTI\r\n{DEL}#TS:2\r\n{DEL}*1\r\n$4\r\nexec\r\n");
        let mut file = String::new();
        for unit in ["#TS:1\r\n", DEL, &transaction, DEL] {
            for length in 0..unit.len() {
                assert_eq!(end(&format!("{file}{}", &unit[..length])), Ok(file.len() as u64));
            }
            file += unit;
        }
    }

    #[test]
    fn damage_is_no_torn_tail() {
        let before = DEL.repeat(READ_BYTES / 8);
        for bad in ["\0\0", "*1\r\n$2\r\nabc\r\n", "*1\r\n$900\r\nabc\r\n", "*1\r\n$999999999\r\n"] {
            let error = end(&format!("{before}{bad}{DEL}{DEL}")).unwrap_err();
            assert!(error.contains(&format!("at offset {}", before.len())), "{error}");
        }
    }

    #[test]
    fn a_manifest_lists_the_base_first_and_no_history() {
        let text =
            "# c\nfile old seq 1 type h\nseq 4 type i file i startoffset 7\nfile \"a b\" seq 2 type b\n";
        let expected = Manifest { files: vec!["a b".into(), "i".into()], sequence: 4 };
        assert_eq!(Manifest::parse(text.as_bytes()), Ok(expected));
        for bad in ["file ../j seq 5 type i", "file j seq 4 type i", "file j seq 5 type b", "file j seq 5"] {
            let error = Manifest::parse(format!("{text}{bad}").as_bytes()).unwrap_err();
            assert!(error.contains(&format!("offset {}", text.len())), "{error}");
        }
    }
}
