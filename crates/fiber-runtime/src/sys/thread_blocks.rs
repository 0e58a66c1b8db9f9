//! Where the calling thread's thread-locals are.
//!
//! Each loaded object that has thread-locals has a block of them in each thread, made at the
//! thread's start or on first use.

#[cfg(feature = "hook")]
use std::cell::Cell;
use std::ops::Range;
use std::slice;

#[cfg(feature = "hook")]
thread_local! {
    /// The last address and the length of the calling thread's blocks when it first drove a worker.
    /// The first address is that of a thread-local, so on the stack of a fiber it would look like
    /// an initialiser that waits.
    static KNOWN: Cell<[(usize, usize); MOST_KNOWN]> = const { Cell::new([(0, 0); MOST_KNOWN]) };
}

/// Blocks that are remembered for a thread. Few objects of a program have thread-locals.
#[cfg(feature = "hook")]
const MOST_KNOWN: usize = 8;

/// Remembers the blocks of the calling thread, for [`is_thread_local`]. Those of objects that are
/// loaded later are not known.
#[cfg(feature = "hook")]
pub(crate) fn remember_thread_blocks() {
    if KNOWN.get()[0] != (0, 0) {
        return;
    }
    let mut known = [(0, 0); MOST_KNOWN];
    for (place, block) in known.iter_mut().zip(thread_blocks()) {
        *place = (block.end - 1, block.len());
    }
    KNOWN.set(known);
}

/// Whether `address` is in a thread-local of the calling thread. Neither locks nor allocates.
#[cfg(feature = "hook")]
pub(crate) fn is_thread_local(address: usize) -> bool {
    KNOWN.get().iter().any(|&(last, length)| last.wrapping_sub(address) < length)
}

/// The addresses of the calling thread's blocks, as far as there are any yet.
pub(crate) fn thread_blocks() -> Vec<Range<usize>> {
    /// # Safety
    /// The callback of `dl_iterate_phdr`. Its last argument points to a vector of ranges.
    unsafe extern "C" fn add(
        info: *mut libc::dl_phdr_info,
        size: usize,
        blocks: *mut libc::c_void,
    ) -> libc::c_int {
        if size < size_of::<libc::dl_phdr_info>() {
            return 0;
        }
        // SAFETY: libc calls this with an object's description and our own pointer, both valid
        // during the call.
        let (info, blocks) = unsafe { (&*info, &mut *blocks.cast::<Vec<Range<usize>>>()) };
        if info.dlpi_phdr.is_null() || info.dlpi_tls_data.is_null() {
            return 0;
        }
        // SAFETY: libc guarantees that the object has this many headers at this address.
        let headers = unsafe { slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
        if let Some(tls) = headers.iter().find(|header| header.p_type == libc::PT_TLS) {
            let start = info.dlpi_tls_data.addr();
            blocks.push(start..start + tls.p_memsz as usize);
        }
        0
    }

    let mut blocks: Vec<Range<usize>> = Vec::new();
    if cfg!(miri) {
        return blocks;
    }
    // SAFETY: the callback has the expected signature, and the vector outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(add), (&raw mut blocks).cast()) };
    blocks
}

/// Reads a word as a debugger does: by an instruction that the compiler does not look into.
/// So the word may be padding, or a value that another thread borrows and changes.
///
/// # Safety
/// The word is aligned and mapped.
pub(crate) unsafe fn peek(address: usize) -> usize {
    let word: usize;
    // SAFETY: the caller meets this function's conditions; one load.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        std::arch::asm!("mov {}, [{}]", lateout(reg) word, in(reg) address, options(nostack, readonly, preserves_flags));
        #[cfg(target_arch = "aarch64")]
        std::arch::asm!("ldr {}, [{}]", lateout(reg) word, in(reg) address, options(nostack, readonly, preserves_flags));
    }
    word
}

#[cfg(all(test, feature = "hook", not(miri)))]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_known_without_their_first_addresses() {
        remember_thread_blocks();
        let own = KNOWN.with(|known| known.as_ptr().addr());
        let block = thread_blocks().into_iter().find(|block| block.contains(&own)).unwrap();
        assert!([block.start, own, block.end - 1].into_iter().all(is_thread_local));
        assert!(!is_thread_local(0) && !is_thread_local((&raw const block).addr()));
        assert!(KNOWN.get().iter().all(|(last, _)| *last != block.start));
    }
}
