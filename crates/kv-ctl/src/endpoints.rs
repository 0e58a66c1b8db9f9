//! The nodes that the program asks, by address or by name.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use fiber_runtime::time;
use kv_archive::calls::{BASE, Order, call};
use kv_client::RuntimeClerk;
use kv_config::{Config, is_address, look_up, node_lines};
use kv_node::peers::full_status::FullStatus;
use kv_node::status::IS_READY;
use kv_node::verdict::Vitals;
use kv_protocol::command::Health;
use kv_protocol::wire::hot_keys::KeyTotals;
use kv_protocol::wire::proto::{ClientsRequest, KvClientsClient, MemberEntry};
use kv_protocol::wire::shards::Report;

/// How long a port may take to show what it is for.
const TIMEOUT: Duration = Duration::from_millis(300);

/// Where the nodes of `conf/test.conf` have their peer ports.
const EXAMPLE_HOST: &str = "127.0.1.1";

/// The configuration file of the Debian package.
pub(crate) const PACKAGE_CONF: &str = "/etc/kvserver/kv.conf";

/// Says what to do if no node listens on the default ports. Suggests the file `conf` if it exists,
/// or if its directory is closed to this user.
pub(crate) fn no_local_node(conf: &Path) -> String {
    let installed = match conf.try_exists() {
        Ok(false) => String::new(),
        _ => format!(" To reach the installed cluster, add `-f {}`.", conf.display()),
    };
    let start = if installed.is_empty() { "Start" } else { "Otherwise, start" };
    format!(
        "no node runs on this machine's default ports.{installed} {start} one with `kvserver`, or name a cluster \
         with -f CONF, --endpoints HOST:PORT or KVCTL_ENDPOINTS"
    )
}

/// Returns the peer ports of the cluster on this machine. If no node listens yet, a command that
/// `waits` gets those of both clusters that may start.
pub(crate) fn local(waits: bool) -> Vec<NodeAddress> {
    let (config, _) = Config::parse("".as_ref(), &node_lines(3), [], []).expect("these lines are valid");
    // `kvserver` and `kvserver cluster` start these nodes without a configuration file.
    let default = of_config(&config);
    let example = config.nodes.values().map(|node| format!("{EXAMPLE_HOST}:{}", node.rpc.port()));
    let example: Vec<_> = example.map(|text| NodeAddress { text, wants_tls: false }).collect();
    let runs = |nodes: &[NodeAddress]| nodes.iter().any(|it| Endpoint::new(it.text.clone()).is_listening());
    if runs(&default) {
        default
    } else if runs(&example) {
        example
    } else if waits {
        [default, example].concat()
    } else {
        default
    }
}

/// Returns the peer ports of the nodes of a conf file.
pub(crate) fn of_config(config: &Config) -> Vec<NodeAddress> {
    let address = |id: &_| Some(NodeAddress { text: config.member(*id)?.rpc, wants_tls: false });
    config.nodes.keys().filter_map(address).collect()
}

/// A node as the user wrote it, and the addresses that this stands for.
pub(crate) struct Endpoint {
    pub(crate) address: String,
    found: Result<Vec<SocketAddr>, String>,
}

/// The address of a node, as an argument has it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeAddress {
    /// `host:port`.
    pub(crate) text: String,
    /// It was a URL that asks for TLS.
    pub(crate) wants_tls: bool,
}

/// Reads `host:port`.
pub(crate) fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    if is_address(text) {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not an address IP:PORT or NAME:PORT"))
    }
}

/// Reads `host:port`, also as a URL as clients of etcd have it.
pub(crate) fn node_address(text: &str) -> Result<NodeAddress, String> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let wants_tls = match &*scheme.to_ascii_lowercase() {
        "" | "http" | "tcp" => false,
        "https" | "tls" => true,
        "redis" | "rediss" => {
            return Err(format!("{text:?} is for Redis clients; kvctl needs HOST:PORT of the peer port"));
        }
        _ => return Err(format!("{text:?} is a URL of an unknown kind; give HOST:PORT")),
    };
    let endpoint = if scheme.is_empty() { rest } else { rest.trim_end_matches('/') };
    Ok(NodeAddress { text: address(endpoint)?, wants_tls })
}

/// The status of a node, with its cluster ID and its vitals. A node without data has no cluster
/// ID.
#[derive(serde::Deserialize)]
pub(crate) struct Identified {
    #[serde(flatten)]
    pub(crate) status: FullStatus,
    pub(crate) cluster_id: Option<String>,
    pub(crate) vitals: Option<Vitals>,
}

impl Endpoint {
    /// Looks up the name, if it is one.
    pub(crate) fn new(address: String) -> Endpoint {
        let found = look_up(&address).map_err(|error| format!("cannot look up its name: {error}"));
        Endpoint { address, found }
    }

    /// Looks up all names at the same time.
    pub(crate) fn all(addresses: impl IntoIterator<Item = String>) -> Vec<Endpoint> {
        let addresses = Vec::from_iter(addresses);
        if addresses.iter().all(|address| address.parse::<SocketAddr>().is_ok()) {
            return addresses.into_iter().map(Endpoint::new).collect();
        }
        at_once(&addresses, |address| Endpoint::new(address.clone()))
    }

    /// The status of the node, or why it does not answer.
    pub(crate) fn status(&self, clerk: &RuntimeClerk) -> Result<Identified, String> {
        let mut problem = String::new();
        for &address in self.found.as_ref().map_err(String::clone)? {
            match clerk.run(move |clerk| clerk.status_as(address)) {
                Ok(status) => return Ok(status),
                Err(error) => problem = error.to_string(),
            }
        }
        Err(self.foreign_port().unwrap_or(problem))
    }

    /// Which members are up, if the node reports that.
    pub(crate) fn health(&self, clerk: &RuntimeClerk) -> Option<Health> {
        self.found.iter().flatten().find_map(|&address| clerk.run(move |clerk| clerk.health(address)).ok())
    }

    /// The hot keys of the node; `None` if it does not answer, or the user may not see them.
    pub(crate) fn hot_keys(&self, clerk: &RuntimeClerk) -> Option<KeyTotals> {
        self.found.iter().flatten().find_map(|&address| clerk.run(move |clerk| clerk.hot_keys_at(address)))
    }

    /// The members as the node knows them.
    pub(crate) fn members(&self, clerk: &RuntimeClerk) -> Option<Vec<MemberEntry>> {
        self.found
            .iter()
            .flatten()
            .find_map(|&address| clerk.run(move |clerk| clerk.members_at(address)).ok())
    }

    /// Returns why the node is not ready, or does not answer.
    pub(crate) fn ready(&self, clerk: &RuntimeClerk, timeout: Duration) -> Result<(), String> {
        let address = self.found.as_ref().map_err(String::clone)?[0];
        let answer = clerk.run(move |clerk| {
            let request = ClientsRequest { words: vec![IS_READY.into()] };
            KvClientsClient::new(clerk.channel_to(address)).ask(&request, time::now() + timeout)
        });
        let reason = answer.map_err(|error| error.to_string())?.lines;
        if reason.is_empty() { Ok(()) } else { Err(format!("{} is not ready: {reason}", self.address)) }
    }

    /// The node's report on all shards, or why there is none.
    pub(crate) fn shards(&self, clerk: &RuntimeClerk) -> Result<Report, String> {
        let mut problem = String::new();
        for &address in self.found.as_ref().map_err(String::clone)? {
            match clerk.run(move |clerk| clerk.shards_at(address)) {
                Ok(report) => return Ok(report),
                Err(error) => problem = error.to_string(),
            }
        }
        Err(problem)
    }

    /// Orders a base of the archive, or looks at that order.
    pub(crate) fn order_base(
        &self,
        clerk: &RuntimeClerk,
        number: Option<u64>,
        timeout: Duration,
    ) -> Result<Order, String> {
        let mut problem = String::new();
        for &address in self.found.as_ref().map_err(String::clone)? {
            match clerk
                .run(move |clerk| call(&clerk.channel_to(address), BASE, &number, time::now() + timeout))
            {
                Ok(order) => return Ok(order),
                Err(error) => problem = error.to_string(),
            }
        }
        Err(problem)
    }

    /// Returns whether something accepts connections there.
    pub(crate) fn is_listening(&self) -> bool {
        self.found.iter().flatten().any(|address| TcpStream::connect_timeout(address, TIMEOUT).is_ok())
    }

    /// Returns a message if the port is that for Redis or HTTP clients.
    pub(crate) fn foreign_port(&self) -> Option<String> {
        let clients = self.found.as_ref().ok()?.iter().find_map(|address| served_clients(*address))?;
        Some(format!(
            "{} is the port for {clients} clients; kvctl needs the peer port, node<N>port in the configuration file",
            self.address
        ))
    }
}

/// Calls `ask` for each item, on a thread of its own.
pub(crate) fn at_once<T: Sync, R: Send>(items: &[T], ask: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let asked: Vec<_> = items.iter().map(|item| scope.spawn(|| ask(item))).collect();
        asked.into_iter().map(|thread| thread.join().expect("asking a node does not panic")).collect()
    })
}

/// The clients that a port is for, if it answers them.
fn served_clients(address: SocketAddr) -> Option<&'static str> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    // A command for Redis, and a bad request for HTTP.
    stream.write_all(b"PING\r\n\r\n").ok()?;
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).ok()?;
    match &reply {
        b"HTTP/" => Some("HTTP"),
        b"+PONG" | [b'-', b'A'..=b'Z', b'A'..=b'Z', ..] => Some("Redis"),
        _ => None,
    }
}

/// All addresses of all nodes.
///
/// # Errors
/// There is none: why the names could not be looked up.
pub(crate) fn addresses(endpoints: &[Endpoint]) -> Result<Vec<SocketAddr>, String> {
    let found: Vec<SocketAddr> =
        endpoints.iter().filter_map(|endpoint| endpoint.found.as_ref().ok()).flatten().copied().collect();
    if !found.is_empty() {
        return Ok(found);
    }
    let problem =
        |endpoint: &Endpoint| Some(format!("{}: {}", endpoint.address, endpoint.found.as_ref().err()?));
    Err(endpoints.iter().filter_map(problem).collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_be_a_url() {
        let read = |text| node_address(text).map(|endpoint| (endpoint.text, endpoint.wants_tls));
        for (text, address, wants_tls) in [
            (" 127.0.0.1:21920", "127.0.0.1:21920", false),
            ("http://127.0.0.1:21920/", "127.0.0.1:21920", false),
            ("TCP://[::1]:21920", "[::1]:21920", false),
            ("https://node-0.kv:21920", "node-0.kv:21920", true),
        ] {
            assert_eq!(read(text), Ok((address.to_owned(), wants_tls)));
        }
        for (text, reason) in [
            ("redis://127.0.0.1:21930", "for Redis clients"),
            ("ftp://127.0.0.1:21", "unknown kind"),
            ("http://127.0.0.1", "not an address"),
            ("127.0.0.1:21920/", "not an address"),
        ] {
            assert!(read(text).unwrap_err().contains(reason), "{text}");
        }
    }

    #[test]
    fn the_file_of_the_package_is_suggested_if_it_exists() {
        let folder = tempfile::tempdir().unwrap();
        let conf = folder.path().join("kv.conf");
        assert!(super::no_local_node(&conf).contains("ports. Start one with `kvserver`"));
        std::fs::write(&conf, "").unwrap();
        assert!(super::no_local_node(&conf).contains(&format!("add `-f {}`", conf.display())));
    }
}
