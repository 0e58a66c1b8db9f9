//! Traces of commands, for a collector that speaks OTLP over HTTP.
//!
//! ```text
//!  follower   SET                                     the client's command
//!               └─ moon.kv.Kv/Execute                  sent to the leader
//!  leader           └─ moon.kv.Kv/Execute              received there
//!                        └─ raft propose               the log, see `raft-core/src/replica/traces.rs`
//!                             └─ ...                   sync, replication to all nodes, apply
//! ```
//!
//! A fiber that works on a traced command has a current [`TraceContext`], and each step begins its
//! span below it. Spans that have ended wait in a queue, from which a fiber sends them
//! (`exporter`). Spans contain names of commands, sizes and addresses, but no key and no value.
//!
//! Without a collector there is no `Traces`, and each place where a span could begin compares an
//! `Option`.

mod environment;
mod exporter;
pub mod names;
pub mod otlp;
mod post;
#[cfg(any(test, feature = "sim"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use kv_config::endpoint::Endpoint;
pub use kv_config::share::Share;

use std::sync::Arc;
use std::time::Instant;

use fiber_rpc::intercept::{IncomingCall, Interceptor, Next};
use fiber_rpc::trace::{ClientTracing, OpenSpan, ServerTracing, SpanKind, SpanSink, TraceContext};
use fiber_rpc::{Bytes, Status};
use kv_config::Settings;
use kv_process::metrics::Registry;

use environment::{Environment, variable};
use exporter::{Exporter, Target};

/// The traces of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Traces {
    /// Of the commands that belong to no trace yet.
    share: f64,
    sink: Arc<dyn SpanSink>,
    exporter: Exporter,
    /// For requests that are sent to other nodes.
    calls: Arc<ClientTracing>,
}

impl Traces {
    /// Starts the exporter of node `id`, if the settings or the environment name a collector.
    /// Called in a fiber.
    ///
    /// # Errors
    /// The certificates for an encrypted connection cannot be read.
    pub fn start(settings: &Settings, id: u64, metrics: &Registry) -> Result<Option<Traces>, String> {
        let environment = Environment::read(variable);
        let Some((target, share)) = Traces::plan(settings, id, &environment)? else { return Ok(None) };
        tracing::info!(target: "kvserver::traces", to = %target.endpoint, share = %share, "sending traces");
        let exporter = Exporter::start(target, exporter::GATHER, metrics);
        let sink = exporter.sink();
        // A command that is not traced here is not traced by the leader either.
        let calls = Arc::new(ClientTracing::new().sample(0.0).sink(Arc::clone(&sink)));
        Ok(Some(Traces { share: share.as_f64(), sink, exporter, calls }))
    }

    /// Refuses what [`Traces::start`] would refuse.
    ///
    /// # Errors
    /// As there.
    pub fn check(settings: &Settings) -> Result<(), String> {
        Traces::plan(settings, 0, &Environment::read(variable)).map(drop)
    }

    /// Where the spans go, and the share of commands that are traced. The conf file has precedence
    /// over the environment.
    fn plan(
        settings: &Settings,
        id: u64,
        environment: &Environment,
    ) -> Result<Option<(Target, Share)>, String> {
        let endpoint = settings.traces_endpoint.as_ref().or(environment.endpoint.as_ref());
        let is_off = environment.samples_nothing && settings.traces_share.is_none();
        let Some(endpoint) = endpoint.filter(|_| !is_off) else { return Ok(None) };
        let share = settings.traces_share.or(environment.share).unwrap_or_default();
        let target = Target::new(endpoint, settings, id, environment)?;
        Ok(Some((target, share)))
    }

    /// Begins the span of a client's command that belongs to no trace yet. Nothing if it is not
    /// among those that are traced.
    #[inline]
    pub fn begin(&self) -> Option<OpenSpan> {
        let context = Some(TraceContext::sampled_root(self.share)).filter(TraceContext::is_sampled)?;
        Some(OpenSpan::new(&self.sink, context, None, "", SpanKind::Server))
    }

    /// Begins the span of a command of a clerk, whose call is traced already.
    pub fn begin_in_call(&self) -> Option<OpenSpan> {
        OpenSpan::in_current(&self.sink, "", SpanKind::Internal)
    }

    /// Takes the spans of the log.
    pub fn sink(&self) -> Arc<dyn SpanSink> {
        Arc::clone(&self.sink)
    }

    /// Stands around requests that are sent to other nodes.
    pub(crate) fn client(&self) -> Arc<ClientTracing> {
        Arc::clone(&self.calls)
    }

    /// Stands around calls of other nodes and of clerks.
    pub fn server(&self) -> impl Interceptor + use<> {
        Commands(ServerTracing::new().sample(self.share).sink(Arc::clone(&self.sink)))
    }

    /// Sends what waits, at most until `deadline`.
    pub fn finish(&self, deadline: Instant) {
        self.exporter.finish(deadline);
    }
}

/// Traces the calls that carry commands. The nodes have others among themselves, such as
/// heartbeats.
struct Commands(ServerTracing);

impl Interceptor for Commands {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        match (call.service(), call.method()) {
            ("moon.kv.Kv" | "moon.kv.KvStream", "Execute") | ("moon.kv.KvProgram", "Run") => {
                self.0.intercept(call, next)
            }
            _ => next.run(call),
        }
    }
}
