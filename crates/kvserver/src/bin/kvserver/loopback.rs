//! For `kvserver check`: nodes that would listen on loopback while their peers are on other
//! machines. Debian maps the name of a machine to 127.0.1.1, which has that effect.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use kv_config::Config;
use kv_config::look_up;

/// How long the lookups of all names may take. A name of this machine needs no name server, so a
/// name that takes longer counts as that of another machine.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a warning for each such node, by the names as this machine resolves them.
pub(crate) fn warnings(config: &Config) -> Vec<String> {
    if config.nodes.len() == 1 {
        return Vec::new();
    }
    let reached = addresses(config);
    let is_loopback = |ip: &IpAddr| ip.to_canonical().is_loopback();
    let warning = |id: &u64| {
        let listens = match config.settings.advertised.get(id) {
            Some(name) if name.is_listened_on => *reached.get(id)?,
            _ => config.nodes[id].rpc.ip(),
        };
        let remote =
            config.nodes.keys().find(|other| *other != id && !reached.get(other).is_some_and(is_loopback))?;
        is_loopback(&listens).then(|| {
            format!(
                "node {id} would listen on the loopback address {listens}, which node {remote} on another machine \
                 does not reach. Correct node{id}ip, or set node{id}listen"
            )
        })
    };
    config.nodes.keys().filter_map(warning).collect()
}

/// Returns the address at which others look for each node, as far as the lookups succeed in time.
fn addresses(config: &Config) -> BTreeMap<u64, IpAddr> {
    let (sender, results) = mpsc::channel();
    for member in config.nodes.keys().filter_map(|id| config.member(*id)) {
        let sender = sender.clone();
        // The program does not wait for a thread that is late.
        std::thread::spawn(move || look_up(&member.rpc).map(|found| sender.send((member.id, found[0].ip()))));
    }
    drop(sender);
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    std::iter::from_fn(|| results.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
        .collect()
}
