//! The calls that open descriptors, and the start of a real thread. A simulation must know of both
//! when it ends a host: see [`files`]. For all other callers these are the plain calls.
//!
//! A function with a system call of its own makes that call, because allocators open files, too.

use std::ffi::{CStr, VaList};
use std::mem::transmute;
use std::ptr;

use libc::{AT_FDCWD, DIR, FILE, c_char, c_int, c_uint, c_void, mode_t, pthread_attr_t, sigset_t};

use crate::engine::scheduler::simulated::{StdLevel, files};
use crate::engine::scheduler::worker::Worker;
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::outcome::plain;
use crate::sys::{self, errno};

/// Defines functions of libc that make a system call, and a list of their addresses.
macro_rules! system_calls {
    ($list:ident: $(
        $name:ident($($parameter:ident: $type:ty),* $(; $mode:ident by $flags:ident)?) =
            $number:ident($($argument:expr),*);
    )*) => {
        const $list: &[*const ()] = &[$($name as _),*];
        $(
            /// # Safety
            /// As for libc's function of this name.
            #[unsafe(no_mangle)]
            unsafe extern "C" fn $name($($parameter: $type),* $(, $mode: ...)?) -> c_int {
                // SAFETY: the caller meets this function's conditions.
                $(let $mode = unsafe { mode_of($flags, $mode) };)?
                let given = [$($argument as usize),*];
                let arguments = std::array::from_fn(|index| given.get(index).copied().unwrap_or(0));
                // SAFETY: the caller meets this function's conditions.
                plain(unsafe { files::system_call(libc::$number, arguments) }) as c_int
            }
        )*
    };
}

/// Returns the mode of a new file, or 0 if `flags` create none.
///
/// # Safety
/// If `flags` create a file, the next argument is its mode.
unsafe fn mode_of(flags: c_int, mut arguments: VaList<'_>) -> mode_t {
    let creates = flags & libc::O_CREAT != 0 || flags & libc::O_TMPFILE == libc::O_TMPFILE;
    // SAFETY: the caller has passed the mode.
    if creates { unsafe { arguments.next_arg() } } else { 0 }
}

system_calls! { DIRECT:
    open(path: *const c_char, flags: c_int; mode by flags) = SYS_openat(AT_FDCWD, path, flags, mode);
    open64(path: *const c_char, flags: c_int; mode by flags) = SYS_openat(AT_FDCWD, path, flags, mode);
    openat(at: c_int, path: *const c_char, flags: c_int; mode by flags) = SYS_openat(at, path, flags, mode);
    openat64(at: c_int, path: *const c_char, flags: c_int; mode by flags) = SYS_openat(at, path, flags, mode);
    creat(path: *const c_char, mode: mode_t) = SYS_openat(AT_FDCWD, path, CREATE, mode);
    creat64(path: *const c_char, mode: mode_t) = SYS_openat(AT_FDCWD, path, CREATE, mode);
    pipe(ends: *mut c_int) = SYS_pipe2(ends);
    pipe2(ends: *mut c_int, flags: c_int) = SYS_pipe2(ends, flags);
    socketpair(domain: c_int, kind: c_int, protocol: c_int, ends: *mut c_int) =
        SYS_socketpair(domain, kind, protocol, ends);
    eventfd(count: c_uint, flags: c_int) = SYS_eventfd2(count, flags);
    epoll_create1(flags: c_int) = SYS_epoll_create1(flags);
    timerfd_create(clock: c_int, flags: c_int) = SYS_timerfd_create(clock, flags);
    signalfd(fd: c_int, mask: *const sigset_t, flags: c_int) = SYS_signalfd4(fd, mask, SIGNAL_SET_BYTES, flags);
    inotify_init() = SYS_inotify_init1(0);
    inotify_init1(flags: c_int) = SYS_inotify_init1(flags);
    memfd_create(name: *const c_char, flags: c_uint) = SYS_memfd_create(name, flags);
}

// With `sim-std`, the module `simulated` defines these.
#[cfg(feature = "sim-std")]
const SOCKETS: &[*const ()] = &[];
#[cfg(not(feature = "sim-std"))]
system_calls! { SOCKETS:
    socket(domain: c_int, kind: c_int, protocol: c_int) = SYS_socket(domain, kind, protocol);
    dup(fd: c_int) = SYS_dup(fd);
}

/// Defines functions of libc that call libc's own, and a list of their addresses.
macro_rules! library_calls {
    ($list:ident: $($name:ident($($parameter:ident: $type:ty),*);)*) => {
        const $list: &[*const ()] = &[$($name as _),*];
        $(
            /// # Safety
            /// As for libc's function of this name.
            #[unsafe(no_mangle)]
            unsafe extern "C" fn $name($($parameter: $type),*) -> c_int {
                static OWN: LibcSymbol = LibcSymbol::new(name(concat!(stringify!($name), "\0")));

                let Some(own) = OWN.address().or_else(|| in_librt(&OWN)) else {
                    return plain(-(libc::ENOSYS as isize)) as c_int;
                };
                // SAFETY: libc's function has this type, and the caller meets its conditions. The
                // descriptor is new.
                unsafe {
                    let own = transmute::<*const c_void, unsafe extern "C" fn($($type),*) -> c_int>(own);
                    files::adopt(own($($parameter),*))
                }
            }
        )*
    };
}

library_calls! { INDIRECT:
    __open_2(path: *const c_char, flags: c_int);
    __open64_2(path: *const c_char, flags: c_int);
    __openat_2(at: c_int, path: *const c_char, flags: c_int);
    __openat64_2(at: c_int, path: *const c_char, flags: c_int);
    epoll_create(size: c_int);
    mkstemp(template: *mut c_char);
    mkstemp64(template: *mut c_char);
    mkostemp(template: *mut c_char, flags: c_int);
    mkostemp64(template: *mut c_char, flags: c_int);
    posix_openpt(flags: c_int);
    shm_open(name: *const c_char, flags: c_int, mode: mode_t);
}

/// The libc functions that this file defines.
pub(super) const SYMBOLS: [&[*const ()]; 4] = [
    DIRECT,
    SOCKETS,
    INDIRECT,
    &[
        fopen as _,
        fopen64 as _,
        tmpfile as _,
        tmpfile64 as _,
        opendir as _,
        closedir as _,
        pthread_attr_setstacksize as _,
    ],
];

const CREATE: c_int = libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC;
/// The size of a set of signals in the kernel. That of libc is larger.
const SIGNAL_SET_BYTES: c_int = 8;

const fn name(text: &'static str) -> &'static CStr {
    let Ok(name) = CStr::from_bytes_with_nul(text.as_bytes()) else { panic!("a name ends in a zero byte") };
    name
}

/// Before glibc 2.34, `shm_open` is in a library that the linker leaves out if the hook is there.
#[cold]
fn in_librt(symbol: &LibcSymbol) -> Option<*const c_void> {
    // SAFETY: the string ends in a zero byte, and the library is a part of libc.
    unsafe { libc::dlopen(c"librt.so.1".as_ptr(), libc::RTLD_NOW | libc::RTLD_GLOBAL) };
    symbol.address()
}

/// # Safety
/// The conditions of libc's `fopen` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn fopen(path: *const c_char, mode: *const c_char) -> *mut FILE {
    type Open = unsafe extern "C" fn(*const c_char, *const c_char) -> *mut FILE;
    static OPEN: LibcSymbol = LibcSymbol::new(c"fopen");

    let Some(open) = OPEN.address() else { return ptr::null_mut() };
    // SAFETY: libc's function has this type, and the caller meets its conditions.
    unsafe { adopt_stream(transmute::<*const c_void, Open>(open)(path, mode), mode) }
}

/// # Safety
/// The conditions of libc's `fopen64` apply. Offsets have 64 bits either way.
#[unsafe(no_mangle)]
unsafe extern "C" fn fopen64(path: *const c_char, mode: *const c_char) -> *mut FILE {
    // SAFETY: the caller meets this function's conditions.
    unsafe { fopen(path, mode) }
}

#[unsafe(no_mangle)]
extern "C" fn tmpfile() -> *mut FILE {
    static OPEN: LibcSymbol = LibcSymbol::new(c"tmpfile");

    let Some(open) = OPEN.address() else { return ptr::null_mut() };
    // SAFETY: libc's function has this type, and opens its file in this mode.
    unsafe { adopt_stream(transmute::<*const c_void, extern "C" fn() -> *mut FILE>(open)(), c"w+".as_ptr()) }
}

#[unsafe(no_mangle)]
extern "C" fn tmpfile64() -> *mut FILE {
    tmpfile()
}

/// Replaces a new stream by one whose descriptor belongs to the caller's host.
///
/// # Safety
/// `stream` is null, or was opened just now with `mode`.
unsafe fn adopt_stream(stream: *mut FILE, mode: *const c_char) -> *mut FILE {
    if stream.is_null() || !files::is_simulated() {
        return stream;
    }
    // SAFETY: the caller meets this function's conditions. Nothing else has the stream, or the copy
    // of its descriptor.
    unsafe {
        let own = libc::fileno(stream);
        let command =
            if sys::fcntl_raw(own, libc::F_GETFD, 0) == 0 { libc::F_DUPFD } else { libc::F_DUPFD_CLOEXEC };
        let copy = sys::fcntl_raw(own, command, 0) as c_int;
        if copy < 0 {
            return stream;
        }
        // This close must not release the record locks that the host has on the file.
        crate::hook::disabled(|| libc::fclose(stream));
        let fd = files::adopt(copy);
        let stream = libc::fdopen(fd, mode);
        if stream.is_null() {
            close_after_error(fd);
        } else {
            files::note_stream(fd, stream);
        }
        stream
    }
}

/// # Safety
/// The conditions of libc's `opendir` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn opendir(path: *const c_char) -> *mut DIR {
    static OPEN: LibcSymbol = LibcSymbol::new(c"opendir");

    // SAFETY: libc's function has this type, and the caller meets the conditions of each call.
    unsafe {
        if let Some(own) = OPEN.address().filter(|_| !files::is_simulated()) {
            return transmute::<*const c_void, unsafe extern "C" fn(*const c_char) -> *mut DIR>(own)(path);
        }
        let fd = open(path, libc::O_RDONLY | libc::O_DIRECTORY | libc::O_NONBLOCK | libc::O_CLOEXEC);
        if fd < 0 {
            return ptr::null_mut();
        }
        let directory = libc::fdopendir(fd);
        if directory.is_null() {
            close_after_error(fd);
        }
        directory
    }
}

/// # Safety
/// The conditions of libc's `closedir` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn closedir(directory: *mut DIR) -> c_int {
    static CLOSE: LibcSymbol = LibcSymbol::new(c"closedir");

    let Some(close) = CLOSE.address() else { return -1 };
    // SAFETY: libc's function has this type, and the caller meets the conditions of each call.
    unsafe {
        let was_revoked = !directory.is_null() && files::closing(libc::dirfd(directory));
        let result = transmute::<*const c_void, unsafe extern "C" fn(*mut DIR) -> c_int>(close)(directory);
        // The close of a revoked descriptor succeeds, because `std` panics at an error.
        if was_revoked { 0 } else { result }
    }
}

/// # Safety
/// The caller owns `fd`.
unsafe fn close_after_error(fd: c_int) {
    let error = errno::get();
    // SAFETY: the caller meets this function's conditions.
    unsafe { libc::close(fd) };
    errno::set(error);
}

/// Notes that a simulated fiber starts a real thread: `std` calls this for each one. A hook of
/// `pthread_create` would hide the threads of every program from sanitizers.
///
/// # Safety
/// The conditions of libc's `pthread_attr_setstacksize` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_attr_setstacksize(attributes: *mut pthread_attr_t, bytes: usize) -> c_int {
    type Set = unsafe extern "C" fn(*mut pthread_attr_t, usize) -> c_int;
    static SET: LibcSymbol = LibcSymbol::new(c"pthread_attr_setstacksize");

    Worker::with_current_fiber(|worker, fiber| {
        if worker.sim().is_some_and(|sim| sim.std_level < StdLevel::System || fiber.hooks_off.get() > 0) {
            fiber.extras().has_started_thread.set(true);
        }
    });
    let Some(set) = SET.address() else { return libc::ENOSYS };
    // SAFETY: libc's function has this type, and the caller meets its conditions.
    unsafe { transmute::<*const c_void, Set>(set)(attributes, bytes) }
}
