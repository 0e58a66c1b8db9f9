//! What both programs do for a person at a terminal: messages, quoted data, and keys that stop a
//! command.

use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kv_process::logging::{escaped, is_control};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcgetwinsize, tcsetattr,
};

pub const CTRL_C: u8 = 3;

/// Why standard output lacks a part of what was printed.
static OUTPUT_FAILURE: OnceLock<String> = OnceLock::new();

/// Whether the present command has printed a warning.
static HAS_WARNED: AtomicBool = AtomicBool::new(false);

/// Prints on standard output. A program may ignore the result if it calls [`output_failure`] before
/// it ends.
///
/// # Errors
/// The bytes cannot be written.
pub fn print(bytes: &[u8]) -> io::Result<()> {
    note_failure(io::stdout().lock().write_all(bytes))
}

fn note_failure(written: io::Result<()>) -> io::Result<()> {
    written.and_then(|()| io::stdout().flush()).inspect_err(|error| {
        // A reader such as `head` may have enough before the end.
        if error.kind() != io::ErrorKind::BrokenPipe {
            OUTPUT_FAILURE.get_or_init(|| format!("cannot write the output: {error}"));
        }
    })
}

/// Returns why the output is incomplete, unless its reader has left.
pub fn output_failure() -> Option<&'static str> {
    OUTPUT_FAILURE.get().map(String::as_str)
}

/// Prints a message on standard error, without control characters and without the passwords of
/// URLs. Unlike `eprintln`, it does not panic when the terminal is closed.
pub fn say(message: &str) {
    let line = escaped(without_logins(message).as_bytes(), &['\n']) + "\n";
    let _ = io::stderr().write_all(line.as_bytes());
}

/// Prints that something is left undone, or needs the operator. [`take_warning`] reports it.
pub fn warn(message: &str) {
    HAS_WARNED.store(true, Ordering::Relaxed);
    say(&format!("kvctl: warning: {message}"));
}

/// Returns whether there was a warning since the last call.
pub fn take_warning() -> bool {
    HAS_WARNED.swap(false, Ordering::Relaxed)
}

/// Prints the help or an error in the arguments, and returns the exit status.
pub fn show_usage(error: &clap::Error) -> u8 {
    if !error.use_stderr() {
        let _ = note_failure(error.print());
        return u8::from(output_failure().inspect(|failure| say(failure)).is_some());
    }
    // The error repeats an argument.
    say(error.render().to_string().trim_end());
    2
}

/// Replaces `USER:PASSWORD@` in all URLs of a message.
pub fn without_logins(message: &str) -> String {
    let mut parts = message.split("://");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.lines().next().and_then(|line| line.rfind('@')) {
        // Help texts show the form of a URL.
        Some(at) if !part.starts_with("[[USER]") => text + "://..." + &part[at..],
        _ => text + "://" + part,
    })
}

/// Returns a key or a value as it is if it is printable text. Otherwise returns it in double quotes
/// with the escapes of `redis-cli`, which `batch`, `txn` and `prompt` read.
pub fn quoted(data: &[u8]) -> String {
    match std::str::from_utf8(data) {
        Ok(text) if !text.starts_with('"') && !text.contains(is_control) => return text.to_owned(),
        _ => {}
    }
    let mut out = String::from('"');
    let hex = |out: &mut String, bytes: &[u8]| {
        bytes.iter().for_each(|byte| write!(out, "\\x{byte:02x}").expect("a string takes any text"));
    };
    for chunk in data.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
                _ if is_control(c) => hex(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => out.push(c),
            }
        }
        hex(&mut out, chunk.invalid());
    }
    out + "\""
}

/// Returns the columns of standard output, if it is a terminal that knows them.
pub fn width() -> Option<usize> {
    tcgetwinsize(io::stdout()).ok().map(|size| usize::from(size.ws_col)).filter(|width| *width > 0)
}

/// Reads `q` and Ctrl-C as keys that stop a command. The terminal is restored when this is dropped.
pub struct StopKeys {
    usual: Termios,
}

impl StopKeys {
    /// Returns `None` unless the program runs in the foreground of a terminal. In a pipeline the
    /// keys may be meant for a pager.
    pub fn listen() -> Option<StopKeys> {
        if !io::stdout().is_terminal() || tcgetpgrp(io::stdin()).ok()? != rustix::process::getpgrp() {
            return None;
        }
        let usual = tcgetattr(io::stdin()).ok()?;
        let mut keys = usual.clone();
        keys.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
        // No key sends SIGINT, and a read returns after a tenth of a second.
        keys.special_codes[SpecialCodeIndex::VINTR] = 0;
        keys.special_codes[SpecialCodeIndex::VMIN] = 0;
        keys.special_codes[SpecialCodeIndex::VTIME] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &keys).ok()?;
        Some(StopKeys { usual })
    }

    /// Waits for about `time`. Returns true at once if a key stops the command, or the terminal is
    /// closed.
    pub fn wait(&self, time: Duration) -> bool {
        let start = Instant::now();
        loop {
            let mut key = [0];
            let result = rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut key));
            if result.is_err() || matches!(key, [b'q' | b'Q' | CTRL_C]) || !io::stdin().is_terminal() {
                return true;
            }
            if start.elapsed() >= time {
                return false;
            }
        }
    }
}

impl Drop for StopKeys {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.usual); // the terminal may be closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_no_passwords_of_urls() {
        let message = "'redis://me:p@ss w@host:1' or \"tls://:x@b\" or http://c\nd@e";
        assert_eq!(without_logins(message), "'redis://...@host:1' or \"tls://...@b\" or http://c\nd@e");
    }
}
