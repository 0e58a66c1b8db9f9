//! `Ports`: the ports of the Redis listener. They differ in what they say about themselves,
//! because each kind of client checks that. Without `strict_ports`, all take every command.

use std::io;
use std::net::SocketAddr;

use fiber_runtime::net::TcpListener;
use kv_config::Settings;

/// What a port is to its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortKind {
    /// A standalone master.
    Plain,
    /// A node of Redis Cluster.
    Cluster,
    Sentinel,
    /// A replica of the leader, even at the leader: its connections stay valid after a failover.
    Replica,
}

/// The plain port of this node, and the offsets of the others. An offset of 0 is no port.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    plain: u16,
    offsets: [(PortKind, u16); 3],
    /// The setting `strict_ports`.
    pub(super) is_strict: bool,
}

impl Ports {
    pub(super) fn new(plain: u16, settings: &Settings) -> Ports {
        let offsets = [
            (PortKind::Cluster, settings.cluster_port_offset),
            (PortKind::Sentinel, settings.sentinel_port_offset),
            (PortKind::Replica, settings.replica_port_offset),
        ];
        Ports { plain, offsets, is_strict: settings.strict_ports }
    }

    /// Returns the only kind of server as which a port answers. `None` if it answers as all.
    pub(super) fn identity(&self, port: u16) -> Option<PortKind> {
        self.is_strict.then(|| self.kind(port))
    }

    pub(super) fn kind(&self, port: u16) -> PortKind {
        if port <= self.plain {
            return PortKind::Plain;
        }
        let found = self.offsets.iter().find(|(_, offset)| *offset == port - self.plain);
        found.map_or(PortKind::Plain, |(kind, _)| *kind)
    }

    /// Returns the port of a kind at the node with a `plain` port, if nodes have that kind.
    pub(super) fn beside(&self, plain: u16, kind: PortKind) -> Option<u16> {
        plain.checked_add(self.offset(kind)?)
    }

    pub(super) fn offset(&self, kind: PortKind) -> Option<u16> {
        self.offsets.iter().find(|(own, offset)| *own == kind && *offset > 0).map(|(_, offset)| *offset)
    }

    /// Listens on the ports beside the plain one. Without `strict_ports`, the cluster port is
    /// opened with the shards.
    pub(super) fn listen(&self, plain: SocketAddr) -> io::Result<Vec<TcpListener>> {
        let mut sockets = Vec::new();
        let always =
            [(PortKind::Sentinel, "sentinel_port_offset"), (PortKind::Replica, "replica_port_offset")];
        let cluster = self.is_strict.then_some((PortKind::Cluster, "cluster_port_offset"));
        for (kind, key) in always.into_iter().chain(cluster) {
            let Some(offset) = self.offset(kind) else { continue };
            let socket = match self.beside(self.plain, kind) {
                None => Err(io::Error::other("the port is above 65535")),
                Some(port) if self.kind(port) != kind => Err(io::Error::other("another offset is the same")),
                Some(port) => TcpListener::bind(SocketAddr::new(plain.ip(), port)),
            };
            sockets.push(socket.map_err(|error| io::Error::other(format!("{key}={offset}: {error}")))?);
        }
        Ok(sockets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_gives_no_port_of_its_own_is_refused() {
        let refusal = |plain, sentinel_port_offset| {
            let ports = Ports::new(plain, &Settings { sentinel_port_offset, ..Settings::default() });
            ports.listen(([127, 0, 0, 1], plain).into()).map(drop).unwrap_err().to_string()
        };
        assert_eq!(refusal(65_535, 1), "sentinel_port_offset=1: the port is above 65535");
        assert_eq!(refusal(6379, 10_000), "sentinel_port_offset=10000: another offset is the same");
    }
}
