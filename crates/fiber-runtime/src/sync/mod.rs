//! Locks, channels and other synchronisation for fibers and threads.
//!
//! All types here work in fibers (which park, so that their worker runs others), in plain threads
//! (which sleep) and in simulations. They do not use `parking_lot` or `std::sync`: without the
//! [hooks](crate::hook), these put the whole worker thread to sleep, and two fibers of one worker
//! could wait for each other for ever.
//!
//! | Type | For | Order | When a waiter leaves | Known from |
//! |---|---|---|---|---|
//! | [`Mutex`] | state that several change | FIFO; a newcomer slips in before a woken waiter once | the lock or the turn goes to the next | `std` |
//! | [`Condvar`] | waiting for a change of that state | FIFO | its notification goes to the next | `std` |
//! | [`RwLock`] | state read far more often than written | FIFO for readers and writers alike; neighbouring readers together | those behind a writer move up | `std` |
//! | [`Semaphore`] | a limit on how many do something at once | FIFO, large requests are not overtaken | its permits go to the next | `tokio` |
//! | [`Barrier`] | a point where all meet | all at once | it has not come; the others wait for one more | `std` |
//! | [`WaitGroup`] | waiting for a set of tasks | all at once | nothing | Go |
//! | [`Once`], [`OnceCell`], [`Lazy`] | something that is made once | the first caller; then all at once | a cancelled initialisation has not happened, another makes it | `std` |
//! | [`Notify`] | a signal without a value | FIFO | a `notify_one` goes to the next or becomes the permit | `tokio` |
//! | [`channel`] | a queue from many to many, bounded or not | FIFO on both sides; a newcomer takes a value before a woken `select!` once | its value goes back to the front, or the news to the next | `std::sync::mpsc`, crossbeam |
//! | [`oneshot`] | one value, once: the reply to a request | | the value stays | `tokio` |
//! | [`watch`] | the newest of a value | all at once; senders and readers as in [`RwLock`] | nothing | `tokio` |
//! | [`broadcast`] | every value to every receiver | all at once; a slow receiver learns how many it missed | what it had not seen is let go | `tokio` |
//! | [`select!`](crate::select!) ([`select`]) | the first of several of these | random among what is ready, in line otherwise | each of its notifications goes to the next | Go, crossbeam |
//! | [`Spin`] | a few instructions on plain data | none | | |
//!
//! # What holds for all of them
//! - **No waiter starves.** Waiters stand in line; what lets a newcomer pass does so once (the
//!   table says where). A test per primitive shows it.
//! - **Deadlines.** Every wait has a form with a deadline, named `*_until`. The deadline is an
//!   instant of [`crate::time::now`], so it is virtual in a simulation. If the value or the lock
//!   arrives at the moment of the deadline, the wait succeeds.
//! - **Cancellation.** A fiber that is cancelled while it waits leaves the queue and unwinds. If it
//!   has got something already, the next waiter gets that (see the table).
//! - **No poisoning**, but for [`Once`] and [`Lazy`], as in `std`: a panic while a lock is held
//!   releases it, and the data is as the panic left it.
//! - **Bounds.** A waiter uses no memory but its own stack. Queues have a capacity, and their
//!   documentation says what happens when it is reached. Use [`channel::unbounded`] only if
//!   something else limits the number of values.
//! - **Misuse panics** with a message: a channel or barrier of size zero, a `done` too many, an
//!   initialisation that asks for itself. A lock taken twice by one fiber waits for ever, and a
//!   dump of fibers shows it.
//!
//! # When to use the locks of `std::sync`
//! With the [hooks](crate::hook) in place, which is the default, a fiber may wait for a lock of
//! `std::sync` as well. Both work between fibers and threads.
//!
//! - Use `std::sync` for short critical sections, for code that is also used without this crate,
//!   and where an interface requires it.
//! - Use the types here if a deadline or a cancellation must end a wait, if waiters must be served
//!   in order of arrival, in a [simulation](crate::sim), and in programs without the feature
//!   `hook`.
//! - In a program without symbols (`strip = true`), `std::sync::mpsc`, `std::thread::park` and
//!   `parking_lot` block the worker. Use [`channel`], [`park`](crate::park()) and the locks here.

mod select_node;
pub(crate) mod wait;

mod barrier;
mod bulk_arc;
mod condvar;
mod mutex;
mod notify;
mod once;
mod rwlock;
mod semaphore;
mod wait_group;

pub mod broadcast;
pub mod channel;
pub mod oneshot;
pub mod select;
pub mod watch;

pub use crate::spin::Spin;
pub use barrier::{Barrier, BarrierWaitResult};
#[doc(hidden)]
pub use bulk_arc::{BulkArc, Stock};
pub use condvar::Condvar;
pub use mutex::{Mutex, MutexGuard};
pub use notify::{Notified, Notify};
pub use once::{Lazy, Once, OnceCell, OnceState};
pub use rwlock::{RwLock, RwLockReadGuard, RwLockWriteGuard};
pub use semaphore::{OwnedPermit, Permit, Semaphore};
pub use wait_group::{WaitGroup, WaitToken};
