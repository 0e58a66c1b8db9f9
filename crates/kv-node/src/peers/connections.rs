//! `Peers`: the connections to other nodes. Each begins with the proof of the cluster secret, and
//! with the check of the other node's [release](super::release).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::diagnostics::Diagnostics;
use fiber_rpc::intercept::Intercepted;
use fiber_rpc::metrics::CallMetrics;
use fiber_rpc::{Caller, Channel, ChannelConfig, Login, Pool, PoolConfig, Target};
use kv_client::Credentials;
use kv_config::{ClusterSecret, Config, NodeTls, Settings};
use kv_process::runtime::HOME;
use raft_core::core::NodeId;
use raft_core::replica::RpcTransport;
use xxhash_rust::xxh3::xxh3_64;

use super::release::ReleaseCheck;
use crate::traces::Traces;

/// How long the nodes of a shard may take to describe it.
pub(crate) const DESCRIBE_TIME: Duration = Duration::from_millis(500);

/// A connection whose calls `/metrics` counts.
pub type Counted = Intercepted<Channel, CallMetrics>;

pub struct Peers {
    id: NodeId,
    channels: ChannelConfig,
    releases: Arc<ReleaseCheck>,
    /// The connections of Raft.
    transport: Arc<RpcTransport>,
    /// All other connections.
    pool: Pool,
    calls: CallMetrics,
    diagnostics: Diagnostics,
    traces: Option<Traces>,
}

impl Peers {
    pub fn new(
        id: NodeId,
        application: u16,
        config: &Config,
        tls: Option<&NodeTls>,
        secret: ClusterSecret,
        traces: Option<Traces>,
    ) -> Arc<Peers> {
        let channels = channel_config(&config.settings, tls);
        let proof = Credentials::Secret(secret).into_login(Some(id.0));
        let releases = Arc::new(ReleaseCheck::new(id, &config.settings.cluster, application, proof));
        let login = Some(Arc::clone(&releases) as Arc<dyn Login>);
        let pool = Pool::new(PoolConfig { channel: channels.clone(), ..PoolConfig::default() })
            .with_login(login.clone());
        let cluster = xxh3_64(config.settings.cluster.as_bytes());
        let transport = Arc::new(RpcTransport::with_login(cluster, &BTreeMap::new(), &channels, login));
        let calls = CallMetrics::new();
        let diagnostics = Diagnostics::new().pool("forward", &pool).calls(&calls);
        Arc::new(Peers { id, channels, releases, transport, pool, calls, diagnostics, traces })
    }

    /// Gives Raft the addresses of the configuration file.
    pub fn connect(&self, config: &Config) {
        if let Some(own) = config.member(self.id.0).and_then(|member| member.rpc.parse().ok()) {
            self.transport.set_advertised_target(own);
        }
        for peer in config.nodes.keys().copied().map(NodeId).filter(|peer| *peer != self.id) {
            if let Some(target) = config.member(peer.0).and_then(|member| target_at(&member.rpc)) {
                self.transport.set_target(peer, target);
            }
            if let Some(channel) = self.transport.channel(peer) {
                self.diagnostics.clone().channel(format!("raft to node {peer}"), channel);
            }
        }
    }

    pub fn transport(&self) -> &Arc<RpcTransport> {
        &self.transport
    }

    /// The check that refuses the nodes of old releases.
    pub fn releases(&self) -> &Arc<ReleaseCheck> {
        &self.releases
    }

    /// What `/metrics` and `rpcctl` show of the calls between the nodes.
    pub fn diagnostics(&self) -> &Diagnostics {
        &self.diagnostics
    }

    /// `None` without a collector.
    pub fn traces(&self) -> Option<&Traces> {
        self.traces.as_ref()
    }

    #[inline]
    pub fn channel_to(&self, target: &Target) -> Channel {
        let channel = self.pool.channel_to(target);
        // The connections whose commands it forwards prefer that worker.
        channel.connect_on(HOME);
        channel
    }

    #[inline]
    pub fn pooled_channel(&self, address: &str) -> Option<Channel> {
        Some(self.channel_to(&target_at(address)?))
    }

    #[inline]
    pub fn counted(&self, channel: Channel) -> Counted {
        Intercepted::new(channel, self.calls.clone())
    }

    pub(super) fn counted_to(&self, target: &Target) -> Counted {
        self.counted(self.channel_to(target))
    }

    /// A connection for commands: counted, and traced if they are.
    pub(crate) fn commands_over(&self, channel: Channel) -> impl Caller + Clone + use<> {
        Intercepted::new(self.counted(channel), self.traces().map(Traces::client))
    }

    /// Has the next call to `target` connect anew.
    pub(crate) fn forget(&self, target: &Target) {
        self.pool.remove_target(target);
    }

    /// Returns a new channel to `address`, which does not log in.
    pub(crate) fn channel_without_login(&self, address: &str) -> Option<Channel> {
        Some(Channel::to(target_at(address)?, self.channels.clone()))
    }

    /// Returns a pool whose connections nothing else uses.
    pub(crate) fn private_pool(&self) -> Pool {
        Pool::new(PoolConfig { channel: self.channels.clone(), ..PoolConfig::default() })
            .with_login(Some(Arc::clone(&self.releases) as Arc<dyn Login>))
    }
}

pub fn channel_config(settings: &Settings, tls: Option<&NodeTls>) -> ChannelConfig {
    let mut config = ChannelConfig::lan();
    config.tls = tls.map(|tls| tls.peers.clone());
    // A node that was started again is to be heard soon.
    config.backoff.max = Duration::from_millis(200);
    config.frame.max_payload = settings.max_frame_bytes;
    // What follows the largest command fits beside it.
    config.outbox_bytes = config.outbox_bytes.max(settings.max_frame_bytes);
    config
}

/// While a node is connected, its name is looked up at this interval, as by the Raft transport.
const REFRESH: Duration = Duration::from_secs(10);

/// Returns the target for `host:port`; `None` if the text is no address.
#[inline]
pub fn target_at(address: &str) -> Option<Target> {
    address.parse().ok().map(|target: Target| target.refresh_every(REFRESH))
}

/// The address of a channel's peer, once its name has been looked up.
#[inline]
pub fn peer(channel: &Channel) -> Option<SocketAddr> {
    Some(channel.peer()).filter(|address| address.port() != 0)
}
