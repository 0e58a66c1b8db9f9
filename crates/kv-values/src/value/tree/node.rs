//! `Node`: a subtree with its counts, and how an edit changes it.
//!
//! Most edits change one leaf in place, and adjust the counts of records on their way down. If the
//! memory or the first field of the leaf changes, a second pass repairs the nodes above it. If a
//! node overflows, is emptied or can join a neighbour, that pass builds its parent anew.

use fiber_runtime::cache::prefetch;

use super::leaf::{LEAF_BYTES, Leaf, Splice, entries};
use super::{MAX_DEPTH, Path};
use crate::value::allocation::{SHARED_BYTES, Shared, allocation_bytes, make_mut};
use crate::value::reclaimer::Dropped;
use crate::value::{Mover, Progress, record};

/// Most children of a branch. A copy of a path counts a reference to each child on each level.
const FANOUT: usize = 16;

/// # Invariants
/// No node is empty, and all leaves below a node have the same depth.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) body: Body,
    /// Records below it.
    pub(super) len: usize,
    /// The memory of its body and of all nodes below it.
    pub(super) memory_bytes: usize,
    /// The head of the node's first field. Most searches need no more of the field. No search reads
    /// the head of the first node of a level, so edits of the first leaf leave it out of date.
    head: Head,
}

#[derive(Clone)]
pub(super) enum Body {
    Leaf(Leaf),
    Branch(Shared<[Node]>),
}

/// The first 16 bytes of a field, filled with zeros.
pub(super) type Head = (u64, u64);

/// What an edit has made of a node.
pub(super) enum Edited {
    InPlace,
    /// The nodes that replace the edited one: none, or several.
    Replaced(Vec<Node>),
}

/// Building and reading.
impl Node {
    #[inline]
    pub(super) fn leaf(leaf: Leaf) -> Node {
        let head = head(leaf.first_field(&mut [0; _]));
        Node { len: leaf.len(), memory_bytes: leaf.memory_bytes(), head, body: Body::Leaf(leaf) }
    }

    fn branch(children: Shared<[Node]>) -> Node {
        assert!((1..=FANOUT).contains(&children.len()), "a branch of {} children", children.len());
        let below: usize = children.iter().map(|child| child.memory_bytes).sum();
        Node {
            len: children.iter().map(|child| child.len).sum(),
            memory_bytes: branch_bytes(&children) + below,
            head: children[0].head,
            body: Body::Branch(children),
        }
    }

    /// Returns the root above nodes of one depth; `None` without nodes.
    #[inline]
    pub(super) fn root(mut level: Vec<Node>) -> Option<Node> {
        while level.len() > 1 {
            level = parents(level);
        }
        level.pop()
    }

    /// Whether its first field is not after `field`, which has this `head`.
    #[inline]
    fn begins_by(&self, head: Head, field: &[u8]) -> bool {
        if self.head.0 != head.0 {
            return self.head.0 < head.0;
        }
        if self.head.1 != head.1 { self.head.1 < head.1 } else { self.first_field(&mut [0; _]) <= field }
    }

    #[cfg(test)]
    pub(super) fn has_exact_head(&self) -> bool {
        self.head == head(self.first_field(&mut [0; _]))
    }

    fn first_field<'a>(&'a self, buffer: &'a mut entries::Field) -> &'a [u8] {
        match &self.body {
            Body::Leaf(leaf) => leaf.first_field(buffer),
            Body::Branch(children) => children[0].first_field(buffer),
        }
    }

    #[inline]
    fn is_shared(&self) -> bool {
        match &self.body {
            Body::Leaf(leaf) => leaf.is_shared(),
            Body::Branch(children) => !children.is_unique(),
        }
    }

    /// Loads its body into the cache at once. A binary search would wait for each of its steps.
    #[inline]
    pub(super) fn prefetch(&self) {
        match &self.body {
            Body::Leaf(leaf) => leaf.prefetch(),
            Body::Branch(children) => prefetch(&children[..]),
        }
    }

    /// See [`Tree::relocated`](super::Tree::relocated).
    pub(super) fn relocated(&self, progress: &mut Progress, mover: &mut Mover<'_>) -> Option<Node> {
        if !progress.enters(self.len, mover) {
            return None;
        }
        let body = match &self.body {
            _ if mover.has_long_pin && self.is_shared() => {
                progress.pass(self.len);
                return None;
            }
            Body::Leaf(leaf) => {
                progress.pass(self.len);
                Body::Leaf(leaf.relocated(mover)?)
            }
            Body::Branch(children) => Body::Branch(relocated_children(children, progress, mover)?),
        };
        Some(Node { body, ..*self })
    }

    /// The memory that no other version shares. The count ends when it has passed `limit`.
    #[inline]
    pub(super) fn unshared_bytes(&self, limit: usize) -> usize {
        match &self.body {
            _ if self.is_shared() => 0,
            Body::Leaf(_) => self.memory_bytes,
            Body::Branch(children) => unshared_branch_bytes(children, limit),
        }
    }
}

/// Changes.
impl Node {
    /// Edits the leaf at the end of `path`, and adds the bytes of the shared nodes that it copies
    /// to `copied_bytes`. Returns what has become of the leaf, if the path needs a
    /// [repair](Node::repair).
    #[inline]
    pub(super) fn splice(
        &mut self,
        path: &Path,
        splice: &Splice<'_>,
        copied_bytes: &mut usize,
    ) -> Option<Edited> {
        let added = isize::from(splice.new.is_some()) - splice.slots.len() as isize;
        let mut node = self;
        let mut level = 0;
        let leaf = loop {
            node.len = node.len.wrapping_add_signed(added);
            match &mut node.body {
                Body::Leaf(leaf) => {
                    if leaf.is_shared() {
                        std::hint::cold_path();
                        *copied_bytes += node.memory_bytes.min(LEAF_BYTES);
                    }
                    break leaf;
                }
                Body::Branch(children) => {
                    if !children.is_unique() {
                        std::hint::cold_path();
                        *copied_bytes += node.memory_bytes.min(LEAF_BYTES);
                        *children = copy(children);
                    }
                    let children = Shared::get_mut(children).expect("nothing shares a copy");
                    node = &mut children[usize::from(path[level])];
                }
            }
            level += 1;
        };
        let old_capacity = leaf.capacity();
        let fits = leaf.splice(splice);
        if !fits {
            return Some(Edited::Replaced(split(leaf, splice)));
        }
        let changes_head = splice.slots.start == 0 && *path != [0; MAX_DEPTH];
        (changes_head || leaf.capacity() != old_capacity).then_some(Edited::InPlace)
    }

    /// Brings the memory, the heads and the children of the nodes on `path` up to date, after an
    /// edit has made `leaf` of the last one. Returns what has become of this node.
    pub(super) fn repair(&mut self, path: &[u8], leaf: Edited) -> Edited {
        let children = match &mut self.body {
            Body::Branch(children) => make_mut(children, copy),
            Body::Leaf(own) => {
                if let Edited::Replaced(parts) = leaf {
                    return self.replace(parts);
                }
                self.memory_bytes = own.memory_bytes();
                self.head = head(own.first_field(&mut [0; _]));
                return Edited::InPlace;
            }
        };
        let index = usize::from(path[0]);
        let old_bytes = children[index].memory_bytes;
        if let Edited::Replaced(parts) = children[index].repair(&path[1..], leaf) {
            let all = joined(&[&children[..index], &parts, &children[index + 1..]]);
            return self.replace(parents(all));
        }
        let new_bytes = children[index].memory_bytes;
        let around = &children[index.saturating_sub(1)..children.len().min(index + 2)];
        if new_bytes < old_bytes && around.windows(2).any(|pair| pair[0].can_join(&pair[1])) {
            let all = joined(&[children]);
            return self.replace(parents(all));
        }
        self.memory_bytes = self.memory_bytes - old_bytes + new_bytes;
        self.head = children[0].head;
        Edited::InPlace
    }

    #[cold]
    fn replace(&mut self, mut nodes: Vec<Node>) -> Edited {
        if nodes.len() != 1 {
            return Edited::Replaced(nodes);
        }
        *self = nodes.remove(0);
        Edited::InPlace
    }

    /// Whether both fill at most three quarters of a node, so that no split follows at once.
    #[inline]
    fn can_join(&self, next: &Node) -> bool {
        match (&self.body, &next.body) {
            (Body::Leaf(one), Body::Leaf(other)) => one.joined_bytes(other) <= LEAF_BYTES * 3 / 4,
            (Body::Branch(one), Body::Branch(other)) => one.len() + other.len() <= FANOUT * 3 / 4,
            _ => unreachable!("siblings of {} and {} records differ in depth", self.len, next.len),
        }
    }

    fn join(&self, next: &Node) -> Node {
        match (&self.body, &next.body) {
            (Body::Leaf(one), Body::Leaf(other)) => Node::leaf(one.join(other)),
            (Body::Branch(one), Body::Branch(other)) => Node::branch(joined(&[one, other]).into()),
            _ => unreachable!("siblings of {} and {} records differ in depth", self.len, next.len),
        }
    }
}

impl Dropped for Node {
    fn is_last_version(&self) -> bool {
        self.unshared_bytes(usize::MAX) == self.memory_bytes
    }
}

/// Returns the number of the child that has a field, or would get it.
#[inline]
pub(super) fn search(children: &[Node], head: Head, field: &[u8]) -> usize {
    let mut first = 0;
    let mut end = children.len();
    while end - first > 1 {
        let middle = (first + end) / 2;
        if children[middle].begins_by(head, field) {
            first = middle;
        } else {
            end = middle;
        }
    }
    first
}

/// Returns the number of the child that has a rank, and the records before that child. It counts
/// from the nearer end of the `len` records.
#[inline]
pub(super) fn locate(children: &[Node], len: usize, rank: usize) -> (usize, usize) {
    if rank < len / 2 {
        let mut index = 0;
        let mut before = 0;
        while before + children[index].len <= rank {
            before += children[index].len;
            index += 1;
        }
        return (index, before);
    }
    let mut index = children.len() - 1;
    let mut before = len - children[index].len;
    while before > rank {
        index -= 1;
        before -= children[index].len;
    }
    (index, before)
}

#[inline]
pub(super) fn head(field: &[u8]) -> Head {
    (record::ordinal_of(field), record::ordinal_of(field.get(8..).unwrap_or_default()))
}

fn copy(children: &[Node]) -> Shared<[Node]> {
    children.iter().cloned().collect()
}

fn relocated_children(
    children: &[Node],
    progress: &mut Progress,
    mover: &mut Mover<'_>,
) -> Option<Shared<[Node]>> {
    // The branch is copied last, because its children look shared from then on.
    let moved: Vec<_> = children.iter().map(|child| child.relocated(progress, mover)).collect();
    if moved.iter().all(Option::is_none) && !mover.takes(children) {
        return None;
    }
    Some(moved.into_iter().zip(children).map(|(new, old)| new.unwrap_or_else(|| old.clone())).collect())
}

#[inline]
fn branch_bytes(children: &[Node]) -> usize {
    allocation_bytes(SHARED_BYTES + size_of_val(children))
}

#[inline(never)]
fn unshared_branch_bytes(children: &[Node], limit: usize) -> usize {
    let mut bytes = branch_bytes(children);
    for child in children {
        let Some(left) = limit.checked_sub(bytes) else { break };
        bytes += child.unshared_bytes(left);
    }
    bytes
}

/// Splits a leaf at an edit, not in the middle. So pushes and appends leave full leaves behind.
#[cold]
fn split(leaf: &Leaf, splice: &Splice<'_>) -> Vec<Node> {
    let before = leaf.part(0..splice.slots.start);
    let new = splice.new.map(|new| {
        Leaf::of_one(
            new,
            splice.keeps_room && (before.is_none() || splice.slots.end == leaf.len()),
            splice.form,
        )
    });
    let after = leaf.part(splice.slots.end..leaf.len());
    let parts: Vec<Node> = [before, new, after].into_iter().flatten().map(Node::leaf).collect();
    joined(&[&parts])
}

/// Returns the nodes of all runs, with small neighbours joined.
#[inline(never)]
fn joined(runs: &[&[Node]]) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::with_capacity(FANOUT + 2);
    for node in runs.iter().copied().flatten() {
        match nodes.last_mut() {
            Some(last) if last.can_join(node) => *last = last.join(node),
            _ => nodes.push(node.clone()),
        }
    }
    nodes
}

/// Divides nodes evenly among the fewest branches that hold them.
fn parents(mut children: Vec<Node>) -> Vec<Node> {
    let count = children.len().div_ceil(FANOUT);
    if count == 1 {
        return vec![Node::branch(children.into())];
    }
    let mut parents = Vec::with_capacity(count);
    for left in (1..=count).rev() {
        let taken = children.len().div_ceil(left);
        parents.push(Node::branch(children.drain(..taken).collect()));
    }
    parents
}
