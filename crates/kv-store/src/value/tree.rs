//! `Tree`: a persistent B+tree of records, which finds by rank and by field.
//!
//! ```text
//!   Branch   [ count, head | count, head | ... ]      at most 16 children
//!                  │             │
//!   Leaf     [ records ]   [ records ]                at most 1 KiB, or one long record
//! ```
//!
//! A clone shares all nodes. A change copies those on its path that are shared. The tree changes by
//! rank only: its user keeps the fields ascending if it wants to find them.

mod bulk;

use std::ops::Range;
use std::sync::Arc;

use smallvec::{SmallVec, smallvec};

use super::allocation::{ARC_BYTES, allocation_bytes};
use super::reclaimer::{self, Dropped, MAX_INLINE_BYTES};
use super::record::{self, Record, Records};
pub(super) use bulk::Leaves;

const LEAF_BYTES: usize = 1024;
const FANOUT: usize = 16;

/// # Invariants
/// No child is empty, and all leaves have the same depth.
#[derive(Clone, Default)]
pub(super) struct Tree {
    root: Branch,
    len: usize,
}

#[derive(Clone, Default)]
struct Branch(Vec<Child>);

#[derive(Clone)]
struct Child {
    node: Node,
    /// Records below it.
    count: usize,
    /// The memory of its node and of all below it.
    bytes: usize,
    /// See [`head`]: that of its first field. Most searches need no more of it.
    head: [u64; 2],
}

#[derive(Clone)]
enum Node {
    Leaf(Arc<[u8]>),
    Branch(Arc<Branch>),
}

/// The first 16 bytes of a field, filled with zeros.
fn head(field: &[u8]) -> [u64; 2] {
    [record::ordinal_of(field), record::ordinal_of(field.get(8..).unwrap_or_default())]
}

impl Tree {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.root.memory_bytes()
    }

    /// Whether dropping this version is work for the reclaimer.
    pub(super) fn frees_much(&self) -> bool {
        self.memory_bytes() > MAX_INLINE_BYTES
            && self.root.unshared_bytes(MAX_INLINE_BYTES) > MAX_INLINE_BYTES
    }

    /// Returns how many fields are before `field`, and its value if it is there.
    pub(super) fn find(&self, field: &[u8]) -> (usize, Option<&[u8]>) {
        let (mut children, mut rank, wanted) = (&self.root.0, 0, head(field));
        loop {
            let is_before =
                |child: &Child| child.head < wanted || (child.head == wanted && child.first() <= field);
            let Some(place) = children.partition_point(is_before).checked_sub(1) else { return (rank, None) };
            rank += children[..place].iter().map(|child| child.count).sum::<usize>();
            let leaf = match &children[place].node {
                Node::Leaf(leaf) => leaf,
                Node::Branch(branch) => {
                    children = &branch.0;
                    continue;
                }
            };
            for (other, value) in Records(leaf) {
                // The first bytes decide nearly always, without a call of `memcmp`.
                if record::ordinal_of(other) >= wanted[0] && other >= field {
                    return (rank, (other == field).then_some(value));
                }
                rank += 1;
            }
            return (rank, None);
        }
    }

    /// Returns the leaf that has the record with this rank, and the rank of its first record.
    pub(super) fn leaf(&self, rank: usize) -> (&[u8], usize) {
        let (mut branch, mut offset) = (&self.root, rank);
        loop {
            let place;
            (place, offset) = branch.locate(offset);
            match branch.0.get(place).map(|child| &child.node) {
                Some(Node::Branch(below)) => branch = below,
                Some(Node::Leaf(leaf)) => return (leaf, rank - offset),
                None => return (&[], 0),
            }
        }
    }

    /// Replaces the records with these ranks by one record, or by none. Returns the bytes of the
    /// shared nodes that it has copied.
    pub(super) fn splice(&mut self, ranks: Range<usize>, new: Option<Record<'_>>) -> usize {
        assert!(ranks.end <= self.len, "{ranks:?} of {} records", self.len);
        self.len = self.len - ranks.len() + usize::from(new.is_some());
        if self.root.0.is_empty() {
            self.root.0 =
                new.and_then(|new| Child::leaf(&record::spliced(&[], 0..0, Some(new)))).into_iter().collect();
            return 0;
        }
        let mut copied = 0;
        self.root.splice(ranks, new, &mut copied);
        if self.root.0.len() > FANOUT {
            self.root.0 = Child::branches(Arc::new(std::mem::take(&mut self.root))).into_vec();
        }
        while let [Child { node: Node::Branch(only), .. }] = &self.root.0[..] {
            self.root = Branch::clone(only);
        }
        copied
    }

    #[cfg(test)]
    pub(super) fn depth(&self) -> usize {
        let below = |branch: &&Branch| match &branch.0.first()?.node {
            Node::Branch(below) => Some(Arc::clone(below)),
            Node::Leaf(_) => None,
        };
        1 + std::iter::successors(below(&&self.root), |branch| below(&&**branch)).count()
    }
}

impl Branch {
    fn memory_bytes(&self) -> usize {
        let below: usize = self.0.iter().map(|child| child.bytes).sum();
        allocation_bytes(self.0.capacity() * size_of::<Child>()) + below
    }

    /// The memory that no other version shares. The count ends when it has passed `limit`.
    fn unshared_bytes(&self, limit: usize) -> usize {
        let mut bytes = allocation_bytes(self.0.capacity() * size_of::<Child>());
        for child in &self.0 {
            let Some(left) = limit.checked_sub(bytes) else { break };
            bytes += match &child.node {
                Node::Leaf(leaf) if Arc::strong_count(leaf) == 1 => child.bytes,
                Node::Branch(branch) if Arc::strong_count(branch) == 1 => {
                    allocation_bytes(ARC_BYTES + size_of::<Branch>()) + branch.unshared_bytes(left)
                }
                _ => 0,
            };
        }
        bytes
    }

    /// Returns the child that has a rank, and the rank within it. The end belongs to the last one.
    fn locate(&self, mut rank: usize) -> (usize, usize) {
        let mut place = 0;
        while place + 1 < self.0.len() && rank >= self.0[place].count {
            rank -= self.0[place].count;
            place += 1;
        }
        (place, rank)
    }

    fn splice(&mut self, ranks: Range<usize>, mut new: Option<Record<'_>>, copied: &mut usize) {
        let (first, mut offset) = self.locate(ranks.start);
        let (mut place, mut left) = (first, ranks.len());
        while left > 0 || new.is_some() {
            let child = self.0.remove(place);
            let taken = left.min(child.count - offset);
            for part in child.spliced(offset..offset + taken, new.take(), copied) {
                self.0.insert(place, part);
                place += 1;
            }
            (left, offset) = (left - taken, 0);
        }
        for second in (first.max(1)..=place.min(self.0.len().saturating_sub(1))).rev() {
            if let Some(joined) = self.0[second - 1].joined(&self.0[second]) {
                self.0[second - 1] = joined;
                self.0.remove(second);
            }
        }
    }
}

impl Child {
    #[inline]
    fn new(node: Node, count: usize, head: [u64; 2]) -> Child {
        let bytes = match &node {
            Node::Leaf(leaf) => allocation_bytes(ARC_BYTES + leaf.len()),
            Node::Branch(branch) => allocation_bytes(ARC_BYTES + size_of::<Branch>()) + branch.memory_bytes(),
        };
        Child { node, count, bytes, head }
    }

    fn leaf(packed: &[u8]) -> Option<Child> {
        let (first, _) = Records(packed).next()?;
        Some(Child::new(Node::Leaf(packed.into()), Records(packed).count(), head(first)))
    }

    /// Returns no child for an empty branch, and two for one that is too large.
    fn branches(mut branch: Arc<Branch>) -> SmallVec<[Child; 3]> {
        let second = (branch.0.len() > FANOUT)
            .then(|| Arc::new(Branch(Arc::make_mut(&mut branch).0.split_off(FANOUT / 2))));
        let child = |branch: Arc<Branch>| {
            let (head, count) = (branch.0.first()?.head, branch.0.iter().map(|child| child.count).sum());
            Some(Child::new(Node::Branch(branch), count, head))
        };
        [branch].into_iter().chain(second).filter_map(child).collect()
    }

    fn first(&self) -> &[u8] {
        match &self.node {
            Node::Leaf(leaf) => Records(leaf).next().unwrap_or_default().0,
            Node::Branch(branch) => branch.0[0].first(),
        }
    }

    /// Returns what takes its place after a change.
    fn spliced(
        self,
        ranks: Range<usize>,
        new: Option<Record<'_>>,
        copied: &mut usize,
    ) -> SmallVec<[Child; 3]> {
        *copied += match &self.node {
            Node::Leaf(leaf) if Arc::strong_count(leaf) > 1 => leaf.len().min(LEAF_BYTES),
            Node::Branch(branch) if Arc::strong_count(branch) > 1 => size_of_val(&branch.0[..]),
            _ => 0,
        };
        let leaf = match self.node {
            _ if ranks.len() == self.count && new.is_none() => return SmallVec::new(),
            Node::Leaf(ref leaf) => leaf,
            Node::Branch(mut branch) => {
                Arc::make_mut(&mut branch).splice(ranks, new, copied);
                return Child::branches(branch);
            }
        };
        let span = if ranks.start == self.count {
            leaf.len()..leaf.len()
        } else {
            record::span(leaf, ranks.clone())
        };
        if leaf.len() - span.len() + new.map_or(0, record::size) <= LEAF_BYTES {
            let (packed, count) =
                (record::spliced(leaf, span, new), self.count - ranks.len() + usize::from(new.is_some()));
            let head =
                if ranks.start > 0 { self.head } else { head(Records(&packed).next().unwrap_or_default().0) };
            return smallvec![Child::new(Node::Leaf(packed.into()), count, head)];
        }
        // The parent joins short parts. A long record is not copied because of its neighbours.
        let part =
            |bytes: &[u8]| if bytes.len() == leaf.len() { Some(self.clone()) } else { Child::leaf(bytes) };
        let parts = [
            part(&leaf[..span.start]),
            Child::leaf(&record::spliced(&[], 0..0, new)),
            part(&leaf[span.end..]),
        ];
        parts.into_iter().flatten().collect()
    }

    /// Returns one child for it and the next, if they are small.
    fn joined(&self, next: &Child) -> Option<Child> {
        let node = match (&self.node, &next.node) {
            (Node::Leaf(one), Node::Leaf(other)) if one.len() + other.len() <= LEAF_BYTES => {
                Node::Leaf([&one[..], other].concat().into())
            }
            (Node::Branch(one), Node::Branch(other)) if one.0.len() + other.0.len() <= FANOUT * 3 / 4 => {
                Node::Branch(Arc::new(Branch([&one.0[..], &other.0].concat())))
            }
            _ => return None,
        };
        Some(Child::new(node, self.count + next.count, self.head))
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if self.frees_much() {
            reclaimer::free(std::mem::take(&mut self.root));
        }
    }
}

impl Dropped for Branch {
    fn is_last_version(&self) -> bool {
        self.unshared_bytes(usize::MAX) == self.memory_bytes()
    }
}
