//! Decides what follows a failed attempt. A request that may have been executed is never sent
//! again, unless a second execution does no harm.
//!
//! A script may do harm even if it changes nothing, because it may be what has crashed the leader.
//! So after the loss of a leader, only a script that [has succeeded before](super::scripts) is sent
//! again, and only once. Otherwise one script could crash all nodes.

use kv_protocol::command::{Error, Refusal};

/// The reason in the error of a script that is not sent again.
const SCRIPT_LOST: &str = "the leader was lost and may have run the script, which has changed nothing";

/// Whether a request may be sent again after an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The request only reads, or is idempotent.
    Always,
    /// The receipts in the log show what was executed.
    ByReceipt,
    /// The client decides whether to retry, because it may have a session.
    Never,
}

impl Retry {
    /// Returns the rule for a batch. `has_receipts` says whether the log records its replies.
    pub(super) fn of_batch(writes: bool, runs_lua: bool, has_receipts: bool) -> Retry {
        match (writes, runs_lua) {
            (false, false) => Retry::Always,
            (true, _) if has_receipts => Retry::ByReceipt,
            _ => Retry::Never,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Retry,
    RecoverReply,
    Fail,
}

/// Returns the next step after `error`. `may_wait` says whether the request has time for another
/// attempt, and is allowed to make one.
pub(crate) fn decide(error: &Error, retry: Retry, may_wait: bool) -> Decision {
    match (error, retry) {
        // This applies even without time left, because the log may already have the reply.
        (Error::OutcomeUnknown { .. }, Retry::ByReceipt) => Decision::RecoverReply,
        (Error::OutcomeUnknown { .. }, Retry::Always) | (Error::NotExecuted { .. }, _) if may_wait => {
            Decision::Retry
        }
        _ => Decision::Fail,
    }
}

/// Returns the errors for the operations of a call that the leader has not answered, and that are
/// known to have had no effect. `is_suspect` says for each of them whether it has a script that
/// must not be sent again.
///
/// Without such a script there are no errors, and the operations are sent again. Otherwise each of
/// these scripts gets an unknown outcome, because client libraries retry a refusal by themselves.
/// The other operations get `refusal`, so that none overtakes a script.
pub(super) fn errors_after_loss(is_suspect: &[bool], refusal: &Error) -> Vec<Error> {
    if !is_suspect.contains(&true) {
        return Vec::new();
    }
    tracing::debug!(
        target: "kvserver::forward::decision",
        "a script is not sent again: its leader has not answered"
    );
    let unknown = Error::OutcomeUnknown { reason: SCRIPT_LOST.to_owned() };
    is_suspect.iter().map(|is_suspect| if *is_suspect { &unknown } else { refusal }).cloned().collect()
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
    fn a_batch_with_a_script_is_never_retried_blindly() {
        for has_receipts in [false, true] {
            assert_eq!(Retry::of_batch(false, false, has_receipts), Retry::Always);
            assert_eq!(Retry::of_batch(false, true, has_receipts), Retry::Never);
        }
        for runs_lua in [false, true] {
            assert_eq!(Retry::of_batch(true, runs_lua, true), Retry::ByReceipt);
            assert_eq!(Retry::of_batch(true, runs_lua, false), Retry::Never);
        }
    }

    #[test]
    fn a_lost_call_fails_only_if_it_has_a_suspect_script() {
        let refusal = Error::refused(Refusal::LeaderUnreachable);
        let unknown = Error::OutcomeUnknown { reason: SCRIPT_LOST.to_owned() };
        assert_eq!(errors_after_loss(&[], &refusal), []);
        assert_eq!(errors_after_loss(&[false, false], &refusal), []);
        assert_eq!(
            errors_after_loss(&[false, true, false, true], &refusal),
            [&refusal, &unknown, &refusal, &unknown].map(Error::clone)
        );
    }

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
