//! The memory of a thread's last long messages, for its next ones.
//!
//! The allocator returns such blocks to the kernel, and the page faults of a new block cost more
//! than the copies of its message.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::BytesMut;

/// The sizes of the blocks that are kept.
const SIZES: RangeInclusive<usize> = 128 << 10..=2 << 20;

/// The blocks that a thread keeps. One more replaces the oldest.
const MAX_BLOCKS: usize = 8;

thread_local! {
    /// Empty buffers. Each shares its block with a message, until that is dropped.
    static BLOCKS: RefCell<VecDeque<BytesMut>> = const { RefCell::new(VecDeque::new()) };
}

/// Returns an empty buffer for `size` bytes, if a block of about that size is free.
pub(super) fn take(size: usize) -> Option<BytesMut> {
    if !SIZES.contains(&size) {
        return None;
    }
    BLOCKS.with_borrow_mut(|blocks| {
        let fits = |block: &mut BytesMut| block.try_reclaim(size) && block.capacity() <= 2 * size;
        let found = blocks.iter_mut().rposition(fits)?;
        blocks.remove(found)
    })
}

/// Keeps the block of `message`, to use it again after the message is dropped.
pub(super) fn keep(message: &mut BytesMut) {
    if SIZES.contains(&message.capacity()) {
        let block = message.split_off(message.len());
        BLOCKS.with_borrow_mut(|blocks| {
            if blocks.len() == MAX_BLOCKS {
                blocks.pop_front();
            }
            blocks.push_back(block);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_is_used_again_only_after_its_message_and_for_a_similar_size() {
        let mut message = BytesMut::zeroed(1 << 20);
        keep(&mut message);
        let address = message.as_ptr();
        assert_eq!(take(1 << 20), None);
        drop(message);
        assert_eq!((take(200_000), take(2 << 20)), (None, None));
        let block = take(1 << 20).unwrap();
        assert_eq!((block.as_ptr(), block.len()), (address, 0));
    }
}
