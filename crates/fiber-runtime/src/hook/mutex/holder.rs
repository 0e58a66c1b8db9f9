//! Asks the kernel whether the thread that holds a lock waits.
//!
//! The caller may be an allocator, so nothing here allocates, and all system calls are raw.

use std::ffi::CStr;
use std::io::Write;

use libc::{c_int, c_long};

use super::kinds::MUTEX_USERS;
use crate::engine::fiber::lock_marks::{self, Mark};
use crate::sys::{self, loader::MUTEX_OWNER};

/// The most threads that are followed, each of which waits for a mutex of the next.
const LONGEST_CHAIN: u32 = 8;

/// The system calls that an allocator may sleep in while it holds a lock. -1 is a page fault.
const MEMORY_CALLS: [c_long; 8] = [
    -1,
    libc::SYS_brk,
    libc::SYS_madvise,
    libc::SYS_mbind,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
];

/// What the holder of a lock does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    /// It needs only CPU time or memory to go on.
    Runs,
    /// It waits for something that may need the caller's worker.
    Waits,
    /// It is in another process, or `/proc` cannot be read.
    Unknown,
}

/// Returns what `thread` does while it holds a lock. `owner` reads the owner of that lock again.
pub(super) fn of(thread: i32, owner: impl Fn() -> Option<i32>) -> Holder {
    follow(thread, &owner, LONGEST_CHAIN)
}

fn follow(thread: i32, owner: &dyn Fn() -> Option<i32>, threads_left: u32) -> Holder {
    // The lock belongs to a fiber of this worker, or to the thread that drives it.
    if thread == sys::thread_id() {
        return Holder::Waits;
    }
    let before = cpu_time(thread);
    let mut text = [0; 256];
    let Some(text) = read_system_call(thread, &mut text) else { return Holder::Unknown };
    // The file has the word "running", or the number of a system call and its arguments.
    let mut words = text.split_ascii_whitespace();
    let number = words.next().and_then(|word| word.parse::<c_long>().ok());
    let mut argument = || usize::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok();
    let holder = match (number, [argument(), argument(), argument()]) {
        (None, _) => Holder::Runs,
        (Some(number), _) if MEMORY_CALLS.contains(&number) => Holder::Runs,
        (Some(libc::SYS_futex), [Some(word), Some(op), Some(value)]) if is_wait_for_a_mutex(op, value) => {
            follow_mutex(word, threads_left)
        }
        (Some(_), _) => Holder::Waits,
    };
    // A thread that has run meanwhile may have released the lock before it began to wait.
    if owner() == Some(thread) && cpu_time(thread) == before { holder } else { Holder::Runs }
}

/// Returns what the holder of the mutex at `address` does, for which another thread waits.
fn follow_mutex(address: usize, threads_left: u32) -> Holder {
    if lock_marks::has(address, Mark::holder()) {
        return Holder::Waits;
    }
    match read_owner(address) {
        Some(0) => Holder::Runs,
        Some(thread) if threads_left > 0 => follow(thread, &|| read_owner(address), threads_left - 1),
        Some(_) | None => Holder::Unknown,
    }
}

/// Whether glibc's mutexes call `futex` with these arguments. The locks of `std` do not.
fn is_wait_for_a_mutex(op: usize, value: usize) -> bool {
    const UNTIMED: c_int = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
    const TIMED: c_int = libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG | libc::FUTEX_CLOCK_REALTIME;
    const CONTENDED: u32 = 2;

    matches!(op as c_int, UNTIMED | TIMED) && value as u32 == CONTENDED
}

/// Reads the owner of a mutex. Returns `None` if the memory does not look like a mutex in use. It
/// may have been freed, so the kernel reads it.
#[expect(clippy::host_endian_bytes, reason = "the bytes are the memory of this process")]
fn read_owner(address: usize) -> Option<i32> {
    let mut bytes = [0; 16];
    let length = read_file(c"/proc/self/mem", address, &mut bytes)?;
    let (words, _) = bytes[..length].as_chunks();
    let field = |index: usize| words.get(index).copied().map(i32::from_ne_bytes);
    if field(MUTEX_USERS)? > 0 { field(MUTEX_OWNER) } else { None }
}

fn read_system_call(thread: i32, text: &mut [u8]) -> Option<&str> {
    let mut path = [0; 64];
    write!(&mut path[..], "/proc/self/task/{thread}/syscall").ok()?;
    let length = read_file(CStr::from_bytes_until_nul(&path).ok()?, 0, text)?;
    str::from_utf8(&text[..length]).ok()
}

fn read_file(path: &CStr, offset: usize, into: &mut [u8]) -> Option<usize> {
    let fd = sys::open(path, libc::O_RDONLY).ok()?;
    // SAFETY: the buffer has this length, and no other code knows the descriptor.
    unsafe {
        let buffer = into.as_mut_ptr().expose_provenance();
        let length = sys::syscall6(libc::SYS_pread64, fd as usize, buffer, into.len(), offset, 0, 0);
        sys::close_raw(fd);
        usize::try_from(length).ok()
    }
}

/// Returns the seconds and nanoseconds for which `thread` has run, or zeros if there is none.
fn cpu_time(thread: i32) -> (i64, i64) {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    let place = (&raw mut time).expose_provenance();
    // SAFETY: the kernel writes the time, or refuses the clock.
    unsafe { sys::syscall6(libc::SYS_clock_gettime, sys::cpu_clock(thread) as usize, place, 0, 0, 0, 0) };
    (time.tv_sec, time.tv_nsec)
}
