//! The locks that simulated hosts take on files.
//!
//! A lock of `flock` or `F_OFD_SETLK` belongs to an open file, so it already excludes other hosts.
//! It is only noted, for the end of its host. A lock of `F_SETLK` or `lockf` belongs to the
//! process, which all hosts share. So each host opens the file once more, and takes a lock of that
//! open file instead. As in the kernel, the host loses these locks when it closes any descriptor of
//! the file.
//!
//! A wait for a lock parks the fiber if the simulation may hold the lock. A wait for another
//! process blocks the thread, because that process does not follow virtual time.

use std::ffi::CString;
use std::os::fd::RawFd;
use std::ptr;

use libc::{c_int, c_short};

use super::{FileId, Owner, SimState, caller, with_table};
use crate::engine::fiber::{self, cancel, foreign};
use crate::engine::reactor::block::Stop;
use crate::engine::waiter::{self, Woken};
use crate::sys;

const LABEL: &str = "a lock on a file";
const UNLOCK: c_short = libc::F_UNLCK as c_short;

/// A descriptor through which a host may hold locks.
#[derive(Clone, Copy)]
pub(super) struct Lock {
    pub(super) owner: Owner,
    pub(super) fd: RawFd,
    file: FileId,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Flock,
    /// Record locks of the open file.
    OpenFile,
    /// Record locks of the host's process. The table owns the descriptor.
    Process,
}

impl Lock {
    pub(super) fn is_of_process(&self) -> bool {
        self.kind == Kind::Process
    }

    pub(super) fn release(self) {
        if FileId::of(self.fd) != Some(self.file) {
            return;
        }
        // SAFETY: a `flock` of zeros is valid, and covers the whole file. It lives through the
        // call. Only the table has the descriptor that is closed.
        unsafe {
            let all = libc::flock { l_type: UNLOCK, ..std::mem::zeroed() };
            match self.kind {
                Kind::Flock => sys::flock_raw(self.fd, libc::LOCK_UN),
                _ => sys::fcntl_raw(self.fd, libc::F_OFD_SETLK, ptr::from_ref(&all).expose_provenance()),
            };
            if self.is_of_process() {
                sys::close_raw(self.fd);
            }
        }
    }

    /// Notes that the host holds this lock, in place of any other host.
    fn note(self, is_held: bool) {
        with_table(|table| {
            table.locks.retain(|lock| (lock.fd, lock.kind) != (self.fd, self.kind));
            table.locks.extend(is_held.then_some(self));
        });
    }

    /// Calls `attempt`, and again after each wait if `may_wait`. Its argument says whether it may
    /// block. Returns its last result, a value or `-errno`.
    fn take(self, may_wait: bool, mut attempt: impl FnMut(bool) -> isize) -> isize {
        let is_refused = |result| may_wait && [libc::EAGAIN, libc::EACCES].contains(&-(result as c_int));
        let mut result = attempt(false);
        if is_refused(result) {
            foreign::wait(LABEL, foreign::Kind::Event, None, || {
                while is_refused(result) {
                    result = match cancel::stop_of_call() {
                        Some(Stop::Errno(errno)) => -(errno as isize),
                        Some(Stop::TimedOut) => -(libc::ETIMEDOUT as isize),
                        None if self.has_rival() => {
                            wait_for(self.file);
                            attempt(false)
                        }
                        None => attempt(true),
                    };
                }
            });
        }
        if result >= 0 {
            // The call may have released a lock, or made it a shared one.
            wake_waiters(|file| file == self.file);
        }
        result
    }

    /// Whether the run has another descriptor of the file, which may hold the lock.
    fn has_rival(self) -> bool {
        let is_rival =
            |owner: Owner, file, fd| owner.run == self.owner.run && file == self.file && fd != self.fd;
        let is_own = |lock: &Lock| self.is_of_process() && lock.is_of_process() && lock.owner == self.owner;
        with_table(|table| {
            table.open.iter().any(|(&fd, open)| is_rival(open.owner, open.file, fd))
                || table.locks.iter().any(|lock| is_rival(lock.owner, lock.file, lock.fd) && !is_own(lock))
        }) == Some(true)
    }

    /// Returns the descriptor for the record locks of the host's process. Opens it if necessary.
    fn descriptor_of_process(self, access: c_int) -> Option<RawFd> {
        with_table(|table| {
            let is_wanted =
                |lock: &&Lock| lock.is_of_process() && (lock.owner, lock.file) == (self.owner, self.file);
            if let Some(lock) = table.locks.iter().find(is_wanted) {
                return Some(lock.fd);
            }
            let path = CString::new(format!("/proc/self/fd/{}", self.fd)).ok()?;
            let fd = sys::open(&path, libc::O_RDWR).or_else(|_| sys::open(&path, access)).ok()?;
            table.locks.push(Lock { fd, ..self });
            Some(fd)
        })?
    }
}

/// Calls `flock`, and returns 0 or `-errno`. Returns `None` if the caller has no simulated host.
#[inline]
pub(crate) fn flock(fd: RawFd, operation: c_int) -> Option<isize> {
    let lock = Lock { owner: caller()?.0, fd, file: FileId::of(fd)?, kind: Kind::Flock };
    let result = lock.take(operation & libc::LOCK_NB == 0, |may_block| {
        sys::flock_raw(fd, if may_block { operation } else { operation | libc::LOCK_NB })
    });
    if result >= 0 {
        lock.note(operation & libc::LOCK_UN == 0);
    }
    Some(result)
}

/// Calls `fcntl`, and returns 0 or `-errno`. Returns `None` if the caller has no simulated host, or
/// if the plain call does the same.
///
/// # Safety
/// The conditions of libc's `fcntl` apply.
#[inline]
pub(crate) unsafe fn fcntl(fd: RawFd, command: c_int, argument: usize) -> Option<isize> {
    let kind = match command {
        libc::F_OFD_SETLK | libc::F_OFD_SETLKW => Kind::OpenFile,
        libc::F_SETLK | libc::F_SETLKW | libc::F_GETLK if argument != 0 => Kind::Process,
        _ => return None,
    };
    let lock = Lock { owner: caller()?.0, fd, file: FileId::of(fd)?, kind };
    if lock.is_of_process() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { lock_for_process(lock, command, ptr::with_exposed_provenance_mut(argument)) };
    }
    // SAFETY: the caller meets this function's conditions.
    let attempt = |may_block| unsafe { sys::fcntl_raw(fd, set_command(may_block), argument) };
    let result = lock.take(command == libc::F_OFD_SETLKW, attempt);
    if result >= 0 {
        // An unlock may leave other records locked.
        lock.note(true);
    }
    Some(result)
}

/// # Safety
/// `argument` points to a `flock`, at any alignment, which may be written if `command` is
/// `F_GETLK`.
unsafe fn lock_for_process(lock: Lock, command: c_int, argument: *mut libc::flock) -> Option<isize> {
    // SAFETY: the caller meets this function's conditions; `F_GETFL` reads flags and has no
    // argument.
    let (asked, flags) = unsafe { (argument.read_unaligned(), sys::fcntl_raw(lock.fd, libc::F_GETFL, 0)) };
    let access = flags as c_int & libc::O_ACCMODE;
    let lacks_access = matches!(
        (c_int::from(asked.l_type), access),
        (libc::F_WRLCK, libc::O_RDONLY) | (libc::F_RDLCK, libc::O_WRONLY)
    );
    if !lock.file.is_regular || lacks_access && command != libc::F_GETLK {
        return None;
    }
    let mut wanted = libc::flock { l_pid: 0, ..asked };
    if c_int::from(asked.l_whence) == libc::SEEK_CUR {
        wanted.l_whence = libc::SEEK_SET as c_short;
        wanted.l_start = asked.l_start.checked_add(sys::position(lock.fd).ok()?)?;
    }
    lock.descriptor_of_process(access)?;
    let mut call = |command| {
        // During a wait, another fiber of the host may have closed a descriptor of the file.
        let Some(fd) = lock.descriptor_of_process(access) else { return -(libc::EBADF as isize) };
        // SAFETY: the lock lives through the call.
        unsafe { sys::fcntl_raw(fd, command, ptr::from_mut(&mut wanted).expose_provenance()) }
    };
    if command != libc::F_GETLK {
        return Some(lock.take(command == libc::F_SETLKW, |may_block| call(set_command(may_block))));
    }
    let result = call(libc::F_OFD_GETLK);
    if result >= 0 {
        let answer = if wanted.l_type == UNLOCK { libc::flock { l_type: UNLOCK, ..asked } } else { wanted };
        // SAFETY: the caller meets this function's conditions.
        unsafe { argument.write_unaligned(answer) };
    }
    Some(result)
}

fn set_command(may_block: bool) -> c_int {
    if may_block { libc::F_OFD_SETLKW } else { libc::F_OFD_SETLK }
}

/// Ends the locks that end with `fd`. `closer` is the host that closes it, with its file.
pub(super) fn closing(locks: &mut Vec<Lock>, fd: RawFd, closer: Option<(Owner, FileId)>) {
    // The kernel releases these, unless a duplicate is left.
    locks.retain(|lock| lock.fd != fd);
    let ends = |lock: &mut Lock| lock.is_of_process() && Some((lock.owner, lock.file)) == closer;
    locks.extract_if(.., ends).for_each(Lock::release);
}

/// Waits until a lock on `file` may have been released, or the fiber is cancelled.
fn wait_for(file: FileId) {
    let me = fiber::current();
    SimState::with_current(|_, sim| {
        sim.lock_waiters.borrow_mut().push((file, me.clone()));
        let _: Woken = waiter::wait(LABEL, None);
        sim.lock_waiters.borrow_mut().retain(|(_, fiber)| *fiber != me);
    });
}

/// Wakes the fibers of the caller's simulation that wait for a lock on a selected file.
pub(super) fn wake_waiters(is_selected: impl Fn(FileId) -> bool) {
    SimState::with_current(|_, sim| {
        let woken: Vec<_> =
            sim.lock_waiters.borrow_mut().extract_if(.., |(file, _)| is_selected(*file)).collect();
        woken.iter().for_each(|(_, fiber)| fiber.wake());
    });
}
