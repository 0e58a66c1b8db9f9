//! `Capture`: a bounded copy of the state of fibers, which their worker makes while they are
//! suspended.
//!
//! The thread that asks for a capture allocates it, and the worker's thread fills it between two
//! resumes. If one fiber keeps the worker, a signal handler interrupts that fiber and fills the
//! capture. So filling takes no lock and allocates nothing. Stacks are copied as they are. The
//! asking thread later unwinds the copies and finds the names of functions, while the worker goes
//! on. A worker with many fibers is asked piece by piece.

use crate::engine::fiber::header::{Header, Phase};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::registers::{self, Registers};

/// The most fibers in one piece.
const MAX_RECORDS: usize = 1024;
/// The most words of stacks in one piece, which are 2 MiB.
const MAX_WORDS: usize = 256 << 10;
/// The most words that are copied of a suspended fiber's stack. They hold the innermost frames, so
/// outer frames may be missing.
const MAX_SUSPENDED: usize = 2 << 10;
/// The most words that are copied of a running fiber's stack.
const MAX_RUNNING: usize = 8 << 10;
/// The most fibers in one piece that have not started.
const MAX_UNSTARTED: usize = MAX_RECORDS / 2;
/// Bytes of a name that are kept.
const MAX_NAME: usize = 120;

/// A name that is stored inline, and truncated if it is very long.
#[derive(Clone, Copy)]
pub(crate) struct Name {
    bytes: [u8; MAX_NAME],
    length: u8,
}

impl Name {
    fn of(fiber: &Header) -> Option<Name> {
        let name = fiber.name.as_deref()?;
        let mut length = name.len().min(MAX_NAME);
        while !name.is_char_boundary(length) {
            length -= 1;
        }
        let mut bytes = [0; MAX_NAME];
        bytes[..length].copy_from_slice(&name.as_bytes()[..length]);
        Some(Name { bytes, length: length as u8 })
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..usize::from(self.length)]).unwrap_or("?")
    }
}

/// A copy of the used part of a stack.
#[derive(Clone, Copy)]
pub(crate) struct StackCopy {
    pub(crate) registers: Registers,
    /// Where the copy begins in `Capture::words`, and its length.
    first: u32,
    count: u32,
    /// Whether the outer end is missing.
    pub(crate) cut: bool,
}

/// The state of one fiber.
#[derive(Clone, Copy)]
pub(crate) struct Record {
    pub(crate) id: u64,
    pub(crate) name: Option<Name>,
    pub(crate) phase: Phase,
    pub(crate) label: &'static str,
    /// How long it has waited, in nanoseconds, if it waits.
    pub(crate) waited: u64,
    pub(crate) stack: Option<StackCopy>,
}

/// The fibers that a capture should describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// The fiber that runs, and nothing else.
    Running,
    /// Every fiber from this index of the worker's table of started fibers on. The first piece also
    /// has the running fiber and those that have not started.
    All(u32),
}

/// The records and the copied stacks of some fibers of one worker.
pub(crate) struct Capture {
    pub(crate) wanted: Wanted,
    pub(crate) records: Vec<Record>,
    words: Vec<u64>,
    /// Where the next piece begins, if this is not the last.
    pub(crate) next: Option<u32>,
    /// Whether it was filled while a fiber was interrupted.
    pub(crate) interrupted: bool,
}

impl Capture {
    /// Allocates room for one piece.
    pub(crate) fn new(wanted: Wanted) -> Self {
        let (records, words) = match wanted {
            Wanted::Running => (1, MAX_RUNNING),
            Wanted::All(_) => (MAX_RECORDS, MAX_WORDS),
        };
        Capture {
            wanted,
            records: Vec::with_capacity(records),
            words: Vec::with_capacity(words),
            next: None,
            interrupted: false,
        }
    }

    /// The words of a copied stack: the first is at the stack pointer.
    pub(crate) fn words(&self, stack: &StackCopy) -> &[u64] {
        &self.words[stack.first as usize..][..stack.count as usize]
    }

    /// Fills the capture on the worker's thread, between two resumes or (in a simulation) in a
    /// fiber that asks.
    pub(crate) fn fill(&mut self, worker: &Worker) {
        let Wanted::All(from) = self.wanted else { return };
        if from == 0 {
            worker.for_each_unstarted(MAX_UNSTARTED, |fiber| {
                if self.has_room(0) {
                    self.records.push(record(fiber, 0));
                }
            });
        }
        self.fill_started(worker, from);
    }

    /// Fills the capture in a signal handler on the worker's thread. `registers` are those of the
    /// interrupted code, if they are known. Returns false if no fiber was interrupted, in which
    /// case the worker's state must not be read.
    pub(crate) fn fill_interrupted(&mut self, worker: &Worker, registers: Option<Registers>) -> bool {
        let Some(fiber) = worker.running_fiber() else { return false };
        // SAFETY: the current fiber has not ended, and cannot while the handler runs.
        let fiber = unsafe { fiber.as_ref() };
        self.interrupted = true;
        let frames = registers::frames_of(fiber);
        // If the stack pointer is outside the fiber's stack, the fiber has switched to another
        // stack by itself, or the worker is switching to or from the fiber. The worker's table may
        // then be half written.
        let on_its_stack = registers.is_some_and(|registers| frames.contains(&registers.sp));
        if !matches!(self.wanted, Wanted::All(from) if from > 0) {
            let mut running = record(fiber, 0);
            running.phase = Phase::Running;
            running.stack = registers.and_then(|registers| {
                if !on_its_stack {
                    return Some(StackCopy { registers, first: 0, count: 0, cut: true });
                }
                // SAFETY: the handler has interrupted this very stack.
                unsafe { self.copy(fiber, registers, MAX_RUNNING) }
            });
            self.records.push(running);
        }
        if on_its_stack && let Wanted::All(from) = self.wanted {
            self.fill_started(worker, from);
        }
        true
    }

    fn fill_started(&mut self, worker: &Worker, from: u32) {
        let now = worker.now_nanos();
        self.next = worker.for_each_started(from, |fiber| {
            if !self.has_room(MAX_SUSPENDED) {
                return false;
            }
            let suspended = matches!(fiber.phase.get(), Phase::Parked | Phase::Ready);
            if fiber.phase.get() == Phase::Running && self.interrupted {
                // The running fiber has been recorded already.
                return true;
            }
            let mut record = record(fiber, now);
            if suspended {
                // SAFETY: the fiber is suspended, and this is its worker's thread, which resumes
                // nothing meanwhile.
                record.stack = unsafe {
                    registers::of_suspended(fiber)
                        .and_then(|registers| self.copy(fiber, registers, MAX_SUSPENDED))
                };
            }
            self.records.push(record);
            true
        });
    }

    /// Whether one more record and `words` more words fit without allocating.
    fn has_room(&self, words: usize) -> bool {
        self.records.len() < self.records.capacity() && self.words.len() + words <= self.words.capacity()
    }

    /// Copies the used part of the fiber's stack, at most `limit` words.
    ///
    /// # Safety
    /// The fiber is off its stack, or the caller has interrupted it.
    unsafe fn copy(&mut self, fiber: &Header, registers: Registers, limit: usize) -> Option<StackCopy> {
        let frames = registers::frames_of(fiber);
        if !frames.contains(&registers.sp) || !registers.sp.is_multiple_of(8) {
            return None;
        }
        let used = ((frames.end - registers.sp) / 8) as usize;
        let count = used.min(limit).min(self.words.capacity() - self.words.len());
        let first = self.words.len();
        // SAFETY: `count` words from the stack pointer on are on the fiber's stack, which is
        // suspended; the vector's spare capacity has room for them, and they are initialised by the
        // copy.
        unsafe {
            registers::copy_words(registers.sp, self.words.as_mut_ptr().add(first), count);
            self.words.set_len(first + count);
        }
        Some(StackCopy { registers, first: first as u32, count: count as u32, cut: count < used })
    }
}

fn record(fiber: &Header, now: u64) -> Record {
    let phase = fiber.phase.get();
    let waited = if phase == Phase::Parked { now.saturating_sub(fiber.since.get()) } else { 0 };
    Record { id: fiber.id, name: Name::of(fiber), phase, label: fiber.label.get(), waited, stack: None }
}
