//! One spare buffer for each thread, which its connections use in turn for short frames.
//!
//! A buffer that a connection keeps for itself leaves the CPU's cache while the other connections
//! are served. The spare one was used a moment ago.

use std::cell::Cell;

use bytes::BytesMut;

/// A larger buffer stays with its connection, which is a busy one.
const MAX_CAPACITY: usize = 4 << 10;

thread_local! {
    static SPARE: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// Returns an empty buffer: the spare one, or a new one.
#[inline]
pub(super) fn take() -> BytesMut {
    SPARE.try_with(Cell::take).ok().flatten().unwrap_or_default()
}

/// Makes the memory of an empty buffer the spare one if it is small. Returns whether it did.
#[inline]
pub(super) fn give(buffer: &mut BytesMut) -> bool {
    assert!(buffer.is_empty(), "{} bytes would reach another connection", buffer.len());
    buffer.capacity() <= MAX_CAPACITY
        && SPARE.try_with(|spare| spare.set(Some(std::mem::take(buffer)))).is_ok()
}
