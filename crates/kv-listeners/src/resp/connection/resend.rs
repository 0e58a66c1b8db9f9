//! `Resend`: whether a client may send its whole pipeline again.
//!
//! After one of the [`RETRIED`] codes, some libraries resend every command of the pipeline. So a
//! refusal keeps such a code only if no write of its pipeline was executed, and none will be.
//! Otherwise the code becomes `NOTEXECUTED` just before the reply is sent.
//!
//! RESP does not mark the end of a pipeline. A pipeline continues while the node has more input.
//! Libraries and TCP cut long pipelines into pieces, so around long input it also continues over a
//! gap of less than [`PAUSE`].
//!
//! Counting every earlier write of the connection would be exact, but would end all retries on
//! pooled connections.

use std::time::Instant;

use fiber_runtime::time;

use crate::resp::encode::{NOT_EXECUTED, Output};
use crate::resp::pipeline::PAUSE;

/// The codes of refusals after which a library may resend more than the refused command.
pub(super) const RETRIED: &[&str] = &["CLUSTERDOWN", "TRYAGAIN", "LOADING", "BUSY"];

/// After these, redis-py's cluster client also resends what other shards have executed.
pub(super) const RETRIED_AT_ALL_SHARDS: &[&str] = &["CLUSTERDOWN", "LOADING"];

/// go-redis follows a redirect and resends the pipeline, too, so that the command runs twice.
const REDIRECTS: &[&str] = &["MOVED"];

/// Input is long from this size on. It is less than a TCP segment and than a library's buffer.
const LONG_BYTES: usize = 1024;

#[derive(Default)]
pub(super) struct Resend {
    safety: Safety,
    rest: Rest,
    /// Whether the current batch is a part of long input.
    is_long: bool,
    /// Whether the node has answered a request of this pipeline.
    has_answers: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Safety {
    /// The pipeline has had no effect so far.
    #[default]
    Safe,
    /// The client has got a retried code, so the rest of the pipeline must be refused.
    Promised,
    Unsafe,
}

/// What is known about the further requests of the pipeline.
#[derive(Clone, Copy, Default)]
enum Rest {
    #[default]
    Ended,
    /// They were read together with the current batch.
    Read,
    /// They have arrived after the current batch.
    Arrived,
    /// None were there at this moment.
    Unseen(Instant),
}

impl Resend {
    /// Begins a batch that is the start of `input_bytes` of input.
    #[inline(always)]
    pub(super) fn begin_batch(&mut self, input_bytes: usize) {
        let is_long = input_bytes >= LONG_BYTES;
        let continues = match self.rest {
            Rest::Unseen(since) => (is_long || self.is_long) && time::recent() < since + PAUSE,
            Rest::Ended => false,
            Rest::Read | Rest::Arrived => true,
        };
        if !continues {
            self.safety = Safety::Safe;
            self.has_answers = false;
        }
        self.is_long = is_long || (self.is_long && matches!(self.rest, Rest::Read));
        self.rest = Rest::Read;
    }

    /// Notes that all requests which were read have their replies.
    #[inline(always)]
    pub(super) fn note_drained(&mut self) {
        self.rest = Rest::Unseen(time::recent());
    }

    pub(super) fn note_arrival(&mut self) {
        self.rest = Rest::Arrived;
    }

    /// Notes that the socket has no input. `has_paused` if that has lasted for [`PAUSE`].
    pub(super) fn note_silence(&mut self, has_paused: bool) {
        if has_paused || (!self.is_long && self.safety != Safety::Unsafe) {
            self.rest = Rest::Ended;
        }
    }

    #[inline(always)]
    pub(super) fn note_answers(&mut self) {
        self.has_answers = true;
    }

    /// Notes a change of the database or the user. A resend would repeat the earlier requests under
    /// the new ones.
    pub(super) fn note_change(&mut self) {
        if self.has_answers {
            self.forbid();
        }
    }

    /// Notes a request that must not be sent again.
    #[inline(always)]
    pub(super) fn forbid(&mut self) {
        self.safety = Safety::Unsafe;
    }

    pub(super) fn is_long(&self) -> bool {
        self.is_long
    }

    pub(super) fn is_forbidden(&self) -> bool {
        self.safety == Safety::Unsafe
    }

    pub(super) fn is_promised(&self) -> bool {
        self.safety == Safety::Promised
    }

    /// Whether `output` has refusals that keep their codes if the pipeline ends here.
    #[inline]
    pub(super) fn depends_on_end(&self, output: &Output) -> bool {
        output.error_count() > 0 && self.safety == Safety::Safe && output.has_refusal(RETRIED)
    }

    /// Gives the refusals in `output` their final codes. `refuses_rest` if the node executes no
    /// further request of the pipeline.
    pub(super) fn settle(&mut self, output: &mut Output, refuses_rest: bool) {
        if self.safety == Safety::Safe && output.has_refusal(REDIRECTS) {
            self.forbid();
        }
        if self.depends_on_end(output) && !matches!(self.rest, Rest::Ended) {
            // A client that streams long requests may never pause, and would stay refused.
            self.safety = if refuses_rest && !self.is_long { Safety::Promised } else { Safety::Unsafe };
        }
        match self.safety {
            Safety::Safe => {}
            Safety::Promised => output.reword_refusals(REDIRECTS, NOT_EXECUTED),
            Safety::Unsafe => output.reword_refusals(RETRIED, NOT_EXECUTED),
        }
    }
}
