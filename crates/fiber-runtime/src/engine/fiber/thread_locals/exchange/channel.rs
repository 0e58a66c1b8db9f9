//! Channels of `std` and `crossbeam-channel` between fibers of one worker.
//!
//! A thread that waits for a channel leaves a context there: its handle, by which it is woken, and
//! the number of its thread. A sender passes over contexts with its own number, because no thread
//! can wait and send at the same time. Fibers of a worker can. So the context of a fiber gets a
//! number that no thread has:
//!
//! ```text
//!   fiber A: receives, waits             fiber B, same worker: sends
//!   makes its context: number of A
//!   leaves it in the channel
//!                                        own number 7, waiting: number of A. Wakes it
//! ```
//!
//! The context is a thread-local, made when it is first used, and each fiber has its own (see
//! [`super::KNOWN`]). The number is written once, before any channel has the context: afterwards
//! other threads read it without synchronisation.
//!
//! A `select!` that sends and receives on one channel must still pass over its own context. It
//! compares with a copy of the number in a thread-local, which each fiber has for itself, too.

use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use super::{Map, Range};

/// The words of a context after its two reference counts. They hold the operation, the packet, the
/// handle and the number, in some order.
const WORDS: std::ops::Range<usize> = 2..6;

/// The path of [`MODEL`].
pub(super) const MODEL_PATH: &str = "fiber_runtime::engine::fiber::thread_locals::exchange::channel::MODEL";

thread_local! {
    /// This is declared like the libraries' copies of the thread's number, so it shows what their
    /// bytes are once they are initialised.
    static MODEL: ThreadId = thread::current().id();
}

/// Where the thread-locals with the number of the thread are.
#[derive(Default)]
pub(super) struct Numbers {
    pub(super) copies: Vec<Range>,
    pub(super) model: Option<Range>,
}

/// Gives the calling fiber's new context, an `Option<Context>` at `object`, the fiber's number.
pub(super) fn renumber(map: &Map, object: *mut u8, number: usize) {
    // SAFETY: std registers the destructor of a thread-local when the value is there: a counted
    // pointer, or null.
    let context = unsafe { object.cast::<*const AtomicUsize>().read() };
    // A version of std that stores something else there, such as a flag, is not supported.
    if context.is_null() || !context.is_aligned() {
        return;
    }
    let of_thread = thread_number();
    // SAFETY: the words of the context, which is alive, and which no other code refers to yet.
    let words = WORDS.map(|at| unsafe { &*context.add(at) });
    // Relaxed, here and below: the lock of a channel publishes the context.
    let mut places = words.filter(|word| {
        let word = word.load(Ordering::Relaxed);
        // A context identifies its thread by the thread's number, or by the address of a
        // thread-local.
        word == of_thread || map.offset_of(ptr::without_provenance_mut(word)) < map.size
    });
    if let (Some(place), None) = (places.next(), places.next()) {
        place.store(number, Ordering::Relaxed);
        set_copies(map, number);
    }
}

/// Initialises the calling fiber's copies of the number.
fn set_copies(map: &Map, number: usize) {
    let Some(model) = map.numbers.model else { return };
    let value = MODEL.with(|value| map.offset_of(ptr::from_ref(value).cast_mut().cast()));
    if !model.contains(value) {
        return;
    }
    for copy in map.numbers.copies.iter().filter(|copy| copy.length == model.length) {
        let place = map.block().wrapping_add(copy.offset);
        // SAFETY: two thread-locals of one type in this thread's block, which has the fiber's own
        // copy now. No reference to that outlives a read, and a `ThreadId` is any number but zero.
        unsafe {
            ptr::copy_nonoverlapping(map.block().wrapping_add(model.offset), place, model.length);
            place.add(value - model.offset).cast::<usize>().write(number);
        }
    }
}

/// The number that std has for the calling thread.
fn thread_number() -> usize {
    const { assert!(size_of::<ThreadId>() == size_of::<usize>()) };
    // SAFETY: a `ThreadId` is a number that is not zero.
    unsafe { std::mem::transmute::<ThreadId, usize>(thread::current().id()) }
}
