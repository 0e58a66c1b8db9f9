//! The kind of file that a descriptor refers to, for `read` and `write`. The kernel is asked once
//! for each descriptor. So an operation that is ready needs only one system call.
//!
//! The kind is recorded with the generation of the descriptor ([`crate::engine::reactor::table`]),
//! which every hooked `close` and `dup2` increments. If a descriptor is closed without the hooks
//! (by `fclose`, or by a raw system call), the record stays and may be wrong. So it only decides
//! which call is tried first, and never that a call may block: [`crate::hook::stream::anonymous`]
//! says what a wrong record costs.

use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::ptr;

use crate::engine::reactor::{Interest, table};
use crate::net::op::{self, Stop};
use crate::sys;

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A socket, whose calls take `MSG_DONTWAIT`.
    Socket,
    /// A pipe, or a file without a name or type (eventfd, timerfd, inotify, ...): it can be waited
    /// for. Whether reading or writing it knows `RWF_NOWAIT` is found out by trying.
    Stream {
        /// Reading does not.
        coarse_read: bool,
        /// Writing does not.
        coarse_write: bool,
    },
    /// A regular file, a directory, a device: cannot be waited for. Never noted, because the plain
    /// call that it calls for would block the worker if the descriptor had become something else.
    Plain,
}

const SOCKET: u32 = 1;
const STREAM: u32 = 2;
const COARSE_READ: u32 = 4;
const COARSE_WRITE: u32 = 8;

impl Kind {
    /// As noted, or else as the kernel says.
    #[inline]
    pub(crate) fn of(fd: RawFd) -> Result<Kind, Stop> {
        if let Some(entry) = table::existing(fd) {
            let note = entry.note(entry.generation());
            if note & SOCKET != 0 {
                return Ok(Kind::Socket);
            }
            if note & STREAM != 0 {
                return Ok(Kind::Stream {
                    coarse_read: note & COARSE_READ != 0,
                    coarse_write: note & COARSE_WRITE != 0,
                });
            }
        }
        Kind::ask(fd)
    }

    /// As the kernel says. Notes it.
    #[cold]
    pub(crate) fn ask(fd: RawFd) -> Result<Kind, Stop> {
        // Before the question: an answer that is older than the generation must not be noted under
        // it.
        let generation = table::existing(fd).map(table::Entry::generation);
        let mut status = MaybeUninit::<libc::stat>::uninit();
        // SAFETY: the kernel fills in a stat, whose layout libc's is.
        op::check(unsafe {
            sys::syscall6(libc::SYS_fstat, fd as usize, ptr::from_mut(&mut status) as usize, 0, 0, 0, 0)
        })?;
        // SAFETY: the call succeeded, so the status is filled in.
        let kind = match unsafe { status.assume_init() }.st_mode & libc::S_IFMT {
            libc::S_IFSOCK => Kind::Socket,
            libc::S_IFIFO | 0 => Kind::Stream { coarse_read: false, coarse_write: false },
            _ => Kind::Plain,
        };
        let note = match kind {
            Kind::Socket => SOCKET,
            Kind::Stream { .. } => STREAM,
            Kind::Plain => return Ok(kind),
        };
        // A number that has no entry yet gets one now, and its note at the next question.
        if let (Some(entry), Some(generation)) = (table::entry(fd), generation) {
            entry.set_note(generation, note);
        }
        Ok(kind)
    }

    /// Notes that reading the file, or writing it, does not know `RWF_NOWAIT`.
    #[cold]
    pub(crate) fn found_coarse(fd: RawFd, interest: Interest) {
        let Some(entry) = table::existing(fd) else { return };
        let generation = entry.generation();
        let note = entry.note(generation);
        if note & STREAM != 0 {
            let bit = match interest {
                Interest::Read => COARSE_READ,
                Interest::Write => COARSE_WRITE,
            };
            entry.set_note(generation, note | bit);
        }
    }
}
