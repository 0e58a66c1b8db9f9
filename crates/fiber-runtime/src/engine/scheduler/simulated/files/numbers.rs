//! The numbers of the descriptors that simulated hosts open.
//!
//! The end of a host *revokes* its descriptors: it closes them, although a `File` may still have
//! the number. That `File` may be used or dropped much later, or never. If another file had the
//! number by then, it would get the writes and the close. The kernel gives out the lowest free
//! number, so the descriptors of hosts move to high ones, where this module chooses:
//!
//! ```text
//!   0                         512                        1024
//!   | the kernel's choice ->   | queue: free ... revoked   |
//! ```
//! A revoked number goes to the end of the queue. So it is used again only when all other numbers
//! are open, or were revoked after it and are not closed by their owners.

use std::collections::{BTreeSet, VecDeque};
use std::os::fd::RawFd;

use crate::sys;

/// The numbers end here, or at the limit of the process. Higher ones do not fit into an `fd_set`.
const END: RawFd = 1024;

pub(super) struct Numbers {
    /// The end of the range of numbers. The queue has every number from `end / 2` up to `end`,
    /// whether it is open or not.
    end: RawFd,
    queue: VecDeque<RawFd>,
    revoked: BTreeSet<RawFd>,
}

impl Numbers {
    pub(super) const fn new() -> Self {
        Numbers { end: 0, queue: VecDeque::new(), revoked: BTreeSet::new() }
    }

    /// Moves `fd` to the first free number of the queue, or else above the queue. Returns the new
    /// number, or `fd` if there is none. `is_taken` reports numbers that are known to be in use,
    /// which saves a system call for each.
    ///
    /// # Safety
    /// The caller owns `fd`, and nothing else knows its number.
    pub(super) unsafe fn relocate(&mut self, fd: RawFd, is_taken: impl Fn(RawFd) -> bool) -> RawFd {
        self.follow_limit();
        // The kernel has no lower number left, and the caller of `F_DUPFD` may need this one.
        if fd >= self.end / 2 {
            return fd;
        }
        // SAFETY: `F_GETFD` reads flags and has no argument.
        let flags_of = |fd| unsafe { sys::fcntl_raw(fd, libc::F_GETFD, 0) };
        let free = self.queue.iter().copied().find(|&number| !is_taken(number) && flags_of(number) < 0);
        let command = if flags_of(fd) == 0 { libc::F_DUPFD } else { libc::F_DUPFD_CLOEXEC };
        // SAFETY: the argument is a number, and the caller owns the descriptor that is closed.
        unsafe {
            let moved = sys::fcntl_raw(fd, command, free.unwrap_or(self.end) as usize);
            if moved < 0 {
                return fd;
            }
            sys::close_raw(fd);
            moved as RawFd
        }
    }

    /// Notes that a new file has the number.
    pub(super) fn note_open(&mut self, fd: RawFd) {
        self.revoked.remove(&fd);
    }

    pub(super) fn revoke(&mut self, fd: RawFd) {
        self.revoked.insert(fd);
        if self.take(fd) {
            self.queue.push_back(fd);
        }
    }

    pub(super) fn is_revoked(&self, fd: RawFd) -> bool {
        self.revoked.contains(&fd)
    }

    /// Notes that the owner of a number gives it up. Returns whether it was revoked.
    pub(super) fn give_back(&mut self, fd: RawFd) -> bool {
        let was_revoked = self.revoked.remove(&fd);
        if was_revoked && self.take(fd) {
            self.queue.push_front(fd);
        }
        was_revoked
    }

    /// Removes a number from the queue. Returns whether it was there.
    fn take(&mut self, fd: RawFd) -> bool {
        self.queue.iter().position(|&number| number == fd).and_then(|at| self.queue.remove(at)).is_some()
    }

    /// Fills the queue anew if the limit of the process has changed.
    fn follow_limit(&mut self) {
        let end = sys::descriptor_limit().map_or(END, |limit| limit.min(END as u64) as RawFd);
        if end != self.end {
            self.end = end;
            self.queue = (end / 2..end).collect();
            self.queue.make_contiguous().sort_by_key(|number| self.revoked.contains(number));
        }
    }
}
