//! What follows a failed attempt. A request is never sent twice if it may have been executed once,
//! unless that does no harm.

use kv_protocol::command::{Error, Refusal};

/// Whether a request may be sent again after an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// It only reads, or is idempotent.
    Always,
    /// The log shows what was executed.
    ByReceipt,
    /// Its client decides, which may have a session.
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Retry,
    RecoverReply,
    Fail,
}

/// `may_wait` says whether the request has time for another attempt, and may take it.
pub(crate) fn decide(error: &Error, retry: Retry, may_wait: bool) -> Decision {
    match (error, retry) {
        // Also without time: the log may have the reply already.
        (Error::OutcomeUnknown { .. }, Retry::ByReceipt) => Decision::RecoverReply,
        (Error::OutcomeUnknown { .. }, Retry::Always) | (Error::NotExecuted { .. }, _) if may_wait => {
            Decision::Retry
        }
        _ => Decision::Fail,
    }
}

/// Whether an error of the own group means that the leadership has left this node.
pub(crate) fn needs_other_leader(error: &Error) -> bool {
    use Refusal::{LeaderUnreachable, NoLeader, NotLeader, Transferring};
    matches!(
        error,
        Error::NotExecuted { reason: NotLeader | NoLeader | Transferring | LeaderUnreachable, .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_harmless_or_not_executed_is_sent_again() {
        use Decision::{Fail, RecoverReply, Retry as Again};
        let unknown = || Error::OutcomeUnknown { reason: String::new() };
        let retries = [Retry::Always, Retry::ByReceipt, Retry::Never];
        for (error, may_wait, expected) in [
            (Error::refused(Refusal::NotLeader), true, [Again, Again, Again]),
            (Error::refused(Refusal::NotLeader), false, [Fail, Fail, Fail]),
            (unknown(), true, [Again, RecoverReply, Fail]),
            (unknown(), false, [Fail, RecoverReply, Fail]),
            (Error::Moved { slot: 1, shard: 1 }, true, [Fail, Fail, Fail]),
            (Error::Rejected { message: String::new() }, true, [Fail, Fail, Fail]),
        ] {
            assert_eq!(
                retries.map(|retry| decide(&error, retry, may_wait)),
                expected,
                "{error:?}, {may_wait}"
            );
        }
    }
}
