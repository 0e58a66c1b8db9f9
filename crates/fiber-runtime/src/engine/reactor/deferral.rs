//! `IoDeferral`: a short time in which descriptors do not wake an idle worker.
//!
//! The worker sleeps on its eventfd alone. The events stay in its epoll instance, and one poll
//! takes them all afterwards.

use std::marker::PhantomData;
use std::os::fd::RawFd;
use std::time::Duration;

use super::block;
use crate::engine::clock::saturating_nanos;
use crate::engine::scheduler::port::State;
use crate::engine::scheduler::worker::Worker;
use crate::sys;

/// Keeps descriptors from waking the calling worker, for at most `limit`.
///
/// Use it when many requests are about to arrive that cannot be served yet, for instance during an
/// fsync. One wake-up for all of them takes less CPU time than one for each. The cost is that
/// **every** socket of the worker may wait for `limit`, plus the kernel's timer slack of 50 µs.
///
/// It ends early when the result is dropped, or when another thread wakes a fiber of this worker.
/// Timers still fire, with that slack, and a worker that is awake polls as usual. A later call
/// replaces an earlier one. In a plain thread and in a simulation, it does nothing.
pub fn defer_io(limit: Duration) -> IoDeferral {
    let begin = |worker: &Worker| {
        let until = worker.now_nanos().saturating_add(saturating_nanos(limit));
        let deferral = Deferral { until, posts: worker.counters().posts.get() };
        worker.poller()?.deferral.set(deferral);
        Some(deferral)
    };
    IoDeferral { deferral: Worker::with_current(begin).flatten(), not_send: PhantomData }
}

/// Ends the effect of [`defer_io`] when it is dropped.
#[derive(Debug)]
#[must_use = "the deferral ends when this is dropped"]
pub struct IoDeferral {
    deferral: Option<Deferral>,
    not_send: PhantomData<*const ()>,
}

impl Drop for IoDeferral {
    fn drop(&mut self) {
        Worker::with_current(|worker| {
            if let Some(poller) = worker.poller().filter(|it| Some(it.deferral.get()) == self.deferral) {
                poller.deferral.take();
            }
        });
    }
}

/// The worker's side of an [`IoDeferral`]. The default value is a deferral that has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Deferral {
    /// Its limit, in the worker's nanoseconds.
    until: u64,
    /// The posts that the worker had received at its start.
    posts: u64,
}

impl Deferral {
    #[inline]
    pub(super) fn holds(self, worker: &Worker, now: u64) -> bool {
        now < self.until && self.posts == worker.counters().posts.get()
    }

    /// Lets a parked worker sleep until its eventfd `wake` is written, `deadline`, or the limit.
    #[inline(never)]
    pub(super) fn sleep(self, worker: &Worker, wake: RawFd, now: u64, deadline: Option<u64>) {
        // epoll needs only the edges, so the eventfd still counts former wake-ups. This read may
        // also take the present one, but a waker changes the state before it writes. The
        // kernel's lock of the eventfd orders that change before the relaxed load below.
        let _ = sys::read(wake, &mut [0; 8]);
        if worker.port().state() == State::Parked {
            let nanos = deadline.map_or(self.until, |it| it.min(self.until)).saturating_sub(now);
            let mut asked = [libc::pollfd { fd: wake, events: libc::POLLIN, revents: 0 }];
            // If a signal interrupts the sleep, the worker looks for work as after any other sleep.
            let _ = block::poll(&mut asked, Some(Duration::from_nanos(nanos)));
        }
    }
}
