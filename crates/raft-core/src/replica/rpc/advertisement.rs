//! The addresses that a node advertises, on the wire.
//!
//! They are metadata of each probe (`moon-address`): text, with a space between two addresses. The
//! frame of the probe names the sender.

use std::net::SocketAddr;

use bytes::Bytes;
use fiber_rpc::Target;

use crate::replica::addresses::MAX_LEARNT;

/// Name of the metadata.
pub(super) const METADATA: &str = "moon-address";

/// Most bytes of an address. A longer one is left out, so that a probe always fits into a header.
const MAX_ADDRESS_BYTES: usize = 512;

pub(super) fn encode(addresses: &[Target]) -> Bytes {
    let texts = addresses.iter().map(Target::to_string).filter(|text| text.len() <= MAX_ADDRESS_BYTES);
    texts.take(MAX_LEARNT).collect::<Vec<_>>().join(" ").into()
}

/// Decodes the result of [`encode`], which came over a connection from `caller`. Leaves out what is
/// no address, or does not lead to the caller.
pub(super) fn decode(bytes: &[u8], caller: SocketAddr) -> Vec<Target> {
    let texts = str::from_utf8(bytes).unwrap_or_default().split(' ').take(MAX_LEARNT);
    let targets = texts.filter(|text| text.len() <= MAX_ADDRESS_BYTES).filter_map(|text| text.parse().ok());
    targets.filter_map(|target| seen_from_here(target, caller)).collect()
}

/// A caller that listens on all interfaces is at the IP address of its connection. The loopback
/// address of another machine is of no use.
fn seen_from_here(target: Target, mut caller: SocketAddr) -> Option<Target> {
    let Some(address) = target.address() else { return Some(target) };
    caller.set_ip(caller.ip().to_canonical());
    caller.set_port(address.port());
    if address.ip().is_unspecified() {
        return Some(caller.into());
    }
    (!address.ip().to_canonical().is_loopback() || caller.ip().is_loopback()).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(text: &[u8], caller: &str) -> Vec<String> {
        decode(text, caller.parse().unwrap()).iter().map(Target::to_string).collect()
    }

    #[test]
    fn addresses_are_decoded_as_the_receiver_reaches_them() {
        let texts = ["db.example:1,192.0.2.1:1", "0.0.0.0:2", "[::]:3", "127.0.0.1:4"];
        let bytes = encode(&texts.map(|text| text.parse::<Target>().unwrap()));
        assert_eq!(decoded(&bytes, "[::ffff:192.0.2.9]:50000"), [texts[0], "192.0.2.9:2", "192.0.2.9:3"]);
        assert_eq!(decoded(&bytes, "127.0.0.2:50000"), [texts[0], "127.0.0.2:2", "127.0.0.2:3", texts[3]]);
    }

    #[test]
    fn damaged_long_and_surplus_addresses_are_left_out() {
        let long = (0..200).map(|port| format!("db:{port}")).collect::<Vec<_>>().join(",");
        assert!(encode(&[long.parse().unwrap()]).is_empty());
        for text in [&b""[..], b"\xff:1", b"db", long.as_bytes()] {
            assert!(decoded(text, "192.0.2.9:1").is_empty(), "{text:?}");
        }
        assert_eq!(decoded("db:1 ".repeat(100).as_bytes(), "192.0.2.9:1").len(), MAX_LEARNT);
    }
}
