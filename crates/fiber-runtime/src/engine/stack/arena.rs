//! The reserved mappings that slots are cut from.
//!
//! The process has one list of chunks for each size class. A slot stays a slot until another class
//! needs its address space or its mappings. So runtimes and simulations can exchange stacks without
//! further records.

use std::io;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{CLASSES, FiberStack, guard_size, guards, limits, slot_size};
use crate::spin::Spin;
use crate::sys;

/// A chunk reserves this many slots, but from [`MIN_CHUNK`] to [`MAX_CHUNK`] bytes.
const CHUNK_SLOTS: usize = 256;
const MIN_CHUNK: usize = 64 << 20;
const MAX_CHUNK: usize = 128 << 20;

/// Under a limit of address space, stacks leave one byte free for each `SPARE_SHARE` that they
/// have. The rest of the program would abort at its next allocation otherwise.
const SPARE_SHARE: usize = 4;

/// The most slots that [`carve_batch`] cuts.
const BATCH: usize = 16;

/// The unused rest of the newest chunk of a class.
#[derive(Clone, Copy)]
struct Chunk {
    next: usize,
    end: usize,
}

static CHUNKS: Spin<[Chunk; CLASSES]> = Spin::new([Chunk { next: 0, end: 0 }; CLASSES]);

/// Bytes of all chunks. Relaxed: a count that guards nothing.
static RESERVED: AtomicUsize = AtomicUsize::new(0);

/// Cuts a new slot and guards it. Fails without address space for the slot, or without mappings for
/// its guard.
pub(super) fn carve(class: u8) -> io::Result<FiberStack> {
    // SAFETY: each slot is cut once, and is larger than its guard.
    let low = unsafe { guards::install(guard_size(class), || cut(class)) }?;
    Ok(stack_at(low, class))
}

/// Adds a few new stacks to `into`, if the newest chunk has slots left. Two system calls install
/// all their guards and first pages, which is a third faster than a call and a page fault for each.
/// Returns false if the kernel does not allow that.
pub(super) fn carve_batch(class: u8, into: &mut Vec<FiberStack>) -> bool {
    let slot = slot_size(class);
    let lows = take(class, BATCH).step_by(slot);
    let parts = |offset: usize, iov_len| -> Vec<libc::iovec> {
        lows.clone().map(|low| libc::iovec { iov_base: (low + offset) as *mut _, iov_len }).collect()
    };
    // SAFETY: each slot is cut once, and is larger than its guard. A page that is populated reads
    // as it did before.
    unsafe {
        if !guards::install_all(&parts(0, guard_size(class))) {
            let guarded = lows.map_while(|low| guards::install(guard_size(class), || Ok(low)).ok());
            into.extend(guarded.map(|low| stack_at(low, class)));
            return false;
        }
        sys::madvise_all(&parts(slot - sys::page_size(), sys::page_size()), libc::MADV_POPULATE_WRITE);
    }
    into.extend(lows.rev().map(|low| stack_at(low, class)));
    true
}

/// Whether this thread may try [`carve_batch`].
pub(super) fn may_batch() -> bool {
    guards::are_markers() && limits::is_unfiltered()
}

fn stack_at(low: usize, class: u8) -> FiberStack {
    FiberStack::new(NonZeroUsize::new(low).expect("mmap does not return zero"), class, low / slot_size(class))
}

/// Gives the address space and the mappings of an unused stack back to the kernel.
pub(super) fn release(stack: FiberStack) {
    // SAFETY: the slot belongs to this value alone. If the call fails, the slot stays unused.
    if unsafe { sys::unmap(stack.low(), stack.size()) }.is_ok() {
        RESERVED.fetch_sub(stack.size(), Ordering::Relaxed);
        guards::forget();
    }
}

/// Returns the address of a new slot.
fn cut(class: u8) -> io::Result<usize> {
    if let Some(low) = take(class, 1).next() {
        return Ok(low);
    }
    // Mapping is a system call, so it happens outside the lock.
    let new = reserve(class)?;
    let rest = Chunk { next: new.next + slot_size(class), ..new };
    let old = CHUNKS.lock(|chunks| std::mem::replace(&mut chunks[usize::from(class)], rest));
    // Another thread may have mapped a chunk meanwhile.
    // SAFETY: no slot was cut from this rest, and none will be.
    if old.next < old.end && unsafe { sys::unmap(old.next, old.end - old.next) }.is_ok() {
        RESERVED.fetch_sub(old.end - old.next, Ordering::Relaxed);
    }
    Ok(new.next)
}

/// Returns the addresses of up to `slots` slots from the newest chunk.
fn take(class: u8, slots: usize) -> Range<usize> {
    CHUNKS.lock(|chunks| {
        let chunk = &mut chunks[usize::from(class)];
        let taken = chunk.next..chunk.end.min(chunk.next + slots * slot_size(class));
        chunk.next = taken.end;
        taken
    })
}

/// Maps a chunk of one or more slots. Near a limit it is small, so that other classes have room.
fn reserve(class: u8) -> io::Result<Chunk> {
    let slot = slot_size(class);
    let shortage = |cause: String| {
        let message = format!("{cause}; raise the limit, or choose a smaller stack_size");
        io::Error::new(io::ErrorKind::OutOfMemory, message)
    };
    let mut slots = (slot * CHUNK_SLOTS).clamp(MIN_CHUNK, MAX_CHUNK).div_ceil(slot);
    if let Some((free, limit)) = limits::free_address_space() {
        let fitting = free.saturating_sub(RESERVED.load(Ordering::Relaxed) / SPARE_SHARE) / slot;
        if fitting == 0 {
            return Err(shortage(format!("{limit} has no room for another stack")));
        }
        slots = slots.min(fitting.div_ceil(8));
    }
    let start = loop {
        match sys::map_reserve(slots * slot) {
            Ok(start) => break start,
            Err(_) if slots > 1 => slots /= 2,
            Err(error) => {
                return Err(shortage(format!("{error}: address space or vm.max_map_count is used up")));
            }
        }
    };
    let length = slots * slot;
    RESERVED.fetch_add(length, Ordering::Relaxed);
    // Huge pages would make one touched byte cost 2 MiB. Kernels without them answer EINVAL, which
    // is fine.
    // SAFETY: the range was mapped just now and is not used yet; the advice changes neither
    // contents nor access.
    let _ = unsafe { sys::madvise(start, length, libc::MADV_NOHUGEPAGE) };
    Ok(Chunk { next: start, end: start + length })
}
