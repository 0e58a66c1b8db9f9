//! The shards of `kvserver cluster`. Shard 0 is the cluster of the conf file. Each other shard has
//! the same file, with flags for its name, its data directory and its ports.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use kv_client::RuntimeClerk;
use kv_config::Config;
use kv_config::quote;
use kv_node::auth::machine_secret::MachineSecret;

use crate::SettingArguments;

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

    /// Returns this shard with other values for some keys.
    fn with(&self, keys: Vec<(String, String)>) -> Result<Shard, String> {
        let mut settings = self.settings.clone();
        settings
            .set
            .retain(|(key, _)| !keys.iter().any(|(own, _)| key.replace('-', "_").eq_ignore_ascii_case(own)));
        settings.set.extend(keys);
        let config = Config::load(settings.conf_file(), crate::environment(), settings.flags()?);
        Ok(Shard { number: self.number, config: config.map_err(|error| error.to_string())?.0, settings })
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
    config.check_ports()?;
    let mut first = Shard { number: count.map(|_| 0), settings, config };
    if let Some(count @ 2..) = count {
        for (key, offset) in first.config.offsets_for_shards(count as u32)? {
            say!("kvserver: note: using {key}={offset}, so that the ports of {count} shards do not collide");
            first = first.with(vec![(key.to_owned(), offset.to_string())])?;
        }
    }
    let others: Result<Vec<_>, _> = (1..count.unwrap_or(1)).map(|number| derive(&first, number)).collect();
    Ok([vec![first], others?].concat())
}

/// Gives all shards the secret of the machine that the first one has, unless they require another.
pub(crate) fn share_secret(shards: &[Shard]) -> Result<(), String> {
    let share = || {
        let first = &shards[0].config.settings;
        if first.read_cluster_secret()?.is_required() {
            return Ok(());
        }
        let secret = MachineSecret::open(first)?;
        shards[1..].iter().try_for_each(|shard| secret.share_with(&shard.config.settings))
    };
    share().map_err(|error: std::io::Error| format!("cannot set up the cluster secret: {error}"))
}

fn derive(first: &Shard, number: usize) -> Result<Shard, String> {
    let config = &first.config;
    let shift = config.shard_port_step() * number as u32;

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
    let mut shard = Shard { number: Some(number), ..first.clone() };
    shard.settings.data = Some(directory(config, number));
    shard.settings.set.retain(|(key, _)| !key.eq_ignore_ascii_case("data"));
    shard.with(own)
}

/// Makes one store of the running shards. Those that an earlier start has joined stay as they are,
/// with the slots that their operator has given them.
pub(crate) fn join(
    shards: &[Shard],
    clerk: &RuntimeClerk,
    timeout: Duration,
    is_stopping: &dyn Fn() -> bool,
) -> Result<(), String> {
    let new: Vec<&Shard> = shards.iter().skip(1).filter(|shard| !shard.joined_file().exists()).collect();
    let peer_ports = |Shard { config, .. }: &&Shard| {
        let data_nodes = config.nodes.keys().filter(|id| !config.is_witness(**id));
        data_nodes.filter_map(|id| Some(config.member(*id)?.rpc)).collect()
    };
    let addresses: Vec<Vec<String>> = new.iter().map(peer_ports).collect();
    kv_ctl::join_shards(clerk, &addresses, timeout, is_stopping).map_err(|error| error.to_string())?;
    new.iter().map(|shard| shard.joined_file()).try_for_each(|file| {
        std::fs::write(&file, "").map_err(|error| format!("cannot write {}: {error}", file.display()))
    })
}
