//! `Sorter` puts the keys of a table in ascending order.
//!
//! It sorts runs that fit into the CPU's cache, keeps them compressed, and merges them at the end.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

use super::{Block, Keys, entry};
use crate::tunable::Tunable;

/// The bytes of keys and their positions at which a run ends. The sort of a run does not yield.
const RUN_BYTES: Tunable = Tunable::new(512 << 10, &[4 << 10, 64]);

/// The keys that the sorter handles between two yields.
const TURN_KEYS: usize = 4096;

/// Takes different keys in any order.
#[derive(Default)]
pub struct Sorter {
    bytes: Vec<u8>,
    spans: Vec<Range<u32>>,
    runs: Vec<Run>,
}

/// Ascending keys. Runs compare by their present key.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    key: Vec<u8>,
    /// The last one is being read, at `at`.
    blocks: Vec<Block>,
    at: usize,
}

impl Run {
    /// Goes on to the next key. False at the end.
    fn advance(&mut self) -> bool {
        while let Some(block) = self.blocks.last() {
            if let Some(next) = entry(block, self.at.max(1)) {
                self.key.truncate(next.shared);
                self.key.extend_from_slice(next.rest);
                self.at = next.end;
                return true;
            }
            self.blocks.pop();
            self.at = 0;
        }
        false
    }
}

impl Sorter {
    #[inline]
    pub fn push(&mut self, key: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(key);
        self.spans.push(start..self.bytes.len() as u32);
        if self.bytes.len() + size_of_val(&self.spans[..]) >= RUN_BYTES.get() {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        let key = |span: &Range<u32>| &self.bytes[span.start as usize..span.end as usize];
        self.spans.sort_unstable_by_key(key);
        let mut keys = Keys::default();
        self.spans.drain(..).for_each(|span| keys.push(key(&span)));
        self.bytes.clear();
        let blocks = keys.finish().into_iter().rev().map(|(_, block)| block).collect();
        self.runs.push(Run { blocks, ..Run::default() });
    }

    pub fn finish(mut self) -> Keys {
        self.end_run();
        let mut runs: BinaryHeap<_> =
            self.runs.into_iter().filter_map(|mut run| run.advance().then_some(Reverse(run))).collect();
        let mut keys = Keys::default();
        let mut count = 0_usize;
        while let Some(mut first) = runs.peek_mut() {
            keys.push(&first.0.key);
            let has_more = first.0.advance();
            if !has_more {
                PeekMut::pop(first);
            }
            count += 1;
            if count.is_multiple_of(TURN_KEYS) {
                fiber_runtime::yield_now();
            }
        }
        keys
    }
}
