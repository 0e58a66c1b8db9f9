//! The built-in service `moon.rpc.Reflection`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{
    DescribeServiceReply, DescribeServiceRequest, ListServicesReply, ListServicesRequest, MethodInfo,
    Reflection, ReflectionServer, ServiceInfo,
};
use crate::reflection::Descriptor;
use crate::server::ServerBuilder;
use crate::service::{CallContext, Dispatch, Service};
use crate::status::Status;

impl ServerBuilder {
    /// Serves `moon.rpc.Reflection`, which publishes the names and the schemas of all services to
    /// every client that may call it. With the feature `grpc`, it also serves gRPC's reflection.
    /// Default: no.
    pub fn reflection(mut self, reflection: bool) -> ServerBuilder {
        self.last_service = reflection.then_some(describe);
        self
    }
}

/// Makes the service that describes `services` and itself.
fn describe(services: &[Arc<dyn Service>]) -> Arc<dyn Service> {
    let itself: Arc<dyn Service> = Arc::new(ReflectionServer::new(Directory { services: BTreeMap::new() }));
    let described = services.iter().chain([&itself]).map(|it| (it.name().to_owned(), it.descriptor()));
    Arc::new(ReflectionServer::new(Directory { services: described.collect() }))
}

/// The services of a server at the time when it was bound.
struct Directory {
    services: BTreeMap<String, Option<&'static Descriptor>>,
}

fn info(name: &str, descriptor: Option<&'static Descriptor>) -> ServiceInfo {
    let methods = descriptor.map_or(&[][..], |descriptor| descriptor.methods);
    let methods = methods.iter().map(|method| MethodInfo {
        name: method.name.to_owned(),
        client_streams: method.kind.client_streams(),
        server_streams: method.kind.server_streams(),
        idempotent: method.idempotent,
    });
    ServiceInfo { name: name.to_owned(), described: descriptor.is_some(), methods: methods.collect() }
}

impl Reflection for Directory {
    fn list_services(&self, _cx: &CallContext, _: ListServicesRequest) -> Result<ListServicesReply, Status> {
        let services = self.services.iter().map(|(name, descriptor)| info(name, *descriptor));
        Ok(ListServicesReply { services: services.collect() })
    }

    fn describe_service(
        &self,
        _cx: &CallContext,
        request: DescribeServiceRequest,
    ) -> Result<DescribeServiceReply, Status> {
        let Some(descriptor) = self.services.get(&request.name) else {
            return Err(Status::invalid_argument(format!("no service {} here", request.name)));
        };
        let schema = descriptor.map_or(&[][..], |descriptor| descriptor.file_descriptor_set);
        Ok(DescribeServiceReply {
            service: Some(info(&request.name, *descriptor)),
            file_descriptor_set: Bytes::from_static(schema),
        })
    }

    fn dispatch(&self, _method: &str) -> Dispatch {
        Dispatch::Inline
    }
}
