//! Resets the state of the runtime in a forked child.
//!
//! `fork` copies the memory of all threads, but only the calling thread runs in the child. The
//! child shares the epoll instances and eventfds of the workers with its parent. It has no workers,
//! and only the fiber that called `fork`, which must not park. When the child closes descriptors,
//! as it does before it starts another program, the registrations of the parent must stay. So
//! before `fork` returns in the child, the runtime removes these records: the thread is a worker,
//! the registered descriptors, the waiters for locks, and the order of `accept` calls. From then on
//! every hooked call is plain.
//!
//! The child may call `exec` or `_exit`, or build its own runtime. It must not return from the
//! fiber that forked, nor use the runtime of its parent, because the threads of that do not exist
//! here.
//!
//! `vfork` and `clone` with shared memory call no handler, and their children may only start
//! another program. Before that, a child often closes a range of descriptors. The runtime
//! distinguishes such a call from the parent's own by the process ID
//! ([`sys::is_child_in_our_memory`](crate::sys::is_child_in_our_memory)). Descriptors that the
//! child closes one by one count as closed by the parent.

use std::sync::Once;

use libc::c_int;

use crate::engine::reactor::table;
use crate::engine::scheduler::worker::Worker;
#[cfg(feature = "hook")]
use crate::sys;

unsafe extern "C" {
    fn pthread_atfork(
        before: Option<unsafe extern "C" fn()>,
        parent: Option<unsafe extern "C" fn()>,
        child: Option<unsafe extern "C" fn()>,
    ) -> c_int;
}

/// Registers the handler that resets the runtime in every forked child. The first runtime does this
/// once.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        #[cfg(feature = "hook")]
        sys::claim_memory();
        // SAFETY: the handler only stores to the child's own memory. The call fails only for lack
        // of memory, and children then keep the parent's state.
        unsafe { pthread_atfork(None, None, Some(forget)) };
    });
}

unsafe extern "C" fn forget() {
    #[cfg(feature = "hook")]
    sys::claim_memory();
    Worker::abandon();
    table::forget();
    // SAFETY: the child has the thread that forked, and no other until this has returned.
    #[cfg(feature = "hook")]
    unsafe {
        crate::hook::futex::forget();
        crate::engine::fiber::lock_marks::forget();
        crate::hook::socket::accept::forget();
    }
}
