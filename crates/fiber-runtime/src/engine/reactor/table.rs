//! The process-wide table of descriptor generations.
//!
//! A descriptor number is reused by the kernel as soon as it is closed, but a worker's registration
//! is of the old open file. `closing` increments the generation of the number. A worker whose
//! registration has another generation registers the number again. The table also records which
//! workers have registered the number, so that only they learn of a close, and the kind of the
//! file, so that hooks need not ask the kernel at each call.

use std::os::fd::RawFd;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64, Ordering};

const CHUNK: usize = 1024;
const CHUNKS: usize = 4096;

/// One descriptor number.
pub(crate) struct Entry {
    /// The upper half has the generation, and the lower half the mask bits of the ports that have
    /// registered this generation. Both are in one word, so that a close reads them at the same
    /// moment.
    state: AtomicU64,
    /// How often the number may have got another file under the same generation.
    renewals: AtomicU32,
    /// The upper half has a generation, and the lower half a note about the file of that
    /// generation. The note is not valid for any other generation.
    #[cfg(feature = "hook")]
    note: AtomicU64,
}

impl Entry {
    const fn new() -> Self {
        Entry {
            state: AtomicU64::new(1 << 32),
            renewals: AtomicU32::new(0),
            #[cfg(feature = "hook")]
            note: AtomicU64::new(0),
        }
    }

    /// The current generation, never zero.
    #[inline]
    pub(crate) fn generation(&self) -> u32 {
        // Acquire pairs with the Release in `retire`: a thread that sees the new generation sees
        // the close that caused it.
        (self.state.load(Ordering::Acquire) >> 32) as u32
    }

    /// A worker is about to register the number: it learns of a close from now on. Returns the
    /// generation.
    pub(crate) fn register(&self, bit: u32) -> u32 {
        (self.state.fetch_or(u64::from(bit), Ordering::AcqRel) >> 32) as u32
    }

    /// Begins a new generation, because the file is closed. Returns the bits of the ports that have
    /// registered it.
    pub(crate) fn retire(&self) -> u32 {
        let next = |word: u64| {
            let generation = ((word >> 32) as u32).wrapping_add(1).max(1);
            u64::from(generation) << 32
        };
        self.state.update(Ordering::AcqRel, Ordering::Relaxed, next) as u32
    }

    /// Makes the workers register the number again, because its file may be closed unnoticed from
    /// now on.
    pub(crate) fn renew(&self) {
        // Release pairs with the Acquire in `renewals`.
        self.renewals.fetch_add(1, Ordering::Release);
    }

    /// Returns the count of renewals. A registration that was made at another count may belong to
    /// an earlier file.
    pub(crate) fn renewals(&self) -> u32 {
        self.renewals.load(Ordering::Acquire)
    }

    /// Returns the note about the file of `generation`, or 0 if there is none.
    #[cfg(feature = "hook")]
    #[inline]
    pub(crate) fn note(&self, generation: u32) -> u32 {
        // Relaxed: the note says nothing of any other memory.
        let note = self.note.load(Ordering::Relaxed);
        if (note >> 32) as u32 == generation { note as u32 } else { 0 }
    }

    /// Stores a note about the file. The caller must have read `generation` before it inspected the
    /// file.
    #[cfg(feature = "hook")]
    pub(crate) fn set_note(&self, generation: u32, note: u32) {
        self.note.store(u64::from(generation) << 32 | u64::from(note), Ordering::Relaxed);
    }
}

/// Chunks of the table, allocated when a number in them is first waited for, never freed.
static TABLE: [AtomicPtr<[Entry; CHUNK]>; CHUNKS] = [const { AtomicPtr::new(null_mut()) }; CHUNKS];

fn split(fd: RawFd) -> Option<(usize, usize)> {
    let fd = usize::try_from(fd).ok()?;
    (fd < CHUNK * CHUNKS).then_some((fd / CHUNK, fd % CHUNK))
}

/// In a forked child: drops all registrations. New ones are made under a new generation.
pub(crate) fn forget() {
    for chunk in &TABLE {
        // Acquire pairs with the Release in `entry`. SAFETY: null, or a leaked chunk.
        let chunk = unsafe { chunk.load(Ordering::Acquire).as_ref() };
        for entry in chunk.into_iter().flatten() {
            entry.retire();
        }
    }
}

/// Returns the entry, if a number near it has ever been waited for.
pub(crate) fn existing(fd: RawFd) -> Option<&'static Entry> {
    let (chunk, at) = split(fd)?;
    // Acquire pairs with the Release in `entry`.
    let chunk = TABLE[chunk].load(Ordering::Acquire);
    // SAFETY: null, or a leaked chunk.
    unsafe { chunk.as_ref() }.map(|chunk| &chunk[at])
}

/// The numbers from `first` to `last` that have an entry.
#[cfg(feature = "hook")]
pub(crate) fn existing_in(first: u32, last: u32) -> impl Iterator<Item = RawFd> {
    let (first, last) = (first as usize, (last as usize).min(CHUNK * CHUNKS - 1));
    let chunks = (first / CHUNK..=last / CHUNK).filter(|&chunk| {
        // Relaxed: the pointer is only compared with null, and the chunk is not read.
        TABLE.get(chunk).is_some_and(|chunk| !chunk.load(Ordering::Relaxed).is_null())
    });
    let numbers = move |chunk: usize| (chunk * CHUNK).max(first)..=(chunk * CHUNK + CHUNK - 1).min(last);
    chunks.flat_map(numbers).map(|fd| fd as RawFd)
}

/// The entry, made if need be; `None` for numbers beyond the table (4 million) and negative ones.
pub(crate) fn entry(fd: RawFd) -> Option<&'static Entry> {
    if let Some(entry) = existing(fd) {
        return Some(entry);
    }
    add_chunk(split(fd)?.0);
    existing(fd)
}

/// Allocates a chunk in place, and in a function of its own. A chunk on the stack would cost two
/// more pages in every fiber that waits for a descriptor.
#[cold]
#[inline(never)]
fn add_chunk(chunk: usize) {
    let fresh: Box<[Entry]> = (0..CHUNK).map(|_| Entry::new()).collect();
    let fresh: Box<[Entry; CHUNK]> = fresh.try_into().ok().expect("a chunk has the length of a chunk");
    let fresh = Box::into_raw(fresh);
    // Release pairs with the Acquire in `existing`.
    if TABLE[chunk].compare_exchange(null_mut(), fresh, Ordering::Release, Ordering::Relaxed).is_err() {
        // SAFETY: another thread was faster; this chunk was not published.
        drop(unsafe { Box::from_raw(fresh) });
    }
}
