//! Where the nodes are: the places at which this node reaches the others, and its own address.
//!
//! The channels look up host names; see [`Target`].

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use fiber_rpc::{Channel, Target};
use fiber_runtime::{time, with_deadline};
use raft_core::core::NodeId;

use super::{Node, NodeError};
use crate::config::{Config, NodeAddresses, look_up};

/// How long a node tries to look up its own name before it gives up.
const OWN_NAME_PATIENCE: Duration = Duration::from_secs(10);

/// Pause between two such lookups.
const PAUSE: Duration = Duration::from_millis(500);

/// While a node is connected, its name is looked up at this interval, as by the Raft transport.
const REFRESH: Duration = Duration::from_secs(10);

/// Returns the target for `host:port`; `None` if the text is no place.
pub(super) fn target_at(place: &str) -> Option<Target> {
    place.parse().ok().map(|target: Target| target.refresh_every(REFRESH))
}

/// The address of a channel's peer, once its name has been looked up.
pub(super) fn peer(channel: &Channel) -> Option<SocketAddr> {
    Some(channel.peer()).filter(|address| address.port() != 0)
}

impl Node {
    /// Where a node listens for its peers and for clerks: as the newest report has it, else where
    /// the Raft transport reaches it, else as the conf file says.
    pub(super) fn target(&self, id: NodeId) -> Option<Target> {
        #[cfg(test)]
        if self.cut_off_from.lock(|cut| *cut == Some(id)) {
            return target_at("127.0.0.1:1");
        }
        if let Some(place) = self.report().as_ref().and_then(|report| report.place(id)) {
            return target_at(place);
        }
        let Some(raft) = self.raft_channel(id) else { return target_at(&self.config.member(id.0)?.rpc) };
        // The address that Raft has found comes first: it works while the name server is down.
        Some(peer(raft).map_or_else(|| raft.target(), |address| Target::from(address).or(&raft.target())))
    }

    /// The IP address of [`Node::target`]. Never waits: it is `None` until a channel has looked up
    /// the name.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        let target = self.target(id)?;
        target.address().or_else(|| {
            let raft = self.raft_channel(id).filter(|raft| target.contains(&raft.target()));
            let channel = raft.cloned().unwrap_or_else(|| self.pool.channel_to(&target));
            channel.connect();
            peer(&channel)
        })
    }

    fn raft_channel(&self, id: NodeId) -> Option<&Channel> {
        self.transport.channel(id)
    }
}

/// Returns the address on which node `id` listens. Looks up its own name.
///
/// # Errors
/// If the name is not known.
pub(super) fn listen_addresses(config: &Config, id: u64) -> Result<NodeAddresses, NodeError> {
    let mut addresses = config.nodes[&id];
    let Some(own) = config.settings.advertised.get(&id).filter(|own| own.is_listened_on) else {
        return Ok(addresses);
    };
    let end = time::now() + OWN_NAME_PATIENCE;
    let mut is_said = false;
    let ip = loop {
        match with_deadline(end, || look_up(&own.rpc)).unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(found) => break found[0].ip(),
            Err(source) if time::now() + PAUSE >= end => {
                let source = io::Error::new(
                    source.kind(),
                    format!(
                        "cannot look up {}: {source}. node{id}listen can name an IP address to listen on",
                        own.host
                    ),
                );
                return Err(NodeError::Listen { door: "rpc", address: addresses.rpc, source });
            }
            Err(error) => {
                if !is_said {
                    tracing::warn!(%error, "cannot look up {}, the own name of this node; it is tried again", own.host);
                }
                is_said = true;
                time::sleep(PAUSE);
            }
        }
    };
    if ip.is_loopback() && own.host != "localhost" {
        tracing::warn!(
            "{} is {ip} on this machine, where no other machine reaches this node; node{id}listen names another address",
            own.host
        );
    }
    // A listener that has an address of its own keeps it.
    let place = |port: u16| format!("{}:{port}", own.host);
    addresses.rpc.set_ip(ip);
    for (address, advertised) in [(&mut addresses.resp, &own.resp), (&mut addresses.http, &own.http)] {
        if let Some(address) = address
            && *advertised == Some(place(address.port()))
        {
            address.set_ip(ip);
        }
    }
    Ok(addresses)
}
