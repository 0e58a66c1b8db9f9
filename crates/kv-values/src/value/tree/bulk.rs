//! Bulk loading of a tree: full leaves from left to right, then the branches level by level.

use super::Tree;
use super::leaf::{Form, LEAF_BYTES, Leaf, START_BYTES};
use super::node::Node;
use crate::value::record::{self, Record};

/// The records of a new tree, in their order.
#[derive(Default)]
pub(in crate::value) struct Leaves {
    full: Vec<Node>,
    last: Vec<u8>,
    /// What the records in `last` take in a leaf.
    used_bytes: usize,
}

impl Leaves {
    #[inline]
    pub(in crate::value) fn push(&mut self, record: Record<'_>) {
        let bytes = record::size(record) + START_BYTES;
        if self.used_bytes + bytes > LEAF_BYTES {
            self.end_leaf();
        }
        record::put(&mut self.last, record);
        self.used_bytes += bytes;
    }

    #[inline]
    pub(in crate::value) fn into_tree(mut self) -> Tree {
        self.end_leaf();
        Tree { root: Node::root(self.full) }
    }

    #[inline]
    fn end_leaf(&mut self) {
        self.full.extend(Leaf::new(&self.last, Form::Records).map(Node::leaf));
        self.last.clear();
        self.used_bytes = 0;
    }
}
