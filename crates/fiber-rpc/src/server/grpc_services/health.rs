//! gRPC's health service, `grpc.health.v1.Health`, which probes and load balancers call.
//!
//! Every server with the feature `grpc` has it, unless the program adds a service of that name. The
//! server and each of its services are serving until [`ServerHandle::set_serving`] says otherwise,
//! or a graceful shutdown begins.
//!
//! [`ServerHandle::set_serving`]: crate::ServerHandle::set_serving
#![allow(missing_docs, reason = "generated code")]

use std::collections::BTreeMap;
use std::sync::Arc;

use fiber_runtime::select;
use fiber_runtime::sync::watch;

use self::health_check_response::ServingStatus;
use crate::service::{CallContext, Dispatch};
use crate::status::{Code, Status};
use crate::typed::TypedOutgoing;

include!("../../builtin/generated/grpc.health.v1.rs");

/// The full name of the service.
pub const SERVICE: &str = "grpc.health.v1.Health";

/// Whether this is the call of a probe, which cannot log in.
pub(crate) fn is_probe(service: &str, method: &str) -> bool {
    service == SERVICE && method == "Check"
}

/// The statuses that a server reports. Clones share them.
#[derive(Clone)]
pub(crate) struct Statuses(Arc<watch::Sender<Table>>);

#[derive(Default)]
struct Table {
    /// By the name of the service. The empty name is the whole server.
    is_serving: BTreeMap<String, bool>,
    is_stopping: bool,
}

impl Table {
    /// A service is serving only while the whole server is.
    fn status(&self, service: &str) -> ServingStatus {
        match self.is_serving.get(service) {
            None => ServingStatus::ServiceUnknown,
            Some(true) if self.is_serving[""] && !self.is_stopping => ServingStatus::Serving,
            Some(_) => ServingStatus::NotServing,
        }
    }
}

impl Statuses {
    pub(crate) fn new<'a>(services: impl Iterator<Item = &'a str>) -> Statuses {
        let is_serving = services.chain([""]).map(|name| (name.to_owned(), true)).collect();
        Statuses(Arc::new(watch::channel(Table { is_serving, is_stopping: false }).0))
    }

    pub(crate) fn set(&self, service: &str, is_serving: bool) {
        self.0.modify(|table| _ = table.is_serving.insert(service.to_owned(), is_serving));
    }

    /// Reports the shutdown, and ends the calls of `Watch`, for which it would wait otherwise.
    pub(crate) fn stop(&self) {
        self.0.modify(|table| table.is_stopping = true);
    }
}

impl Health for Statuses {
    fn check(&self, _: &CallContext, request: HealthCheckRequest) -> Result<HealthCheckResponse, Status> {
        match self.0.borrow().status(&request.service) {
            ServingStatus::ServiceUnknown => Err(Status::new(Code::NotFound, "no such service here")),
            status => Ok(HealthCheckResponse { status: status.into() }),
        }
    }

    fn watch(
        &self,
        cx: &CallContext,
        request: HealthCheckRequest,
        replies: TypedOutgoing<HealthCheckResponse>,
    ) -> Result<(), Status> {
        let (mut tables, gone) = (self.0.subscribe(), cx.cancel_token());
        let mut reported = None;
        loop {
            let table = tables.borrow_and_update();
            let (status, is_stopping) = (table.status(&request.service), table.is_stopping);
            drop(table);
            if reported != Some(status) {
                reported = Some(status);
                replies.send(&HealthCheckResponse { status: status.into() })?;
            }
            if is_stopping {
                return Err(Status::new(Code::Unavailable, "the server is shutting down"));
            }
            select! {
                _ = changed(tables) => {},
                _ = cancelled(gone) => return Err(Status::cancelled()),
            }
        }
    }

    /// A probe is answered however busy the handlers are.
    fn dispatch(&self, method: &str) -> Dispatch {
        if method == "Check" { Dispatch::Inline } else { Dispatch::Local }
    }
}
