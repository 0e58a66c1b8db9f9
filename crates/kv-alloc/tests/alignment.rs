//! A process of its own, because the tests of areas must not find those of another thread.

#[global_allocator]
static ALLOCATOR: kv_alloc::Allocator = kv_alloc::Allocator;

/// The allocator relies on this of `mi_malloc`: Lua asks for any size with an alignment of 16.
#[test]
fn each_block_of_16_bytes_or_more_is_aligned_to_16() {
    for size in (16..2100).chain([(64 << 10) + 8, (1 << 20) + 8]) {
        for block in [(); 8].map(|()| Vec::<u8>::with_capacity(size)) {
            assert_eq!(block.as_ptr().addr() % 16, 0, "{size} bytes");
        }
    }
}

#[test]
fn types_with_a_wide_alignment_get_it() {
    #[repr(align(32))]
    struct Vector(#[expect(dead_code, reason = "it gives the type a size")] u8);
    #[repr(align(4096))]
    struct Page(#[expect(dead_code, reason = "it gives the type a size")] u8);

    fn check<T>() {
        let blocks = Vec::from_iter((1..100).map(Vec::<T>::with_capacity));
        assert!(
            blocks.iter().all(|it| std::hint::black_box(it.as_ptr()).is_aligned()),
            "{}",
            align_of::<T>()
        );
    }
    check::<u128>();
    check::<Vector>();
    check::<Page>();
}
