//! Values that each fiber has for itself.
//!
//! All fibers of a worker share the values of `thread_local!`. That is right for caches, but wrong
//! for values of one task: the number of a request, a transaction, a depth of recursion. Use
//! [`fiber_local!`](crate::fiber_local!) for these.
//!
//! The values live in a short list in the fiber's extras, each in a box of its own, so that they
//! stay where they are while the list grows. They are dropped on the fiber's own stack after its
//! closure has returned and before it can be joined, the one made last first. So a value need not
//! be `Send`, and its destructor may do what fibers do.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::NonNull;
use std::thread::LocalKey;

use super::header::Header;
use crate::engine::scheduler::worker::Worker;

/// Declares values that each fiber has for itself, as `std::thread_local!` does for threads.
/// Outside fibers the thread has one.
///
/// ```
/// use std::cell::Cell;
///
/// fiber_runtime::fiber_local! {
///     /// How deep the parser of this fiber is.
///     pub static DEPTH: Cell<u32> = Cell::new(0);
/// }
///
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// DEPTH.set(3);
/// let other = fiber_runtime::spawn(|| DEPTH.get());
/// assert_eq!(other.join().unwrap(), 0);
/// assert_eq!(DEPTH.get(), 3);
/// # });
/// ```
///
/// A reference to the value cannot leave [`with`](crate::FiberLocal::with), so it cannot leave the
/// fiber either:
///
/// ```compile_fail
/// fiber_runtime::fiber_local! { static NAME: String = String::new(); }
/// let name: &'static String = NAME.with(|name| name);
/// ```
#[macro_export]
macro_rules! fiber_local {
    () => {};
    ($(#[$attribute:meta])* $visibility:vis static $name:ident: $type:ty = $value:expr; $($rest:tt)*) => {
        $crate::fiber_local!($(#[$attribute])* $visibility static $name: $type = $value);
        $crate::fiber_local!($($rest)*);
    };
    ($(#[$attribute:meta])* $visibility:vis static $name:ident: $type:ty = $value:expr) => {
        $(#[$attribute])*
        $visibility static $name: $crate::FiberLocal<$type> = {
            fn init() -> $type {
                $value
            }
            ::std::thread_local! {
                static OF_THREAD: $type = init();
            }
            $crate::FiberLocal::new(init, OF_THREAD)
        };
    };
}

/// A value that each fiber has for itself, made on first use. Declared with
/// [`fiber_local!`](crate::fiber_local!).
pub struct FiberLocal<T: 'static> {
    init: fn() -> T,
    of_thread: LocalKey<T>,
}

/// A [`FiberLocal`] was used for the first time, or again, after the fiber (or thread) had
/// dropped its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the fiber has ended and dropped its fiber-local values")]
pub struct AccessError;

impl<T: 'static> FiberLocal<T> {
    #[doc(hidden)]
    pub const fn new(init: fn() -> T, of_thread: LocalKey<T>) -> Self {
        FiberLocal { init, of_thread }
    }

    /// Calls `body` with the fiber's value, or the thread's outside fibers. `body` may suspend.
    ///
    /// # Panics
    /// Panics if the fiber has already dropped its values. That happens in the destructors of
    /// fiber-local values, and in that of a result that no handle joins.
    #[track_caller]
    pub fn with<R>(&'static self, body: impl FnOnce(&T) -> R) -> R {
        self.try_with(body).expect("a fiber-local value is used before its fiber ends")
    }

    /// Works as [`with`](FiberLocal::with).
    ///
    /// # Errors
    /// Returns the error in the cases in which `with` panics.
    pub fn try_with<R>(&'static self, body: impl FnOnce(&T) -> R) -> Result<R, AccessError> {
        match Worker::with_current_fiber(|_, fiber| self.of_fiber(fiber)) {
            // SAFETY: the values are dropped only after the fiber's closure has returned, one at a
            // time, and each is first taken out of the list. So no value is dropped while code on
            // the fiber's stack uses it. Other threads do not see the value, and the fiber does not
            // change its thread.
            Some(value) => Ok(body(unsafe { value?.as_ref() })),
            None => self.of_thread.try_with(body).map_err(|_| AccessError),
        }
    }

    #[inline]
    fn of_fiber(&'static self, fiber: &Header) -> Result<NonNull<T>, AccessError> {
        // A static's address is its identity: it holds a function pointer, so no two share one.
        let key = std::ptr::from_ref(self).addr();
        let locals = &fiber.extras().locals;
        locals.find(key).map_or_else(|| self.add_to(locals, key), |value| Ok(value.cast()))
    }

    #[cold]
    fn add_to(&self, locals: &Locals, key: usize) -> Result<NonNull<T>, AccessError> {
        if locals.closed.get() {
            return Err(AccessError);
        }
        // The initialiser may use other fiber-locals, and even this one. In that case, the value
        // that the inner use has created is kept.
        let fresh = (self.init)();
        if let Some(value) = locals.find(key) {
            return Ok(value.cast());
        }
        let value = NonNull::from(Box::leak(Box::new(fresh)));
        locals.slots.borrow_mut().push(Slot { key, value: value.cast(), discard: discard::<T> });
        Ok(value)
    }
}

impl<T: 'static> FiberLocal<Cell<T>> {
    /// Sets the value.
    #[track_caller]
    pub fn set(&'static self, value: T) {
        self.with(|cell| cell.set(value));
    }

    /// A copy of the value.
    #[track_caller]
    pub fn get(&'static self) -> T
    where
        T: Copy,
    {
        self.with(Cell::get)
    }

    /// Takes the value and leaves the default.
    #[track_caller]
    pub fn take(&'static self) -> T
    where
        T: Default,
    {
        self.with(Cell::take)
    }

    /// Sets the value and returns what it was.
    #[track_caller]
    pub fn replace(&'static self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }
}

impl<T: 'static> FiberLocal<RefCell<T>> {
    /// Calls `body` with the value borrowed.
    #[track_caller]
    pub fn with_borrow<R>(&'static self, body: impl FnOnce(&T) -> R) -> R {
        self.with(|cell| body(&cell.borrow()))
    }

    /// Calls `body` with the value borrowed exclusively.
    #[track_caller]
    pub fn with_borrow_mut<R>(&'static self, body: impl FnOnce(&mut T) -> R) -> R {
        self.with(|cell| body(&mut cell.borrow_mut()))
    }

    /// Takes the value and leaves the default.
    #[track_caller]
    pub fn take(&'static self) -> T
    where
        T: Default,
    {
        self.with(RefCell::take)
    }

    /// Sets the value and returns what it was.
    #[track_caller]
    pub fn replace(&'static self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }
}

impl<T: 'static> fmt::Debug for FiberLocal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FiberLocal").finish_non_exhaustive()
    }
}

/// The values of one fiber.
#[derive(Default)]
pub(super) struct Locals {
    slots: RefCell<Vec<Slot>>,
    /// Set when the fiber begins to drop its values. No value is created after that.
    closed: Cell<bool>,
}

struct Slot {
    key: usize,
    /// The pointer comes from a `Box<T>`, where `T` is the type of the static's value.
    value: NonNull<()>,
    discard: unsafe fn(NonNull<()>),
}

/// # Safety
/// `value` is from a `Box<T>` and not used again.
unsafe fn discard<T>(value: NonNull<()>) {
    // SAFETY: the caller meets this function's conditions.
    drop(unsafe { Box::from_raw(value.cast::<T>().as_ptr()) });
}

impl Locals {
    #[inline]
    fn find(&self, key: usize) -> Option<NonNull<()>> {
        self.slots.borrow().iter().find(|slot| slot.key == key).map(|slot| slot.value)
    }

    /// Drops the values on the fiber's own stack, after its closure has returned. A panic of a
    /// destructor is printed and goes no further.
    pub(super) fn close(&self) {
        self.closed.set(true);
        // The value is first taken out of the list, so its destructor finds the other values but
        // not itself.
        while let Some(slot) = { self.slots.borrow_mut().pop() } {
            // SAFETY: the slot's value, out of the list and hence unused.
            let _ = catch_unwind(AssertUnwindSafe(|| unsafe { (slot.discard)(slot.value) }));
        }
    }
}

impl Drop for Locals {
    fn drop(&mut self) {
        // The values belong to the fiber's thread, and this destructor may run on another thread.
        debug_assert!(self.slots.get_mut().is_empty(), "a fiber drops its values at its end");
    }
}
