//! Questions about changes between nodes, and from `kvctl`. An answer is a line of JSON, and a
//! listing.
//!
//! The values of one transaction may be longer than a frame, so they travel as a stream.

use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::service::{Incoming, Outgoing};
use fiber_rpc::{CallContext, CallError, Caller, ClientStream, Code, MethodKind, Request, Service, Status};
use kv_protocol::slots;
use kv_values::feed::Listing;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::source::{Answer, ChangeSource, MAX_WAIT, Query, Question};

const SERVICE: &str = "moon.kv.KvChanges";
const READ: &str = "Read";
const READ_VALUES: &str = "ReadValues";

/// The method for `kvctl changes`. It takes the arguments of `CHANGES`.
pub const FEED_SERVICE: &str = "moon.kv.KvFeed";
pub const FOLLOW: &str = "Follow";

/// The bytes of a message in a stream.
const PART_BYTES: usize = 512 << 10;

/// What [`FOLLOW`] returns beside the changes.
#[derive(Serialize, Deserialize)]
pub struct Progress {
    pub cursor: String,
    pub lag_ms: i64,
}

/// Calls [`FOLLOW`]. `None` if the answer cannot be read.
///
/// # Errors
/// The call has failed. The code `Application` says that it must not be repeated.
pub fn follow(
    caller: &impl Caller,
    words: &[Vec<u8>],
    deadline: Instant,
) -> Result<Option<(Progress, Listing)>, CallError> {
    let opening = Request::new(FEED_SERVICE, FOLLOW, Bytes::new(), deadline);
    call_in_parts(caller, opening, slots::encode(&words)).map(|answer| decode(&answer))
}

pub fn encode(answer: &impl Serialize, listing: &Listing) -> Bytes {
    [&slots::encode(answer), &b"\n"[..], listing.as_bytes()].concat().into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, Listing)> {
    let (answer, listing) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')?);
    Some((slots::decode(answer).ok()?, Listing::decode(&listing[1..])?))
}

/// Sends one question, and joins the parts of its answer.
fn call_in_parts(caller: &impl Caller, opening: Request, question: Bytes) -> Result<Vec<u8>, CallError> {
    let ClientStream { sender, mut receiver } = caller.open(opening)?;
    sender.send(question).and_then(|()| sender.finish())?;
    let mut answer = Vec::new();
    while let Some(part) = receiver.recv()? {
        answer.extend_from_slice(&part);
    }
    Ok(answer)
}

/// Takes one question, and sends its answer in parts.
///
/// # Errors
/// `answer` or the stream has failed.
pub fn answer_in_parts(
    mut incoming: Incoming,
    outgoing: &Outgoing,
    answer: impl FnOnce(&[u8]) -> Result<Bytes, Status>,
) -> Result<(), Status> {
    let bytes = answer(&incoming.recv()?.unwrap_or_default())?;
    bytes.chunks(PART_BYTES).try_for_each(|part| outgoing.send(bytes.slice_ref(part)))
}

/// `None` if the node cannot answer now.
pub(super) fn call(
    caller: &impl Caller,
    question: &Question,
    deadline: Instant,
) -> Option<(Answer, Listing)> {
    let payload = slots::encode(question);
    match question {
        Question::Changes(Query { values: true, .. }) => decode(
            &call_in_parts(caller, Request::new(SERVICE, READ_VALUES, Bytes::new(), deadline), payload)
                .ok()?,
        ),
        _ => decode(&caller.unary(Request::new(SERVICE, READ, payload, deadline)).ok()?.payload),
    }
}

impl ChangeSource {
    fn answer_node(&self, payload: &[u8]) -> Result<Bytes, Status> {
        let mut question = slots::decode(payload).map_err(Status::invalid_argument)?;
        if let Question::Changes(query) = &mut question {
            query.wait = query.wait.map(|wait| wait.min(MAX_WAIT));
        }
        let (answer, listing) =
            self.answer(&question).map_err(|reason| Status::new(Code::Unavailable, reason))?;
        Ok(encode(&answer, &listing))
    }
}

impl Service for ChangeSource {
    fn name(&self) -> &str {
        SERVICE
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == READ_VALUES { MethodKind::ServerStreaming } else { MethodKind::Unary }
    }

    /// It only reads, and a reader that has left must not keep a fiber.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn call(&self, _: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        if method != READ {
            return Err(Status::unknown_method(SERVICE, method));
        }
        // The names of one entry may not fit into a frame.
        let bytes = self.answer_node(&payload)?;
        Ok(if bytes.len() > self.frame_bytes { encode(&Answer::Gone, &Listing::default()) } else { bytes })
    }

    fn stream(&self, _: &CallContext, _: &str, incoming: Incoming, outgoing: Outgoing) -> Result<(), Status> {
        answer_in_parts(incoming, &outgoing, |question| self.answer_node(question))
    }
}
