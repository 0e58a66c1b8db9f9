//! `Lock`: one interface for the kinds of locks that libc has.
//!
//! A few fields of glibc's locks are read. Their places cannot change, because programs compile
//! them in with initialisers such as `PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP`.

use std::ffi::c_void;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use libc::{CLOCK_REALTIME, EBUSY, c_int, pthread_mutex_t, pthread_rwlock_t, pthread_spinlock_t};

use super::holder::{self, Holder};
use super::real;
use crate::engine::fiber::plain_calls::disabled;
use crate::hook::futex;
use crate::sys::loader::{MUTEX_COUNT, MUTEX_OWNER, MUTEX_TYPE};

/// The field of a mutex that has the number of its users, as an index of 32-bit words.
pub(super) const MUTEX_USERS: usize = 3;
/// The bits of a mutex's type that say "recursive" or "error-checking", and the bit "robust".
const TYPE_BITS: c_int = 3;
const ROBUST: c_int = 16;

/// The fields of a read-write lock: the writer's thread ID, and whom the lock prefers.
const RWLOCK_WRITER: usize = 6;
const RWLOCK_PREFERENCE: usize = 12;
/// `PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP`.
const PREFERS_WRITERS: c_int = 2;

/// The bits of a `pthread_once_t`.
const ONCE_RUNS: c_int = 1;
const ONCE_DONE: c_int = 2;

/// A lock of libc, and the way in which the caller takes it.
///
/// # Invariants
/// The lock is initialised, and lives until the caller has released it or has stopped waiting.
#[derive(Clone, Copy)]
pub(super) struct Lock {
    kind: Kind,
    pointer: *mut c_void,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Mutex,
    Read,
    Write,
    Spin,
    /// A `pthread_once_t`. It counts as free while its routine does not run.
    Once,
}

/// Defines the constructors of [`Lock`].
macro_rules! constructors {
    ($($name:ident: $type:ty => $kind:ident),*) => {$(
        /// # Safety
        /// The invariants of [`Lock`] hold.
        #[inline]
        pub(super) unsafe fn $name(pointer: *mut $type) -> Lock {
            Lock { kind: Kind::$kind, pointer: pointer.cast() }
        }
    )*};
}

impl Lock {
    constructors! {
        mutex: pthread_mutex_t => Mutex,
        read: pthread_rwlock_t => Read,
        write: pthread_rwlock_t => Write,
        spin: pthread_spinlock_t => Spin,
        once: c_int => Once
    }

    #[inline(always)]
    pub(super) fn address(self) -> usize {
        self.pointer.addr()
    }

    /// The name of the wait, in the list of a simulation that has failed.
    pub(super) fn label(self) -> &'static str {
        match self.kind {
            Kind::Mutex => "pthread_mutex_lock",
            Kind::Read => "pthread_rwlock_rdlock",
            Kind::Write => "pthread_rwlock_wrlock",
            Kind::Spin => "pthread_spin_lock",
            Kind::Once => "pthread_once",
        }
    }

    /// Takes the lock for the thread, if it is free.
    #[inline(always)]
    pub(super) fn try_lock(self) -> c_int {
        // SAFETY: the invariants of the type.
        unsafe {
            match self.kind {
                Kind::Mutex => real::mutex_trylock(self.pointer),
                Kind::Read => real::rwlock_tryrdlock(self.pointer),
                Kind::Write => real::rwlock_trywrlock(self.pointer),
                Kind::Spin => real::spin_trylock(self.pointer),
                Kind::Once if self.field(0) & ONCE_RUNS != 0 => EBUSY,
                Kind::Once => 0,
            }
        }
    }

    /// Blocks the thread until it has the lock.
    #[inline(always)]
    pub(super) fn lock(self) -> c_int {
        // SAFETY: the invariants of the type.
        unsafe {
            match self.kind {
                Kind::Mutex => real::mutex_lock(self.pointer),
                Kind::Read => real::rwlock_rdlock(self.pointer),
                Kind::Write => real::rwlock_wrlock(self.pointer),
                Kind::Spin => real::spin_lock(self.pointer),
                Kind::Once => 0,
            }
        }
    }

    /// Blocks the thread until it has the lock, for `time` at most. Returns `EBUSY` earlier for a
    /// lock that has no such wait.
    pub(super) fn lock_within(self, time: Duration) -> c_int {
        /// The holder of such a lock mostly releases it within this many tries.
        const TRIES: usize = 1000;

        let end = disabled(|| futex::after(time.as_nanos() as i64, CLOCK_REALTIME));
        // SAFETY: the invariants of the type, and `end` lives through the call.
        unsafe {
            match self.kind {
                Kind::Mutex => real::mutex_timedlock(self.pointer, &raw const end),
                Kind::Read => real::rwlock_timedrdlock(self.pointer, &raw const end),
                Kind::Write => real::rwlock_timedwrlock(self.pointer, &raw const end),
                Kind::Spin | Kind::Once => {
                    let tries = (0..TRIES).inspect(|_| std::hint::spin_loop());
                    tries.map(|_| self.try_lock()).find(|&result| result != EBUSY).unwrap_or(EBUSY)
                }
            }
        }
    }

    #[inline(always)]
    pub(super) fn unlock(self) -> c_int {
        // SAFETY: the invariants of the type.
        unsafe {
            match self.kind {
                Kind::Mutex => real::mutex_unlock(self.pointer),
                Kind::Read | Kind::Write => real::rwlock_unlock(self.pointer),
                Kind::Spin => real::spin_unlock(self.pointer),
                Kind::Once => 0,
            }
        }
    }

    /// How many waiters a release can let in.
    pub(super) fn most_holders(self) -> u32 {
        if matches!(self.kind, Kind::Mutex | Kind::Spin) { 1 } else { u32::MAX }
    }

    #[inline(always)]
    pub(super) fn is_shared(self) -> bool {
        self.kind == Kind::Read
    }

    #[inline(always)]
    pub(super) fn prefers_writers(self) -> bool {
        matches!(self.kind, Kind::Read | Kind::Write) && self.field(RWLOCK_PREFERENCE) == PREFERS_WRITERS
    }

    /// Whether the calling thread, which has the lock, has had it before its last call, too.
    #[inline(always)]
    pub(super) fn is_taken_again(self) -> bool {
        self.kind == Kind::Mutex && self.field(MUTEX_COUNT) > 1
    }

    /// Whether libc refuses a release by another thread than the owner.
    pub(super) fn checks_owner(self) -> bool {
        self.kind == Kind::Mutex && {
            let bits = self.field(MUTEX_TYPE);
            bits & ROBUST != 0
                || matches!(bits & TYPE_BITS, libc::PTHREAD_MUTEX_RECURSIVE | libc::PTHREAD_MUTEX_ERRORCHECK)
        }
    }

    /// Whether this is a `pthread_once_t` whose routine has ended.
    #[inline(always)]
    pub(super) fn is_done(self) -> bool {
        self.kind == Kind::Once && self.field(0) & ONCE_DONE != 0
    }

    /// The ID of the one thread that has the lock, if libc has noted it.
    pub(super) fn owner(self) -> Option<i32> {
        let thread = match self.kind {
            Kind::Mutex => self.field(MUTEX_OWNER),
            Kind::Read | Kind::Write => self.field(RWLOCK_WRITER),
            Kind::Spin | Kind::Once => 0,
        };
        (thread != 0).then_some(thread)
    }

    /// What the thread that has the lock does.
    pub(super) fn holder(self) -> Holder {
        match (self.owner(), self.kind) {
            (Some(thread), _) => holder::of(thread, || self.owner()),
            // A mutex has no owner for a moment while it changes hands.
            (None, Kind::Mutex | Kind::Spin) => Holder::Runs,
            (None, Kind::Read | Kind::Write | Kind::Once) => Holder::Unknown,
        }
    }

    #[inline(always)]
    fn field(self, index: usize) -> c_int {
        // SAFETY: the lock is alive, and callers name an aligned word of its kind.
        let word = unsafe { AtomicI32::from_ptr(self.pointer.cast::<c_int>().add(index)) };
        // Acquire pairs with the release by which libc ends the routine of a `pthread_once_t`.
        word.load(Ordering::Acquire)
    }
}
