//! Logs: tracing events to lines of text or JSON, written by a thread of their own.
//!
//! ```text
//!   fiber: event ──► line ──► bounded queue ──► writer thread ──► stderr or a file
//!                               └── full: the line is dropped and counted
//! ```
//!
//! A terminal that is not read or a full disk must not hold up a worker and the thousands of fibers
//! on it, so a line that finds the queue full is dropped. The writer says how many were lost as
//! soon as it can. It also escapes control characters, so one event is always one line.

pub mod writer;

mod escape;

mod file;

pub mod filter;

#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::{EnvFilter, reload};

pub use escape::{escaped, is_control};
use file::LogFile;
pub use filter::filter;
pub use writer::write_error;
pub use writer::{Guard, LineQueue, dropped_lines};

/// Environment variable that overrides the configured filter, as in
/// `KVSERVER_LOG=info,kvserver::resp=debug`.
pub const FILTER_VARIABLE: &str = "KVSERVER_LOG";

/// How a line looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line, for programs.
    Json,
}

impl FromStr for Format {
    type Err = LogError;

    fn from_str(name: &str) -> Result<Format, LogError> {
        match name {
            "text" => Ok(Format::Text),
            "json" => Ok(Format::Json),
            other => Err(LogError::Format(other.to_owned())),
        }
    }
}

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The format is neither `text` nor `json`.
    #[error("log format '{0}' is neither text nor json")]
    Format(String),
    /// The filter is not one.
    #[error("log filter '{filter}' is not valid: {reason}")]
    Filter {
        /// The filter.
        filter: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The log file cannot be opened.
    #[error("cannot open the log file {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The writer thread did not start.
    #[error("cannot start the log writer: {0}")]
    Thread(#[source] io::Error),
    /// The process has a subscriber already.
    #[error("logging was started before")]
    Twice,
}

/// Starts logging to standard error for the whole process.
///
/// `filter` is a level or a list such as `info,raft_core=debug`; the environment variable
/// [`FILTER_VARIABLE`] goes before it. Keep the guard for the life of the program: dropping it
/// writes out what waits.
///
/// # Errors
/// [`LogError`].
pub fn init(format: Format, filter: &str) -> Result<Guard, LogError> {
    init_with(format, filter, None).map(|(guard, _)| guard)
}

/// As [`init`], with a file in place of standard error if there is one. Also gives what changes the
/// log later.
///
/// # Errors
/// [`LogError`].
pub fn init_with(format: Format, filter: &str, file: Option<&Path>) -> Result<(Guard, Control), LogError> {
    let filter = read_filter(filter)?;
    let is_moved = Arc::new(AtomicBool::new(false));
    let to: Box<dyn Write + Send> = match file {
        None => Box::new(io::stderr()),
        // A pipe of another user, or a socket, cannot be opened by this name.
        Some(path) if path == Path::new("/dev/stdout") => Box::new(io::stdout()),
        Some(path) => Box::new(
            LogFile::open(path, Arc::clone(&is_moved))
                .map_err(|source| LogError::File { path: path.to_owned(), source })?,
        ),
    };
    let (queue, guard) = LineQueue::start(to).map_err(LogError::Thread)?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(SystemTime)
        .with_ansi(false)
        .with_writer(queue);
    let (started, set): (_, Set) = match format {
        Format::Text => {
            let builder = builder.with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.try_init(), Arc::new(move |filter| handle.reload(filter)))
        }
        Format::Json => {
            let builder = builder.json().flatten_event(true).with_filter_reloading();
            let handle = builder.reload_handle();
            (builder.try_init(), Arc::new(move |filter| handle.reload(filter)))
        }
    };
    started.map_err(|_| LogError::Twice)?;
    Ok((guard, Control { set, is_moved }))
}

/// The filter of the environment, or else this one.
fn read_filter(filter: &str) -> Result<EnvFilter, LogError> {
    let filter = std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| filter.to_owned());
    match filter::filter(&filter) {
        Ok(filter) => Ok(EnvFilter::new(filter)),
        Err(reason) => Err(LogError::Filter { filter, reason }),
    }
}

type Set = Arc<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// Changes the log while the process runs.
#[derive(Clone)]
pub struct Control {
    set: Set,
    /// The log file has another name now.
    is_moved: Arc<AtomicBool>,
}

impl Control {
    /// Logs what another filter lets through. A filter in the environment takes precedence.
    ///
    /// # Errors
    /// [`LogError::Filter`].
    pub fn set_filter(&self, filter: &str) -> Result<(), LogError> {
        // It fails only after the end of the log.
        let _ = (self.set)(read_filter(filter)?);
        Ok(())
    }

    /// Writes the next line to a new file of the same name, if there is a log file.
    pub fn reopen(&self) {
        self.is_moved.store(true, Ordering::Release);
    }
}
