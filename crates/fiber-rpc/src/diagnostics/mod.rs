//! Diagnostics of a process: its servers, channels, pools, and their figures, for Prometheus and
//! for `rpcctl`.
//!
//! Register channels and pools with a [`Diagnostics`]. [`Diagnostics::write_prometheus`] is for a
//! page like `/metrics`, and [`ServerBuilder::diagnostics`](crate::ServerBuilder::diagnostics)
//! serves it as `moon.rpc.Diagnostics`.
//!
//! | metric | labels | what |
//! |---|---|---|
//! | `fiber_rpc_server_...` | | connections, calls and refusals, see [`ServerStats`](crate::ServerStats) |
//! | `fiber_rpc_channel_...` | `channel`, `peer` | see [`ChannelStats`](crate::ChannelStats) |
//! | `fiber_rpc_channel_state` | `channel`, `peer`, `state` | 1 for the state that it has |
//! | `fiber_rpc_pool_...` | `pool` | see [`PoolStats`](crate::PoolStats) |
//! | `fiber_rpc_client_...` | | calls by method, see [`metrics`](crate::metrics) |

mod figures;
mod service;

use std::fmt;
use std::sync::{Arc, OnceLock};

use fiber_runtime::exposition::{Text, labels};
use fiber_runtime::sync::Spin;

use self::figures::{Named, channel_figures, pool_figures, server_figures};
use crate::channel::Channel;
use crate::health::ChannelState;
use crate::metrics::{CallMetrics, Side};
use crate::pool::Pool;
use crate::server::{ServerHandle, WeakServer};

/// The servers, channels and pools that a process shows. Cheap to clone; all clones share one list,
/// and one server serves them. It holds the channels and pools that it shows, so they stay open as
/// long as it lives.
#[derive(Clone, Default)]
pub struct Diagnostics {
    shown: Arc<Spin<Everything>>,
    /// Set when the server that serves this is made.
    server: Arc<OnceLock<WeakServer>>,
}

#[derive(Clone, Default)]
struct Everything {
    channels: Vec<(String, Channel)>,
    pools: Vec<(String, Pool)>,
    calls: Vec<CallMetrics>,
    texts: Vec<WriteText>,
}

type WriteText = Arc<dyn Fn(&mut String) + Send + Sync>;

impl Diagnostics {
    /// Shows nothing yet.
    pub fn new() -> Diagnostics {
        Diagnostics::default()
    }

    /// Shows a channel under this name.
    pub fn channel(self, name: impl Into<String>, channel: &Channel) -> Diagnostics {
        let shown = (name.into(), channel.clone());
        self.shown.lock(|everything| everything.channels.push(shown));
        self
    }

    /// Shows a pool under this name.
    pub fn pool(self, name: impl Into<String>, pool: &Pool) -> Diagnostics {
        let shown = (name.into(), pool.clone());
        self.shown.lock(|everything| everything.pools.push(shown));
        self
    }

    /// Shows the calls that clients make. One table is enough for a process; two would give the
    /// same metric names twice.
    pub fn calls(self, metrics: &CallMetrics) -> Diagnostics {
        let metrics = metrics.clone();
        self.shown.lock(|everything| everything.calls.push(metrics));
        self
    }

    /// Appends the text that `write` writes to the output for Prometheus: the metrics of the
    /// program itself.
    pub fn text(self, write: impl Fn(&mut String) + Send + Sync + 'static) -> Diagnostics {
        let write: WriteText = Arc::new(write);
        self.shown.lock(|everything| everything.texts.push(write));
        self
    }

    /// The server that serves this, as long as it exists.
    fn server(&self) -> Option<ServerHandle> {
        self.server.get().and_then(WeakServer::upgrade)
    }

    /// Appends everything in the text format of Prometheus, the figures of the serving server
    /// included.
    pub fn write_prometheus(&self, out: &mut String) {
        if let Some(server) = self.server() {
            server.write_prometheus(out);
        }
        let Everything { channels, pools, calls, texts } = self.everything();
        let names = channels
            .iter()
            .map(|(name, channel)| labels(&[("channel", name), ("peer", &channel.peer().to_string())]));
        let names: Vec<String> = names.collect();
        if !channels.is_empty() {
            let mut text = Text::new(out);
            text.family("fiber_rpc_channel_state", "1 for the state that the channel has.", "gauge");
            for ((_, channel), names) in channels.iter().zip(&names) {
                let state = channel.state();
                for wanted in ChannelState::ALL {
                    let labels = format!("{names},{}", labels(&[("state", &wanted.to_string())]));
                    text.sample("fiber_rpc_channel_state", &labels, u8::from(state == wanted));
                }
            }
        }
        let figures = channels.iter().map(|(_, channel)| channel_figures(&channel.stats()));
        write_families("fiber_rpc_channel_", &names, &figures.collect::<Vec<_>>(), out);
        let names: Vec<String> = pools.iter().map(|(name, _)| labels(&[("pool", name)])).collect();
        let figures = pools.iter().map(|(_, pool)| pool_figures(&pool.stats()));
        write_families("fiber_rpc_pool_", &names, &figures.collect::<Vec<_>>(), out);
        for metrics in calls {
            metrics.write_prometheus(Side::Client, out);
        }
        for text in texts {
            text(out);
        }
    }

    fn everything(&self) -> Everything {
        self.shown.lock(|everything| everything.clone())
    }
}

impl ServerHandle {
    /// Appends the figures of the server and of its methods in the text format of Prometheus, with
    /// names that begin with `fiber_rpc_server_`.
    pub fn write_prometheus(&self, out: &mut String) {
        write_families("fiber_rpc_server_", &[String::new()], &[server_figures(&self.stats())], out);
        if let Some(metrics) = self.metrics() {
            metrics.write_prometheus(Side::Server, out);
        }
    }
}

/// Writes the same figures of several objects, with one metric family for each figure.
fn write_families(prefix: &str, names: &[String], figures: &[Vec<Named>], out: &mut String) {
    let mut text = Text::prefixed(out, prefix);
    let Some(first) = figures.first() else { return };
    for (at, figure) in first.iter().enumerate() {
        text.family(
            figure.name,
            figure.help,
            if figure.name.ends_with("_total") { "counter" } else { "gauge" },
        );
        for (names, figures) in names.iter().zip(figures) {
            text.sample(figure.name, names, figures[at].value);
        }
    }
}

impl fmt::Debug for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Diagnostics").finish_non_exhaustive()
    }
}
