//! Bulk loading of a tree: full leaves from left to right, then the branches level by level.

use std::sync::Arc;

use super::{Branch, Child, FANOUT, LEAF_BYTES, Tree};
use crate::value::record::{self, Record};

/// The records of a new tree, in their order.
#[derive(Default)]
pub(in crate::value) struct Leaves {
    full: Vec<Child>,
    last: Vec<u8>,
}

impl Leaves {
    pub(in crate::value) fn push(&mut self, record: Record<'_>) {
        if self.last.len() + record::size(record) > LEAF_BYTES {
            self.full.extend(Child::leaf(&self.last));
            self.last.clear();
        }
        record::put(&mut self.last, record);
    }

    pub(in crate::value) fn into_tree(self) -> Tree {
        let mut level = self.full;
        level.extend(Child::leaf(&self.last));
        while level.len() > FANOUT {
            let parent = |children: &[Child]| Child::branches(Arc::new(Branch(children.to_vec())));
            level = level.chunks(FANOUT).flat_map(parent).collect();
        }
        level.shrink_to_fit();
        Tree { len: level.iter().map(|child| child.count).sum(), root: Branch(level) }
    }
}
