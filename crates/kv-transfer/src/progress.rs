//! How far a long command is, on a terminal.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Shows on a terminal how far the work is, once a second.
pub struct Progress {
    shown: Instant,
    /// Whether there is a terminal.
    pub(crate) is_wanted: bool,
    has_shown: bool,
}

impl Progress {
    pub fn new() -> Progress {
        Progress { shown: Instant::now(), is_wanted: io::stderr().is_terminal(), has_shown: false }
    }

    /// Shows bytes, of `total` if that is known.
    pub(crate) fn bytes(&mut self, bytes: u64, total: Option<u64>) {
        let total = || total.map(|total| format!(" of {}", total >> 20)).unwrap_or_default();
        self.show(|| format!("{}{} MiB", bytes >> 20, total()));
    }

    /// Shows keys, of about `total`.
    pub(crate) fn keys(&mut self, keys: u64, total: u64) {
        self.show(|| format!("{keys} of about {total} keys"));
    }

    /// Shows the slots that have moved, and the keys of the move in progress.
    pub fn slots(&mut self, slots: usize, total: usize, keys: u64) {
        self.show(|| format!("{slots} of {total} slots moved, {keys:>9} keys in transit"));
    }

    /// Ends the line, so that the next output begins a new one.
    pub fn end_line(&mut self) {
        if std::mem::take(&mut self.has_shown) {
            let _ = writeln!(io::stderr());
        }
    }

    /// As [`Progress::show`]. Without a terminal, as in a Job, it writes a line every ten seconds.
    pub fn show_or_log(&mut self, text: impl FnOnce() -> String) {
        if self.is_wanted {
            self.show(|| format!("{:<64}", text()));
        } else if self.shown.elapsed() >= Duration::from_secs(10) {
            self.shown = Instant::now();
            say!("kvctl: {}", text());
        }
    }

    /// Shows any text, when it is time for that.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        if self.is_wanted && self.shown.elapsed() >= Duration::from_secs(1) {
            self.shown = Instant::now();
            self.has_shown = true;
            // A shorter line covers a longer one.
            let _ = write!(io::stderr(), "\r{:<40}", text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end_line();
    }
}
