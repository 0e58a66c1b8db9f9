//! The real allocator: each test has the areas of its own thread.

use super::*;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Allocates 16 MiB, and keeps one block in eight.
fn survivors(length: usize) -> Vec<Vec<u8>> {
    let all: Vec<_> = (0..(16 << 20) / length).map(|number| vec![(number / 8) as u8; length]).collect();
    all.into_iter().step_by(8).collect()
}

fn plan(copy_bytes: usize) -> Plan {
    release();
    Plan::new(areas(), copy_bytes)
}

fn chosen_bytes(plan: &mut Plan, blocks: &[Vec<u8>]) -> usize {
    blocks.iter().filter(|block| plan.moves(block.as_ptr().addr(), block.len())).map(Vec::len).sum()
}

/// One test, because a thread takes over the areas that the thread of another test has left.
#[test]
fn a_plan_finds_sparse_areas_and_its_copies_free_them() {
    for length in [500, 5000, 30_000] {
        let mut blocks = survivors(length);
        assert!(chosen_bytes(&mut plan(1 << 20), &blocks) <= 1 << 20, "{length}: more than was allowed");
        let mut before = plan(8 << 20);
        Heap::scope(|heap| {
            for block in blocks.iter_mut().filter(|block| before.moves(block.as_ptr().addr(), length)) {
                *block = heap.fill(|| block.clone());
            }
        });
        let freed = before.active_bytes - plan(0).active_bytes;
        assert!(freed > 12 << 20, "{length}: {freed} bytes");
        assert!(blocks.iter().enumerate().all(|(number, block)| *block == vec![number as u8; length]));
    }

    let mut blocks: Vec<_> = (0..2000).map(|_| vec![1; 4000]).collect();
    assert!(chosen_bytes(&mut plan(8 << 20), &blocks) < 200_000, "full areas stay");
    blocks.iter_mut().for_each(|block| block.truncate(2200));
    assert_eq!(chosen_bytes(&mut plan(8 << 20), &blocks), 2000 * 2200, "contents that have shrunk move");

    let blocks = std::thread::spawn(|| survivors(2048)).join().unwrap();
    adopt();
    assert!(chosen_bytes(&mut plan(8 << 20), &blocks) > 2_000_000, "an ended thread's areas count");
}
