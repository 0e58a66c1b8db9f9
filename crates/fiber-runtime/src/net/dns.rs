//! Resolves names to addresses. `getaddrinfo` lasts until the name server answers, and cannot be
//! interrupted. So it runs on the blocking pool for a fiber of its own, and the calling fiber may
//! stop waiting. Callers share the lookups of a name: see [`crate::engine::lookups`].

use std::io;
use std::net::{self, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use super::op::Stop;
use super::simulated;
use crate::engine::blocking::offload_lookup;
use crate::engine::fiber::cancel::{self, Shield};
use crate::engine::fiber::unwinding;
use crate::engine::fiber::with_deadline;
use crate::engine::lookups::{Answer, Asked, Lookups, Waited};
use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::{self, Waiter, Woken};
use crate::spawning::FiberBuilder;
use crate::spin::Spin;
use crate::time;

/// Returns the addresses of `host`, each with `port`, in the order in which they should be tried. A
/// fiber asks the system's resolver on the blocking pool, and a plain thread asks it directly.
///
/// The fibers of a runtime share one lookup of a name at a time, and so do all plain threads. The
/// answer of a lookup that took a second or more is reused for as long as it took.
///
/// # Errors
/// Fails if the name is not known, or the lookup failed. In a fiber whose deadline passes
/// ([`crate::with_deadline`]) or that is cancelled this ends early; the lookup itself goes on in
/// the pool, and its answer serves the next caller within a minute.
pub fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    super::ToSocketAddrs::to_socket_addrs(&(host, port))
}

/// Works as [`lookup`], until `deadline`; `None` is for ever.
///
/// # Errors
/// Fails as [`lookup`] does, and with `ErrorKind::TimedOut` at the deadline (in a plain thread,
/// after the lookup).
pub fn lookup_until(host: &str, port: u16, deadline: Option<Instant>) -> io::Result<Vec<SocketAddr>> {
    bounded(deadline, || lookup(host, port))
}

/// Runs a call that may look up names until `deadline`.
pub(super) fn bounded<T>(deadline: Option<Instant>, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    match deadline {
        None => call(),
        Some(deadline) => with_deadline(deadline, call).unwrap_or_else(|elapsed| Err(elapsed.into())),
    }
}

/// The call of a lookup, and the place for its answer.
struct Lookup<F, T> {
    /// The call, until it begins.
    find: Spin<Option<F>>,
    /// The answer, once it is known. `Some(None)` means that there will be no answer.
    answer: Spin<Option<Option<T>>>,
    asker: Waiter,
}

/// Ensures that the waiting fiber learns of the lookup's end, also if the lookup is cancelled.
struct Answering<F, T>(Arc<Lookup<F, T>>);

impl<F: FnOnce() -> T, T> Answering<F, T> {
    /// Makes the call on a thread of the blocking pool, unless the fiber that asked has stopped
    /// waiting. Such calls to a silent name server would otherwise fill the queue.
    fn answer(&self) {
        // The fiber that asked holds the other reference.
        let is_awaited = Arc::strong_count(&self.0) > 1;
        if is_awaited && let Some(find) = self.0.find.lock(Option::take) {
            let answer = find();
            self.0.answer.lock(|slot| *slot = Some(Some(answer)));
        }
    }
}

impl<F, T> Drop for Answering<F, T> {
    fn drop(&mut self) {
        self.0.answer.lock(|slot| {
            slot.get_or_insert(None);
        });
        self.0.asker.wake();
    }
}

/// Looks a name up without holding the worker, and for no longer than the fiber may wait.
pub(super) fn look_up(host: &str, port: u16) -> Answer {
    // A fiber that keeps its worker cannot wait for the lookup of another fiber.
    let keeps_worker = crate::engine::fiber::in_fiber() && unwinding::keeps_worker();
    let is_instant = simulated::lookup_time().is_some_and(|delay| delay.is_zero());
    let mut addresses = if keeps_worker || is_instant { resolve(host)? } else { share(host)? };
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// Waits for the lookup of `host`, and starts one if none runs.
fn share(host: &str) -> Answer {
    static OF_THREADS: LazyLock<Arc<Lookups>> = LazyLock::new(Arc::default);

    let of_fibers = Worker::with_current_fiber(|worker, fiber| match worker.sim() {
        Some(sim) => sim.with_network(|network| Arc::clone(&network.resolver(fiber.host()).lookups)),
        None => Arc::clone(&worker.shared().lookups),
    });
    let lookups = of_fibers.as_ref().unwrap_or_else(|| &*OF_THREADS);
    loop {
        let running = match lookups.ask(host) {
            Asked::Kept(addresses) => return Ok(addresses),
            Asked::Running(running) => running,
            Asked::First(running, question) if of_fibers.is_none() => {
                question.answer(resolve);
                running
            }
            Asked::First(running, question) => {
                let delay = simulated::lookup_time();
                leave_if_late(move || {
                    if let Some(delay) = delay {
                        time::sleep(delay);
                    }
                    question.answer(resolve);
                })?;
                running
            }
        };
        match lookups.wait(host, &running) {
            Waited::Answered(answer) => return answer,
            Waited::Dropped => {}
            Waited::Interrupted => return Err(cancel::stop_of_call().unwrap_or(Stop::TimedOut).into()),
        }
    }
}

/// Asks the simulation or the system's resolver, on this thread.
fn resolve(host: &str) -> Answer {
    simulated::look_up(host)
        .unwrap_or_else(|| net::ToSocketAddrs::to_socket_addrs(&(host, 0)).map(Iterator::collect))
}

/// Makes the call of a lookup whose fiber was cancelled before it could, because the runtime stops.
/// `None` if the asker is cancelled too, and not shielded.
fn find_shielded<F, T>(find: &Spin<Option<F>>) -> Option<T>
where
    F: FnOnce() -> T + Send,
    T: Send,
{
    if cancel::stop_of_call().is_some() {
        return None;
    }
    let find = find.lock(Option::take)?;
    // Nothing unwinds through the hook of `getaddrinfo`.
    let _shield = Shield::raise();
    Some(offload_lookup(find))
}

/// Runs a lookup on the blocking pool, under a fiber of its own. The calling fiber waits until the
/// answer is there, until it is cancelled, or until the deadline of a scope. If it leaves, the
/// lookup goes on if it has begun, and the result of `find` is dropped.
///
/// # Errors
/// Fails with `ECANCELED` or `TimedOut` if the fiber has stopped waiting.
pub(crate) fn leave_if_late<T: Send + 'static>(find: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
    let lookup = Lookup { find: Spin::new(Some(find)), answer: Spin::new(None), asker: Waiter::current() };
    let lookup = Arc::new(lookup);
    let answering = Answering(Arc::clone(&lookup));
    drop(FiberBuilder::new().name("name lookup").spawn_local(move || offload_lookup(|| answering.answer())));
    loop {
        if let Some(answer) = lookup.answer.lock(Option::take) {
            return answer.or_else(|| find_shielded(&lookup.find)).ok_or(Stop::Errno(libc::ECANCELED));
        }
        match waiter::wait("name lookup", None) {
            Woken::Signal => {}
            Woken::TimedOut | Woken::Cancelled => {
                return Err(cancel::stop_of_call().unwrap_or(Stop::TimedOut));
            }
        }
    }
}
