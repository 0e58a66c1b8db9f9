//! The closure of a fiber, and later its result: the memory behind its header.
//!
//! ```text
//!   Block<F, T>
//!   +-------------------------------------------------------------+----------------------+
//!   | Header                                                      | Content<F, T>        |
//!   |  shared: refs, wake word, join word, link, home             |  the closure, later  |
//!   |  fixed:  vtable, id, name, stack class, group               |  its value or an     |
//!   |  owner:  phase, tokens, coroutine, yielder, timer node      |  error, later nothing|
//!   +-------------------------------------------------------------+----------------------+
//! ```
//!
//! `Header` is the first field, so a pointer to it stands for the block whatever `F` and `T` are.
//! `Header::holds` says what the content is. Three short functions depend on the types, because a
//! program compiles them again for each closure that it spawns; everything else is compiled once.

use std::alloc::Layout;
use std::any::Any;
use std::borrow::Cow;
use std::cell::UnsafeCell;
use std::mem::{ManuallyDrop, offset_of};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::NonNull;
use std::sync::Arc;

use super::group::GroupCore;
use super::header::Header;
use super::join::JoinError;
use super::{blocks, cancel};

/// The content of the memory behind a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holds {
    /// Nothing: before it is filled, while the closure runs, and after the result was taken.
    Nothing,
    /// The closure.
    Closure,
    /// The return value of the closure.
    Value,
    /// The `JoinError` that there is instead of a value.
    Error,
}

/// The functions and sizes that depend on the types of the closure and its value.
pub(crate) struct VTable {
    /// Moves the closure out of the content, calls it, and writes its value there. Unwinds if the
    /// closure does.
    call: unsafe fn(NonNull<()>),
    /// Drops the closure in place.
    drop_closure: unsafe fn(NonNull<()>),
    /// Drops the value in place.
    drop_value: unsafe fn(NonNull<()>),
    /// The layout of the whole block.
    layout: Layout,
    /// The offset of the content in the block.
    offset: usize,
}

/// The header and the content in one allocation. This type only defines their layout.
#[repr(C)]
struct Block<F, T> {
    header: Header,
    content: UnsafeCell<Content<F, T>>,
}

/// The closure, the value or the error. `Header::holds` says which one is stored.
#[repr(C)]
union Content<F, T> {
    closure: ManuallyDrop<F>,
    value: ManuallyDrop<T>,
    error: ManuallyDrop<JoinError>,
}

impl<F: FnOnce() -> T, T> Block<F, T> {
    const VTABLE: VTable = VTable {
        call: call::<F, T>,
        drop_closure: drop_in_place::<F>,
        drop_value: drop_in_place::<T>,
        layout: Layout::new::<Self>(),
        offset: offset_of!(Self, content),
    };
}

/// # Safety
/// `content` holds an `F` and has room for a `T`. It holds the `T` afterwards, and nothing if this
/// unwinds.
unsafe fn call<F: FnOnce() -> T, T>(content: NonNull<()>) {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        let closure = content.cast::<F>().read();
        content.cast::<T>().write(closure());
    }
}

/// # Safety
/// `content` holds an `X`, which is not used afterwards.
unsafe fn drop_in_place<X>(content: NonNull<()>) {
    // SAFETY: the caller meets this function's conditions.
    unsafe { content.cast::<X>().drop_in_place() };
}

/// The functions for a fiber that runs an `F`.
#[inline]
pub(super) fn vtable_of<F: FnOnce() -> T, T>() -> &'static VTable {
    &Block::<F, T>::VTABLE
}

/// A new block without a closure, with two references: the runtime's and the join handle's.
#[inline]
pub(super) fn allocate(
    vtable: &'static VTable,
    id: u64,
    name: Option<Cow<'static, str>>,
    class: u8,
    group: Option<Arc<GroupCore>>,
) -> NonNull<Header> {
    let header: NonNull<Header> = blocks::allocate(vtable.layout).cast();
    // The header is written in place, which saves copying its few hundred bytes.
    // SAFETY: the memory has the layout of a block, which begins with its header, and belongs to
    // this function alone.
    unsafe { header.write(Header::new(vtable, id, name, class, group)) };
    header
}

/// Gives a new block its closure.
///
/// # Safety
/// The block comes from [`allocate`] with [`vtable_of::<F, T>`](vtable_of), belongs to the caller
/// alone and is empty.
#[inline]
pub(super) unsafe fn fill<F>(header: NonNull<Header>, closure: F) {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        content_of(header).cast::<F>().write(closure);
        header.as_ref().holds.set(Holds::Closure);
    }
}

/// # Safety
/// The block is alive.
#[inline(always)]
unsafe fn content_of(header: NonNull<Header>) -> NonNull<()> {
    // SAFETY: the caller meets this function's conditions; the content lies behind the header in
    // the same allocation.
    unsafe { header.byte_add(header.as_ref().vtable.offset).cast() }
}

/// Writes the error that there is instead of a value.
///
/// # Safety
/// The content belongs to the caller alone and holds nothing.
unsafe fn fail(header: NonNull<Header>, error: JoinError) {
    // SAFETY: the caller meets this function's conditions; the content has room for an error.
    unsafe {
        content_of(header).cast::<JoinError>().write(error);
        header.as_ref().holds.set(Holds::Error);
    }
}

/// Drops what the content holds, and returns the panic of a destructor.
///
/// # Safety
/// The content belongs to the caller alone.
unsafe fn empty(header: NonNull<Header>) -> Result<(), Box<dyn Any + Send>> {
    // SAFETY: the caller meets this function's conditions; what is held has the type that the
    // function is for.
    unsafe {
        let content = content_of(header);
        let VTable { drop_closure, drop_value, .. } = header.as_ref().vtable;
        match header.as_ref().holds.replace(Holds::Nothing) {
            Holds::Nothing => Ok(()),
            Holds::Closure => catch_unwind(AssertUnwindSafe(|| drop_closure(content))),
            Holds::Value => catch_unwind(AssertUnwindSafe(|| drop_value(content))),
            Holds::Error => catch_unwind(AssertUnwindSafe(|| drop_in_place::<JoinError>(content))),
        }
    }
}

/// Runs the closure, on the fiber's own stack, and keeps its value. A cancelled fiber drops the
/// closure instead.
///
/// # Safety
/// The block is alive, holds its closure, and is the calling fiber's.
#[inline]
pub(crate) unsafe fn run(header: NonNull<Header>) {
    // SAFETY: the caller meets this function's conditions; until completion only the fiber touches
    // the content.
    unsafe {
        let this = header.as_ref();
        assert!(this.holds.get() == Holds::Closure, "a fiber runs its closure once");
        if this.is_cancelled() {
            this.flags.shield_for_good();
            return abandon(header, None);
        }
        this.holds.set(Holds::Nothing);
        let (call, content) = (this.vtable.call, content_of(header));
        match catch_unwind(AssertUnwindSafe(|| call(content))) {
            Ok(()) => this.holds.set(Holds::Value),
            Err(payload) => fail(header, cancel::classify(payload)),
        }
    }
}

/// Drops the closure without running it. The fiber's result is the given panic, that of a
/// destructor, or `JoinError::Cancelled`.
///
/// # Safety
/// The block is alive, holds its closure, and belongs to the caller alone.
pub(crate) unsafe fn abandon(header: NonNull<Header>, payload: Option<Box<dyn Any + Send>>) {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        let dropped = empty(header);
        let error = match (payload, dropped) {
            (Some(payload), _) | (None, Err(payload)) => JoinError::Panicked(payload),
            (None, Ok(())) => JoinError::Cancelled,
        };
        fail(header, error);
    }
}

/// Makes `JoinError::Cancelled` the result of a leaked fiber, unless its closure has returned.
///
/// # Safety
/// The block is alive, and the content belongs to the caller alone.
pub(crate) unsafe fn cancel_leaked(header: NonNull<Header>) {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        if header.as_ref().holds.get() == Holds::Nothing {
            fail(header, JoinError::Cancelled);
        }
    }
}

/// Takes the result; `None` if it was taken before.
///
/// # Safety
/// The fiber is complete, the join word has given the caller sole ownership of the result, and `T`
/// is the type of its value.
#[inline]
pub(super) unsafe fn take<T>(header: NonNull<Header>) -> Option<Result<T, JoinError>> {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        let content = content_of(header);
        match header.as_ref().holds.replace(Holds::Nothing) {
            Holds::Value => Some(Ok(content.cast::<T>().read())),
            Holds::Error => Some(Err(content.cast::<JoinError>().read())),
            Holds::Nothing | Holds::Closure => None,
        }
    }
}

/// Drops the result if it is still there.
///
/// # Safety
/// The fiber is complete, and the join word has given the caller sole ownership of the result.
pub(crate) unsafe fn discard(header: NonNull<Header>) {
    // A destructor that panics must not unwind into the scheduler or a destructor of the handle.
    // SAFETY: the caller meets this function's conditions.
    if let Err(payload) = unsafe { empty(header) } {
        let _ = catch_unwind(AssertUnwindSafe(|| drop(payload)));
    }
}

/// Whether the result is a panic.
///
/// # Safety
/// The conditions of [`discard`] apply.
pub(crate) unsafe fn panicked(header: NonNull<Header>) -> bool {
    // SAFETY: the caller meets this function's conditions; an error is there if the header says so.
    unsafe {
        header.as_ref().holds.get() == Holds::Error
            && content_of(header).cast::<JoinError>().as_ref().is_panic()
    }
}

/// Frees the memory of a block.
///
/// # Safety
/// The caller has just released the last reference to the block.
pub(super) unsafe fn free(header: NonNull<Header>) {
    // SAFETY: allocated with this layout in `allocate`, and not used any more. The content is empty
    // unless the runtime was torn down before the fiber started, so that no value is dropped on a
    // foreign thread.
    unsafe {
        let layout = header.as_ref().vtable.layout;
        if header.as_ref().holds.get() != Holds::Nothing {
            discard(header);
        }
        header.drop_in_place();
        blocks::free(header.cast(), layout);
    }
}
