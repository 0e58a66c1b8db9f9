//! The ports that follow from the Redis port and an offset: cluster, Sentinel and replica port.
//! `kvserver check` finds their collisions, and `kvserver cluster` keeps those of shards apart.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::Config;
use crate::nodes::is_loopback;

const CLUSTER_OFFSET: &str = "cluster_port_offset";

/// The ports of two shards on one machine differ by a multiple of this.
const SHARD_STEP: u32 = 100;

/// An offset that replaces a colliding one is a multiple of this.
const OFFSET_STEP: u16 = 10;

/// One port of one node.
struct Listener {
    /// The port in messages.
    name: String,
    /// The host of the node, or `None` for all loopback addresses.
    machine: Option<String>,
    address: SocketAddr,
}

impl Listener {
    fn collides_with(&self, other: &Listener) -> bool {
        let covers = |one: SocketAddr, other: SocketAddr| {
            one.ip() == other.ip() || one.ip().is_unspecified() && (one.is_ipv6() || other.is_ipv4())
        };
        self.address.port() == other.address.port()
            && self.machine == other.machine
            && (covers(self.address, other.address) || covers(other.address, self.address))
    }
}

impl Config {
    /// Checks the ports that the nodes open at their start because of an offset.
    ///
    /// # Errors
    /// Such a port is above 65535, or another listener of its machine has it.
    pub fn check_ports(&self) -> Result<(), String> {
        let mut taken = self.declared_listeners();
        let offsets = self.offsets();
        for &(key, offset) in &offsets {
            // Without strict ports, only shards open the cluster port.
            let is_shared = offsets.iter().any(|other| other.0 != key && other.1 == offset);
            if key == CLUSTER_OFFSET && !self.settings.strict_ports && !is_shared {
                continue;
            }
            for (id, resp) in self.nodes.iter().filter_map(|(id, node)| Some((*id, node.resp?))) {
                let name = format!("node{id}resp + {key}");
                let refusal =
                    |problem| format!("{name} {problem}: choose another offset, or 0 for no such port");
                let port =
                    resp.port().checked_add(offset).ok_or_else(|| refusal("is above 65535".to_owned()))?;
                let listener = self.listener(id, name.clone(), SocketAddr::new(resp.ip(), port));
                if let Some(other) = taken.iter().find(|other| other.collides_with(&listener)) {
                    return Err(refusal(format!("is port {port}, which is already taken by {}", other.name)));
                }
                taken.push(listener);
            }
        }
        Ok(())
    }

    /// Returns by how much the ports of a shard on this machine exceed those of the shard before.
    /// The data of the shards has these addresses, so the offsets must have no influence.
    pub fn shard_port_step(&self) -> u32 {
        let listeners = self.declared_listeners();
        let ports = || listeners.iter().map(|it| u32::from(it.address.port()));
        let span = ports().max().unwrap_or(0) - ports().min().unwrap_or(0) + 1;
        span.next_multiple_of(SHARD_STEP)
    }

    /// Returns the keys whose ports collide if `count` shards share this machine, each with the
    /// smallest offset that is free.
    ///
    /// # Errors
    /// No offset is free for a key.
    pub fn offsets_for_shards(&self, count: u32) -> Result<Vec<(&'static str, u16)>, String> {
        let step = self.shard_port_step();
        let in_all_shards =
            |address: SocketAddr| (0..count).map(move |shard| u32::from(address.port()) + shard * step);
        let mut taken: BTreeSet<u32> =
            self.declared_listeners().iter().flat_map(|it| in_all_shards(it.address)).collect();
        let redis: Vec<u32> =
            self.nodes.values().filter_map(|node| node.resp).flat_map(in_all_shards).collect();
        let ports = |offset: u16| redis.iter().map(move |port| port + u32::from(offset));
        let mut changed = Vec::new();
        for (key, wanted) in self.offsets() {
            let is_free = |port: u32| port <= u16::MAX.into() && !taken.contains(&port);
            let mut candidates =
                [wanted].into_iter().chain((OFFSET_STEP..=u16::MAX).step_by(OFFSET_STEP.into()));
            let offset = candidates.find(|offset| ports(*offset).all(is_free));
            let offset = offset.ok_or_else(|| format!("{count} shards leave no free ports for {key}"))?;
            taken.extend(ports(offset));
            changed.extend((offset != wanted).then_some((key, offset)));
        }
        Ok(changed)
    }

    /// Returns the keys whose offset is not 0.
    fn offsets(&self) -> Vec<(&'static str, u16)> {
        let all = [
            (CLUSTER_OFFSET, self.settings.cluster_port_offset),
            ("sentinel_port_offset", self.settings.sentinel_port_offset),
            ("replica_port_offset", self.settings.replica_port_offset),
        ];
        all.into_iter().filter(|(_, offset)| *offset > 0).collect()
    }

    /// Returns the peer ports, the Redis ports and the HTTP ports.
    fn declared_listeners(&self) -> Vec<Listener> {
        let mut listeners = Vec::new();
        for (id, node) in &self.nodes {
            for (field, address) in [("port", Some(node.rpc)), ("resp", node.resp), ("http", node.http)] {
                listeners
                    .extend(address.map(|address| self.listener(*id, format!("node{id}{field}"), address)));
            }
        }
        listeners
    }

    fn listener(&self, id: u64, name: String, address: SocketAddr) -> Listener {
        let advertised = self.settings.advertised.get(&id).map(|it| it.host.clone());
        let host = advertised.unwrap_or_else(|| self.nodes[&id].rpc.ip().to_string());
        Listener { name, machine: Some(host).filter(|host| !is_loopback(host)), address }
    }
}
