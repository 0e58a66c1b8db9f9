//! The services that gRPC's tools expect of every server.

pub mod health;
mod reflection;

use std::sync::Arc;

use self::health::{HealthServer, Statuses};
use super::{ServerBuilder, ServerHandle};
use crate::service::Service;

impl ServerBuilder {
    /// Adds the health service, and gRPC's reflection if reflection is on. A service of the program
    /// that has one of their names stays.
    pub(super) fn add_grpc_services(&mut self) -> Statuses {
        let statuses = Statuses::new(self.services.values().map(|service| service.name()));
        if self.serves_grpc {
            self.add_unless_present(Arc::new(HealthServer::new(statuses.clone())));
        }
        if self.serves_grpc && self.last_service.is_some() {
            let described = Vec::from_iter(self.services.values().cloned());
            reflection::describe(&described).into_iter().for_each(|it| self.add_unless_present(it));
        }
        statuses
    }

    fn add_unless_present(&mut self, service: Arc<dyn Service>) {
        self.services.entry(service.name().as_bytes().into()).or_insert(service);
    }
}

impl ServerHandle {
    /// Sets what the [health service](health) reports for `service`. The empty name
    /// is the whole server, with all its services. Calls are served regardless of it.
    pub fn set_serving(&self, service: &str, is_serving: bool) {
        self.shared.health.set(service, is_serving);
    }
}
