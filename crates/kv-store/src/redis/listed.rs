//! The reply that lists records of a collection.
//!
//! For a connection it is [written as RESP](Strings) at once. Scripts and other nodes get an
//! object for each element. So does a long reply, whose elements are metered one by one.
//!
//! An object for each element costs more than the command itself. A single value stays an object,
//! because its allocation is a small part of its command.

use kv_protocol::command::strings::{Shape, Strings};
use kv_values::tunable::Tunable;
use kv_values::value::record::{self, Record};

use super::collections::{fields, pairs};
use super::{Reply, WriteBatch, number};
use crate::keyspace::write_batch::CHANGE_WORK;

/// Most bytes that are written as RESP. Other fibers wait meanwhile, for less than a millisecond.
const MAX_WRITTEN_BYTES: Tunable = Tunable::new(256 << 10, &[40, 256 << 10]);

/// Lists the fields of `records`. A [map](Shape::Map) has their values, too, and
/// [scores](Shape::Scores) have them as numbers.
#[inline]
pub(super) fn listed<'a, I: Iterator<Item = Record<'a>>>(
    batch: &WriteBatch<'_>,
    shape: Shape,
    records: impl Fn() -> I,
) -> Reply {
    if batch.answers_connection()
        && let Some(strings) = written(shape, records())
    {
        // As much as the objects count.
        let per_record = if matches!(shape, Shape::Map | Shape::Scores) { 2 } else { 1 };
        let bytes = strings.count() * Reply::ELEMENT_BYTES / 2 + strings.text_bytes();
        batch.count_work(strings.count() / per_record * 2 * CHANGE_WORK + bytes);
        return Reply::Strings(shape, strings);
    }
    match shape {
        Shape::Array => Reply::Array(fields(batch, records())),
        Shape::Set => Reply::Set(fields(batch, records())),
        Shape::Map => {
            Reply::Map(pairs(batch, records().map(|(field, value)| (Reply::text(field), Reply::text(value)))))
        }
        Shape::Scores => Reply::Pairs(pairs(batch, records().map(scored))),
    }
}

/// A member of a sorted set with its score.
pub(super) fn scored((member, score): Record<'_>) -> (Reply, Reply) {
    (Reply::text(member), number::double(record::score(score)))
}

/// `None` if the reply is long.
fn written<'a>(shape: Shape, records: impl Iterator<Item = Record<'a>>) -> Option<Strings> {
    let mut strings = Strings::new();
    for (field, value) in records {
        let value_bytes = if shape == Shape::Map { value.len() } else { 0 };
        if strings.resp().len() + field.len() + value_bytes > MAX_WRITTEN_BYTES.get() {
            return None;
        }
        strings.push(field);
        match shape {
            Shape::Array | Shape::Set => {}
            Shape::Map => strings.push(value),
            Shape::Scores => number::with_text(record::score(value), |text| strings.push(text)),
        }
    }
    Some(strings)
}
