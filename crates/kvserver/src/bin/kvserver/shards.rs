//! The shards of `kvserver cluster`. Shard 0 is the cluster of the conf file. Each other shard has
//! the same file, with flags for its name, its data directory and its ports.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use kvserver::clerk::BlockingClerk;
use kvserver::config::quote;
use kvserver::internal::Config;

use crate::SettingArguments;

/// The ports of two shards differ by a multiple of this.
const PORT_STEP: u32 = 100;

/// A file in the data directory of a shard that has been added and has got its slots.
const JOINED_FILE: &str = "joined";

/// The nodes of one Raft group.
#[derive(Clone)]
pub(crate) struct Shard {
    /// `None` in a cluster without shards.
    pub(crate) number: Option<usize>,
    pub(crate) settings: SettingArguments,
    pub(crate) config: Config,
}

impl Shard {
    /// Returns the name of a node in messages.
    pub(crate) fn node_name(&self, id: u64) -> String {
        self.number.map_or(format!("node {id}"), |shard| format!("shard {shard} node {id}"))
    }

    /// Returns the cluster port of a node whose Redis port is at `address`.
    pub(crate) fn cluster_address(&self, address: &str) -> Option<String> {
        let offset = Some(self.config.settings.cluster_port_offset).filter(|offset| *offset > 0)?;
        let (host, port) = address.rsplit_once(':')?;
        Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(offset)?))
    }

    fn joined_file(&self) -> PathBuf {
        self.config.settings.data.join(JOINED_FILE)
    }
}

/// Returns how many shards to start: as many as are `wanted`, or else as the data directory has.
/// `None` for a cluster without shards.
pub(crate) fn count(config: &Config, wanted: Option<usize>) -> Result<Option<usize>, String> {
    let found = 1 + (1..).take_while(|number| directory(config, *number).is_dir()).count();
    match wanted {
        Some(wanted) if wanted < found => Err(format!(
            "--shards {wanted}: {} has {found} shards; give at least as many or leave --shards out",
            config.settings.data.display()
        )),
        _ => Ok(wanted.or((found > 1).then_some(found))),
    }
}

fn directory(first: &Config, number: usize) -> PathBuf {
    first.settings.data.join(format!("shard-{number}"))
}

/// Returns all shards, of which the first has these settings.
pub(crate) fn lay_out(
    settings: SettingArguments,
    config: Config,
    count: Option<usize>,
) -> Result<Vec<Shard>, String> {
    let first = Shard { number: count.map(|_| 0), settings, config };
    let others: Result<Vec<_>, _> = (1..count.unwrap_or(1)).map(|number| derive(&first, number)).collect();
    Ok([vec![first], others?].concat())
}

fn derive(Shard { settings, config, .. }: &Shard, number: usize) -> Result<Shard, String> {
    let listeners = config.nodes.values().flat_map(|node| [Some(node.rpc), node.resp, node.http]).flatten();
    let ports = || listeners.clone().map(|address| u32::from(address.port()));
    let span = ports().max().unwrap_or(0) - ports().min().unwrap_or(0) + 1;
    let shift = span.next_multiple_of(PORT_STEP) * number as u32;

    let mut own = vec![("cluster".to_owned(), quote(&format!("{}-{number}", config.settings.cluster)))];
    for (id, node) in &config.nodes {
        for (field, address) in [("port", Some(node.rpc)), ("resp", node.resp), ("http", node.http)] {
            let Some(address) = address else { continue };
            let port = u16::try_from(u32::from(address.port()) + shift).map_err(|_| {
                format!("shard {number} would need port {} + {shift}, which is above 65535", address.port())
            })?;
            let is_apart = address.ip() != node.rpc.ip();
            let value =
                if is_apart { SocketAddr::new(address.ip(), port).to_string() } else { port.to_string() };
            own.push((format!("node{id}{field}"), value));
        }
    }
    let mut settings = SettingArguments { data: Some(directory(config, number)), ..settings.clone() };
    let is_replaced = |key: &str| {
        own.iter().map(|(own, _)| &**own).chain(["data"]).any(|own| own.eq_ignore_ascii_case(key))
    };
    settings.set.retain(|(key, _)| !is_replaced(key));
    settings.set.extend(own);
    let config = Config::load(settings.conf_file(), crate::environment(), settings.flags()?);
    Ok(Shard { number: Some(number), config: config.map_err(|error| error.to_string())?.0, settings })
}

/// Makes one store of the running shards. Those that an earlier start has joined stay as they are,
/// with the slots that their operator has given them.
pub(crate) fn join(
    shards: &[Shard],
    clerk: &BlockingClerk,
    timeout: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<(), String> {
    let new: Vec<&Shard> = shards.iter().skip(1).filter(|shard| !shard.joined_file().exists()).collect();
    let peer_ports = |Shard { config, .. }: &&Shard| {
        config.nodes.keys().filter_map(|id| Some(config.member(*id)?.rpc)).collect()
    };
    let addresses: Vec<Vec<String>> = new.iter().map(peer_ports).collect();
    kvserver::ctl::join_shards(clerk, &addresses, timeout, is_stopping).map_err(|error| error.to_string())?;
    new.iter().map(|shard| shard.joined_file()).try_for_each(|file| {
        std::fs::write(&file, "").map_err(|error| format!("cannot write {}: {error}", file.display()))
    })
}
