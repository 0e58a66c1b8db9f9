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

use super::arena::Arena;
use super::reclaimer::{self, MAX_INLINE_BYTES};
use super::record::{Record, Records};
use super::{Mover, Progress};
pub(super) use bulk::Leaves;
pub(super) use leaf::Form;
use leaf::{LEAF_BYTES, Leaf, MAX_LEAF_BYTES, Splice};
use node::{Body, Edited, Node};

/// Each further level takes five times as many edits, so no tree reaches this depth.
const MAX_DEPTH: usize = 32;

/// In a tree of more memory, the first and the last leaf [keep their room](Splice::keeps_room).
const MAX_TIGHT_BYTES: usize = 32 << 10;

/// The size up to which a level of a tree is likely to be in the cache.
const MAX_CACHED_BYTES: usize = 256 << 10;

/// Most entries of a stream that are decoded at a time. Many walks end early.
const MAX_DECODED: usize = 128;

/// The number of the child on each level, and then zeros.
type Path = [u8; MAX_DEPTH];

/// See the module's documentation.
#[derive(Clone, Default)]
pub(super) struct Tree {
    root: Option<Node>,
}

/// Where a record is, or would be. Valid for a tree and its clones until their next edit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    path: Path,
    slot: usize,
    /// Whether a search has found its field.
    pub(super) is_found: bool,
    /// Whether the search has ended at a record that exceeds a leaf.
    pub(super) is_at_long_record: bool,
}

/// Reading.
impl Tree {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.memory_bytes)
    }

    /// Whether dropping this version is work for the reclaimer.
    #[inline]
    pub(super) fn frees_much(&self) -> bool {
        let Some(root) = &self.root else { return false };
        root.memory_bytes > MAX_INLINE_BYTES && root.unshared_bytes(MAX_INLINE_BYTES) > MAX_INLINE_BYTES
    }

    /// Returns a tree of the same shape, in which the chosen nodes above the next records are
    /// copies. `None` if no node is chosen.
    pub(super) fn relocated(&self, progress: &mut Progress, mover: &mut Mover<'_>) -> Option<Tree> {
        Some(Tree { root: Some(self.root.as_ref()?.relocated(progress, mover)?) })
    }

    pub(super) fn find(&self, field: &[u8]) -> Position {
        let head = node::head(field);
        let mut path = [0; MAX_DEPTH];
        // A smaller node belongs to a level that exceeds the cache.
        let cold_bytes = self.memory_bytes() / (MAX_CACHED_BYTES / LEAF_BYTES);
        let leaf = self.descend(|level, children| {
            let index = node::search(children, head, field);
            if children[index].memory_bytes < cold_bytes {
                children[index].prefetch();
            }
            path[level] = index as u8;
            index
        });
        let is_at_long_record = leaf.is_some_and(|leaf| leaf.capacity() > LEAF_BYTES);
        let found = leaf.map_or(Err(0), |leaf| leaf.search(field));
        let (Ok(slot) | Err(slot)) = found;
        Position { path, slot, is_found: found.is_ok(), is_at_long_record }
    }

    /// The value of the field that was found.
    #[inline]
    pub(super) fn value(&self, position: &Position) -> Option<&[u8]> {
        self.value_with(position, None)
    }

    /// As [`Tree::value`], also for a stream. `texts` keeps what is decoded.
    #[inline]
    pub(super) fn value_with<'a>(
        &'a self,
        position: &Position,
        texts: Option<&'a Arena>,
    ) -> Option<&'a [u8]> {
        if !position.is_found {
            return None;
        }
        let leaf = self.descend(|level, _| position.path[level].into())?;
        leaf.read(position.slot, 1, texts).next().map(|(_, value)| value)
    }

    /// Returns how many fields are before `field`.
    #[inline]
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
    #[inline]
    pub(super) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        self.elements(ranks, None)
    }

    /// As [`Tree::range`], also for a stream. `texts` keeps what is decoded.
    pub(super) fn elements<'a>(
        &'a self,
        mut ranks: Range<usize>,
        texts: Option<&'a Arena>,
    ) -> impl Iterator<Item = Record<'a>> {
        let mut records = Records(&[]);
        let first = ranks.start;
        std::iter::from_fn(move || {
            let rank = ranks.next()?;
            if records.0.is_empty() {
                let (Position { slot, .. }, leaf) = self.locate(rank);
                let leaf = leaf?;
                if leaf.capacity() > MAX_LEAF_BYTES && !ranks.is_empty() {
                    // The CPU does not foresee the next piece of a long string.
                    self.locate(ranks.start).1.into_iter().for_each(Leaf::prefetch_piece);
                }
                // An entry is long, so a walk decodes at most twice as many as it has returned.
                let wanted = rank - first + 1;
                records = leaf.read(slot, wanted.min(MAX_DECODED).min(ranks.end - rank), texts);
            }
            records.next()
        })
    }

    /// Returns the position of a rank, and its leaf. The end belongs to the last leaf.
    #[inline(always)]
    fn locate(&self, mut rank: usize) -> (Position, Option<&Leaf>) {
        let mut path = [0; MAX_DEPTH];
        let mut len = self.len();
        let leaf = self.descend(|level, children| {
            let (index, before) = node::locate(children, len, rank);
            rank -= before;
            len = children[index].len;
            path[level] = index as u8;
            index
        });
        (Position { path, slot: rank, ..Position::default() }, leaf)
    }

    /// Returns the leaf below the child that `choose` names on each level; `None` without records.
    #[inline(always)]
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
        self.set_as(position, new, Form::Records)
    }

    /// As [`Tree::set`]. See [`Splice::form`].
    pub(super) fn set_as(&mut self, position: &Position, new: Option<Record<'_>>, form: Form) -> usize {
        let slots = position.slot..position.slot + usize::from(position.is_found);
        self.edit_leaf(&position.path, &Splice { slots, new, keeps_room: false, form })
    }

    /// Replaces the records with these ranks by one record, or by none.
    pub(super) fn splice(&mut self, ranks: Range<usize>, new: Option<Record<'_>>) -> usize {
        let form = Form::Records;
        assert!(ranks.end <= self.len(), "{ranks:?} of {} records", self.len());
        let is_at_end = ranks.start == 0 || ranks.end == self.len();
        let keeps_room = is_at_end && self.memory_bytes() > MAX_TIGHT_BYTES;
        if ranks.end == 0 {
            return self.edit_leaf(&[0; MAX_DEPTH], &Splice { slots: 0..0, new, keeps_room, form });
        }
        let mut left = ranks.len();
        let mut copied_bytes = 0;
        loop {
            let (Position { path, slot, .. }, leaf) = self.locate(ranks.start);
            let slots = slot..leaf.map_or(0, Leaf::len).min(slot + left);
            left -= slots.len();
            // The new record goes into a later leaf, so this one is not at the end.
            let keeps_room = keeps_room && (left == 0 || new.is_none());
            copied_bytes +=
                self.edit_leaf(&path, &Splice { slots, new: new.filter(|_| left == 0), keeps_room, form });
            if left == 0 {
                return copied_bytes;
            }
        }
    }

    fn edit_leaf(&mut self, path: &Path, splice: &Splice<'_>) -> usize {
        let Some(root) = &mut self.root else {
            self.root = splice.new.map(|new| Node::leaf(Leaf::of_one(new, false, splice.form)));
            return 0;
        };
        let mut copied_bytes = 0;
        if let Some(edited) = root.splice(path, splice, &mut copied_bytes) {
            self.repair(path, edited);
        }
        copied_bytes
    }

    /// See [`Node::repair`].
    #[inline(never)]
    fn repair(&mut self, path: &Path, leaf: Edited) {
        let expected_len = self.len();
        let root = self.root.as_mut().expect("a leaf was edited");
        if let Edited::Replaced(nodes) = root.repair(path, leaf) {
            self.root = Node::root(nodes);
        }
        while let Some(Node { body: Body::Branch(children), .. }) = &self.root
            && let [only] = &children[..]
        {
            self.root = Some(only.clone());
        }
        assert_eq!(self.len(), expected_len, "after an edit at {path:?}");
    }
}

impl Drop for Tree {
    #[inline]
    fn drop(&mut self) {
        if self.frees_much() {
            reclaimer::free(self.root.take().expect("it has nodes"));
        }
    }
}
