//! Turns the answers of the node into replies of the protocol.

use kv_protocol::command::{Error, Reply};
use kv_store::redis::Spec;
use kv_store::redis::monitor::Line;

use super::access::Login;
use super::encode::{Output, Version};
use super::error_line::error_text;

/// The answer of the node to a program.
pub(super) type Answer = Result<Reply, Error>;

/// The state of a connection that decides where its commands run, and as whom.
pub(super) struct Standing {
    pub(super) database: u8,
    pub(super) login: Login,
    pub(super) version: Version,
    /// Whether the transaction changes no other state of the connection, such as its tracking.
    pub(super) is_whole_state: bool,
}

/// What the reply to `EXEC` needs beside the answer.
pub(super) struct Transaction {
    pub(super) parts: Vec<Part>,
    /// What the connection returns to if the transaction is not executed. `None` if the transaction
    /// has no command that changes it.
    pub(super) before: Option<Box<Standing>>,
    /// What monitoring clients are shown with the reply: the commands, and at last `EXEC`.
    pub(super) shown: Vec<Line>,
}

/// The reply to one command of a transaction.
pub(super) enum Part {
    /// The connection has executed the command, and this is its reply.
    Here(Box<Output>),
    /// The reply is the next one in the answer of the node.
    OfProgram(&'static Spec),
}

impl Part {
    /// The command, if the node executes it.
    pub(super) fn command(&self) -> Option<&'static Spec> {
        if let Part::OfProgram(spec) = self { Some(spec) } else { None }
    }
}

/// Whether a request was not executed.
pub(super) fn is_refusal(answer: &Answer) -> bool {
    !matches!(answer, Ok(_) | Err(Error::OutcomeUnknown { .. }))
}

/// How many values were found, and how many were asked for.
pub(super) fn lookups(answer: &Answer) -> (u64, u64) {
    let is_value = |reply: &&Reply| matches!(reply, Reply::Bulk(_));
    match answer {
        Ok(reply @ (Reply::Bulk(_) | Reply::Null)) => (u64::from(is_value(&reply)), 1),
        Ok(Reply::Array(replies)) => (replies.iter().filter(is_value).count() as u64, replies.len() as u64),
        _ => (0, 0),
    }
}

/// Appends the reply to one command.
#[inline(always)]
pub(super) fn encode(out: &mut Output, version: Version, answer: &Answer) {
    match answer {
        Ok(reply) => out.reply(reply, version),
        Err(error) => out.error(&error_text(error)),
    }
}

/// Appends the reply to `EXEC`. Returns whether the transaction was executed.
pub(super) fn encode_transaction(
    out: &mut Output,
    version: Version,
    answer: &Answer,
    parts: Vec<Part>,
) -> bool {
    match answer {
        Ok(Reply::Array(replies)) => {
            let mut replies = replies.iter();
            out.array(parts.len());
            for part in parts {
                match part {
                    Part::Here(reply) => out.append(*reply),
                    Part::OfProgram(_) => {
                        out.reply(replies.next().expect("each command has a reply"), version)
                    }
                }
            }
            return true;
        }
        // As Redis reports that nothing was executed.
        Err(Error::OutOfMemory { message }) => {
            out.error(&format!("EXECABORT Transaction discarded because of: {message}"));
        }
        _ => encode(out, version, answer),
    }
    false
}

#[cfg(test)]
mod tests {
    use kv_protocol::command::Refusal;
    use kv_store::redis::range;

    use super::*;

    #[test]
    fn a_transaction_is_discarded_at_the_limit_of_memory() {
        let answer: Result<Reply, Error> = Err(Error::OutOfMemory { message: "OOM no memory".to_owned() });
        let mut out = Output::new();
        assert!(!encode_transaction(&mut out, Version::Two, &answer, Vec::new()));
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
        let unknown = Error::OutcomeUnknown { reason: "leader changed".into() };
        assert_eq!(error_text(&unknown), "UNKNOWN outcome unknown: leader changed");
        let invalid = Error::Rejected { message: "no".into() };
        for error in [unknown, invalid] {
            assert!(!retried.iter().any(|code| error_text(&error).starts_with(code)), "{error:?}");
        }
        assert_eq!(error_text(&Error::refused(Refusal::NoLeader)), "CLUSTERDOWN no leader");
        assert_eq!(error_text(&Error::refused(Refusal::Overloaded)), "TRYAGAIN overloaded");
        assert_eq!(error_text(&Error::refused(Refusal::Starting)), "LOADING node is starting");
    }
}
