//! Bulk loading of a tree: full leaves from left to right, then the branches level by level.

use super::Tree;
use super::leaf::{Form, LEAF_BYTES, Leaf, START_BYTES, integers};
use super::node::Node;
use crate::value::record::{self, Record, Records};

/// Fewer bytes of integers before another element are not worth a leaf.
const MIN_INTEGER_BYTES: usize = 64;

const MAX_VARINT_BYTES: usize = 10;

/// The records of a new tree, in their order.
#[derive(Default)]
pub(in crate::value) struct Leaves {
    full: Vec<Node>,
    last: Vec<u8>,
    /// What the records in `last` take in a leaf.
    used_bytes: usize,
    /// The last leaf in place of `last`, while it has only [integers].
    varints: Vec<u8>,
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

    /// Adds the next element of a list.
    pub(in crate::value) fn push_element(&mut self, element: &[u8]) {
        let record_bytes = record::size((element, &[])) + START_BYTES;
        if (self.used_bytes + record_bytes).max(self.varints.len() + MAX_VARINT_BYTES) > LEAF_BYTES {
            self.end_leaf();
        }
        let is_added = self.last.is_empty() && integers::put(&mut self.varints, element);
        if is_added {
            return;
        }
        if self.varints.len() >= MIN_INTEGER_BYTES {
            self.end_leaf();
        }
        let before = integers::records(&std::mem::take(&mut self.varints));
        Records(&before).for_each(|record| self.push(record));
        self.push((element, &[]));
    }

    #[inline]
    pub(in crate::value) fn into_tree(mut self) -> Tree {
        self.end_leaf();
        Tree { root: Node::root(self.full) }
    }

    #[inline]
    fn end_leaf(&mut self) {
        self.full.extend(Leaf::new(&self.last, Form::Records).map(Node::leaf));
        self.full.extend(Leaf::of_integers(&self.varints).map(Node::leaf));
        self.varints.clear();
        self.last.clear();
        self.used_bytes = 0;
    }
}
