//! `Tree`: a persistent B+tree of records, which finds by rank and by field.
//!
//! ```text
//!   branch   [ len, head | len, head | ... ]          at most 16 children
//!                  │           │
//!   leaf     [ records ] [ records ]                  at most 1 KiB, or one long record
//! ```
//!
//! A clone shares all nodes. An edit copies the shared nodes on its path, and changes the others in
//! place. A search returns a [`Position`], which an edit follows without searching again.
//!
//! The user of a tree keeps the fields ascending if it wants to find them.

mod bulk;
mod leaf;
mod node;

#[cfg(test)]
mod tests;

use std::ops::Range;

use super::reclaimer::{self, MAX_INLINE_BYTES};
use super::record::{self, Record, Records};
pub(super) use bulk::Leaves;
use leaf::Leaf;
use node::{Body, Edited, Node, Splice};

/// Each further level takes five times as many edits, so no tree reaches this depth.
const MAX_DEPTH: usize = 30;

/// See the module's documentation.
#[derive(Clone, Default)]
pub(super) struct Tree {
    root: Option<Node>,
}

/// Where a record is, or would be. Valid for a tree and its clones until their next edit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    /// The number of the child on each level.
    path: [u8; MAX_DEPTH],
    slot: usize,
    /// Whether a search has found its field.
    pub(super) is_found: bool,
}

/// Reading.
impl Tree {
    pub(super) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.memory_bytes)
    }

    /// Whether dropping this version is work for the reclaimer.
    pub(super) fn frees_much(&self) -> bool {
        let Some(root) = &self.root else { return false };
        root.memory_bytes > MAX_INLINE_BYTES && root.unshared_bytes(MAX_INLINE_BYTES) > MAX_INLINE_BYTES
    }

    pub(super) fn find(&self, field: &[u8]) -> Position {
        let head = node::head(field);
        let mut path = [0; MAX_DEPTH];
        let leaf = self.descend(|level, children| {
            let index = children[1..].partition_point(|child| child.begins_by(head, field));
            path[level] = index as u8;
            index
        });
        match leaf.map_or(Err(0), |leaf| leaf.search(field)) {
            Ok(slot) => Position { path, slot, is_found: true },
            Err(slot) => Position { path, slot, is_found: false },
        }
    }

    /// The value of the field that was found.
    pub(super) fn value(&self, position: &Position) -> Option<&[u8]> {
        if !position.is_found {
            return None;
        }
        let leaf = self.descend(|level, _| position.path[level].into())?;
        leaf.records_from(position.slot).next().map(|(_, value)| value)
    }

    /// Returns how many fields are before `field`.
    pub(super) fn rank(&self, field: &[u8]) -> usize {
        let position = self.find(field);
        let mut rank = position.slot;
        self.descend(|level, children| {
            let index = usize::from(position.path[level]);
            rank += children[..index].iter().map(|child| child.len).sum::<usize>();
            index
        });
        rank
    }

    /// Returns the records with these ranks, in ascending order.
    pub(super) fn range(&self, mut ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        let mut records = Records(&[]);
        std::iter::from_fn(move || {
            let rank = ranks.next()?;
            if records.0.is_empty() {
                let (position, leaf) = self.locate(rank);
                records = leaf?.records_from(position.slot);
            }
            records.next()
        })
    }

    /// Returns the position of a rank, and its leaf. The end belongs to the last leaf.
    fn locate(&self, mut rank: usize) -> (Position, Option<&Leaf>) {
        let mut path = [0; MAX_DEPTH];
        let leaf = self.descend(|level, children| {
            let mut index = 0;
            while index + 1 < children.len() && rank >= children[index].len {
                rank -= children[index].len;
                index += 1;
            }
            path[level] = index as u8;
            index
        });
        (Position { path, slot: rank, is_found: false }, leaf)
    }

    /// Returns the leaf below the child that `choose` names on each level; `None` without records.
    fn descend(&self, mut choose: impl FnMut(usize, &[Node]) -> usize) -> Option<&Leaf> {
        let mut node = self.root.as_ref()?;
        let mut level = 0;
        loop {
            match &node.body {
                Body::Leaf(leaf) => return Some(leaf),
                Body::Branch(children) => node = &children[choose(level, children)],
            }
            level += 1;
        }
    }

    /// The levels of branches.
    #[cfg(test)]
    pub(super) fn depth(&self) -> usize {
        let mut depth = 0;
        self.descend(|_, _| {
            depth += 1;
            0
        });
        depth
    }
}

/// Changes. Each returns about the bytes of the shared nodes that it has copied.
impl Tree {
    /// Adds, replaces or removes the record of the field that has this [position](Tree::find).
    pub(super) fn set(&mut self, position: &Position, new: Option<Record<'_>>) -> usize {
        self.edit_leaf(position, position.is_found.into(), new)
    }

    /// Replaces the records with these ranks by one record, or by none.
    pub(super) fn splice(&mut self, ranks: Range<usize>, new: Option<Record<'_>>) -> usize {
        assert!(ranks.end <= self.len(), "{ranks:?} of {} records", self.len());
        let mut left = ranks.len();
        let mut copied_bytes = 0;
        loop {
            let (position, leaf) = self.locate(ranks.start);
            let in_leaf = leaf.map_or(0, Leaf::len) - position.slot;
            if left <= in_leaf {
                return copied_bytes + self.edit_leaf(&position, left, new);
            }
            copied_bytes += self.edit_leaf(&position, in_leaf, None);
            left -= in_leaf;
        }
    }

    fn edit_leaf(&mut self, position: &Position, removed: usize, new: Option<Record<'_>>) -> usize {
        let expected_len = self.len() - removed + usize::from(new.is_some());
        let Some(root) = &mut self.root else {
            self.root = Leaf::new(&record::spliced(&[], 0..0, new)).map(Node::leaf);
            return 0;
        };
        let mut splice = Splice { slots: position.slot..position.slot + removed, new, copied_bytes: 0 };
        match root.splice(&position.path, &mut splice) {
            Edited::InPlace => {}
            Edited::Replaced(nodes) => self.root = Node::root(nodes),
        }
        while let Some(Node { body: Body::Branch(children), .. }) = &self.root
            && let [only] = &children[..]
        {
            self.root = Some(only.clone());
        }
        assert_eq!(self.len(), expected_len, "{removed} records were replaced at {position:?}");
        splice.copied_bytes
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if self.frees_much() {
            reclaimer::free(self.root.take().expect("it has nodes"));
        }
    }
}
