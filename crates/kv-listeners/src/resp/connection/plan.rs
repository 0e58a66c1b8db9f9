//! `Planned`: the requests of a read in their order, until they have their replies.

use std::ops::Range;
use std::time::Duration;

use kv_protocol::command::Program;
use kv_store::redis::Spec;
use kv_values::budget::Charge;

use crate::resp::encode::{Output, Version};
use crate::resp::reply::Transaction;

/// After a wait this long, the replies so far are sent before the next request begins. That has a
/// timeout of its own, and a client must not wait for both.
pub(super) const LATE: Duration = Duration::from_millis(100);

/// What the next replies will be made of.
pub(super) enum Step {
    /// A reply that is encoded already, and waits for the requests before it.
    Local(Box<Output>),
    /// The reply to a `SELECT` that has not waited for the requests before it. If one of them is
    /// refused, the connection returns to the database `previous`, and refuses the `SELECT`.
    Select { previous: u8, reply: Box<Output> },
    /// The node's next answers.
    Node(Series),
}

/// Consecutive requests of one row, or one `EXEC`.
pub(super) struct Series {
    pub(super) transaction: Option<Box<Transaction>>,
    pub(super) version: Version,
    /// The indices in the batch of those without a reply.
    pub(super) requests: Range<usize>,
    pub(super) spec: &'static Spec,
}

/// Requests of a batch that the node executes together.
#[derive(Default)]
pub(super) struct Planned {
    pub(super) steps: Vec<Step>,
    /// The number of steps whose replies are encoded.
    pub(super) encoded: usize,
    pub(super) programs: Vec<Program>,
    /// The bytes of the replies that are there already.
    pub(super) local_bytes: usize,
    /// The budget's charges for the replies that are made already within transactions.
    pub(super) charges: Vec<Charge>,
    /// Some answers need a [review](super::review).
    pub(super) needs_review: bool,
    /// The connection has just executed a command itself, which may have waited.
    pub(super) has_run_local: bool,
    /// Whether the last replies have taken [`LATE`], and are not sent yet.
    pub(super) is_late: bool,
    /// The rights of the user have changed since the programs were permitted.
    pub(super) has_old_rights: bool,
    /// One of the answers so far is a transient error.
    pub(super) has_refusal: bool,
}

impl Planned {
    /// The number of requests for the node.
    pub(super) fn len(&self) -> usize {
        self.programs.len()
    }

    /// Forgets the requests, which have their replies.
    #[inline]
    pub(super) fn clear(&mut self) {
        Program::drop_all(&mut self.programs);
        self.steps.clear();
        self.charges.clear();
        self.encoded = 0;
        self.local_bytes = 0;
        self.needs_review = false;
        self.has_old_rights = false;
        self.has_refusal = false;
    }

    /// Makes the last reply that of a `SELECT` which has left the database `previous`.
    pub(super) fn note_select(&mut self, previous: u8) {
        if let Some(Step::Local(reply)) = self.steps.pop_if(|step| matches!(step, Step::Local(_))) {
            self.steps.push(Step::Select { previous, reply });
        }
    }

    /// Writes the reply to a request that needs no answer of the node. Before the first request for
    /// the node, it can go where it belongs at once.
    pub(super) fn reply(&mut self, output: &mut Output, write: impl FnOnce(&mut Output)) {
        if self.steps.is_empty() {
            return write(output);
        }
        let mut aside = Output::new();
        write(&mut aside);
        if !aside.is_empty() {
            self.local_bytes += aside.len();
            self.steps.push(Step::Local(Box::new(aside)));
        }
    }
}
