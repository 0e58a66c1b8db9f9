//! A worker's epoll instance and the descriptors registered with it.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::ptr::NonNull;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Poll, Token};

use super::blocking_mode::BlockingMode;
use super::deferral::Deferral;
use super::several::Wanted;
use super::socket_buffer::SocketBuffer;
use super::source::{Direction, Source, Sources};
use super::{Interest, table};
use crate::engine::cache::{LINE_BYTES, fetch};
use crate::engine::fiber::header::Header;
use crate::engine::fiber::park;
use crate::engine::fiber::plain_calls::disabled;
use crate::engine::fiber::wake::Signals;
use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::Woken;
use crate::sys;

/// Events taken from the kernel at a time.
const EVENTS: usize = 512;

/// With more events than this, their waiters have probably left the cache.
const FEW_EVENTS: usize = 4;

/// The tokens of the worker's own descriptors. They cannot collide with the tokens of sources,
/// which have a generation in the bits above the descriptor's number.
const WAKE: Token = Token(1);
const TIMER: Token = Token(2);

/// The place of a fiber among the waiters for one direction of one descriptor.
#[derive(Clone, Copy)]
pub(crate) struct IoWaiter {
    fiber: NonNull<Header>,
    fd: RawFd,
    interest: Interest,
    /// The round of the list of waiters, and the source's count of closes, at the beginning of the
    /// wait.
    round: u64,
    closes: u32,
}

/// The state of a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Waiting,
    Ready,
    /// The descriptor was closed, before or after an edge.
    Closed,
}

/// A worker's epoll instance, with the fibers that wait for each descriptor.
pub(crate) struct Poller {
    poll: RefCell<Poll>,
    events: RefCell<Events>,
    sources: RefCell<Sources>,
    timer: OwnedFd,
    /// When the timerfd will expire, in the worker's nanoseconds; `u64::MAX` when it will not.
    armed: Cell<u64>,
    /// The eventfd of the worker's port.
    wake: RawFd,
    pub(super) deferral: Cell<Deferral>,
}

impl Poller {
    /// An epoll instance with the worker's eventfd and a timerfd in it.
    pub(crate) fn new(wake: RawFd) -> io::Result<Self> {
        let poll = Poll::new()?;
        let timer = sys::timerfd()?;
        // The wake-ups of the eventfd's previous worker do not concern this one.
        let _ = sys::read(wake, &mut [0; 8]);
        poll.registry().register(&mut SourceFd(&wake), WAKE, mio::Interest::READABLE)?;
        poll.registry().register(&mut SourceFd(&timer.as_raw_fd()), TIMER, mio::Interest::READABLE)?;
        Ok(Poller {
            poll: RefCell::new(poll),
            events: RefCell::new(Events::with_capacity(EVENTS)),
            sources: RefCell::default(),
            timer,
            armed: Cell::new(u64::MAX),
            wake,
            deferral: Cell::default(),
        })
    }

    /// Prefetches the readers that `events` will wake. The cache misses overlap in this short loop,
    /// whereas `dispatch` would wait for one after the other.
    fn prefetch_readers(&self, events: &Events) {
        let mut sources = self.sources.borrow_mut();
        let reader = |event: &Event| sources.get(event.token().0 as RawFd)?.read.waiters.first();
        for fiber in events.iter().filter_map(reader) {
            fetch(fiber.as_ptr().cast());
        }
    }

    /// Returns the state of a wait that began on this worker.
    #[inline]
    pub(crate) fn outcome(&self, waiter: &IoWaiter) -> Outcome {
        let mut sources = self.sources.borrow_mut();
        let source = sources.get(waiter.fd).expect("a source is never removed");
        if source.closes != waiter.closes {
            Outcome::Closed
        } else if source.direction(waiter.interest).waiters.round() != waiter.round {
            Outcome::Ready
        } else {
            Outcome::Waiting
        }
    }

    /// Takes a waiter out, unless an edge or a close has done so.
    pub(crate) fn remove_waiter(&self, waiter: &IoWaiter) {
        let mut sources = self.sources.borrow_mut();
        let source = sources.get(waiter.fd).expect("a source is never removed");
        let waiters = &mut source.direction(waiter.interest).waiters;
        if waiters.round() == waiter.round {
            waiters.remove(waiter.fiber);
        }
    }

    /// Arms the timerfd, so that a blocking poll ends by `deadline`. A timer that is armed for an
    /// earlier time stays as it is. It ends one poll needlessly, which is cheaper than a system
    /// call whenever the earliest deadline moves.
    fn arm(&self, now: u64, deadline: Option<u64>) -> io::Result<()> {
        let Some(deadline) = deadline else { return Ok(()) };
        if self.armed.get() > now && self.armed.get() <= deadline {
            return Ok(());
        }
        sys::timerfd_arm(self.timer.as_raw_fd(), deadline.saturating_sub(now))?;
        self.armed.set(deadline);
        Ok(())
    }
}

impl Worker {
    /// Asks the kernel for events and wakes the fibers they are for. With `block`, sleeps until
    /// there is one or until `deadline`. Returns the number of events.
    pub(crate) fn poll(&self, mut block: bool, now: u64, deadline: Option<u64>) -> u64 {
        let Some(poller) = self.poller() else { return 0 };
        if block && poller.deferral.get().holds(self, now) {
            poller.deferral.get().sleep(self, poller.wake, now, deadline);
            block = false;
        }
        if block && let Err(error) = poller.arm(now, deadline) {
            panic!("arming the worker's timerfd: {error}");
        }
        let timeout = (!block).then_some(Duration::ZERO);
        let mut events = poller.events.borrow_mut();
        // mio calls `epoll_wait`, which is hooked. The hooks are disabled here, because the worker
        // itself must wait, even while a fiber blocks the thread.
        match disabled(|| poller.poll.borrow_mut().poll(&mut events, timeout)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return 0,
            Err(error) => panic!("waiting for events in worker {}: {error}", self.index()),
        }
        if events.iter().count() > FEW_EVENTS {
            poller.prefetch_readers(&events);
        }
        let mut count = 0;
        for event in events.iter() {
            count += 1;
            match event.token() {
                WAKE => {}
                TIMER => poller.armed.set(u64::MAX),
                token => self.dispatch(poller, token, event),
            }
        }
        self.poll_pace.note_poll(count);
        self.counters().polls.add(1);
        self.counters().events.add(count);
        count
    }

    fn dispatch(&self, poller: &Poller, token: Token, event: &Event) {
        let fd = token.0 as RawFd;
        let generation = (token.0 >> 32) as u32;
        let mut sources = poller.sources.borrow_mut();
        let Some(source) = sources.get(fd) else { return };
        // The event belongs to a closed file that had the same descriptor number.
        if source.generation != generation {
            return;
        }
        let failed = event.is_error() || (event.is_read_closed() && event.is_write_closed());
        if event.is_readable() || event.is_read_closed() || event.is_priority() || failed {
            source.socket_buffer.edge(event.is_read_closed() || event.is_priority() || failed);
            self.edge(&mut source.read);
        }
        if event.is_writable() || event.is_write_closed() || failed {
            self.edge(&mut source.write);
        }
    }

    #[inline(always)]
    fn edge(&self, direction: &mut Direction) {
        direction.ready = direction.waiters.first().is_none();
        self.finish_waits(direction);
    }

    #[inline]
    fn finish_waits(&self, direction: &mut Direction) {
        // The callers of `add_waiter` promise that these fibers are alive.
        direction.waiters.take_all(|fiber| self.deliver(fiber, Signals::EVENT));
    }

    /// The worker's side of [`super::wait`].
    #[inline(always)]
    pub(crate) fn wait_for_descriptor(
        &self,
        fiber: &Header,
        fd: RawFd,
        interest: Interest,
        deadline: Option<Instant>,
    ) -> io::Result<()> {
        let Some(poller) = self.poller() else {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "a simulation has no descriptors"));
        };
        if fiber.must_end() {
            return Err(cancelled());
        }
        // SAFETY: the loop ends only when the waiter was taken out, and does not unwind.
        let Some(waiter) = unsafe { self.add_waiter(poller, fiber, fd, interest) }? else { return Ok(()) };
        let label = match interest {
            Interest::Read => "readable descriptor",
            Interest::Write => "writable descriptor",
        };
        loop {
            let woken = park::wait(self, fiber, Signals::EVENT, label, deadline);
            prefetch_callers(fiber);
            match poller.outcome(&waiter) {
                Outcome::Waiting => {
                    end_of_wait(fiber, woken).inspect_err(|_| poller.remove_waiter(&waiter))?
                }
                // A cancelled fiber must not go on to use what became ready at the same moment.
                Outcome::Ready if fiber.must_end() => return Err(cancelled()),
                Outcome::Ready => return Ok(()),
                Outcome::Closed => return Err(cancelled()),
            }
        }
    }

    /// Waits as [`Worker::wait_for_descriptor`] does, until one of several descriptors may be
    /// ready. Descriptors that epoll cannot watch are left out, and never become ready.
    pub(super) fn wait_for_any(
        &self,
        fiber: &Header,
        wanted: &[Wanted],
        deadline: Option<Instant>,
    ) -> io::Result<()> {
        let Some(poller) = self.poller() else {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "a simulation has no descriptors"));
        };
        if fiber.must_end() {
            return Err(cancelled());
        }
        let mut standing = Registered { poller, waiters: Vec::with_capacity(wanted.len()) };
        for &(fd, interest) in wanted {
            // SAFETY: `standing` takes the waiters out when it is dropped.
            match unsafe { self.add_waiter(poller, fiber, fd, interest) } {
                Ok(Some(waiter)) => standing.waiters.push(waiter),
                Ok(None) => return Ok(()),
                Err(error) if error.raw_os_error() == Some(libc::EPERM) => {}
                Err(error) => return Err(error),
            }
        }
        let mut result = Ok(());
        while standing.waiters.iter().all(|waiter| poller.outcome(waiter) == Outcome::Waiting) {
            result =
                end_of_wait(fiber, park::wait(self, fiber, Signals::EVENT, "several descriptors", deadline));
            if result.is_err() {
                break;
            }
        }
        let has = |outcome| standing.waiters.iter().any(|waiter| poller.outcome(waiter) == outcome);
        if has(Outcome::Closed) || (has(Outcome::Ready) && fiber.must_end()) {
            return Err(cancelled());
        }
        if has(Outcome::Ready) { Ok(()) } else { result }
    }

    /// Makes `fiber` wait for an edge. Returns `None` if an edge has already come, and the caller
    /// must then try its operation again.
    ///
    /// # Safety
    /// The fiber is of this worker. It does not end while the outcome is [`Outcome::Waiting`],
    /// unless [`Poller::remove_waiter`] was called.
    #[inline(always)]
    pub(crate) unsafe fn add_waiter(
        &self,
        poller: &Poller,
        fiber: &Header,
        fd: RawFd,
        interest: Interest,
    ) -> io::Result<Option<IoWaiter>> {
        let mut sources = poller.sources.borrow_mut();
        let source = self.source(poller, &mut sources, fd, interest)?;
        let direction = source.direction(interest);
        if std::mem::take(&mut direction.ready) {
            return Ok(None);
        }
        let fiber = NonNull::from(fiber);
        direction.waiters.push(fiber);
        Ok(Some(IoWaiter { fiber, fd, interest, round: direction.waiters.round(), closes: source.closes }))
    }

    /// The source for `fd`, registered for `interest` in its current generation.
    #[inline(always)]
    fn source<'a>(
        &self,
        poller: &Poller,
        sources: &'a mut Sources,
        fd: RawFd,
        interest: Interest,
    ) -> io::Result<&'a mut Source> {
        let Some(source) = self.current_source(sources, fd) else {
            return Err(io::Error::from_raw_os_error(libc::EBADF));
        };
        let renewals = table::existing(fd).map_or(0, table::Entry::renewals);
        let is_renewed = source.renewals != renewals;
        if is_renewed || !source.direction(interest).registered {
            source.direction(interest).registered = true;
            if let Err(error) = register(&poller.poll.borrow(), source, fd) {
                source.direction(interest).registered = false;
                return Err(error);
            }
            source.renewals = renewals;
        }
        if is_renewed {
            // After the registration, the kernel reports again what is ready, so the cached state
            // is reset.
            source.socket_buffer = SocketBuffer::default();
        }
        Ok(source)
    }

    /// The source for `fd` in its current generation; `None` for numbers beyond the table.
    #[inline(always)]
    fn current_source<'a>(&self, sources: &'a mut Sources, fd: RawFd) -> Option<&'a mut Source> {
        let entry = table::entry(fd)?;
        let source = sources.get_or_add(fd);
        if source.generation != entry.generation() {
            // The file that this worker knew is closed. A message about the close may still arrive,
            // and will find nothing to do.
            self.forget_source(source);
            source.generation = entry.register(self.port().mask_bit());
        }
        Some(source)
    }

    #[cold]
    fn forget_source(&self, source: &mut Source) {
        source.closes = source.closes.wrapping_add(1);
        for direction in [&mut source.read, &mut source.write] {
            self.finish_waits(direction);
            direction.registered = false;
            direction.ready = false;
            direction.blocking_mode = BlockingMode::default();
        }
        source.socket_buffer = SocketBuffer::default();
    }

    /// Calls `body` with the source of `fd` if its current generation is registered here for
    /// reading.
    #[inline]
    pub(super) fn with_readable_source<T>(
        &self,
        fd: RawFd,
        body: impl FnOnce(&mut Source) -> T,
    ) -> Option<T> {
        let mut sources = self.poller()?.sources.borrow_mut();
        let source = sources.get(fd)?;
        let generation = table::existing(fd)?.generation();
        (source.read.registered && source.generation == generation).then(|| body(source))
    }

    /// Returns how blocking calls wait for `fd`, if it is known. `None` in a signal handler that
    /// interrupts the fiber while it looks at the sources itself.
    pub(super) fn blocking_mode(&self, fd: RawFd, interest: Interest) -> Option<BlockingMode> {
        let mut sources = self.poller()?.sources.try_borrow_mut().ok()?;
        let source = sources.get(fd)?;
        let generation = table::existing(fd)?.generation();
        (source.generation == generation).then(|| source.direction(interest).blocking_mode)
    }

    /// Remembers the blocking mode of a descriptor until it is closed. Does nothing if the
    /// descriptor has been closed since `generation`.
    pub(super) fn set_blocking_mode(
        &self,
        (fd, generation): (RawFd, u32),
        interest: Interest,
        blocking_mode: BlockingMode,
    ) {
        let Some(poller) = self.poller() else { return };
        let Ok(mut sources) = poller.sources.try_borrow_mut() else { return };
        if let Some(source) = self.current_source(&mut sources, fd).filter(|it| it.generation == generation) {
            source.direction(interest).blocking_mode = blocking_mode;
        }
    }

    /// Handles the close of `fd`: see [`super::closing`]. The closing worker calls this before the
    /// close, and other workers call it afterwards.
    pub(crate) fn close_descriptor(&self, fd: RawFd) {
        let Some(poller) = self.poller() else { return };
        let mut sources = poller.sources.borrow_mut();
        let Some(source) = sources.get(fd) else { return };
        // The descriptor is already registered again, so the message is about a file that this
        // worker has forgotten.
        if table::entry(fd).is_some_and(|entry| entry.generation() == source.generation) {
            return;
        }
        if source.read.registered || source.write.registered {
            // A duplicate of the descriptor would keep the registration alive. After the close,
            // this call finds no file, or a new one that this worker has not registered. Both cases
            // give an error, which can be ignored.
            let _ = poller.poll.borrow().registry().deregister(&mut SourceFd(&fd));
        }
        self.forget_source(source);
    }
}

/// A fiber's entries in the waiter lists of several descriptors. Dropping this value removes the
/// entries that have not woken the fiber.
struct Registered<'a> {
    poller: &'a Poller,
    waiters: Vec<IoWaiter>,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.waiters.iter().for_each(|waiter| self.poller.remove_waiter(waiter));
    }
}

/// Loads the frames that a resumed fiber returns through, and what its next wait writes. Otherwise
/// each return would wait for a cache line of its own.
#[inline(always)]
fn prefetch_callers(fiber: &Header) {
    const LINES: usize = 8;

    for line in 0..LINES {
        fetch(fiber.resume_at.get().wrapping_add(line * LINE_BYTES));
    }
    fetch(fiber.label.as_ptr().cast());
}

/// Returns the result of a wait that ended as `woken` says.
fn end_of_wait(fiber: &Header, woken: Woken) -> io::Result<()> {
    match woken {
        Woken::Signal => Ok(()),
        Woken::TimedOut => Err(io::Error::from(io::ErrorKind::TimedOut)),
        Woken::Cancelled if fiber.must_end() => Err(cancelled()),
        // The deadline of a scope around the call has passed.
        Woken::Cancelled => Err(io::Error::from(io::ErrorKind::TimedOut)),
    }
}

/// Registers the directions that are wanted, edge-triggered.
#[cold]
fn register(poll: &Poll, source: &Source, fd: RawFd) -> io::Result<()> {
    // The registration includes urgent data, because a receive stops at such data: see
    // `socket_buffer`.
    let read = mio::Interest::READABLE | mio::Interest::PRIORITY;
    let interest = match (source.read.registered, source.write.registered) {
        (true, true) => read | mio::Interest::WRITABLE,
        (true, false) => read,
        (false, _) => mio::Interest::WRITABLE,
    };
    let token = Token((source.generation as usize) << 32 | fd as usize);
    let registry = poll.registry();
    match registry.register(&mut SourceFd(&fd), token, interest) {
        // This epoll instance already has the descriptor: for the other direction, or because a
        // duplicate has kept a registration alive after a close.
        Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {
            registry.reregister(&mut SourceFd(&fd), token, interest)
        }
        result => result,
    }
}

fn cancelled() -> io::Error {
    io::Error::from_raw_os_error(libc::ECANCELED)
}
