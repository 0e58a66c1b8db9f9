//! The built-in service `moon.rpc.Diagnostics`.

use std::sync::Arc;

use super::figures::{Named, channel_figures, pool_figures};
use super::{Diagnostics, Everything};
use crate::builtin::{
    ChannelFigures, Diagnostics as Served, DiagnosticsServer, Figure, GetMetricsReply, GetMetricsRequest,
    GetServerReply, GetServerRequest, ListChannelsReply, ListChannelsRequest, ListMethodsReply,
    ListMethodsRequest, MethodFigures, PoolFigures,
};
use crate::metrics::MethodReport;
use crate::server::{OwnService, ServerBuilder, WeakServer};
use crate::service::{CallContext, Dispatch, Service};
use crate::status::{Code, Status};

impl ServerBuilder {
    /// Serves `moon.rpc.Diagnostics`: the figures of this server, and everything else that
    /// `diagnostics` shows. Default: no.
    pub fn diagnostics(mut self, diagnostics: Diagnostics) -> ServerBuilder {
        self.own_service = Some(Arc::new(diagnostics));
        self
    }
}

impl OwnService for Diagnostics {
    fn service(&self) -> Arc<dyn Service> {
        Arc::new(DiagnosticsServer::new(self.clone()))
    }

    fn served_by(&self, server: WeakServer) {
        assert!(self.server.set(server).is_ok(), "diagnostics are served by one server");
    }
}

fn gone() -> Status {
    Status::new(Code::Unavailable, "the server is gone")
}

fn shown(figures: Vec<Named>) -> Vec<Figure> {
    figures.into_iter().map(Figure::from).collect()
}

fn nanos(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn method_figures(report: MethodReport) -> MethodFigures {
    let calls = report.calls.iter();
    MethodFigures {
        calls: calls.map(|(outcome, count)| Figure { name: outcome.label(), value: *count }).collect(),
        in_flight: report.in_flight,
        request_bytes: report.request_bytes,
        response_bytes: report.response_bytes,
        p50_ns: nanos(report.latency.quantile(0.5)),
        p99_ns: nanos(report.latency.quantile(0.99)),
        p999_ns: nanos(report.latency.quantile(0.999)),
        service: report.service,
        method: report.method,
    }
}

impl Served for Diagnostics {
    fn get_server(&self, _cx: &CallContext, _: GetServerRequest) -> Result<GetServerReply, Status> {
        let server = self.server().ok_or_else(gone)?;
        let figures = shown(super::server_figures(&server.stats()));
        Ok(GetServerReply { address: server.local_addr().to_string(), figures })
    }

    fn list_methods(&self, _cx: &CallContext, _: ListMethodsRequest) -> Result<ListMethodsReply, Status> {
        let server = self.server().ok_or_else(gone)?;
        let methods = server.metrics().map_or_else(Vec::new, |metrics| metrics.read());
        Ok(ListMethodsReply { methods: methods.into_iter().map(method_figures).collect() })
    }

    fn list_channels(&self, _cx: &CallContext, _: ListChannelsRequest) -> Result<ListChannelsReply, Status> {
        let Everything { channels, pools, .. } = self.everything();
        let channels = channels.into_iter().map(|(name, channel)| ChannelFigures {
            name,
            peer: channel.peer().to_string(),
            state: channel.state().to_string(),
            figures: shown(channel_figures(&channel.stats())),
        });
        let pools = pools
            .into_iter()
            .map(|(name, pool)| PoolFigures { name, figures: shown(pool_figures(&pool.stats())) });
        Ok(ListChannelsReply { channels: channels.collect(), pools: pools.collect() })
    }

    fn get_metrics(&self, _cx: &CallContext, _: GetMetricsRequest) -> Result<GetMetricsReply, Status> {
        let mut text = String::new();
        self.write_prometheus(&mut text);
        Ok(GetMetricsReply { text })
    }

    fn dispatch(&self, _method: &str) -> Dispatch {
        // The text that a program adds may take long to write.
        Dispatch::Local
    }
}
