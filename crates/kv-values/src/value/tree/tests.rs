//! The shape of a tree and its counts, against a sorted vector.

use moon_testkit::random::Random;

use super::leaf::LEAF_BYTES;
use super::*;
use crate::value::reclaimer::Dropped;

/// Checks the counts, the heads and the sizes below a node, and returns its depth. The node may be
/// the first or the last one of its level.
fn checked_depth(node: &Node, is_first: bool, is_last: bool) -> usize {
    assert!(is_first || node.has_exact_head());
    match &node.body {
        Body::Leaf(leaf) => {
            assert_eq!((node.len, node.memory_bytes), (leaf.records_from(0).count(), leaf.memory_bytes()));
            assert!(leaf.len() == 1 || leaf.used_bytes() <= LEAF_BYTES);
            assert!(is_first || is_last || leaf.memory_bytes() <= leaf.used_bytes() * 5 / 4 + 48);
            0
        }
        Body::Branch(children) => {
            assert_eq!(node.len, children.iter().map(|child| child.len).sum::<usize>());
            let depth = |(index, child)| {
                checked_depth(child, is_first && index == 0, is_last && index + 1 == children.len())
            };
            let depths: Vec<usize> = children.iter().enumerate().map(depth).collect();
            assert!(depths.iter().all(|depth| *depth == depths[0]), "{depths:?}");
            depths[0] + 1
        }
    }
}

#[test]
fn edits_by_field_and_by_rank_agree_with_a_vector_and_old_versions_stay() {
    for (seed, longest) in [(1, 1), (2, 200), (3, 1500)] {
        let mut random = Random::new(seed);
        let mut tree = Tree::default();
        let mut model: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let mut versions = Vec::new();
        for step in 1..=6000 {
            let number = random.below(3000);
            let field = format!("{number:0>0$}", number % 3 * 12).into_bytes();
            let value = vec![step as u8; random.below(longest)];
            let found = model.binary_search_by(|(own, _)| own.cmp(&field));
            let (Ok(rank) | Err(rank)) = found;
            let position = tree.find(&field);
            assert_eq!(tree.rank(&field), rank);
            assert_eq!(tree.value(&position), found.ok().map(|rank| &model[rank].1[..]));

            let keeps = random.below(4) > 0;
            let new = keeps.then_some((&field[..], &value[..]));
            let mut ranks = rank..rank + usize::from(found.is_ok());
            if step % 20 == 0 {
                ranks.end = model.len().min(rank + if step % 1100 == 0 { 600 } else { 3 });
                tree.splice(ranks.clone(), new);
            } else {
                tree.set(&position, new);
            }
            model.splice(ranks, keeps.then_some((field, value)));
            if step % 500 == 0 {
                versions.push((tree.clone(), model.clone()));
            }
        }
        assert!(!tree.root.as_ref().unwrap().is_last_version());
        for (tree, model) in versions {
            assert!(
                tree.range(0..tree.len()).eq(model.iter().map(|(field, value)| (&field[..], &value[..])))
            );
            assert_eq!(checked_depth(tree.root.as_ref().unwrap(), true, true), tree.depth());
        }
        // That also compares the counted memory with the sum over all nodes.
        assert!(tree.root.as_ref().unwrap().is_last_version());
        tree.splice(0..tree.len(), None);
        assert_eq!(tree.memory_bytes(), 0);
    }
}

#[test]
fn pushes_and_pops_leave_spare_room_only_in_the_leaves_at_the_ends() {
    let mut random = Random::new(5);
    let mut tree = Tree::default();
    let mut model = std::collections::VecDeque::new();
    for step in 0..4000 {
        let element = vec![step as u8; [3, 70, 70, 1000][random.below(4)]];
        let removed = if random.below(4) == 0 { model.len().min(2) } else { 0 };
        let rank = if random.below(2) == 0 { 0 } else { model.len() - removed };
        tree.splice(rank..rank + removed, (removed == 0).then_some((&element, &[])));
        model.drain(rank..rank + removed);
        if removed == 0 {
            model.insert(rank, element);
        }
        if let Some(root) = tree.root.as_ref().filter(|_| step % 20 == 0) {
            assert_eq!(checked_depth(root, true, true), tree.depth());
            assert!(root.is_last_version());
        }
    }
    assert!(tree.memory_bytes() > 4 * MAX_TIGHT_BYTES);
    assert!(tree.range(0..tree.len()).map(|(element, _)| element).eq(&model));
}

#[test]
fn only_the_first_edit_after_a_clone_copies_its_path() {
    let mut leaves = Leaves::default();
    (0..5000).for_each(|_| leaves.push((b"old", &[])));
    let old = leaves.into_tree();
    let mut new = old.clone();
    assert!(new.splice(7..8, Some((b"new", &[]))) > 0);
    let address = new.range(0..1).next().unwrap().0.as_ptr();
    assert_eq!(new.splice(8..9, Some((b"new", &[]))), 0);
    assert_eq!(new.range(0..1).next().unwrap().0.as_ptr(), address);
}
