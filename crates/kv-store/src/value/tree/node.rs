//! `Node`: a subtree with its counts, and how an edit changes it.
//!
//! Most edits change one leaf in place and adjust the counts above it. If a node overflows, is
//! emptied or can join a neighbour, its parent is built anew from its children.

use std::ops::Range;
use std::sync::Arc;

use super::leaf::{LEAF_BYTES, Leaf};
use crate::value::allocation::{ARC_BYTES, allocation_bytes};
use crate::value::reclaimer::Dropped;
use crate::value::record::{self, Record};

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
    /// That of its first field. Most searches need no more of the field.
    head: Head,
}

#[derive(Clone)]
pub(super) enum Body {
    Leaf(Leaf),
    Branch(Arc<[Node]>),
}

/// The first 16 bytes of a field, filled with zeros.
pub(super) type Head = (u64, u64);

/// An edit within one leaf: `new` replaces the records in `slots`.
pub(super) struct Splice<'a> {
    pub(super) slots: Range<usize>,
    pub(super) new: Option<Record<'a>>,
    /// The bytes of the shared nodes that the edit has copied.
    pub(super) copied_bytes: usize,
}

/// What an edit has made of a node.
pub(super) enum Edited {
    InPlace,
    /// These nodes take its place: none, or several.
    Replaced(Vec<Node>),
}

/// Building and reading.
impl Node {
    pub(super) fn leaf(leaf: Leaf) -> Node {
        let head = head(first_field(&leaf));
        Node { len: leaf.len(), memory_bytes: leaf.memory_bytes(), head, body: Body::Leaf(leaf) }
    }

    fn branch(children: Arc<[Node]>) -> Node {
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
    pub(super) fn root(mut level: Vec<Node>) -> Option<Node> {
        while level.len() > 1 {
            level = parents(level);
        }
        level.pop()
    }

    /// Whether its first field is not after `field`, which has this `head`.
    #[inline]
    pub(super) fn begins_by(&self, head: Head, field: &[u8]) -> bool {
        if self.head == head { self.first_field() <= field } else { self.head < head }
    }

    fn first_field(&self) -> &[u8] {
        match &self.body {
            Body::Leaf(leaf) => first_field(leaf),
            Body::Branch(children) => children[0].first_field(),
        }
    }

    fn is_shared(&self) -> bool {
        match &self.body {
            Body::Leaf(leaf) => leaf.is_shared(),
            Body::Branch(children) => Arc::strong_count(children) > 1,
        }
    }

    /// The memory that no other version shares. The count ends when it has passed `limit`.
    pub(super) fn unshared_bytes(&self, limit: usize) -> usize {
        if self.is_shared() {
            return 0;
        }
        let Body::Branch(children) = &self.body else { return self.memory_bytes };
        let mut bytes = branch_bytes(children);
        for child in children.iter().filter(|child| !child.is_shared()) {
            let Some(left) = limit.checked_sub(bytes) else { break };
            bytes += child.unshared_bytes(left);
        }
        bytes
    }
}

/// Changes.
impl Node {
    /// Edits a leaf. `path` has the number of the child on each level.
    pub(super) fn splice(&mut self, path: &[u8], splice: &mut Splice<'_>) -> Edited {
        if self.is_shared() {
            splice.copied_bytes += self.memory_bytes.min(LEAF_BYTES);
        }
        match &mut self.body {
            Body::Leaf(leaf) => {
                let fits = leaf.splice(splice.slots.clone(), splice.new);
                if !fits {
                    let parts = split(leaf, splice);
                    return self.replace(parts);
                }
                self.memory_bytes = leaf.memory_bytes();
                if splice.slots.start == 0 {
                    self.head = head(first_field(leaf));
                }
            }
            Body::Branch(children) => {
                let children = Arc::make_mut(children);
                let index = usize::from(path[0]);
                let old_bytes = children[index].memory_bytes;
                let edited = children[index].splice(&path[1..], splice);
                let new_bytes = children[index].memory_bytes;
                if let Edited::Replaced(parts) = edited {
                    let all = joined(&[&children[..index], &parts, &children[index + 1..]]);
                    return self.replace(parents(all));
                }
                if new_bytes < old_bytes
                    && children[index.saturating_sub(1)..children.len().min(index + 2)]
                        .windows(2)
                        .any(|pair| pair[0].can_join(&pair[1]))
                {
                    let all = joined(&[children]);
                    return self.replace(parents(all));
                }
                self.memory_bytes = self.memory_bytes - old_bytes + new_bytes;
                self.head = children[0].head;
            }
        }
        self.len = self.len - splice.slots.len() + usize::from(splice.new.is_some());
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
    fn can_join(&self, next: &Node) -> bool {
        match (&self.body, &next.body) {
            (Body::Leaf(one), Body::Leaf(other)) => {
                one.used_bytes() + other.used_bytes() <= LEAF_BYTES * 3 / 4
            }
            (Body::Branch(one), Body::Branch(other)) => one.len() + other.len() <= FANOUT * 3 / 4,
            _ => unreachable!("siblings of {} and {} records differ in depth", self.len, next.len),
        }
    }

    fn join(&self, next: &Node) -> Node {
        match (&self.body, &next.body) {
            (Body::Leaf(one), Body::Leaf(other)) => {
                Node::leaf(Leaf::new(&[one.packed(), other.packed()].concat()).expect("no leaf is empty"))
            }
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

pub(super) fn head(field: &[u8]) -> Head {
    (record::ordinal_of(field), record::ordinal_of(field.get(8..).unwrap_or_default()))
}

fn first_field(leaf: &Leaf) -> &[u8] {
    leaf.records_from(0).next().expect("no leaf is empty").0
}

fn branch_bytes(children: &[Node]) -> usize {
    allocation_bytes(ARC_BYTES + size_of_val(children))
}

/// Splits a leaf at an edit, not in the middle. So pushes and appends leave full leaves behind.
#[cold]
fn split(leaf: &Leaf, splice: &Splice<'_>) -> Vec<Node> {
    let before = leaf.part(0..splice.slots.start);
    let new = Leaf::new(&record::spliced(&[], 0..0, splice.new));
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
fn parents(children: Vec<Node>) -> Vec<Node> {
    let count = children.len().div_ceil(FANOUT);
    let mut children = children.into_iter();
    let mut parents = Vec::with_capacity(count);
    for left in (1..=count).rev() {
        let taken = children.len().div_ceil(left);
        parents.push(Node::branch(children.by_ref().take(taken).collect()));
    }
    parents
}
