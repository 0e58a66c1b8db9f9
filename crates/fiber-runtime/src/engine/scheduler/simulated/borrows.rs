//! Keeps a simulation from freeing a thread-local that a fiber still borrows.
//!
//! | what is noticed | when | what happens |
//! |---|---|---|
//! | two fibers in the initialiser of a value with a destructor | the first one leaves it | the other is leaked, and the run fails |
//! | a fiber inside `LocalKey::with` | it is leaked | the value is never dropped |
//! | a fiber that has started a real thread | it is leaked | no thread-local of the simulation's thread is dropped |
//! | such a fiber, inside `thread::scope` inside `LocalKey::with` | it is leaked | the run fails, and the end of the thread aborts |
//!
//! The frames of a suspended fiber are unwound, because a word on its stack may be left from an
//! earlier call. A function that the compiler has inlined has no frame, and is not noticed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::{ptr, slice};

use super::{SimState, leak};
use crate::engine::fiber::header::Header;
use crate::engine::fiber::thread_locals::{self, Function};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{frames, registers};
use crate::sys::{self, thread_end};

// Neither thread-local has a destructor, because the thread's other destructors read them.
thread_local! {
    /// The addresses of the thread-locals that leaked fibers borrow.
    static BORROWED: ManuallyDrop<RefCell<BTreeSet<usize>>> =
        const { ManuallyDrop::new(RefCell::new(BTreeSet::new())) };
    /// Whether a leaked fiber may have lent any thread-local to a real thread.
    static MAY_BE_LENT: Cell<bool> = const { Cell::new(false) };
}

/// Whether the end of the calling thread must not drop the value at `address`.
pub(crate) fn is_kept(address: usize) -> bool {
    sys::is_thread_local(address)
        && (MAY_BE_LENT.get() || BORROWED.with(|borrowed| borrowed.borrow().contains(&address)))
}

impl SimState {
    /// Leaks the fibers that are still in the initialiser of the thread-local at `address`, which
    /// the running `fiber` has just made. Their return would drop the value while it is borrowed.
    pub(crate) fn stop_other_initialisers(&self, worker: &Worker, fiber: &Header, address: usize) {
        let mut others = worker.started_fibers();
        others.retain(|other| other.id() != fiber.id);
        if others.is_empty() {
            return;
        }
        let initialisers = Function::Initialiser.addresses();
        let own = initialisers.entered();
        others.retain(|other| match own {
            // Each thread-local has its own instance of the function.
            Some(own) => {
                worker.visit(other.header(), || frames::is_inside(slice::from_ref(own))) == Some(true)
            }
            // Without symbols there is only the address, which may be left from an earlier thread.
            None => initialisers.is_empty() && registers::is_on_stack(other.header(), |it| it == address),
        });
        for other in others {
            if !self.is_clearing() {
                self.fail(format!(
                    "fibers {other} and {} initialise the same thread-local at once, with MOON_SEED={}. They \
                     would read freed memory, because its initialiser waits. Run the initialiser in \
                     fiber_runtime::no_yield, or use fiber_runtime::fiber_local!",
                    fiber.describe(),
                    self.seed
                ));
            }
            self.leak_soon(other);
        }
    }

    /// Keeps the thread-locals that `fiber` borrows. It is suspended, and is about to be leaked.
    pub(super) fn keep_borrowed(&self, worker: &Worker, fiber: &Header) {
        let has_started_thread = fiber.extras.get().is_some_and(|extras| extras.has_started_thread.get());
        MAY_BE_LENT.set(MAY_BE_LENT.get() || has_started_thread);
        let borrowers = Function::Borrower.addresses();
        let scopes = Function::ThreadScope.addresses();
        let is_lent = worker.visit(fiber, || {
            let mut is_lent = false;
            let mut is_in_scope = false;
            let mut borrower = None;
            frames::walk(|frame| {
                // A frame ends where that of its caller begins.
                let place = frame.sp().addr() as u64;
                if let Some(begin) = borrower {
                    // SAFETY: a frame of the calling fiber, whose caller is on the same stack.
                    is_lent |= unsafe { keep_thread_locals(begin..place) } && is_in_scope;
                }
                is_in_scope |= scopes.find(frame.ip().addr()).is_some();
                borrower = borrowers.find(frame.ip().addr()).map(|_| place);
                true
            });
            is_lent
        });
        if has_started_thread && is_lent == Some(true) && self.loan.borrow().is_none() {
            self.loan.replace(Some(format!(
                "fiber {} has lent a thread-local to a real thread and cannot unwind, with MOON_SEED={}. Do \
                 not wait inside thread::scope inside LocalKey::with",
                fiber.describe(),
                self.seed
            )));
            // SAFETY: the function does not follow the pointer.
            unsafe { thread_end::register(end_lender, ptr::without_provenance_mut(self.seed as usize)) };
        }
    }
}

/// Keeps the thread-locals whose addresses are in `frame`. Returns whether there are any.
///
/// # Safety
/// `frame` is a part of the calling fiber's stack that is in use.
unsafe fn keep_thread_locals(frame: Range<u64>) -> bool {
    let is_found = Cell::new(false);
    let keep = |word: u64| {
        let address = word as usize;
        // A channel of `std` waits inside a thread-local that is leaked with its fiber.
        if sys::is_thread_local(address) && !thread_locals::is_private(address) {
            BORROWED.with(|borrowed| borrowed.borrow_mut().insert(address));
            is_found.set(true);
        }
        false
    };
    // SAFETY: the caller meets this function's conditions.
    unsafe { registers::any_word(frame, keep) };
    is_found.get()
}

/// Aborts before libc frees the memory of the thread-locals. The end of the process frees none.
extern "C" fn end_lender(seed: *mut u8) {
    if !thread_end::is_main_thread() && !thread_end::is_exit() {
        leak::print(format_args!(
            "the simulation failed with MOON_SEED={}: a leaked fiber has lent a thread-local to a real \
             thread\naborting: the thread of the simulation ends, and its thread-locals would be freed",
            seed.addr()
        ));
        thread_end::abort();
    }
}
