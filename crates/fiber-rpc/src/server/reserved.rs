//! Reserves room for long messages while they arrive.
//!
//! A message that does not fit into the read buffer holds memory before its call can be admitted.
//! Its bytes count for the limits of running calls from its first part on. So a peer that begins
//! many such messages is refused like one that makes many calls.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustc_hash::FxHashMap;

use super::session::Connection;
use super::{Reservation, Shared};
use crate::frame::{Header, Kind};
use crate::status::{Code, Status};

/// The reservations of the messages that are arriving on a connection, by call.
pub(super) struct Reserved {
    shared: Arc<Shared>,
    connection: Arc<Connection>,
    arriving: FxHashMap<u64, Arriving>,
}

pub(super) struct Arriving {
    /// What the limits of running calls count for it.
    bytes: usize,
    /// When its first header arrived: the remaining time of its caller counts from there.
    pub(super) since: Instant,
    /// What the server's [`Admission`](super::Admission) has granted.
    pub(super) reservation: Option<Reservation>,
}

impl Reserved {
    pub(super) fn new(shared: &Arc<Shared>, connection: &Arc<Connection>) -> Reserved {
        Reserved {
            shared: Arc::clone(shared),
            connection: Arc::clone(connection),
            arriving: FxHashMap::default(),
        }
    }

    /// Reserves room for a long message that begins to arrive at `now`, or returns why there is
    /// none.
    pub(super) fn reserve(&mut self, header: &Header, now: Instant) -> Result<(), Status> {
        // The decoder has checked it against the limit of a message, which is a `usize`.
        let size = usize::try_from(header.total_size()).unwrap_or(usize::MAX);
        let service = str::from_utf8(&header.service_name).unwrap_or_default();
        let admission = self.shared.admission.as_ref();
        let reservation =
            admission.map(|it| it.reserve(&self.connection.context(), service, size)).transpose()?;
        // The window of a stream and the limit of its method bound its messages.
        if header.kind() == Some(Kind::Data) {
            self.arriving.insert(header.call_id, Arriving { bytes: 0, since: now, reservation });
            return Ok(());
        }
        let limit = self.shared.limit_of(&header.service_name, &header.method_name);
        if size > limit {
            let text = format!("arguments of {size} bytes exceed the limit of {limit} of this method");
            return Err(Status::refusal(Code::InvalidArgument, text));
        }
        self.connection
            .take_bytes(&self.shared, size)
            .map_err(|message| Status::refusal(Code::Overloaded, message))?;
        self.arriving.insert(header.call_id, Arriving { bytes: size, since: now, reservation });
        Ok(())
    }

    /// Whether a message needs the grant of an [`Admission`](super::Admission).
    #[cfg(feature = "grpc")]
    pub(super) fn is_long(size: usize) -> bool {
        size > crate::frame::LARGE_PAYLOAD
    }

    /// Reserves room for a message of `size` bytes and for `beside` further bytes, in place of the
    /// call's earlier reservation. Returns whether that has changed the amount.
    #[cfg(feature = "grpc")]
    pub(super) fn resize(
        &mut self,
        call_id: u64,
        service: &str,
        size: usize,
        beside: usize,
    ) -> Result<bool, Status> {
        let bytes = size + beside;
        if self.arriving.get(&call_id).is_some_and(|arriving| arriving.bytes == bytes) {
            return Ok(false);
        }
        self.release(call_id);
        let admission = self.shared.admission.as_ref().filter(|_| Reserved::is_long(size));
        let reservation =
            admission.map(|it| it.reserve(&self.connection.context(), service, size)).transpose()?;
        self.connection
            .take_bytes(&self.shared, bytes)
            .map_err(|message| Status::refusal(Code::Overloaded, message))?;
        self.arriving.insert(call_id, Arriving { bytes, since: fiber_runtime::time::now(), reservation });
        Ok(true)
    }

    /// Called when the message is complete, or will not be: the call then counts its bytes itself.
    /// Returns `None` for a short message.
    pub(super) fn release(&mut self, call_id: u64) -> Option<Arriving> {
        if self.arriving.is_empty() {
            return None;
        }
        let arrived = self.arriving.remove(&call_id)?;
        self.connection.give_bytes(&self.shared, arrived.bytes);
        Some(arrived)
    }
}

impl Connection {
    /// Counts bytes that are held for the peer beside the arguments of its running calls, or
    /// returns why they are refused.
    pub(super) fn take_bytes(&self, shared: &Shared, size: usize) -> Result<(), &'static str> {
        let limit = shared.limits.max_call_bytes_per_connection;
        let fits = self.running.with(|running| {
            let fits = running.bytes == 0 || running.bytes + size <= limit;
            running.bytes += if fits { size } else { 0 };
            fits
        });
        let taken = if fits {
            self.share.take_bytes(shared, size).inspect_err(|_| self.give_back(size))
        } else {
            Err("too many bytes of arguments on this connection")
        };
        if taken.is_err() {
            shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
        }
        taken
    }

    /// Counts bytes that are no longer held.
    pub(super) fn give_bytes(&self, shared: &Shared, size: usize) {
        self.share.give_bytes(shared, size);
        self.give_back(size);
    }

    fn give_back(&self, size: usize) {
        self.running.with(|running| {
            running.bytes -= size;
        });
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let calls: Vec<u64> = self.arriving.keys().copied().collect();
        for call_id in calls {
            self.release(call_id);
        }
    }
}
