//! The calls of mimalloc 2. All `unsafe` code of the crate is here.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::ptr::{self, NonNull};

use libmimalloc_sys as sys;

/// Every block of `mi_malloc` has this alignment.
const WORD_BYTES: usize = size_of::<usize>();

/// As in C, a block of `mi_malloc` with at least this size has this alignment. Lua asks for it.
const MAX_ALIGN_BYTES: usize = 16;

/// The first attempt to list areas has room for this number.
const FIRST_CAPACITY: usize = 16 << 10;

unsafe extern "C" {
    fn kv_alloc_prepare();
    fn kv_alloc_adopt();
}

/// Sets the allocator up for a process that calls [`adopt`] regularly. It does nothing once the
/// process has a second thread.
///
/// - No other call takes over the areas of an ended thread. Otherwise any idle thread could own a
///   part of a loaded snapshot, and never release it.
/// - A free segment of 32 MiB goes back to the system at once. Otherwise its next owner keeps all
///   of it resident, however little of it is used.
pub fn prepare() {
    if std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        // SAFETY: no other thread reads the options.
        unsafe { kv_alloc_prepare() }
    }
}

/// Makes the areas of all ended threads those of the calling one.
pub fn adopt() {
    // SAFETY: it claims each area atomically, and adds it to the heap of this thread.
    unsafe { kv_alloc_adopt() }
}

/// The global allocator of a program that runs a node.
pub struct Allocator;

// SAFETY: mimalloc returns null, or an unused block of the size and the alignment that were asked
// for. Any thread may free or resize a block, and no call unwinds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both take any size, and the alignment of a layout is a power of two. `mi_malloc`
        // gets only the layouts whose alignment all of its blocks of that size have.
        let block: *mut u8 = unsafe {
            if layout.align() <= WORD_BYTES || layout.align() <= MAX_ALIGN_BYTES.min(layout.size()) {
                sys::mi_malloc(layout.size()).cast()
            } else {
                sys::mi_malloc_aligned(layout.size(), layout.align()).cast()
            }
        };
        #[cfg(target_arch = "x86_64")]
        if !block.is_null() && layout.size() >= WORD_BYTES {
            // SAFETY: the block is live, and has a word.
            unsafe { prefetch_next(block) };
        }
        block
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: it takes any size, and the alignment of a layout is a power of two.
        unsafe { sys::mi_zalloc_aligned(layout.size(), layout.align()).cast() }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller passes a live block of this allocator.
        unsafe { sys::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a live block of this allocator, with its layout.
        unsafe { sys::mi_realloc_aligned(block.cast(), size, layout.align()).cast() }
    }
}

/// Loads the block that the next allocation of the same size will get into the CPU's cache.
///
/// mimalloc reuses a freed block only after all other free blocks of its area, so that block has
/// mostly left the cache. A new block still begins with its link in the list of free blocks. If it
/// does not, the prefetch has no effect.
///
/// # Safety
/// The first word of `block` can be read. It need not be initialised.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
unsafe fn prefetch_next(block: *const u8) {
    // SAFETY: the word never becomes a value of Rust, and a prefetch of any address does not fault.
    unsafe {
        std::arch::asm!(
            "mov {next}, [{block}]",
            "prefetcht0 [{next}]",
            block = in(reg) block,
            next = lateout(reg) _,
            options(nostack, readonly, preserves_flags),
        );
    }
}

/// Returns the empty areas of this thread and of ended threads to the system. mimalloc otherwise
/// keeps an area until its thread allocates again. The memory of some areas that a call finds empty
/// goes back only with the next call.
pub fn release() {
    // SAFETY: any thread may call these outside the allocator. They release no live block.
    unsafe {
        sys::mi_thread_init();
        sys::mi_collect(true);
    }
}

/// Adjacent blocks of one size. Its figures are out of date as soon as any block is freed.
#[derive(Clone, Copy, Debug)]
pub struct Area {
    pub(crate) address: usize,
    /// The bytes of all blocks that were ever in use.
    pub bytes: usize,
    pub(crate) used_bytes: usize,
    pub(crate) block_bytes: usize,
}

/// Lists the areas of the calling thread, without those of a [`Heap`] that still exists.
pub fn areas() -> Vec<Area> {
    // The list must not grow during a visit, so the visit is repeated if the list was too short.
    let mut capacity = FIRST_CAPACITY;
    loop {
        let mut list = Vec::<Area>::with_capacity(capacity);
        let argument = ptr::from_mut(&mut list).cast();
        // SAFETY: the heap belongs to this thread, and `add_area` neither allocates nor frees.
        unsafe { sys::mi_heap_visit_blocks(sys::mi_heap_get_backing(), false, Some(add_area), argument) };
        if list.len() < list.capacity() {
            return list;
        }
        capacity *= 16;
    }
}

/// # Safety
/// `area` is valid, and `list` points to a `Vec<Area>`.
unsafe extern "C" fn add_area(
    _: *const sys::mi_heap_t,
    area: *const sys::mi_heap_area_t,
    _: *mut c_void,
    _: usize,
    list: *mut c_void,
) -> bool {
    // SAFETY: mimalloc passes a valid area, and nothing else uses the list during the visit.
    let (area, list) = unsafe { (&*area, &mut *list.cast::<Vec<Area>>()) };
    let has_room = list.len() < list.capacity();
    if has_room {
        list.push(Area {
            address: area.blocks.addr(),
            bytes: area.committed,
            used_bytes: area.used * area.full_block_size,
            block_bytes: area.full_block_size,
        });
    }
    has_room
}

/// New areas for copies, which would otherwise fill the gaps that they are to leave. When a heap is
/// dropped, its areas become ordinary ones of its thread, and their blocks stay valid.
pub struct Heap(NonNull<sys::mi_heap_t>);

impl Heap {
    /// Calls `work` with a new heap of this thread.
    ///
    /// # Panics
    /// If there is no memory for it.
    pub fn scope<T>(work: impl FnOnce(&Heap) -> T) -> T {
        // SAFETY: any thread may call it. A heap that is only lent cannot outlive its thread.
        let heap = unsafe { sys::mi_heap_new() };
        work(&Heap(NonNull::new(heap).expect("there is memory for a heap")))
    }

    /// Calls `work`. All that this thread allocates meanwhile comes from this heap.
    pub fn fill<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Restore;
        impl Drop for Restore {
            fn drop(&mut self) {
                // SAFETY: the backing heap lives as long as its thread.
                unsafe { sys::mi_heap_set_default(sys::mi_heap_get_backing()) };
            }
        }
        let _restore = Restore;
        // SAFETY: a heap is neither `Send` nor `Sync`, so it belongs to this thread.
        unsafe { sys::mi_heap_set_default(self.0.as_ptr()) };
        work()
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        // SAFETY: the heap belongs to this thread, and is not used again. The call frees no block.
        unsafe { sys::mi_heap_delete(self.0.as_ptr()) }
    }
}
