//! The binary form of a batch of requests, and of its answers.

use bytes::Bytes;

use super::backend::{MAX_BATCH_REQUESTS, Request, Response};
use super::codec::{DecodeError, Reader, VERSION, put_varint};
use super::error::Error;

/// The binary form of a batch, for forwarding: version byte, count, requests.
pub fn encode_requests(batch: &[Request]) -> Bytes {
    let payload: usize = batch.iter().map(Request::payload_bytes).sum();
    let mut out = Vec::with_capacity(payload + 32 * batch.len() + 16);
    out.push(VERSION);
    put_varint(&mut out, batch.len() as u64);
    for request in batch {
        request.put(&mut out);
    }
    Bytes::from(out)
}

/// Reads what [`encode_requests`] wrote.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn decode_requests(bytes: Bytes) -> Result<Vec<Request>, DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.version()?;
    let batch = reader.list(MAX_BATCH_REQUESTS, Request::take)?;
    reader.finish()?;
    Ok(batch)
}

/// The binary form of a batch's answers: version byte, count, answers.
pub fn encode_answers(answers: &[Result<Response, Error>]) -> Bytes {
    let mut out = Vec::with_capacity(16 * answers.len() + 16);
    out.push(VERSION);
    put_varint(&mut out, answers.len() as u64);
    for answer in answers {
        super::binary_form::put_answer(&mut out, answer);
    }
    Bytes::from(out)
}

/// As [`encode_answers`], in parts of at most `part_bytes` that are given to `send` one by one:
/// memory is taken for a part and for the largest value, not for all answers.
///
/// # Errors
/// The first error of `send`.
pub fn encode_answers_in_parts<E>(
    answers: &[Result<Response, Error>],
    part_bytes: usize,
    mut send: impl FnMut(Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let mut out = vec![VERSION];
    put_varint(&mut out, answers.len() as u64);
    for answer in answers {
        super::binary_form::put_answer_in_steps(&mut out, answer, |out| {
            if out.len() >= part_bytes {
                let mut full = Bytes::from(std::mem::take(out));
                while full.len() >= part_bytes {
                    send(full.split_to(part_bytes))?;
                }
                out.extend_from_slice(&full);
            }
            Ok(())
        })?;
    }
    send(Bytes::from(out))
}

/// Reads what [`encode_answers`] wrote.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn decode_answers(bytes: Bytes) -> Result<Vec<Result<Response, Error>>, DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.version()?;
    let answers = reader.list(MAX_BATCH_REQUESTS, super::binary_form::take_answer)?;
    reader.finish()?;
    Ok(answers)
}
