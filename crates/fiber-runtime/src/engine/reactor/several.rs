//! Waits for several descriptors at once. The fiber is in the lists of all of them, and each is
//! registered with the worker's epoll instance once, as in a wait for a single one. After a wake
//! the fiber asks the kernel which are ready. So an event for another waiter costs only a system
//! call.

use std::io;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use libc::{c_short, pollfd};

use super::Interest;
use super::block::{self, Stop};
use crate::engine::clock;
use crate::engine::fiber::{cancel, deadline as scope, in_fiber, unwinding};
use crate::engine::scheduler::worker::Worker;

/// How long a fiber sleeps before it asks again what the reactor cannot wait for.
const PAUSE: Duration = Duration::from_millis(1);

/// A descriptor to wait for, with its direction.
pub(crate) type Wanted = (RawFd, Interest);

/// The events that `fds` ask for. Negative descriptors are left out.
pub(crate) fn wanted(fds: &[pollfd]) -> Vec<Wanted> {
    const WRITE: c_short = libc::POLLOUT | libc::POLLWRNORM | libc::POLLWRBAND;

    let open = fds.iter().filter(|entry| entry.fd >= 0);
    open.flat_map(|entry| {
        let write = entry.events & WRITE != 0;
        // Errors and hang-ups, which poll always reports, end the waits for either direction.
        let read = entry.events & !WRITE != 0 || !write;
        let read = read.then_some((entry.fd, Interest::Read));
        read.into_iter().chain(write.then_some((entry.fd, Interest::Write)))
    })
    .collect()
}

/// Waits until one of `wanted` may be ready, and may also return early. Only fibers call this.
///
/// # Errors
/// Fails with `TimedOut` or `ECANCELED` in the same cases as [`super::wait`].
pub(crate) fn wait(wanted: &[Wanted], deadline: Option<Instant>) -> Result<(), Stop> {
    let until = |instant: Instant| block::sleep_until(deadline.map_or(instant, |limit| limit.min(instant)));
    let long = || clock::now() + Duration::from_secs(3600);
    let outcome = match *wanted {
        // There is no descriptor, so the fiber only waits for the deadline.
        [] => return until(long()),
        [(fd, interest)] => block::wait(fd, interest, deadline),
        _ => wait_for_any(wanted, deadline).map_err(block::stop_of),
    };
    match outcome {
        // A file that cannot be registered, such as a regular one, never changes its readiness.
        Err(Stop::Errno(libc::EPERM)) => until(long()),
        // The descriptor has just been closed, or is an epoll instance that cannot be nested in the
        // worker's, or the user's limit of epoll watches is reached.
        Err(Stop::Errno(libc::EBADF | libc::ELOOP | libc::EINVAL | libc::ENOSPC | libc::ENOMEM)) => {
            until(clock::now() + PAUSE)
        }
        outcome => outcome,
    }
}

fn wait_for_any(wanted: &[Wanted], deadline: Option<Instant>) -> io::Result<()> {
    Worker::with_current_fiber(|worker, fiber| worker.wait_for_any(fiber, wanted, deadline)).unwrap_or_else(
        || Err(io::Error::new(io::ErrorKind::Unsupported, "a readiness wait outside a fiber")),
    )
}

/// Waits until `poll(2)` says that one of `fds` is ready, and marks those that are. It marks none
/// if `deadline` passes first.
///
/// # Errors
/// The errors of [`block::wait`]. It returns `TimedOut` only for the deadline of a scope.
pub(crate) fn poll_until(fds: &mut [pollfd], deadline: Option<Instant>) -> Result<usize, Stop> {
    if let Some(stop) = cancel::stop_of_call() {
        return Err(stop);
    }
    let passed = || deadline.is_some_and(|deadline| deadline <= clock::now());
    if !in_fiber() || unwinding::keeps_worker() {
        let (earliest, _) = scope::bound(deadline);
        return match poll_on_thread(fds, earliest)? {
            0 if !passed() => Err(Stop::TimedOut),
            ready => Ok(ready),
        };
    }
    let mut listed = None;
    loop {
        match block::poll(fds, Some(Duration::ZERO)) {
            Ok(0) if !passed() => {}
            Err(Stop::Errno(libc::EINTR)) => continue,
            outcome => return outcome,
        }
        match wait(listed.get_or_insert_with(|| wanted(fds)), deadline) {
            Err(Stop::TimedOut) if passed() => {}
            waited => waited?,
        }
    }
}

fn poll_on_thread(fds: &mut [pollfd], deadline: Option<Instant>) -> Result<usize, Stop> {
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(clock::now()));
        match block::poll(fds, left) {
            Ok(0) if left.is_none_or(|left| !left.is_zero()) => {}
            Err(Stop::Errno(libc::EINTR)) => {}
            outcome => return outcome,
        }
    }
}
