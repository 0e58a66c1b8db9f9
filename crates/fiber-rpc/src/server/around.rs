//! The layers around every method that a server runs: metrics, then interceptors.

use std::cell::Cell;
use std::time::Instant;

use bytes::Bytes;

use super::Shared;
use crate::intercept::{IncomingCall, Next, code_of_unwinding};
use crate::metrics::{Outcome, Running};
use crate::reflection::MethodKind;
use crate::service::CallContext;
use crate::status::{Code, Status};
use crate::traffic::Traffic;

/// Runs `body`, which runs the method, on the calling fiber. A panic of the method unwinds through
/// this function. `traffic` counts the bytes of its stream.
pub(super) fn around(
    shared: &Shared,
    context: &mut CallContext,
    (service, method, kind): (&str, &str, MethodKind),
    now: Instant,
    payload_bytes: usize,
    traffic: Option<&Traffic>,
    mut body: impl FnMut(&CallContext) -> Result<Bytes, Status>,
) -> Result<Bytes, Status> {
    let started = Cell::new(false);
    let running = shared.metrics.as_ref().map(|metrics| {
        let running = metrics.begin_unproven(service, method, payload_bytes, now);
        Counted { running: Some(running), deadline: context.deadline, traffic, started: &started }
    });
    let mut method_body = |context: &CallContext| {
        started.set(true);
        body(context)
    };
    let result = if shared.interceptors.is_empty() {
        method_body(context)
    } else {
        let mut call = IncomingCall { context, service, method, kind, payload_bytes };
        Next { rest: &shared.interceptors, method: &mut method_body }.run(&mut call)
    };
    // A service may return the refusal that it got from another server. The other server did not
    // start its call, but this one did.
    let result = if started.get() { result.map_err(Status::started) } else { result };
    if let Some(mut running) = running {
        match &result {
            Ok(reply) => running.end(Code::Ok, reply.len()),
            Err(status) => running.end(status.code(), 0),
        }
    }
    result
}

/// Counts the call as ended even if it is unwound.
struct Counted<'a> {
    running: Option<Running<'a>>,
    deadline: Option<Instant>,
    traffic: Option<&'a Traffic>,
    /// Whether the interceptors passed the call on to the method. If they refused it, its name has
    /// not been shown to exist.
    started: &'a Cell<bool>,
}

impl Counted<'_> {
    fn end(&mut self, code: Code, reply_bytes: usize) {
        if let Some(mut running) = self.running.take() {
            if !self.started.get() {
                running.leave_unproven();
            }
            let outcome = Outcome::Status(code);
            match self.traffic.map(Traffic::read) {
                None => running.end(outcome, reply_bytes),
                Some((sent, received)) => running.end_stream(outcome, received, sent),
            }
        }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        if self.running.is_some() {
            self.end(code_of_unwinding(self.deadline), 0);
        }
    }
}

impl Shared {
    /// Counts a call that ended before its method ran.
    pub(super) fn count_refusal(&self, service: &str, method: &str, code: Code) {
        if let Some(metrics) = &self.metrics {
            metrics.refuse(service, method, Outcome::Status(code));
        }
    }
}
