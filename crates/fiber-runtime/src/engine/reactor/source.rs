//! `Source`: what one worker knows of one descriptor, and which of its fibers wait for it.
//!
//! With many connections, the memory of each leaves the CPU's cache between two requests. So the
//! sources lie side by side, and a wake-up touches only the source and the header of the fiber.
//!
//! Reading and writing are registered with epoll separately, at the first wait. The two halves of a
//! socket can then be on two workers without waking each other. A socket that waits in both
//! directions needs one more system call.

use std::os::fd::RawFd;
use std::ptr::NonNull;

use super::Interest;
use super::blocking_mode::BlockingMode;
use super::socket_buffer::SocketBuffer;
use crate::engine::fiber::header::Header;

/// The sources of a worker. A source is never removed: the next file with its number takes it over.
#[derive(Default)]
pub(super) struct Sources {
    /// The position in `sources` by descriptor number, or [`ABSENT`].
    positions: Vec<u32>,
    sources: Vec<Source>,
}

/// A position beyond all sources.
const ABSENT: u32 = u32::MAX;

impl Sources {
    #[inline]
    pub(super) fn get(&mut self, fd: RawFd) -> Option<&mut Source> {
        self.sources.get_mut(*self.positions.get(fd as usize)? as usize)
    }

    /// Returns the source of `fd`, a number that the [table](super::table) has room for.
    #[inline]
    pub(super) fn get_or_add(&mut self, fd: RawFd) -> &mut Source {
        if self.get(fd).is_none() {
            self.add(fd as usize);
        }
        self.get(fd).expect("the source was just found or added")
    }

    #[cold]
    fn add(&mut self, fd: usize) {
        if self.positions.len() <= fd {
            self.positions.resize(fd + 1, ABSENT);
        }
        self.positions[fd] = self.sources.len() as u32;
        self.sources.push(Source::default());
    }
}

/// The state that a worker has of a descriptor. A read uses the first cache line only.
#[derive(Default)]
#[repr(C, align(64))]
pub(super) struct Source {
    pub(super) generation: u32,
    /// The descriptor number's count of renewals in the table, at its last registration.
    pub(super) renewals: u32,
    /// How often the worker has seen the number closed. It wraps.
    pub(super) closes: u32,
    pub(super) socket_buffer: SocketBuffer,
    pub(super) read: Direction,
    pub(super) write: Direction,
}

impl Source {
    pub(super) fn direction(&mut self, interest: Interest) -> &mut Direction {
        match interest {
            Interest::Read => &mut self.read,
            Interest::Write => &mut self.write,
        }
    }

    pub(super) fn remember_edge(&mut self) {
        self.read.ready = true;
    }
}

/// One direction of a descriptor.
#[derive(Default)]
#[repr(C)]
pub(super) struct Direction {
    pub(super) registered: bool,
    /// An edge came while no fiber waited.
    pub(super) ready: bool,
    /// An edge wakes all waiters, because the kernel does not say how many of them it could serve.
    pub(super) waiters: Waiters,
    /// How blocking calls wait for it.
    pub(super) blocking_mode: BlockingMode,
}

/// Fibers in order of arrival. A single one needs no allocation.
///
/// # Invariants
/// If `first` is empty, so is `others`.
#[derive(Default)]
pub(super) struct Waiters {
    first: Option<NonNull<Header>>,
    others: Vec<NonNull<Header>>,
    round: u64,
}

impl Waiters {
    pub(super) fn first(&self) -> Option<NonNull<Header>> {
        self.first
    }

    /// Returns a number that changes whenever all fibers are taken out.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    #[inline]
    pub(super) fn push(&mut self, fiber: NonNull<Header>) {
        match self.first {
            None => self.first = Some(fiber),
            Some(_) => self.others.push(fiber),
        }
    }

    /// Removes one entry of `fiber`. A fiber has an entry for each of its waits.
    pub(super) fn remove(&mut self, fiber: NonNull<Header>) {
        if self.first == Some(fiber) {
            self.first = (!self.others.is_empty()).then(|| self.others.remove(0));
        } else if let Some(position) = self.others.iter().position(|other| *other == fiber) {
            self.others.remove(position);
        }
    }

    /// Takes all fibers out, and begins the next round.
    #[inline(always)]
    pub(super) fn take_all(&mut self, mut wake: impl FnMut(NonNull<Header>)) {
        self.round += 1;
        let Some(first) = self.first.take() else { return };
        wake(first);
        if !self.others.is_empty() {
            self.take_others(wake);
        }
    }

    #[cold]
    fn take_others(&mut self, wake: impl FnMut(NonNull<Header>)) {
        self.others.drain(..).for_each(wake);
    }
}
