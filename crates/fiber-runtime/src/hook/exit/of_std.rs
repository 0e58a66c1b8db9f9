//! Undoes what `std::process::exit` has done before it calls libc, because the program goes on.
//!
//! `std` lets only one thread exit. It stores the address of that thread's `errno` in a static. At
//! the next `exit`, or when `main` returns, the same thread aborts, and any other one calls `pause`
//! for ever. The static has no public name. It is found by its value, in the data of the object
//! that has `std`. Other data may have a copy of the value, such as the padding in the cache for
//! backtraces, so the static's symbol must agree if the program has symbols.
//!
//! `std` also takes the stack for signals from the calling thread, once.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{ptr, slice};

use libc::{c_int, c_void};

use crate::engine::fiber::thread_locals::exiting_thread;
use crate::engine::stack::overflow;
use crate::sys;

/// Lets any thread call `std::process::exit` again.
pub(super) fn undo() {
    /// The address of the static, or zero. Relaxed: every thread finds the same one.
    static FOUND: AtomicUsize = AtomicUsize::new(0);

    overflow::restore_alternate_stack();
    // SAFETY: the call has no condition.
    let mark = unsafe { libc::__errno_location() }.addr();
    let known = Some(FOUND.load(Ordering::Relaxed)).filter(|&it| it != 0);
    // A direct call of libc's `exit` leaves no mark.
    let Some(address) = known.or_else(|| find(mark)) else { return };
    FOUND.store(address, Ordering::Relaxed);
    // SAFETY: an `AtomicPtr` of `std`, which lives for ever.
    let exiting = unsafe { AtomicUsize::from_ptr(ptr::with_exposed_provenance_mut(address)) };
    // Relaxed: no data goes with the mark. The mark of another thread stays.
    let _ = exiting.compare_exchange(mark, 0, Ordering::Relaxed, Ordering::Relaxed);
}

/// Whether the calling fiber is inside `std::process::exit`.
#[cfg(feature = "sim")]
pub(super) fn is_caller() -> bool {
    let mut is_inside = false;
    crate::engine::stack::frames::walk(|frame| {
        is_inside = frame.symbol_address().addr() == address_of_exit();
        !is_inside
    });
    is_inside
}

fn address_of_exit() -> usize {
    (std::process::exit as *const ()).addr()
}

/// Returns the address of the only word of the data that has the value `mark`, and may be the
/// static.
fn find(mark: usize) -> Option<usize> {
    const WORD: usize = size_of::<usize>();

    let mut data: Vec<Range<usize>> = Vec::new();
    // SAFETY: the callback has the expected signature, and the vector outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(add_data_of_std), (&raw mut data).cast()) };
    let words =
        data.iter().flat_map(|it| (it.start.next_multiple_of(WORD)..it.end / WORD * WORD).step_by(WORD));
    // SAFETY: aligned words of an object that stays loaded as long as this code can run.
    let marked = words.filter(|&address| unsafe { sys::peek(address) } == mark);
    // The symbol alone is not safe to use: the file of a shared object may have been replaced.
    let named = LazyCell::new(exiting_thread);
    let mut found = marked.filter(|&address| named.is_none_or(|named| named == address));
    found.next().filter(|_| found.next().is_none())
}

/// # Safety
/// The callback of `dl_iterate_phdr`. Its last argument points to a vector of ranges.
unsafe extern "C" fn add_data_of_std(info: *mut libc::dl_phdr_info, _: usize, data: *mut c_void) -> c_int {
    // SAFETY: libc calls this with an object's description and our own pointer, both valid during
    // the call.
    let (info, data) = unsafe { (&*info, &mut *data.cast::<Vec<Range<usize>>>()) };
    if info.dlpi_phdr.is_null() {
        return 0;
    }
    // SAFETY: libc guarantees that the object has this many headers at this address.
    let headers = unsafe { slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
    let segments = |flag| {
        headers.iter().filter(move |it| it.p_type == libc::PT_LOAD && it.p_flags & flag != 0).map(|it| {
            let start = info.dlpi_addr.wrapping_add(it.p_vaddr) as usize;
            start..start + it.p_memsz as usize
        })
    };
    let has_std = segments(libc::PF_X).any(|code| code.contains(&address_of_exit()));
    if has_std {
        data.extend(segments(libc::PF_W));
    }
    has_std.into()
}
