//! `Arena`: keeps the text that reads have made of the entries of a stream, so that they can lend
//! it as they lend any other record.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A binary tree of buffers, which only grows.
#[derive(Default)]
pub(super) struct Arena(OnceLock<Box<Node>>);

struct Node {
    bytes: Vec<u8>,
    /// Counts the buffers below it. Its children take them in turns, so the tree stays balanced.
    passed: AtomicUsize,
    children: [Arena; 2],
}

impl Arena {
    /// Keeps bytes until the arena is dropped or cleared.
    pub(super) fn keep(&self, bytes: Vec<u8>) -> &[u8] {
        let mut new = Some(Box::new(Node { bytes, passed: 0.into(), children: Default::default() }));
        let mut arena = self;
        loop {
            let node = arena.0.get_or_init(|| new.take().expect("the walk ends when it is taken"));
            if new.is_none() {
                return &node.bytes;
            }
            arena = &node.children[node.passed.fetch_add(1, Relaxed) % 2];
        }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.0.take();
    }
}
