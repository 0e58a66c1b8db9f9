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

/// The kinds of files that `read` and `write` treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A socket, whose calls take `MSG_DONTWAIT`.
    Socket,
    /// A pipe, or a file without a name or type, such as an eventfd, a timerfd or inotify. It can
    /// be waited for. Whether it supports `RWF_NOWAIT` is found out by trying.
    Stream {
        /// Whether reading is known to lack `RWF_NOWAIT`.
        coarse_read: bool,
        /// Whether writing is known to lack `RWF_NOWAIT`.
        coarse_write: bool,
    },
    /// A regular file, a directory or a device, which cannot be waited for. This kind is never
    /// recorded, because its plain call would block the worker if the descriptor had become
    /// something else.
    Plain,
}

const SOCKET: u32 = 1;
const STREAM: u32 = 2;
const COARSE_READ: u32 = 4;
const COARSE_WRITE: u32 = 8;

impl Kind {
    /// Returns the recorded kind, or asks the kernel if there is none.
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

    /// Asks the kernel for the kind, and records it.
    #[cold]
    pub(crate) fn ask(fd: RawFd) -> Result<Kind, Stop> {
        // The generation is read first, so that an answer about an older file is not recorded under
        // a newer generation.
        let generation = table::existing(fd).map(table::Entry::generation);
        let mut status = MaybeUninit::<libc::stat>::uninit();
        // SAFETY: the kernel fills in a `stat`, which has the same layout as libc's.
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
        // A number without an entry gets one now. Its kind is recorded at the next call.
        if let (Some(entry), Some(generation)) = (table::entry(fd), generation) {
            entry.set_note(generation, note);
        }
        Ok(kind)
    }

    /// Records that reading the file, or writing it, lacks `RWF_NOWAIT`.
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
