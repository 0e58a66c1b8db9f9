//! Threads that a simulated fiber starts. No seed can decide when a real thread runs, so the start
//! fails the run, unless the simulation runs threads as fibers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use libc::{c_char, c_int, c_void, pthread_attr_t, pthread_t};

use super::{refuse, with_active};
use crate::engine::fiber::{JoinHandle, foreign, shielded, thread_locals};
use crate::engine::scheduler::simulated::StdLevel;
use crate::engine::stack::MAX_STACK;
use crate::hook::libc_symbol::LibcSymbol;
use crate::spawning::FiberBuilder;

pub(super) const SYMBOLS: &[*const ()] =
    &[pthread_create as _, pthread_detach as _, pthread_setname_np as _, pthread_attr_getguardsize as _];

/// The stack of a thread without attributes, in bytes.
const DEFAULT_STACK: usize = 2 << 20;

type Start = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

thread_local! {
    /// The simulated threads that are neither joined nor detached.
    static JOINABLE: RefCell<BTreeMap<pthread_t, JoinHandle<*mut c_void>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Whether `thread` is simulated. Its number is odd then, while a real one is an aligned address.
pub(crate) fn is_fiber(thread: pthread_t) -> bool {
    thread as usize % 2 == 1
}

/// # Safety
/// The conditions of libc's `pthread_create` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    thread: *mut pthread_t,
    attributes: *const pthread_attr_t,
    start: Start,
    argument: *mut c_void,
) -> c_int {
    type Create = unsafe extern "C" fn(*mut pthread_t, *const pthread_attr_t, Start, *mut c_void) -> c_int;
    static CREATE: LibcSymbol = LibcSymbol::new(c"pthread_create");

    let remedy = match with_active(|sim, _| sim.std_level) {
        None => {
            let Some(create) = CREATE.address() else { return libc::ENOSYS };
            // SAFETY: libc's function has this type, and the caller meets its conditions.
            return unsafe {
                std::mem::transmute::<*const c_void, Create>(create)(thread, attributes, start, argument)
            };
        }
        Some(StdLevel::Threads) if thread_locals::can_begin_thread() => {
            // SAFETY: the caller meets this function's conditions.
            unsafe { thread.write(spawn(attributes, start, argument)) };
            return 0;
        }
        Some(StdLevel::Threads) => "Sim::threads_as_fibers needs a program with symbols",
        Some(_) => "Use fiber_runtime::spawn or Sim::threads_as_fibers; Sim::real_std allows real threads",
    };
    refuse("pthread_create (std::thread::spawn)", remedy);
    libc::EOPNOTSUPP
}

/// # Safety
/// The conditions of libc's `pthread_create` apply.
unsafe fn spawn(attributes: *const pthread_attr_t, start: Start, argument: *mut c_void) -> pthread_t {
    static NEXT: AtomicUsize = AtomicUsize::new(1);

    let mut stack = DEFAULT_STACK;
    if !attributes.is_null() {
        // SAFETY: the caller meets this function's conditions; the number lives through the call.
        unsafe { libc::pthread_attr_getstacksize(attributes, &raw mut stack) };
    }
    let parent = with_active(|_, fiber| fiber.group.as_ref().map(|group| group.name.clone())).flatten();
    let name = parent.map_or("thread".to_owned(), |group| format!("thread of {group}"));
    let fiber = FiberBuilder::new().name(name).stack_size(stack.min(MAX_STACK)).spawn_local(move || {
        thread_locals::begin_thread();
        // SAFETY: the caller meets this function's conditions.
        unsafe { start(argument) }
    });
    // Relaxed: each number is used once, and orders nothing else.
    let thread = NEXT.fetch_add(2, Ordering::Relaxed) as pthread_t;
    JOINABLE.with_borrow_mut(|threads| threads.insert(thread, fiber));
    thread
}

/// # Safety
/// The conditions of libc's `pthread_join` apply.
pub(crate) unsafe fn join(thread: pthread_t, result: *mut *mut c_void) -> c_int {
    let Some(fiber) = take(thread) else { return libc::ESRCH };
    if Some(fiber.fiber()) == crate::engine::fiber::try_current().as_ref() {
        return libc::EDEADLK;
    }
    match foreign::wait("the end of a thread", foreign::Kind::Event, None, || shielded(|| fiber.join())) {
        // SAFETY: the caller meets this function's conditions.
        Ok(value) if !result.is_null() => unsafe { result.write(value) },
        Ok(_) => {}
        // The thread has no result, and `pthread_join` has no error for that.
        Err(_) => {
            with_active(|sim, fiber| sim.blame(fiber, "joins a thread of a host that has crashed"));
            foreign::halt();
        }
    }
    0
}

/// # Safety
/// The conditions of libc's `pthread_detach` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_detach(thread: pthread_t) -> c_int {
    static DETACH: LibcSymbol = LibcSymbol::new(c"pthread_detach");

    if is_fiber(thread) {
        drop(take(thread));
        return 0;
    }
    let Some(detach) = DETACH.address() else { return libc::ENOSYS };
    // SAFETY: libc's function has this type, and the caller meets its conditions.
    unsafe { std::mem::transmute::<*const c_void, unsafe extern "C" fn(pthread_t) -> c_int>(detach)(thread) }
}

/// Ignores the name of a simulated thread, for which `pthread_self` returns the real thread.
///
/// # Safety
/// The conditions of libc's `pthread_setname_np` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_setname_np(thread: pthread_t, name: *const c_char) -> c_int {
    type Set = unsafe extern "C" fn(pthread_t, *const c_char) -> c_int;
    static SET: LibcSymbol = LibcSymbol::new(c"pthread_setname_np");

    if is_fiber(thread) || with_active(|sim, _| sim.std_level) == Some(StdLevel::Threads) {
        return 0;
    }
    let Some(set) = SET.address() else { return libc::ENOSYS };
    // SAFETY: libc's function has this type, and the caller meets its conditions.
    unsafe { std::mem::transmute::<*const c_void, Set>(set)(thread, name) }
}

/// Reports a guard to a simulated thread. glibc reports none for the main thread, which may run the
/// simulation, and `std` panics at the start of a thread that has none.
///
/// # Safety
/// The conditions of libc's `pthread_attr_getguardsize` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_attr_getguardsize(
    attributes: *const pthread_attr_t,
    bytes: *mut usize,
) -> c_int {
    type Get = unsafe extern "C" fn(*const pthread_attr_t, *mut usize) -> c_int;
    static GET: LibcSymbol = LibcSymbol::new(c"pthread_attr_getguardsize");

    let Some(get) = GET.address() else { return libc::ENOSYS };
    // SAFETY: libc's function has this type, and the caller meets its conditions. If the call
    // succeeds, it has written the number.
    unsafe {
        let error = std::mem::transmute::<*const c_void, Get>(get)(attributes, bytes);
        if error == 0 && with_active(|sim, _| sim.std_level) == Some(StdLevel::Threads) {
            *bytes = (*bytes).max(crate::sys::page_size());
        }
        error
    }
}

fn take(thread: pthread_t) -> Option<JoinHandle<*mut c_void>> {
    JOINABLE.try_with(|threads| threads.borrow_mut().remove(&thread)).ok()?
}

pub(super) fn forget_all() {
    drop(JOINABLE.take());
}
