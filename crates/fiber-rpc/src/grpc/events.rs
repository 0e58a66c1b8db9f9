//! `Events`: the work that waits for the fiber of a session. The wakers that h2 gets fill it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use fiber_runtime::Fiber;
use fiber_runtime::sync::Spin;

/// A reason for a session to act.
pub(crate) enum Event {
    /// h2 has bytes to read, or frames to write.
    Connection,
    /// The stream of this call has received something, or was reset.
    Call(u64),
    /// h2 has written a message of a stream, or dropped it. Its sender gets the credit back.
    Credit { call_id: u64, credit: u64 },
    /// h2 has written the reply of a unary call, or dropped it.
    Replied { bytes: usize },
}

/// The queue has at most one event for each waker that h2 holds, and for each message in h2.
pub(crate) struct Events {
    state: Spin<State>,
    session: Fiber,
    /// See [`take_progress`](Self::take_progress).
    has_progress: AtomicBool,
}

struct State {
    queue: VecDeque<Event>,
    /// [`Event::Connection`] comes after all others, so that h2 writes their frames together.
    connection: bool,
    is_waiting: bool,
}

impl Events {
    /// Makes the queue of the calling fiber. It begins with [`Event::Connection`].
    pub(crate) fn new() -> Arc<Events> {
        let state = Spin::new(State { queue: VecDeque::new(), connection: true, is_waiting: false });
        Arc::new(Events { state, session: fiber_runtime::current(), has_progress: AtomicBool::new(false) })
    }

    pub(crate) fn push(&self, event: Event) {
        let was_waiting = self.state.lock(|state| {
            match event {
                Event::Connection => state.connection = true,
                event => state.queue.push_back(event),
            }
            std::mem::take(&mut state.is_waiting)
        });
        if was_waiting {
            self.session.unpark();
        }
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        self.state.lock(|state| {
            let connection = &mut state.connection;
            state.queue.pop_front().or_else(|| std::mem::take(connection).then_some(Event::Connection))
        })
    }

    /// Drops a waiting [`Event::Connection`], because the session is about to poll h2 anyway.
    pub(crate) fn skip_connection(&self) {
        self.state.lock(|state| state.connection = false);
    }

    /// Runs `park`, which the next event ends. If there is an event already, it only yields: a
    /// socket that always has room must not starve the other fibers of the worker.
    pub(crate) fn wait(&self, park: impl FnOnce()) {
        let is_empty = self.state.lock(|state| {
            state.is_waiting = state.queue.is_empty() && !state.connection;
            state.is_waiting
        });
        if !is_empty {
            return fiber_runtime::yield_now();
        }
        park();
        self.state.lock(|state| state.is_waiting = false);
    }

    /// Returns a waker that queues [`Event::Connection`].
    pub(crate) fn connection_waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    /// Returns a waker that queues [`Event::Call`].
    pub(crate) fn call_waker(self: &Arc<Self>, call_id: u64) -> Waker {
        Waker::from(Arc::new(CallWaker { events: Arc::clone(self), call_id }))
    }

    pub(super) fn note_progress(&self) {
        // Relaxed, here and below: only the fiber of the session uses it.
        self.has_progress.store(true, Ordering::Relaxed);
    }

    /// Whether h2 has written bytes of any message since the last call.
    pub(crate) fn take_progress(&self) -> bool {
        self.has_progress.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Events {
    fn wake(self: Arc<Self>) {
        self.push(Event::Connection);
    }
}

struct CallWaker {
    events: Arc<Events>,
    call_id: u64,
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        self.events.push(Event::Call(self.call_id));
    }
}
