//! `kvctl changes`: prints the stream of `CHANGES` as JSON lines, and keeps its cursor in a file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use fiber_rpc::{CallError, Code};
use kv_archive::restore::Time;
use kv_node::changes::wire::{self, Progress};
use kv_process::durable;
use kv_protocol::command::resp;
use kv_protocol::wire::is_refusal;
use kv_transfer::terminal::StopKeys;
use kv_transfer::{moment, say};
use kv_values::feed::{KeyChange, Listing};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use serde_json::{Map, Value, json};

use crate::output::insert_bytes;
use crate::{CtlError, OK, Session, addresses};

/// The changes of one call, and how long it waits for the first.
const COUNT: &str = "10000";
const BLOCK_MS: &str = "1000";

/// The time after which the next node is asked.
const CALL_TIME: Duration = Duration::from_secs(20);

/// The pause after a node has failed.
const PAUSE: Duration = Duration::from_millis(100);

/// How often a pipe is checked while it has unread lines.
const PIPE_PERIOD: Timespec = Timespec { tv_sec: 0, tv_nsec: 1_000_000 };

/// A longer file is refused. A cursor has about 100 bytes for each shard.
const MAX_CURSOR_BYTES: u64 = 1 << 20;

const ADVICE: &str = ". Begin again without the old cursor file: --from copy prints all keys first, and --from oldest what is kept";

#[derive(Args)]
pub(crate) struct Changes {
    /// Keep the cursor in this file, and go on from there if it exists. The cursor is saved after
    /// the next program has read its lines, so after a crash some lines may come again
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Where to begin without a cursor: now, oldest, copy (all keys, and then their changes), or a
    /// time such as 2026-12-29T14:30:00Z or "10 minutes ago"
    #[arg(long, value_name = "START", default_value = "now", value_parser = start)]
    from: String,
    /// Only the keys that match this pattern, as in SCAN
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<std::ffi::OsString>,
    /// Print only what has happened to which key, without the commands that repeat it
    #[arg(long)]
    keys_only: bool,
    /// Leave out the consumer groups of streams, which cannot be copied. Without this flag, the
    /// command fails at the first group
    #[arg(long, conflicts_with = "keys_only")]
    no_groups: bool,
    /// End when all changes so far are printed
    #[arg(long)]
    until_current: bool,
}

/// Returns the first argument of `CHANGES`.
fn start(text: &str) -> Result<String, String> {
    Ok(match &*text.to_ascii_lowercase() {
        "now" => "$".to_owned(),
        "oldest" => "-".to_owned(),
        "copy" => "*".to_owned(),
        _ => match moment::parse(text)
            .map_err(|problem| format!("it is not now, oldest, copy or a time: {problem}"))?
        {
            Time::At(time) => format!("@{time}"),
            Time::Latest => "$".to_owned(),
        },
    })
}

impl Changes {
    /// Prints changes until there is an error, or nothing reads them any more. At a prompt, Ctrl-C
    /// ends the command and not the program.
    pub(crate) fn run(&self, session: &Session) -> Result<u8, CtlError> {
        let mut saved = self.cursor_file.as_deref().map(read_cursor).transpose()?.flatten();
        let keys = session.is_prompt.then(StopKeys::listen).flatten();
        let mut outage = Outage { node: 0, since: None, has_begun: false };
        while !keys.as_ref().is_some_and(|keys| keys.wait(Duration::ZERO)) {
            let words = self.words(saved.as_ref().unwrap_or(&self.from), session.database, outage.has_begun);
            let Some((Progress { cursor, lag_ms }, changes)) = outage.ask(session, words)? else { continue };
            let lines = Vec::from_iter(changes.iter().map(|change| self.line(change)));
            let is_written = lines.is_empty() || session.output.write(lines.join("\n").as_bytes()).is_ok();
            if self.cursor_file.is_some() && !(is_written && await_empty_pipe()) {
                return Err(CtlError::Start("the output was closed before all changes were read".to_owned()));
            } else if !is_written {
                break;
            }
            if let Some(file) = self.cursor_file.as_ref().filter(|_| saved.as_ref() != Some(&cursor)) {
                durable::replace(file, format!("{cursor}\n"))
                    .map_err(|error| unusable("write", file, &error))?;
            }
            saved = Some(cursor);
            if self.until_current && lag_ms == 0 {
                break;
            }
        }
        Ok(OK)
    }

    fn words(&self, cursor: &str, database: Option<u8>, may_wait: bool) -> Vec<Vec<u8>> {
        let mut words = Vec::from([cursor, "COUNT", COUNT].map(Vec::from));
        if may_wait && !self.until_current {
            words.extend(["BLOCK", BLOCK_MS].map(Vec::from));
        }
        words.extend(self.pattern.iter().flat_map(|it| [b"MATCH".to_vec(), it.as_encoded_bytes().to_vec()]));
        words.extend(database.iter().flat_map(|it| [b"DB".to_vec(), it.to_string().into_bytes()]));
        words.extend((!self.keys_only).then(|| b"VALUES".to_vec()));
        words.extend(self.no_groups.then(|| b"NOGROUPS".to_vec()));
        words
    }

    fn line(&self, KeyChange { revision, database, happening, key, commands }: KeyChange<'_>) -> String {
        let mut line = Map::new();
        line.insert("revision".to_owned(), revision.into());
        line.insert("database".to_owned(), database.into());
        insert_bytes(&mut line, "key", &Bytes::copy_from_slice(key));
        line.insert("event".to_owned(), happening.as_str().into());
        if !self.keys_only {
            let word = |word: &[u8]| match str::from_utf8(word) {
                Ok(text) => Value::from(text),
                Err(_) => json!({ "hex": format!("{:x}", Bytes::copy_from_slice(word)) }),
            };
            let all = |commands| {
                resp::commands(commands).map(|words| Value::from_iter(words.into_iter().map(word)))
            };
            line.insert("commands".to_owned(), commands.map(all).map_or(Value::Null, Value::from_iter));
        }
        Value::Object(line).to_string()
    }
}

/// Waits until the next program has read the output, if that is a pipe. Returns false if the
/// program has ended before.
fn await_empty_pipe() -> bool {
    let output = io::stdout();
    let is_pipe = fstat(&output).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo);
    let has_unread = || is_pipe && ioctl_fionread(&output).is_ok_and(|bytes| bytes > 0);
    while has_unread() {
        // Without wanted events, only the end of the reader is reported.
        if poll(&mut [PollFd::new(&output, PollFlags::empty())], Some(&PIPE_PERIOD)) == Ok(1) {
            return !has_unread();
        }
    }
    true
}

/// `None` if there is no such file.
fn read_cursor(file: &Path) -> Result<Option<String>, CtlError> {
    let mut text = String::new();
    match File::open(file).and_then(|it| it.take(MAX_CURSOR_BYTES + 1).read_to_string(&mut text)) {
        Ok(bytes) if bytes as u64 > MAX_CURSOR_BYTES => {
            Err(unusable("read", file, &io::Error::other("it is too long for a cursor")))
        }
        Ok(_) => match text.trim_start_matches('\u{feff}').trim() {
            "" => Err(unusable("read", file, &io::Error::other("it is empty: remove it to begin again"))),
            cursor => Ok(Some(cursor.to_owned())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound && file.with_file_name(".").is_dir() => {
            Ok(None)
        }
        Err(error) => Err(unusable("read", file, &error)),
    }
}

fn unusable(action: &str, file: &Path, error: &io::Error) -> CtlError {
    CtlError::Start(format!("cannot {action} the cursor file {}: {error}", file.display()))
}

/// The node that is asked, and since when none has answered.
struct Outage {
    node: usize,
    since: Option<(Instant, bool)>,
    /// Once a node has answered, the command waits for the cluster for as long as it takes.
    has_begun: bool,
}

impl Outage {
    /// `None` if the call is to be repeated.
    fn ask(
        &mut self,
        session: &Session,
        words: Vec<Vec<u8>>,
    ) -> Result<Option<(Progress, Listing)>, CtlError> {
        let nodes = addresses(&session.endpoints).map_err(CtlError::Start)?;
        let node = nodes[self.node % nodes.len()];
        let deadline = Instant::now() + if self.has_begun { CALL_TIME } else { session.timeout };
        let error = match session
            .clerk
            .run(move |clerk| wire::follow(&clerk.channel_to(node), &words, deadline))
        {
            Ok(answer) => {
                if self.since.take().is_some_and(|(_, was_said)| was_said) {
                    say!("kvctl: the cluster answers again");
                }
                self.has_begun = true;
                return answer
                    .map(Some)
                    .ok_or_else(|| CtlError::Start(format!("the answer of {node} cannot be read")));
            }
            Err(CallError::Remote(status)) if status.code() == Code::Application || is_refusal(&status) => {
                let cause = status.message();
                let advice = match cause.split(' ').next() {
                    Some("HISTORYGONE" | "WRONGCLUSTER" | "BADCURSOR") => ADVICE,
                    _ => "",
                };
                return Err(CtlError::Start(format!("{cause}{advice}")));
            }
            Err(error) => error,
        };
        self.node += 1;
        let (since, was_said) = self.since.get_or_insert((Instant::now(), false));
        if since.elapsed() >= session.timeout && !std::mem::replace(was_said, true) {
            if !self.has_begun {
                return Err(CtlError::Start(error.to_string()));
            }
            say!("kvctl: no node serves the changes, and the command waits for one: {error}");
        }
        std::thread::sleep(PAUSE);
        Ok(None)
    }
}
