//! The nodes of a cluster: `node0ip`, `node0port`, `node0resp`, `node0http`, `node0listen`,
//! `node0zone`, `node0witness`, then `node1ip` and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use fiber_rpc::Target;
use fiber_runtime::net::ToSocketAddrs;
use kv_process::sorting::SharedSort as _;
use kv_protocol::command::Member;

use crate::{Config, ConfigError, Origin};

/// Largest id of a node.
pub const MAX_NODE_ID: u64 = 63;

/// Where one node listens.
///
/// If `nodeNip` is a name and there is no `nodeNlisten`, the IP address is `0.0.0.0` here:
/// [`Advertised`] has the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    /// For its peers and for clerks: `nodeNip` and `nodeNport`.
    pub rpc: SocketAddr,
    /// For Redis clients: `nodeNresp`, a port on the same address or `ip:port`. Without it the node
    /// does not listen for them.
    pub resp: Option<SocketAddr>,
    /// For status, health and metrics: the key `nodeNhttp`.
    pub http: Option<SocketAddr>,
}

/// How others reach a node whose `nodeNip` is a name, or that has a `nodeNlisten`. Each address is
/// `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Advertised {
    /// A name or an IP address: `nodeNip`.
    pub host: String,
    /// Whether the node listens there. The name is looked up when the node starts.
    pub is_listened_on: bool,
    /// For its peers and for clerks.
    pub rpc: String,
    /// For Redis clients.
    pub resp: Option<String>,
    /// For status, health and metrics.
    pub http: Option<String>,
}

impl Config {
    /// Whether the file makes node `id` a witness, with `nodeNwitness`.
    pub fn is_witness(&self, id: u64) -> bool {
        self.settings.witnesses.contains(&id)
    }

    /// How others reach a node: `host:port` for each listener. Nothing if the file has no such
    /// node.
    pub fn member(&self, id: u64) -> Option<Member> {
        let node = self.nodes.get(&id)?;
        let text =
            |address: Option<SocketAddr>| address.map(|address| address.to_string()).unwrap_or_default();
        Some(match self.settings.advertised.get(&id).cloned() {
            None => Member { id, rpc: node.rpc.to_string(), resp: text(node.resp), http: text(node.http) },
            Some(Advertised { rpc, resp, http, .. }) => {
                Member { id, rpc, resp: resp.unwrap_or_default(), http: http.unwrap_or_default() }
            }
        })
    }
}

/// The addresses that `host:port` stands for. IPv4 comes first: a node listens on the first one.
///
/// # Errors
/// The name is not known, or the lookup failed.
pub fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found = address.to_socket_addrs()?;
    found.shared_sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
}

/// Whether a text is `host:port`, with an IP address or a name.
pub fn is_address(text: &str) -> bool {
    let has_port = text.rsplit_once(':').is_some_and(|(_, number)| port(number).is_ok());
    has_port && !text.contains(|c: char| c == ',' || c.is_whitespace()) && text.parse::<Target>().is_ok()
}

/// Whether a text is a name as in DNS.
fn is_name(text: &str) -> bool {
    let address = format!("{text}:1");
    is_address(&address) && address.parse::<SocketAddr>().is_err()
}

/// Whether only programs on the same machine reach such a host.
pub(crate) fn is_loopback(host: &str) -> bool {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    host.parse().map_or(name == "localhost" || name.ends_with(".localhost"), |ip: IpAddr| ip.is_loopback())
}

/// The first node that others than programs on its own machine reach: the key that says so, and the
/// address.
pub(crate) fn first_exposed(
    nodes: &BTreeMap<u64, NodeAddresses>,
    advertised: &BTreeMap<u64, Advertised>,
) -> Option<(String, String)> {
    nodes.iter().find_map(|(id, node)| {
        let ip = node.rpc.ip();
        let (host, listens) = match advertised.get(id) {
            None => (ip.to_string(), None),
            Some(address) => (address.host.clone(), (!address.is_listened_on).then_some(ip)),
        };
        let listens = listens.filter(|ip| !ip.is_loopback());
        let by_host = (!is_loopback(&host)).then(|| (format!("node{id}ip"), host));
        by_host.or_else(|| listens.map(|ip| (format!("node{id}listen"), ip.to_string())))
    })
}

/// Splits `node12port` into 12 and `port`. Ids are written without leading zeros.
fn split(key: &str) -> Option<(&str, &str)> {
    let rest = key.strip_prefix("node")?;
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (id, field) = rest.split_at(digits);
    let canonical = !id.is_empty() && (id == "0" || !id.starts_with('0'));
    (canonical && matches!(field, "ip" | "port" | "resp" | "http" | "listen" | "zone" | "witness"))
        .then_some((id, field))
}

pub(crate) fn is_key(key: &str) -> bool {
    split(key).is_some()
}

/// Whether KVstorageBaseRaft-cpp has this key, too.
pub(crate) fn is_key_of_original(key: &str) -> bool {
    matches!(split(key), Some((_, "ip" | "port")))
}

/// What a file says about its nodes.
#[derive(Default)]
pub(crate) struct Nodes {
    pub(crate) nodes: BTreeMap<u64, NodeAddresses>,
    pub(crate) advertised: BTreeMap<u64, Advertised>,
    pub(crate) zones: BTreeMap<u64, String>,
    pub(crate) witnesses: BTreeSet<u64>,
}

/// Puts the keys of each node together.
pub(crate) fn assemble(file: &Path, keys: &[(&str, &str, &Origin)]) -> Result<Nodes, ConfigError> {
    let mut fields: BTreeMap<u64, Fields<'_>> = BTreeMap::new();
    for (key, value, origin) in keys.iter().copied() {
        let (id, field) = split(key).expect("only keys of nodes are given here");
        let id = id
            .parse()
            .ok()
            .filter(|id| *id <= MAX_NODE_ID)
            .ok_or_else(|| fail(key, origin, format!("node ids are at most {MAX_NODE_ID}")))?;
        fields.entry(id).or_default().insert(field, (key, value, origin));
    }
    let nowhere = Origin::Nowhere(file.to_owned());
    if fields.is_empty() {
        return Err(fail("node0ip", &nowhere, "no node is given: at least node0ip and node0port".to_owned()));
    }
    let mut all = Nodes::default();
    let mut taken: BTreeMap<String, String> = BTreeMap::new();
    for (id, fields) in &fields {
        let (addresses, address) = node(*id, fields, &mut taken)?;
        all.nodes.insert(*id, addresses);
        all.advertised.extend(address.map(|address| (*id, address)));
        if let Some((key, text, origin)) = fields.get("zone") {
            let zone = crate::values::zone(text).map_err(|problem| fail(key, origin, problem))?;
            all.zones.extend(zone.map(|zone| (*id, zone)));
        }
        if let Some((key, text, origin)) = fields.get("witness")
            && crate::values::switch(text).map_err(|problem| fail(key, origin, problem))?
        {
            all.witnesses.insert(*id);
        }
    }
    let data_nodes = all.nodes.len() - all.witnesses.len();
    if let Some((key, _, origin)) =
        all.witnesses.last().filter(|_| data_nodes < 2).map(|id| fields[id]["witness"])
    {
        let problem =
            format!("a witness needs at least two data nodes beside it, and the file names {data_nodes}");
        return Err(fail(key, origin, problem));
    }
    Ok(all)
}

/// The keys of one node, with their values and origins.
type Fields<'a> = BTreeMap<&'a str, (&'a str, &'a str, &'a Origin)>;

fn fail(key: &str, origin: &Origin, problem: String) -> ConfigError {
    ConfigError::Value { origin: origin.clone(), key: key.to_owned(), problem }
}

/// One node. `taken` has the addresses of those before it, with their keys.
fn node(
    id: u64,
    fields: &Fields<'_>,
    taken: &mut BTreeMap<String, String>,
) -> Result<(NodeAddresses, Option<Advertised>), ConfigError> {
    let get = |field: &str| fields.get(field).copied();
    let missing = |field: &str| {
        let (_, _, origin) = fields.values().next().expect("a node is here because a key of it is");
        fail(&format!("node{id}{field}"), origin, format!("is missing: node {id} needs ip and port"))
    };
    let (key, text, origin) = get("ip").ok_or_else(|| missing("ip"))?;
    let host = match ip(text) {
        Some(ip) => Ok(ip),
        None if is_name(text) => Err(text.to_owned()),
        None => {
            let problem =
                format!("{text:?} is neither an IP address such as 127.0.0.1 nor a name such as db0.example");
            return Err(fail(key, origin, problem));
        }
    };
    let listen = match get("listen") {
        None => None,
        Some((key, text, origin)) => match ip(text) {
            None => return Err(fail(key, origin, format!("{text:?} is not an IP address such as 0.0.0.0"))),
            ip => ip,
        },
    };
    let (key, text, origin) = get("port").ok_or_else(|| missing("port"))?;
    let port = port(text).map_err(|problem| fail(key, origin, problem))?;
    // Where the node listens unless a key says otherwise.
    let own = listen.or(host.as_ref().ok().copied()).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let endpoint = |port: u16| match &host {
        Ok(ip) => SocketAddr::new(*ip, port).to_string(),
        Err(name) => format!("{name}:{port}"),
    };
    let mut claim = |key: &str, origin: &Origin, endpoint: &str| match taken
        .insert(endpoint.to_owned(), key.to_owned())
    {
        None => Ok(()),
        Some(other) => Err(fail(key, origin, format!("{endpoint} is already taken by {other}"))),
    };
    let rpc = endpoint(port);
    claim(key, origin, &rpc)?;
    let mut listener = |field: &str| -> Result<Option<(SocketAddr, String)>, ConfigError> {
        let Some((key, text, origin)) = get(field) else { return Ok(None) };
        let (address, endpoint) =
            match listener_address(text).map_err(|problem| fail(key, origin, problem))? {
                ListenerAddress::Port(port) => (SocketAddr::new(own, port), endpoint(port)),
                ListenerAddress::Address(address) => (address, address.to_string()),
            };
        claim(key, origin, &endpoint)?;
        Ok(Some((address, endpoint)))
    };
    let resp = listener("resp")?;
    let http = listener("http")?;
    let addresses = NodeAddresses {
        rpc: SocketAddr::new(own, port),
        resp: resp.as_ref().map(|(address, _)| *address),
        http: http.as_ref().map(|(address, _)| *address),
    };
    let is_elsewhere = listen.is_some() || host.is_err();
    let advertised = is_elsewhere.then(|| Advertised {
        host: host.map_or_else(|name| name, |ip| ip.to_string()),
        is_listened_on: listen.is_none(),
        rpc,
        resp: resp.map(|(_, endpoint)| endpoint),
        http: http.map(|(_, endpoint)| endpoint),
    });
    Ok((addresses, advertised))
}

/// An IP address, with or without the brackets of URLs.
fn ip(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok()
}

fn port(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(format!("{text:?} is not a port between 1 and 65535")),
    }
}

/// Where a listener for clients is.
enum ListenerAddress {
    /// On the address of the node.
    Port(u16),
    Address(SocketAddr),
}

fn listener_address(text: &str) -> Result<ListenerAddress, String> {
    if let Ok(address) = text.parse::<SocketAddr>()
        && address.port() > 0
    {
        return Ok(ListenerAddress::Address(address));
    }
    port(text).map(ListenerAddress::Port).map_err(|_| format!("{text:?} is neither a port nor ip:port"))
}
