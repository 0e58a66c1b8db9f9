//! The system call by number, through which `std::sync` waits and wakes, and by which some
//! libraries change descriptors.

use libc::{c_int, c_long, c_uint, socklen_t};

use crate::engine::scheduler::simulated::files;
use crate::hook::closing;
use crate::hook::descriptor;
use crate::hook::futex;
use crate::hook::lock;
use crate::hook::outcome::plain;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::symbols::Symbol;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[Symbol::new("syscall", syscall as *const ())];

/// libc's `syscall` is variadic. This one cannot know the number of arguments. On x86-64 and
/// aarch64 Linux integers and pointers are passed in the same places either way: six registers and
/// the stack, or seven registers. What the caller has not passed is read all the same, as libc's
/// own definition does, and handed on to a kernel that does not look at it. A 32-bit argument
/// leaves the upper half of its place undefined.
///
/// # Safety
/// The conditions of libc's `syscall` apply: what the arguments must be follows from the number.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    #[cfg(feature = "sim-std")]
    if number == libc::SYS_getrandom {
        // SAFETY: the caller meets this function's conditions.
        return unsafe {
            simulated::random::getrandom(std::ptr::with_exposed_provenance_mut(a), b, c as c_uint) as c_long
        };
    }
    if number == libc::SYS_futex {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { futex::call(a, b, c, d, e, f) } as c_long;
    }
    // These system calls go through the hooks of the same names, which update the runtime's records
    // of the descriptor.
    // SAFETY: the caller meets the conditions of each.
    let outcome = unsafe {
        match number {
            libc::SYS_close => descriptor::close(a as c_int),
            libc::SYS_close_range => closing::close_range(a as c_uint, b as c_uint, c as c_int),
            libc::SYS_dup3 => descriptor::dup3(a as c_int, b as c_int, c as c_int),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_dup2 => descriptor::dup2(a as c_int, b as c_int),
            libc::SYS_fcntl => descriptor::fcntl(a as c_int, b as c_int, c),
            libc::SYS_ioctl => descriptor::ioctl(a as c_int, b as libc::c_ulong, c),
            libc::SYS_setsockopt => {
                let value = std::ptr::with_exposed_provenance(d);
                descriptor::setsockopt(a as c_int, b as c_int, c as c_int, value, e as socklen_t)
            }
            #[cfg(not(target_feature = "crt-static"))]
            libc::SYS_exit_group => crate::hook::exit::_exit(a as c_int),
            libc::SYS_flock => plain(lock::flock_raw(a as c_int, b as c_int)) as c_int,
            _ => return plain(files::system_call(number, [a, b, c, d, e, f])) as c_long,
        }
    };
    outcome.into()
}
