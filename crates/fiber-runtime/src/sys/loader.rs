//! Whether the calling thread holds a lock of the dynamic loader.
//!
//! `dlopen` and `dlclose` run constructors and destructors under one recursive mutex, and
//! `dl_iterate_phdr` runs its callback under another. The loader takes both where no hook sees it,
//! and would let a second fiber of the thread in. A hook of `dlopen` is no remedy, because `dlopen`
//! searches by the `RUNPATH` of its caller.
//!
//! glibc keeps the two mutexes side by side in `_rtld_global`. Their offset differs between its
//! releases, so a callback of `dl_iterate_phdr` looks for the mutex that its own thread holds.

use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::atomic::{AtomicI32, AtomicPtr, Ordering};

use libc::{dl_phdr_info, pthread_mutex_t};

/// The fields of glibc's mutex, as indexes of 32-bit words: how often its owner has taken it, the
/// owner's thread ID, and its type.
pub(crate) const MUTEX_COUNT: usize = 1;
pub(crate) const MUTEX_OWNER: usize = 2;
pub(crate) const MUTEX_TYPE: usize = 4;

const MUTEX_BYTES: usize = size_of::<pthread_mutex_t>();

type Mutex = [AtomicI32; MUTEX_BYTES / size_of::<c_int>()];

/// The two mutexes, or null if they have not been found.
static LOCKS: AtomicPtr<[Mutex; 2]> = AtomicPtr::new(ptr::null_mut());

/// Whether the calling thread holds one of the loader's mutexes.
#[inline]
pub(crate) fn is_inside_loader() -> bool {
    // SAFETY: the pointer is null or points into the loader, which is never unloaded. Relaxed: the
    // mutexes are older than any thread, and only the calling thread writes its own ID to them.
    let Some(locks) = (unsafe { LOCKS.load(Ordering::Relaxed).as_ref() }) else { return false };
    locks.iter().any(|lock| lock[MUTEX_OWNER].load(Ordering::Relaxed) != 0 && is_own(lock))
}

#[cold]
fn is_own(lock: &Mutex) -> bool {
    lock[MUTEX_OWNER].load(Ordering::Relaxed) == super::thread_id()
}

/// Finds the loader's mutexes for [`is_inside_loader`], unless they are known.
pub(crate) fn find_loader_locks() {
    if !LOCKS.load(Ordering::Relaxed).is_null() {
        return;
    }
    // SAFETY: the name is a C string, and `search` takes the address that it gets as its argument.
    unsafe {
        let state = libc::dlsym(libc::RTLD_DEFAULT, c"_rtld_global".as_ptr());
        if !state.is_null() {
            libc::dl_iterate_phdr(Some(search), state);
        }
    }
}

/// Searches the loader's `state` if `object` contains it. Returns 1 then, which ends the iteration.
///
/// # Safety
/// `dl_iterate_phdr` is the caller, and `state` is the address of `_rtld_global`.
unsafe extern "C" fn search(object: *mut dl_phdr_info, _: usize, state: *mut c_void) -> c_int {
    // SAFETY: the loader passes a valid description of an object.
    let (base, headers) = unsafe {
        let object = &*object;
        (object.dlpi_addr as usize, std::slice::from_raw_parts(object.dlpi_phdr, object.dlpi_phnum.into()))
    };
    let offset = state.addr().wrapping_sub(base) as u64;
    let segment = headers
        .iter()
        .filter(|header| header.p_type == libc::PT_LOAD)
        .map(|header| header.p_vaddr..header.p_vaddr + header.p_memsz)
        .find(|segment| segment.contains(&offset));
    let Some(segment) = segment else { return 0 };
    let last = ((segment.end - offset) as usize).saturating_sub(2 * MUTEX_BYTES);
    let thread = super::thread_id();
    let is_recursive =
        |lock: &Mutex| lock[MUTEX_TYPE].load(Ordering::Relaxed) == libc::PTHREAD_MUTEX_RECURSIVE;
    for offset in (0..last).step_by(align_of::<pthread_mutex_t>()) {
        let pair = state.wrapping_byte_add(offset).cast::<[Mutex; 2]>();
        // SAFETY: the words are aligned and lie in a segment that stays mapped. They are only read.
        let [first, second] = unsafe { &*pair };
        let is_held = second[MUTEX_OWNER].load(Ordering::Relaxed) == thread
            && second[MUTEX_COUNT].load(Ordering::Relaxed) > 0;
        if is_held && is_recursive(first) && is_recursive(second) {
            LOCKS.store(pair, Ordering::Relaxed);
            break;
        }
    }
    1
}
