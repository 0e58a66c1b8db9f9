//! The signals that shut a server down gracefully.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

/// SIGINT, SIGTERM, and SIGHUP, which a terminal sends when it is closed. `nohup` makes a program
/// ignore SIGHUP: such a server goes on.
pub fn stop_signals() -> Vec<i32> {
    let mut signals = vec![SIGINT, SIGTERM];
    if !is_ignored(SIGHUP) {
        signals.push(SIGHUP);
    }
    signals
}

/// The terminal that a node ends with. The SIGHUP of a closed terminal looks like any other.
pub(crate) struct Terminal(());

impl Terminal {
    /// A shell may pass SIGHUP on before its window has closed the terminal.
    const CLOSING: Duration = Duration::from_secs(1);

    /// Returns `None` without a terminal, and under `nohup`. Call it before a handler is set.
    pub(crate) fn find() -> Option<Terminal> {
        (has_terminal() && !is_ignored(SIGHUP)).then_some(Terminal(()))
    }

    /// Returns whether the terminal is closed, or closes soon. Blocks the thread.
    pub(super) fn is_closing(&self) -> bool {
        let deadline = Instant::now() + Terminal::CLOSING;
        while has_terminal() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
        !has_terminal()
    }
}

/// A terminal that is closed does not count.
fn has_terminal() -> bool {
    io::stdin().is_terminal() || io::stderr().is_terminal()
}

/// Whether this process was started with a signal ignored, as the kernel reports.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & 1 << (signal - 1) != 0
}
