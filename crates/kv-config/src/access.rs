//! What a configuration says about access: which listeners other machines reach, and whether its
//! nodes can log in to each other.

use std::net::IpAddr;

use crate::{Config, Settings, TlsClients};

/// The ways in which nodes on several machines get a cluster secret.
const SECRET_ADVICE: &str = "Give all nodes the same cluster_secret_file, with a line from `openssl rand -hex 32`. \
    A running cluster of 0.6.0 first needs a rolling restart with that line and a line `none`";

/// Returns whether two addresses of the form `host:port` are certainly on one machine.
pub fn is_same_machine(one: &str, other: &str) -> bool {
    let host = |address: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let is_loopback = host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
        if is_loopback { "localhost".to_owned() } else { host.to_ascii_lowercase() }
    };
    host(one) == host(other)
}

impl Settings {
    /// Whether protected mode applies to the peer port. A certificate of a node also admits a
    /// caller from another machine.
    pub fn protects_peer_port(&self) -> bool {
        self.protected_mode && (!self.has_tls() || self.tls_clients == TlsClients::None)
    }

    /// Whether protected mode applies to the HTTP port.
    pub fn protects_http_port(&self) -> bool {
        self.protected_mode && (!self.has_tls() || self.tls_clients != TlsClients::All)
    }

    /// Whether protected mode applies to the Redis port `port`, and to the ports beside it.
    pub fn protects_redis_port(&self, port: u16) -> bool {
        self.protected_mode && !self.demands_certificates(port)
    }
}

impl Config {
    /// Refuses a configuration whose nodes would refuse each other. Nodes on one machine share a
    /// secret in their data directory, but nodes on several machines need one from the operator.
    ///
    /// # Errors
    /// What is missing, and how to add it.
    pub fn check_peer_logins(&self) -> Result<(), String> {
        let settings = &self.settings;
        let addresses = Vec::from_iter(self.nodes.keys().filter_map(|id| Some(self.member(*id)?.rpc)));
        if settings.has_cluster_secret() || addresses.iter().all(|it| is_same_machine(it, &addresses[0])) {
            Ok(())
        } else if settings.has_password() {
            Err(format!(
                "with a password, the peer port needs a login, so nodes on several machines need a cluster secret. \
                 {SECRET_ADVICE}"
            ))
        } else if settings.protects_peer_port() {
            Err(format!(
                "without a password or a cluster secret, the nodes refuse other machines, and so each other. Set \
                 protected_mode=off if all who reach the nodes may read and write. Or: {SECRET_ADVICE}"
            ))
        } else {
            Ok(())
        }
    }

    /// Returns the ports of node `id` that other machines can reach, and at which protected mode
    /// refuses them while `default` has no password.
    pub fn protected_ports(&self, id: u64) -> Vec<&'static str> {
        let settings = &self.settings;
        let Some(node) = self.nodes.get(&id) else { return Vec::new() };
        let is_named_localhost =
            settings.advertised.get(&id).is_some_and(|it| it.is_listened_on && it.host == "localhost");
        let is_exposed = |ip: IpAddr| {
            // The address of a name is unspecified until the node has looked the name up.
            !(ip.to_canonical().is_loopback() || (is_named_localhost && ip.is_unspecified()))
        };
        let has_further_address = settings.resp_addresses.0.iter().any(|(ip, _)| is_exposed(*ip));
        let redis = node.resp.filter(|it| !self.is_witness(id) && settings.protects_redis_port(it.port()));
        let http = node.http.filter(|_| settings.protects_http_port());
        let peer = (settings.protects_peer_port() && !settings.has_cluster_secret()).then_some(node.rpc);
        [
            ("Redis port", redis.is_some_and(|it| is_exposed(it.ip()) || has_further_address)),
            ("HTTP port", http.is_some_and(|it| is_exposed(it.ip()))),
            ("peer port", peer.is_some_and(|it| is_exposed(it.ip()))),
        ]
        .into_iter()
        .filter_map(|(name, is_protected)| is_protected.then_some(name))
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(lines: &str) -> Config {
        Config::parse("t.conf".as_ref(), &lines.replace(' ', "\n"), [], []).unwrap().0
    }

    #[test]
    fn nodes_on_several_machines_need_a_secret_or_the_word_that_they_are_open() {
        let far = "node0ip=192.0.2.1 node0port=1 node1ip=db.example node1port=1 rpc_plaintext=anywhere";
        let check = |more: &str| config(&format!("{far} {more}")).check_peer_logins();
        assert!(check("").unwrap_err().contains("protected_mode=off"));
        assert!(check("cluster_secret=none").is_err());
        assert!(check("password=a protected_mode=off").unwrap_err().contains("cluster_secret_file"));
        for more in ["protected_mode=off", "cluster_secret=a", "password=a cluster_secret_file=a"] {
            assert_eq!(check(more), Ok(()), "{more}");
        }
        let near = "node0ip=127.0.0.2 node0port=1 node1ip=::1 node1port=1 password=a";
        assert_eq!(config(near).check_peer_logins(), Ok(()));
    }

    #[test]
    fn protected_mode_is_on_by_default_at_each_port_that_other_machines_reach() {
        let ports = |more: &str| config(&format!("node0port=1 {more}")).protected_ports(0).join(", ");
        assert_eq!(ports("node0ip=127.0.0.1 node0resp=2 node0http=3"), "");
        assert_eq!(ports("node0ip=127.0.0.1 node0resp=0.0.0.0:2 node0http=3"), "Redis port");
        assert_eq!(ports("node0ip=127.0.0.1 node0resp=2 resp_addresses=192.0.2.1"), "Redis port");
        let far = "node0ip=192.0.2.1 node0resp=2 node0http=3 rpc_plaintext=anywhere";
        assert_eq!(ports(far), "Redis port, HTTP port, peer port");
        assert_eq!(ports(&format!("{far} protected_mode=off")), "");
    }
}
