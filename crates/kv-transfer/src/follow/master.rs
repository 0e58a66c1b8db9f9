//! `Master`: the replica's end of the connection to a master.

use std::fs::File;
use std::io::{self, BufRead, Read as _, Write as _};
use std::time::Duration;

use fiber_runtime::time;
use kv_process::net::stream::Stream;
use kv_protocol::source::{Fork, Link};
use redis::cmd;

use super::Fault;
use super::history::{History, SHORT_BACKLOG};
use super::spool::temporary_file;
use crate::progress::Progress;
use crate::redis::{Connection, ServerAddress, is_error, typed};
use crate::servers::Info;

/// Most bytes of the reply to `PSYNC`, and of the line before the file.
const MAX_LINE_BYTES: u64 = 4096;

/// The length of a replication ID, and of the mark that ends a file of unknown length.
const MARK_BYTES: usize = 40;

/// Valkey sends fields with a TTL only to a replica that has announced such a release.
const VALKEY_VERSION: &str = "9.1.0";

const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A point in the history of a master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) id: String,
    pub(super) offset: u64,
}

pub(super) struct Master {
    pub(super) address: ServerAddress,
    pub(super) input: Box<dyn BufRead + Send>,
    pub(super) output: Stream,
    /// The position before the first byte of the stream.
    pub(super) start: Position,
    /// They lead from the history that was asked for to that of `start`.
    pub(super) forks: Vec<Fork>,
    /// The offset that the master had come to.
    pub(super) end: u64,
}

impl Master {
    /// Asks for the stream that continues all `links`. Without any, it asks for a full copy and the
    /// stream after it.
    pub(super) fn open(address: ServerAddress, psync: &str, links: &[Link]) -> Result<Master, Fault> {
        let mut redis = Connection::open(&address).map_err(Fault::Lost)?;
        let info = Info::ask_if_allowed(&mut redis).map_err(Fault::Lost)?;
        let lacks = |cause: String| Fault::Final(format!("{address} cannot continue the stream: {cause}"));
        let history = History::of(&info);
        let slowest = links.iter().min_by_key(|link| link.offset);
        // A server would fork for a full copy, although nobody takes it.
        let resumed = match (slowest, &history) {
            (Some(_), Some(history)) => {
                let offset = history.continuation(links).map_err(|cause| lacks(cause.to_string()))?;
                if !history.has_backlog_after(offset) {
                    return Err(lacks(SHORT_BACKLOG.to_owned()));
                } else if offset > history.offset {
                    return Err(Fault::Lost(format!("{address} is a replica that is behind the cluster")));
                }
                Some(Position { id: history.id.clone(), offset })
            }
            (Some(_), None) if info.field("role").is_some() => {
                return Err(Fault::Lost(format!("{address} is loading, or has no link to its master")));
            }
            (link, _) => link.map(|link| Position { id: link.id.clone(), offset: link.offset }),
        };
        let resumed = resumed.as_ref();
        // No `listening-port`: a Sentinel would promote this replica.
        let reply =
            redis.ask(cmd("REPLCONF").arg(&["capa", "eof", "capa", "psync2"])).map_err(Fault::Lost)?;
        if is_error(&reply, "NOPERM") {
            typed::<String>(reply).map_err(|error| Fault::Final(format!("{address}: {error}")))?;
        }
        redis.ask(cmd("REPLCONF").arg("version").arg(VALKEY_VERSION)).map_err(Fault::Lost)?;
        let (id, next) = resumed.map_or(("?", -1), |position| (&position.id[..], position.offset as i64 + 1));
        redis.send(&cmd(psync).arg(id).arg(next).get_packed_command()).map_err(Fault::Lost)?;
        let (mut input, output) = redis.into_halves();
        let line = read_line(&mut input).map_err(|error| Fault::Lost(format!("{address}: {error}")))?;
        let start = match (&Vec::from_iter(line.split(' '))[..], resumed) {
            (["+CONTINUE"], Some(position)) => position.clone(),
            (["+CONTINUE", id], Some(position)) => Position { id: (*id).to_owned(), ..position.clone() },
            (["+FULLRESYNC", ..], Some(_)) => {
                return Err(lacks("it was restarted, or its backlog is too short".to_owned()));
            }
            (["+FULLRESYNC", id, offset], None) if let Ok(offset @ 0..) = offset.parse::<i64>() => {
                Position { id: (*id).to_owned(), offset: offset as u64 }
            }
            (["-NOMASTERLINK" | "-LOADING" | "-BUSY", ..], _) => {
                return Err(Fault::Lost(format!("{address} answers {line}")));
            }
            _ => {
                let advice = "If it cannot have replicas, stop its writers, and import without --follow";
                return Err(Fault::Final(format!("{address} answers {psync} with {line:?}. {advice}")));
            }
        };
        let end = history.as_ref().map_or(0, |history| history.offset).max(start.offset);
        let known = history.and_then(|history| history.fork);
        let mut forks = Vec::from_iter(known.filter(|fork| links.iter().any(|link| link.id == fork.former)));
        if let Some(asked) = resumed.filter(|asked| asked.id != start.id) {
            forks.push(Fork { former: asked.id.clone(), offset: asked.offset, id: start.id.clone() });
        }
        Ok(Master { address, input: Box::new(input), output, start, forks, end })
    }

    /// Receives the RDB file of a full copy.
    pub(super) fn receive_file(&mut self) -> Result<File, Fault> {
        let mut file = temporary_file().map_err(Fault::Final)?;
        match receive_file(&mut self.input, &mut file) {
            Ok(()) => Ok(file),
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::InvalidData) => {
                Err(Fault::Final(format!("cannot keep the copy of {} in TMPDIR: {error}", self.address)))
            }
            Err(error) => Err(Fault::Lost(format!("the copy of {} breaks off: {error}", self.address))),
        }
    }
}

/// Reports the offset up to which the store has committed the stream. `WAIT` counts it.
pub(super) fn acknowledge(mut output: &Stream, offset: u64) -> io::Result<()> {
    output.set_write_deadline(Some(time::now() + WRITE_TIMEOUT));
    output.write_all(&cmd("REPLCONF").arg("ACK").arg(offset).get_packed_command())?;
    output.flush()
}

/// Reads the next line that is not empty. A master sends empty ones while it prepares the file.
fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    loop {
        let mut line = Vec::new();
        input.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
        match line.trim_ascii() {
            _ if line.len() as u64 == MAX_LINE_BYTES => return Err(invalid("a line is too long")),
            _ if !line.ends_with(b"\n") => return Err(io::ErrorKind::UnexpectedEof.into()),
            [] => {}
            text => return Ok(text.escape_ascii().to_string().replace("\\'", "'")),
        }
    }
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Copies `$LENGTH` and `LENGTH` bytes, or `$EOF:MARK` and all before the mark. After the mark a
/// master sends nothing until it is acknowledged.
pub fn receive_file(input: &mut impl BufRead, file: &mut File) -> io::Result<()> {
    let line = read_line(input)?;
    let mark = line.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_BYTES);
    let length = line.strip_prefix('$').and_then(|digits| digits.parse::<u64>().ok());
    if mark.is_none() && length.is_none() {
        return Err(invalid(&format!("it begins with {line:?}")));
    }
    let mut input = input.take(length.unwrap_or(u64::MAX));
    let mut progress = Progress::new();
    let mut tail: Vec<u8> = Vec::new();
    let mut received = 0;
    while Some(received) != length && mark.is_none_or(|mark| tail != mark.as_bytes()) {
        let part = input.fill_buf()?;
        let bytes = part.len();
        if bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all(part)?;
        tail.extend(&part[bytes.saturating_sub(MARK_BYTES)..]);
        tail.drain(..tail.len().saturating_sub(MARK_BYTES));
        input.consume(bytes);
        received += bytes as u64;
        progress.bytes(received, length);
        fiber_runtime::yield_now();
    }
    file.set_len(received - mark.map_or(0, str::len) as u64)
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Seek as _};

    use super::*;

    /// Returns the file and the rest of the input, which arrives `step` bytes at a time.
    fn received(input: &str, step: usize) -> io::Result<[String; 2]> {
        let mut input = BufReader::with_capacity(step, input.as_bytes());
        let mut file = tempfile::tempfile()?;
        receive_file(&mut input, &mut file)?;
        file.rewind()?;
        Ok([io::read_to_string(file)?, io::read_to_string(input)?])
    }

    #[test]
    fn a_file_ends_at_its_length_or_its_mark_however_it_is_cut() {
        let mark = "ab".repeat(20);
        for step in 1..100 {
            assert_eq!(received("\n\n$5\r\nREDIS*1", step).unwrap(), ["REDIS", "*1"]);
            assert_eq!(received(&format!("\n$EOF:{mark}\r\nREDIS{mark}"), step).unwrap(), ["REDIS", ""]);
        }
        for bad in [
            "",
            "$9\r\nREDIS",
            "$-1\r\n",
            "-ERR no\r\n",
            "$EOF:ab\r\nab",
            &format!("$EOF:{mark}\r\nab"),
            &"$".repeat(5000),
        ] {
            assert!(received(bad, 16).is_err(), "{bad}");
        }
    }
}
