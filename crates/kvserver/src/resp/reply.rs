//! Answers of the node to replies of the protocol.

use bytes::Bytes;

use super::data::Scan;
use super::encode::{Output, Version};
use crate::command::{KeyPage, KvError, Outcome, ReadOutcome, Refusal, Reply, Response};
use crate::command::{cursor, glob};
use crate::redis::monitor::Line;
use crate::redis::range;

/// What a command makes of the node's answer.
#[derive(Debug)]
pub(super) enum Shape {
    /// `OK`, whatever was done.
    Ok,
    /// `OK`, or null if the condition did not hold.
    OkIfStored,
    /// 1 or 0: whether it took place.
    Flag,
    /// The value before.
    Previous,
    /// A length or a number.
    Number,
    /// A value.
    Value,
    /// Several values.
    Values,
    /// A part of a value, offsets from the end when negative.
    Range { start: i64, end: i64 },
    /// `string` or `none`.
    Type,
    /// Time to live: -1 for a key that is there, -2 for one that is not.
    Forever,
    /// All keys, or an error if they do not fit on one page.
    Keys { pattern: Bytes },
    /// The reply of a program.
    Reply,
    /// The replies of a transaction.
    Transaction {
        parts: Vec<Part>,
        /// The database that the connection returns to if a watched key has changed.
        database: u8,
        /// What monitoring clients are shown with the reply: the commands, and at last `EXEC`.
        shown: Vec<Line>,
    },
}

impl Shape {
    /// The lines of a transaction; none of other requests.
    pub(super) fn take_shown(&mut self) -> Vec<Line> {
        if let Shape::Transaction { shown, .. } = self { std::mem::take(shown) } else { Vec::new() }
    }
}

/// The reply to one command of a transaction.
#[derive(Debug)]
pub(super) enum Part {
    /// It is there already.
    Here(Output),
    /// It is the next one of the program.
    OfProgram,
}

/// An answer of the node.
pub(super) trait Answer {
    fn error(&self) -> Option<&KvError>;

    /// How many values were found, and how many were asked for.
    fn lookups(&self) -> (u64, u64);

    /// Appends the reply. Gives the database that the connection returns to, if a transaction was
    /// not executed.
    fn encode(self, out: &mut Output, version: Version, shape: Shape) -> Option<u8>;
}

impl Answer for Result<Response, KvError> {
    fn error(&self) -> Option<&KvError> {
        self.as_ref().err()
    }

    fn lookups(&self) -> (u64, u64) {
        match self {
            Ok(Response::Read(ReadOutcome::Value(value))) => (u64::from(value.is_some()), 1),
            Ok(Response::Read(ReadOutcome::Values(values))) => {
                (values.iter().flatten().count() as u64, values.len() as u64)
            }
            _ => (0, 0),
        }
    }

    fn encode(self, out: &mut Output, version: Version, shape: Shape) -> Option<u8> {
        encode(out, version, &shape, &self);
        None
    }
}

impl Answer for Result<Reply, KvError> {
    fn error(&self) -> Option<&KvError> {
        self.as_ref().err()
    }

    fn lookups(&self) -> (u64, u64) {
        let is_value = |reply: &&Reply| matches!(reply, Reply::Bulk(_));
        match self {
            Ok(reply @ (Reply::Bulk(_) | Reply::Null)) => (u64::from(is_value(&reply)), 1),
            Ok(Reply::Array(replies)) => {
                (replies.iter().filter(is_value).count() as u64, replies.len() as u64)
            }
            _ => (0, 0),
        }
    }

    fn encode(self, out: &mut Output, version: Version, shape: Shape) -> Option<u8> {
        match (self, shape) {
            (Ok(Reply::Array(replies)), Shape::Transaction { parts, .. }) => {
                let mut replies = replies.iter();
                out.array(parts.len());
                for part in parts {
                    match part {
                        Part::Here(reply) => out.append(reply),
                        Part::OfProgram => {
                            out.reply(replies.next().expect("each command has a reply"), version)
                        }
                    }
                }
                None
            }
            (Ok(reply), shape) => {
                out.reply(&reply, version);
                if let Shape::Transaction { database, .. } = shape { Some(database) } else { None }
            }
            (Err(error), Shape::Transaction { database, .. }) => {
                let mut text = error_text(&error);
                if text.starts_with("OOM ") {
                    // As Redis tells that nothing was executed.
                    text = format!("EXECABORT Transaction discarded because of: {text}");
                }
                out.error(&text);
                Some(database)
            }
            (Err(error), _) => {
                out.error(&error_text(&error));
                None
            }
        }
    }
}

/// Appends the reply to one request.
fn encode(out: &mut Output, version: Version, shape: &Shape, answer: &Result<Response, KvError>) {
    let response = match answer {
        Ok(response) => response,
        Err(error) => return out.error(&error_text(error)),
    };
    match response {
        Response::Written(outcome) => encode_outcome(out, version, shape, outcome),
        Response::Read(outcome) => encode_read(out, version, shape, outcome),
    }
}

fn encode_outcome(out: &mut Output, version: Version, shape: &Shape, outcome: &Outcome) {
    match (outcome, shape) {
        (Outcome::Failed(error), _) => out.error(&format!("ERR {error}")),
        (Outcome::Done { .. }, _) | (Outcome::Stored { .. }, Shape::Ok) => out.ok(),
        (Outcome::Length(number) | Outcome::Count(number), _) => out.count(*number),
        (Outcome::Integer(number), _) => out.integer(*number),
        (Outcome::Stored { previous, .. }, Shape::Previous) => value(out, version, previous.as_ref()),
        (Outcome::Stored { stored, .. }, Shape::OkIfStored)
        | (Outcome::Swapped { swapped: stored, .. }, Shape::OkIfStored) => {
            if *stored {
                out.ok();
            } else {
                out.null(version);
            }
        }
        (Outcome::Stored { stored, .. } | Outcome::Swapped { swapped: stored, .. }, _) => {
            out.integer(i64::from(*stored));
        }
    }
}

fn encode_read(out: &mut Output, version: Version, shape: &Shape, outcome: &ReadOutcome) {
    match (outcome, shape) {
        (ReadOutcome::Value(found), Shape::Range { start, end }) => {
            let found = found.clone().unwrap_or_default();
            out.value(&found.slice(range(found.len(), *start, *end)));
        }
        (ReadOutcome::Value(found), _) => value(out, version, found.as_ref()),
        (ReadOutcome::Values(found), _) => {
            out.array(found.len());
            found.iter().for_each(|found| value(out, version, found.as_ref()));
        }
        (ReadOutcome::Count(number), Shape::Type) => out.simple(if *number > 0 { "string" } else { "none" }),
        (ReadOutcome::Count(number), Shape::Forever) => out.integer(if *number > 0 { -1 } else { -2 }),
        (ReadOutcome::Count(number) | ReadOutcome::Length(number), _) => out.count(*number),
        (ReadOutcome::Page(page), shape) => {
            if page.more {
                return out.error("ERR KEYS would look at too many keys, use SCAN");
            }
            let pattern = if let Shape::Keys { pattern } = shape { Some(pattern) } else { None };
            keys(out, page.entries.iter().map(|(key, _)| key), pattern);
        }
    }
}

/// Appends the reply to a `SCAN`: a cursor and keys; none of them if another type than strings was
/// asked for.
pub(super) fn encode_scan(out: &mut Output, scan: &Scan, answer: &Result<KeyPage, KvError>) {
    let page = match answer {
        Ok(page) => page,
        Err(error) => return out.error(&error_text(error)),
    };
    out.array(2);
    out.bulk(page.next.map_or(0, cursor::from_position).to_string().as_bytes());
    keys(out, page.keys.iter().filter(|_| scan.strings), scan.pattern.as_ref());
}

fn value(out: &mut Output, version: Version, value: Option<&Bytes>) {
    match value {
        Some(value) => out.value(value),
        None => out.null(version),
    }
}

fn keys<'a>(out: &mut Output, keys: impl Iterator<Item = &'a Bytes>, pattern: Option<&Bytes>) {
    let is_match = |key: &&Bytes| pattern.is_none_or(|pattern| glob::matches(pattern, key));
    let chosen: Vec<&Bytes> = keys.filter(is_match).collect();
    out.array(chosen.len());
    chosen.into_iter().for_each(|key| out.value(key));
}

/// The error line of a request without an answer.
///
/// The code decides what clients do next. They repeat a command that was answered with
/// `CLUSTERDOWN`, `TRYAGAIN` or `LOADING`, so these stand for commands that were not appended and
/// for nothing else. A command whose fate is unknown gets a code that no client acts upon.
pub(super) fn error_text(error: &KvError) -> String {
    match error {
        KvError::NotAppended { reason, .. } => {
            let code = match reason {
                Refusal::Starting => "LOADING",
                Refusal::NoLeader | Refusal::NotLeader | Refusal::LeaderUnreachable | Refusal::Stopping => {
                    "CLUSTERDOWN"
                }
                Refusal::Overloaded
                | Refusal::Transferring
                | Refusal::DeadlineExceeded
                | Refusal::Skipped => "TRYAGAIN",
            };
            format!("{code} {reason}")
        }
        KvError::OutcomeUnknown { reason } => format!("UNKNOWN outcome unknown: {reason}"),
        // The limit on memory has a code of its own, as in Redis.
        KvError::Invalid { message } if message.starts_with("OOM ") => message.clone(),
        KvError::Invalid { message } => format!("ERR {message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_discarded_at_the_limit_of_memory() {
        let answer: Result<Reply, KvError> = Err(KvError::Invalid { message: "OOM no memory".to_owned() });
        let mut out = Output::new();
        let shape = Shape::Transaction { parts: Vec::new(), database: 3, shown: Vec::new() };
        assert_eq!(answer.encode(&mut out, Version::Two, shape), Some(3));
        assert_eq!(out.take_errors(), [Box::from("EXECABORT")]);
    }

    #[test]
    fn range_is_cut_as_in_redis() {
        let text = b"This is a string";
        for (start, end, expected) in [
            (0, 3, "This"),
            (-3, -1, "ing"),
            (0, -1, "This is a string"),
            (10, 100, "string"),
            (5, 3, ""),
            (100, 200, ""),
            (-100, 3, "This"),
            (-1, -3, ""),
            (i64::MIN, i64::MAX, "This is a string"),
        ] {
            assert_eq!(&text[range(text.len(), start, end)], expected.as_bytes(), "{start} {end}");
        }
        assert_eq!(range(0, 0, -1), 0..0);
    }

    #[test]
    fn only_commands_that_were_not_appended_get_a_code_that_clients_retry() {
        let retried = ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "READONLY"];
        let unknown = KvError::OutcomeUnknown { reason: "leader changed".into() };
        assert_eq!(error_text(&unknown), "UNKNOWN outcome unknown: leader changed");
        let invalid = KvError::Invalid { message: "no".into() };
        for error in [unknown, invalid] {
            assert!(!retried.iter().any(|code| error_text(&error).starts_with(code)), "{error:?}");
        }
        assert_eq!(error_text(&KvError::refused(Refusal::NoLeader)), "CLUSTERDOWN no leader");
        assert_eq!(error_text(&KvError::refused(Refusal::Overloaded)), "TRYAGAIN overloaded");
        assert_eq!(error_text(&KvError::refused(Refusal::Starting)), "LOADING node is starting");
    }
}
