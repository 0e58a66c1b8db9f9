//! The addresses on which a node listens. Its own name may have to be looked up first.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use fiber_runtime::{FiberBuilder, time};
use kv_config::{Config, NodeAddresses, look_up};
use kv_node::error::NodeError;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketType, socket};

/// How long a node retries a failed lookup of its own name. A slow lookup is never cut short.
const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two such lookups.
const PAUSE: Duration = Duration::from_millis(500);

/// Returns the address on which node `id` listens. Looks up its own name.
///
/// # Errors
/// If the name is not known.
pub(super) fn listen_addresses(config: &Config, id: u64) -> Result<NodeAddresses, NodeError> {
    let mut addresses = config.nodes[&id];
    addresses.resp.take_if(|_| config.is_witness(id));
    let all = [Some(&mut addresses.rpc), addresses.resp.as_mut(), addresses.http.as_mut()];
    for address in all.into_iter().flatten().filter(|it| it.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6()) {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    let Some(own) = config.settings.advertised.get(&id).filter(|own| own.is_listened_on) else {
        return Ok(addresses);
    };
    // Slow lookups of the peers run beside the own one. The channels reuse their answers.
    for peer in config.nodes.keys().filter(|peer| **peer != id).filter_map(|peer| config.member(*peer)) {
        let ask = move || drop(look_up(&peer.rpc));
        FiberBuilder::new().name("look-up-peer").spawn(ask).detach();
    }
    let end = time::now() + OWN_NAME_TIMEOUT;
    let mut is_said = false;
    let ip = loop {
        match look_up(&own.rpc) {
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
    let endpoint = |port: u16| format!("{}:{port}", own.host);
    addresses.rpc.set_ip(ip);
    for (address, advertised) in [(&mut addresses.resp, &own.resp), (&mut addresses.http, &own.http)] {
        if let Some(address) = address
            && *advertised == Some(endpoint(address.port()))
        {
            address.set_ip(ip);
        }
    }
    Ok(addresses)
}

/// Whether the kernel has no IPv6. `::` stands for all addresses of both families, so it is
/// `0.0.0.0` there.
fn lacks_ipv6() -> bool {
    socket(AddressFamily::INET6, SocketType::STREAM, None).is_err_and(|error| error == Errno::AFNOSUPPORT)
}
