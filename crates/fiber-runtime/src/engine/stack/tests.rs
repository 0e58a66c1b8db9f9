//! Reuse, guards, budget. The report of an overflow is in `tests/fibers/overflow.rs`.

use std::os::fd::AsRawFd;

use corosensei::stack::Stack;

use super::*;
use crate::Runtime;

#[test]
fn classes_cover_what_is_asked_for() {
    let stack_size = |class| sizes(class, MIN_PAGE).0;
    assert_eq!(stack_size(class_of(0)), MIN_STACK);
    assert_eq!(stack_size(class_of(MIN_STACK)), MIN_STACK);
    assert_eq!(stack_size(class_of(MIN_STACK + 1)), 2 * MIN_STACK);
    assert_eq!(stack_size(class_of(64 << 10)), 64 << 10);
    assert_eq!(stack_size(class_of(usize::MAX)), MAX_STACK);
    assert_eq!(usize::from(class_of(usize::MAX)), CLASSES - 1);
}

#[test]
fn stacks_and_guards_are_whole_pages_of_any_size() {
    let kib = |bytes: usize, page: usize| {
        let (stack, guard) = sizes(class_of(bytes << 10), page << 10);
        (stack >> 10, guard >> 10)
    };
    assert_eq!([4, 16, 64].map(|page| kib(16, page)), [(16, 4), (16, 16), (64, 64)]);
    assert_eq!([4, 16, 64].map(|page| kib(1024, page)), [(1024, 68), (1024, 80), (1024, 192)]);
}

#[test]
fn stacks_and_guards_begin_on_the_pages_of_this_machine() {
    let mut cache = StackCache::new(false);
    let stacks = [0, 0, 0, 6, 6, 6].map(|class| cache.take(class).unwrap());
    for stack in stacks {
        let ends = [stack.guard().start, stack.guard().end, stack.low() + stack.size()];
        assert_eq!(ends.map(|end| end % page_size()), [0; 3], "{stack:?}");
        cache.give(stack);
    }
}

#[test]
fn a_stack_given_back_is_the_next_one_taken() {
    let mut cache = StackCache::new(false);
    let class = class_of(32 << 10);
    let stack = cache.take(class).unwrap();
    let low = stack.guard().start;
    cache.give(stack);
    assert_eq!(cache.take(class).unwrap().guard().start, low);
}

#[test]
fn stacks_do_not_overlap() {
    let mut cache = StackCache::new(false);
    let class = class_of(MIN_STACK);
    let stacks: Vec<FiberStack> = (0..2000).map(|_| cache.take(class).unwrap()).collect();
    let mut ranges: Vec<(usize, usize)> =
        stacks.iter().map(|stack| (stack.limit().get(), stack.base().get())).collect();
    ranges.sort_unstable();
    for pair in ranges.windows(2) {
        assert!(pair[0].1 <= pair[1].0, "{pair:x?}");
    }
    for stack in stacks {
        assert_eq!(stack.base().get() % corosensei::stack::STACK_ALIGNMENT, 0);
        cache.give(stack);
    }
}

#[test]
fn each_of_many_new_stacks_has_its_whole_guard() {
    let (_reader, writer) = crate::sys::pipe().unwrap();
    // SAFETY: the kernel reads one byte, or answers that it cannot.
    let is_readable =
        |address: usize| unsafe { crate::sys::write_raw(writer.as_raw_fd(), address as _, 1) } == 1;
    let mut cache = StackCache::new(false);
    let stacks: Vec<FiberStack> = (0..400).map(|_| cache.take(class_of(4 << 20)).unwrap()).collect();
    for stack in stacks {
        let guard = stack.guard();
        assert!(guard.len() >= LARGE_GUARD);
        assert!(is_readable(guard.end) && !guard.step_by(page_size()).any(is_readable), "{stack:?}");
        cache.give(stack);
    }
}

#[test]
fn tops_of_stacks_differ_in_colour() {
    let mut cache = StackCache::new(false);
    let stacks: Vec<FiberStack> = (0..64).map(|_| cache.take(class_of(64 << 10)).unwrap()).collect();
    let colours: std::collections::HashSet<usize> =
        stacks.iter().map(|stack| stack.base().get() % 4096).collect();
    assert!(colours.len() > COLOURS / 2, "{} colours of 64 stacks", colours.len());
    for stack in stacks {
        cache.give(stack);
    }
}

#[test]
fn many_guarded_stacks_take_few_maps() {
    let maps = || std::fs::read_to_string("/proc/self/maps").unwrap().lines().count();
    let mut cache = StackCache::new(false);
    let before = maps();
    let stacks: Vec<FiberStack> = (0..4000).map(|_| cache.take(class_of(128 << 10)).unwrap()).collect();
    let added = maps().saturating_sub(before);
    // With guard markers one map a chunk of 512 stacks, with mprotect two a stack. Other tests run
    // at the same time.
    if guards::are_markers() {
        assert!(added < 2000, "{added} maps for 4000 stacks");
    } else {
        assert!(added >= 4000, "{added} maps for 4000 stacks guarded by mprotect");
    }
    for stack in stacks {
        cache.give(stack);
    }
}

#[test]
fn a_worker_runs_many_fibers_on_few_stacks() {
    let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
    let distinct = runtime.block_on(|| {
        let mut seen = std::collections::HashSet::new();
        for _ in 0..10_000 {
            seen.insert(
                crate::spawn_local(|| std::hint::black_box(&0u8) as *const u8 as usize >> 14).join().unwrap(),
            );
        }
        seen.len()
    });
    assert!(distinct <= 2, "{distinct} stacks for fibers that ran one after the other");
}

#[test]
fn stacks_of_a_burst_rest_before_they_are_emptied() {
    let mut cache = StackCache::new(false);
    let class = class_of(MAX_STACK);
    let stacks: Vec<FiberStack> = (0..500).map(|_| cache.take(class).unwrap()).collect();
    stacks.into_iter().for_each(|stack| cache.give(stack));
    // The depot is over its budget, but no stack has rested for an hour. The result is `Nothing` if
    // a worker that ends has just emptied the depot.
    let trimmed = trim(std::time::Duration::from_secs(3600));
    assert_ne!(trimmed, Trimmed::Some);
}
