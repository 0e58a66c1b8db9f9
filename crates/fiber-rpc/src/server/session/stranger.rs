//! The frames of a connection that has not logged in at a server with an [`Admission`].
//!
//! The reader takes one short frame at a time, and waits until its answer is sent. So such a
//! connection holds one frame, one call and one reply at most.

use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::{time, yield_now};

use super::{Connection, Outbound};
use crate::disconnect::{self, Disconnect};
use crate::frame::{Decoded, Frame, Kind};
use crate::frame_io::FrameReader;
use crate::handshake::Rejection;
use crate::server::reserved::Reserved;
use crate::server::{Admission, Shared};
use crate::service::CallContext;
use crate::status::{Code, Status};

/// The longest message before the login. A longer one is refused, and its bytes are skipped.
pub(super) const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// Refused messages that may arrive in parts at the same time. One more ends the connection.
const MAX_PARTIAL_MESSAGES: usize = 16;

impl Connection {
    /// Returns a context with the peer and the state of this connection.
    pub(in crate::server) fn context(self: &Arc<Self>) -> CallContext {
        CallContext {
            peer_identity: self.peer_identity(),
            connection_state: self.clone(),
            ..CallContext::new(self.peer, None)
        }
    }

    /// Handles frames until the connection has logged in. `reader` may then hold further frames.
    #[cold]
    pub(super) fn await_login(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        admission: &dyn Admission,
        reader: &mut FrameReader,
        reserved: &mut Reserved,
        mut idle_since: Instant,
    ) -> Result<(), Disconnect> {
        let limits = &shared.limits;
        let cx = self.context();
        let mut refusal = Status::refusal(Code::Unauthenticated, "the connection has not logged in");
        let mut idle = limits.handshake_timeout;
        reader.decoder().set_max_payload(MAX_MESSAGE_BYTES.min(limits.frame.max_payload));
        loop {
            if self.has_greeted() && reader.decoder().is_at_header() {
                match admission.check_login(&cx) {
                    Ok(()) => break,
                    Err(status) => refusal = status,
                }
            }
            match reader.next_frame() {
                Ok(None) => {
                    yield_now();
                    reader.decoder().read_little();
                    reader.read(&self.stream, Some(idle_since + idle), idle)?;
                    continue;
                }
                Ok(Some(mut decoded)) if self.has_greeted() => {
                    if !self.refuse_stranger(shared, admission, &cx, &decoded, reader, &refusal) {
                        self.handle(shared, &mut decoded, reader, reserved, time::now())?;
                    }
                }
                Ok(Some(Decoded::Frame(frame))) => self.greet(&frame)?,
                Ok(Some(_)) => return Err(Rejection::NoGreeting.into()),
                Err(error) if self.has_greeted() => return Err(error.into()),
                Err(error) => return Err(disconnect::not_a_frame(error, reader.first_bytes())),
            }
            if reader.decoder().partial_messages() > MAX_PARTIAL_MESSAGES || !self.await_answer(shared) {
                return Err(Disconnect::Closed);
            }
            idle = limits.idle_timeout;
            idle_since = time::now();
        }
        reader.decoder().set_max_payload(limits.frame.max_payload);
        Ok(())
    }

    /// Refuses a request that is no short call of the login service. Returns whether it did.
    fn refuse_stranger(
        &self,
        shared: &Shared,
        admission: &dyn Admission,
        cx: &CallContext,
        decoded: &Decoded,
        reader: &mut FrameReader,
        refusal: &Status,
    ) -> bool {
        let (Decoded::Frame(Frame { header, .. }) | Decoded::Begin(header) | Decoded::Oversize(header)) =
            decoded
        else {
            return false;
        };
        let Some(kind @ (Kind::Request | Kind::OneWay)) = header.kind() else { return false };
        let service = str::from_utf8(&header.service_name).unwrap_or_default();
        let is_short =
            matches!(decoded, Decoded::Frame(_)) && header.original_size <= MAX_MESSAGE_BYTES as u64;
        let status = match service == admission.login_service() {
            true if is_short => return false,
            true => Status::refusal(
                Code::InvalidArgument,
                format!("a login has at most {MAX_MESSAGE_BYTES} bytes"),
            ),
            false => refusal.clone(),
        };
        reader.refuse(header.call_id);
        admission.note_refusal(cx, service, &status);
        shared.count_refusal(service, str::from_utf8(&header.method_name).unwrap_or_default(), status.code());
        if kind == Kind::Request {
            self.push(Outbound::failure(header.call_id, status));
        }
        true
    }

    /// Waits until no call runs and all replies are sent. Returns whether the connection goes on.
    fn await_answer(&self, shared: &Shared) -> bool {
        let deadline = time::now() + shared.limits.handshake_timeout;
        self.running.with(|running| running.is_awaited = true);
        let has_ended = self.running.wait(Some(deadline), |running| (running.calls == 0).then_some(()));
        self.running.with(|running| running.is_awaited = false);
        has_ended.is_some() && self.outbox().wait_flushed(deadline) && !self.outbox().is_closed()
    }
}
