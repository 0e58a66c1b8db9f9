//! The audit trail: one log event for each change of users or settings, and for each flush.
//!
//! The node of the client logs it, because only that node knows the user and the address.

use std::fmt::Display;

use kv_protocol::command::Error;

use super::spec::{ALL_SHARDS, SHARED};
use super::{AsWords, Spec, find};

/// Most bytes of the arguments in one event.
const SHOWN_BYTES: usize = 4096;

/// Who has sent a command.
pub struct Actor<'a> {
    pub user: &'a [u8],
    pub address: &'a dyn Display,
}

/// What has become of a command that may have changed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Unknown,
    /// It is permitted, and not executed yet.
    Requested,
}

impl Outcome {
    /// `None` if the command has changed nothing.
    pub fn of<T>(result: &Result<T, Error>) -> Option<Outcome> {
        match result {
            Ok(_) => Some(Outcome::Done),
            Err(Error::OutcomeUnknown { .. }) => Some(Outcome::Unknown),
            Err(_) => None,
        }
    }
}

/// Whether a row removes all keys, scripts or functions.
#[inline]
pub fn is_flush(spec: &Spec) -> bool {
    spec.has(ALL_SHARDS | SHARED)
        && matches!(spec.name, "flushall" | "flushdb" | "function|flush" | "script|flush")
}

/// Whether a request is such a row, or executes one as `ONCE` does.
pub fn flushes(words: &impl AsWords) -> bool {
    find(words).is_some_and(|spec| {
        is_flush(spec) || spec.inner(words).is_some_and(|inner| find(&inner).is_some_and(is_flush))
    })
}

impl Actor<'_> {
    /// Logs a command whose words were accepted. A refused word may be a password that lacks its
    /// `>`.
    #[cold]
    pub fn log(&self, database: u8, words: &impl AsWords, outcome: Outcome) {
        let Some(spec) = find(words) else { return };
        let message = match spec.name {
            "acl|setuser" => "user changed",
            "acl|deluser" => "users deleted",
            "acl|log" => "ACL LOG reset",
            "config|set" => "settings changed",
            _ => "data flushed",
        };
        let outcome = match outcome {
            Outcome::Done => "done",
            Outcome::Unknown => "unknown",
            Outcome::Requested => "requested",
        };
        // As `&str`, a field is quoted in every format of the log.
        tracing::info!(
            target: "kvserver::audit",
            user = escape(self.user).as_str(),
            address = %self.address,
            database,
            command = spec.name,
            arguments = arguments(spec, words).as_str(),
            outcome,
            "{message}"
        );
    }
}

/// Returns the words after the name of a command, with blanks between them and without secrets.
fn arguments(spec: &Spec, words: &impl AsWords) -> String {
    let first = if spec.name.contains('|') { 2 } else { 1 };
    let mut shown = String::new();
    for index in first..words.count() {
        if shown.len() >= SHOWN_BYTES {
            shown += &format!(" (and {} more)", words.count() - index);
            break;
        }
        shown += if index > first { " " } else { "" };
        match words.word(index) {
            [kind @ (b'>' | b'<' | b'#' | b'!'), ..] if spec.name == "acl|setuser" && index > first => {
                shown += &format!("{}(redacted)", char::from(*kind));
            }
            word => shown += &escape(word),
        }
    }
    shown
}

/// Returns printable ASCII without blanks.
fn escape(word: &[u8]) -> String {
    word[..word.len().min(SHOWN_BYTES)].escape_ascii().to_string().replace(' ', "\\x20")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(words: &[&str]) -> String {
        arguments(find(&words).unwrap(), &words)
    }

    #[test]
    fn passwords_and_their_hashes_are_left_out() {
        assert_eq!(
            shown(&["ACL", "SETUSER", "#1", "on", ">a", "<b", "#c", "!d", "~*"]),
            "#1 on >(redacted) <(redacted) #(redacted) !(redacted) ~*"
        );
    }

    #[test]
    fn a_word_stays_one_word_of_one_line() {
        assert_eq!(shown(&["ACL", "DELUSER", "a b\n\x1b\"ü", "c"]), r#"a\x20b\n\x1b\"\xc3\xbc c"#);
    }

    #[test]
    fn long_arguments_are_cut() {
        let name = "x".repeat(10 * SHOWN_BYTES);
        let text = shown(&["ACL", "DELUSER", &name, "a", "b"]);
        assert_eq!(text.trim_start_matches('x'), " (and 2 more)");
        assert!(text.len() < 2 * SHOWN_BYTES);
    }
}
