//! Serves a connection on the worker that the [`Placement`](kv_process::runtime::placement) names.
//!
//! The first fiber of a connection owns it to the end. To move, that fiber lends the connection to
//! a fiber of another worker, and waits.

use super::{ClientConnection, Disconnected};
use crate::resp::push::queue::PushHandle;

/// A subscriber may never send a request again, so it cannot move when the load grows. Beside more
/// push queues than this, it takes any worker.
const PACKED_SUBSCRIBERS: usize = 64;

/// Why a fiber stops serving its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    Closed,
    Moves,
}

impl ClientConnection<'_> {
    /// Serves the client until its connection ends.
    pub(super) fn run_on_each_seat(&mut self) -> Result<(), Disconnected> {
        loop {
            let is_here = self.seat.worker == self.connection.seat.worker;
            let exit = if is_here { self.run_here()? } else { self.run_elsewhere()? };
            if exit == Exit::Closed {
                return Ok(());
            }
        }
    }

    fn run_here(&mut self) -> Result<Exit, Disconnected> {
        self.push_handle.iter_mut().for_each(|push_handle| push_handle.resume(self.stream));
        self.run()
    }

    #[inline(never)]
    fn run_elsewhere(&mut self) -> Result<Exit, Disconnected> {
        tracing::debug!(target: "kvserver::resp::connection::moves", "a connection moves to another worker");
        let builder = self.seat.fiber().name("client");
        let connection = self.connection;
        let run = || if connection.lend() { self.run_here() } else { Err(Disconnected) };
        fiber_runtime::scope(|scope| scope.spawn_with(builder, run).join()).unwrap_or(Err(Disconnected))
    }

    /// Whether the placement has changed since the connection has chosen its seat.
    #[inline]
    pub(super) fn has_old_seat(&self) -> bool {
        self.placement.is_some_and(|placement| placement.is_outdated(self.seat))
    }

    /// Chooses a seat between two batches. Returns whether that is on another worker.
    #[cold]
    pub(super) fn change_seat(&mut self) -> bool {
        // The helper fibers of a backlog run on this worker.
        let Some(placement) = self.placement.filter(|_| self.backlog.is_none()) else { return false };
        let stays =
            self.connection.data.is_subscriber() && self.server.push_queues.len() > PACKED_SUBSCRIBERS;
        let seat = if stays { placement.fixed_seat() } else { placement.seat() };
        let moves = seat.worker != self.seat.worker;
        if moves {
            let is_paused = self.push_handle.as_mut().is_none_or(PushHandle::pause);
            if !is_paused {
                return false;
            }
            self.stream.deregister();
        }
        self.seat = seat;
        moves
    }
}
