//! The ways in which a connection ends.

use std::io::Read;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use fiber_runtime::time;

use super::{Connection, Outbound};
use crate::server::Shared;
use crate::server::running::Running;
use crate::status::{Code, Status};

/// After a go-away for a malformed frame the server reads and drops the peer's bytes, for this time
/// and up to this many bytes. Closing with unread bytes would destroy the go-away before it
/// arrives.
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(1);
const DRAINED_BYTES: usize = 1 << 20;

/// The pause before a probe is a quarter of the time since the end of input, within these bounds.
const MIN_PROBE_PAUSE: Duration = Duration::from_millis(1);
const MAX_PROBE_PAUSE: Duration = Duration::from_millis(250);

impl Connection {
    /// Called when the peer sends no more messages in any stream, and may be gone.
    pub(super) fn end_streams(&self) {
        if self.client.get().is_some() {
            self.flow().close();
            for interrupted in self.running.with(|running| running.cancel_streams()) {
                interrupted.notify();
            }
        }
    }

    /// Sends a go-away with this status, and closes the connection.
    pub(super) fn close_with_status(&self, status: Status) {
        self.push(Outbound::GoAway(status));
        self.outbox().finish();
        self.drain_input(&mut &self.stream);
        self.cancel_calls();
    }

    /// Cancels all calls, because no peer is left to answer to.
    pub(super) fn cancel_calls(&self) {
        for interrupted in self.running.with(|running| running.cancel_all()) {
            interrupted.notify();
        }
    }

    /// Called when the peer sends no more, but may still read: its calls are finished and answered.
    pub(super) fn drain(&self, shared: &Shared) {
        self.running.update(|running| running.draining = true);
        let deadline = time::now() + shared.limits.write_timeout;
        self.probe_peer(deadline);
        self.wait_calls(deadline);
        self.outbox().finish();
    }

    /// Sends padding while a caller may wait for a reply, because only a write distinguishes a
    /// closed socket from a half-closed one. A closed socket answers with a reset. Then the calls
    /// are cancelled. A graceful shutdown waits for their handlers until the write of a reply
    /// fails.
    fn probe_peer(&self, deadline: Instant) {
        let began = time::now();
        while self.running.read(Running::has_caller) {
            let now = time::now();
            let probe_at = now + ((now - began) / 4).clamp(MIN_PROBE_PAUSE, MAX_PROBE_PAUSE);
            if probe_at >= deadline || self.wait_calls(probe_at) {
                return;
            }
            let Ok(None) = self.stream.tcp().take_error() else { return self.cancel_calls() };
            self.push(Outbound::Probe { bytes: 0 });
        }
    }

    /// Waits until no call runs or the connection has ended. Returns `false` at the deadline.
    fn wait_calls(&self, deadline: Instant) -> bool {
        self.running
            .wait(Some(deadline), |running| (running.calls == 0 || self.outbox().is_closed()).then_some(()))
            .is_some()
    }

    /// Reads and drops the peer's bytes for a while, so that the go-away can arrive before the
    /// close.
    pub(super) fn drain_input(&self, stream: &mut impl Read) {
        self.stream.set_read_deadline(Some(time::now() + DRAIN_TIME));
        let mut sink = vec![0; 16 << 10];
        let mut read = 0;
        while read < DRAINED_BYTES {
            match stream.read(&mut sink) {
                Ok(0) | Err(_) => break,
                Ok(n) => read += n,
            }
        }
    }

    /// Called when the server stops: notifies the peer, and refuses new calls from here on.
    pub(in crate::server) fn go_away(&self) {
        // Such a peer sends no more calls, and a failed write would end the wait for its handlers.
        if !self.running.read(|running| running.draining) {
            self.push(Outbound::GoAway(Status::new(Code::Unavailable, "the server is shutting down")));
        }
        // The go-away precedes each refusal, so the peer knows to send those calls elsewhere.
        self.running.update(|running| running.stopping = true);
    }

    /// Waits until no call runs and every reply is written.
    pub(in crate::server) fn wait_idle(&self, deadline: Instant) {
        self.wait_calls(deadline);
        // Without a greeting there were no calls. During a TLS handshake the writer does not run,
        // either.
        if self.client.get().is_some() {
            self.outbox().wait_flushed(deadline);
        }
    }

    /// Ends the connection now.
    pub(in crate::server) fn close_now(&self) {
        self.outbox().close();
        // It may be closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
        self.end_streams();
        self.cancel_calls();
        // Fibers that wait for the calls also check the outbox, so they must be woken.
        self.running.update(|_| ());
    }
}
