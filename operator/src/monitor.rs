//! The HTTP port of the operator: `/livez`, `/readyz` and `/metrics`.

use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use kube::ResourceExt as _;
use kube::runtime::reflector::Store;
use tokio::net::TcpListener;

use crate::resource::MoonCluster;

/// Connections that are served at once. Further ones wait in the backlog of the listener.
const MAX_CONNECTIONS: usize = 64;
/// A connection is closed after this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// What the pages show. The values do not depend on each other, so their order is relaxed.
#[derive(Default)]
pub struct Monitor {
    /// The resources, from the moment at which this process leads.
    pub resources: OnceLock<Store<MoonCluster>>,
    is_ready: AtomicBool,
    passes: AtomicU64,
    pass_micros: AtomicU64,
    errors: AtomicU64,
}

impl Monitor {
    /// Notes that the API server has answered, and knows the resource.
    pub fn set_ready(&self) {
        self.is_ready.store(true, Relaxed);
    }

    pub fn count_pass(&self, duration: Duration) {
        self.passes.fetch_add(1, Relaxed);
        self.pass_micros.fetch_add(duration.as_micros() as u64, Relaxed);
    }

    pub fn count_error(&self) {
        self.errors.fetch_add(1, Relaxed);
    }

    /// Answers requests until the process ends.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let connections = futures::stream::repeat(()).then(|()| listener.accept());
        let serve = async |accepted| {
            let Ok((stream, _)) = accepted else {
                return tokio::time::sleep(CONNECTION_TIMEOUT).await;
            };
            let service = service_fn(|request| {
                std::future::ready(Ok::<_, Infallible>(self.answer(request.uri().path())))
            });
            let connection =
                http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
            // A client that fails concerns only itself.
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
        };
        connections.for_each_concurrent(MAX_CONNECTIONS, serve).await;
    }

    fn answer(&self, path: &str) -> Response<String> {
        let (status, body) = match path {
            "/readyz" if !self.is_ready.load(Relaxed) => {
                (StatusCode::SERVICE_UNAVAILABLE, "cannot list the MoonCluster resources\n".to_owned())
            }
            "/livez" | "/readyz" => (StatusCode::OK, "ok\n".to_owned()),
            "/metrics" => (StatusCode::OK, self.metrics()),
            _ => (StatusCode::NOT_FOUND, "the pages are /livez, /readyz and /metrics\n".to_owned()),
        };
        let response = Response::builder().status(status).header("content-type", "text/plain; version=0.0.4");
        response.body(body).expect("the header is valid")
    }

    fn metrics(&self) -> String {
        let head = |name: &str, kind: &str, help: &str| {
            format!("# HELP moon_operator_{name} {help}\n# TYPE moon_operator_{name} {kind}\n")
        };
        let count = |counter: &AtomicU64| counter.load(Relaxed) as f64;
        let mut page = String::new();
        for (name, kind, help, value) in [
            ("is_leader", "gauge", "Whether this process acts.", f64::from(self.resources.get().is_some())),
            ("passes_total", "counter", "Reconciliations.", count(&self.passes)),
            ("pass_seconds_total", "counter", "Their duration.", count(&self.pass_micros) / 1e6),
            ("errors_total", "counter", "Failed reconciliations and watches.", count(&self.errors)),
        ] {
            page += &format!("{}moon_operator_{name} {value}\n", head(name, kind, help));
        }
        page += &head("condition", "gauge", "The current status of each condition of each resource.");
        for resource in self.resources.get().map(Store::state).unwrap_or_default() {
            let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
            for it in resource.status.iter().flat_map(|status| &status.conditions) {
                page += &format!(
                    "moon_operator_condition{{namespace={namespace:?},name={name:?},type={:?},status={:?}}} 1\n",
                    it.type_, it.status
                );
            }
        }
        page
    }
}
