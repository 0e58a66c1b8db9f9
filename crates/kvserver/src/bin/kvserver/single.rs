//! The node that `kvserver` runs without a configuration file.
//!
//! A new node has strict ports. A file in its data directory records that, so that a node of an
//! earlier release keeps its behaviour.
//!
//! The default port is 21930 and not 6379, so that the node can run beside Redis.

use std::path::Path;

use kv_config::Config;
use kv_config::{ConfigError, local_cluster, node_lines};

/// The data directory. `data/node-0` is for `kvserver cluster`.
const DATA: &str = "data/single";

/// An empty file in the data directory of a node that was created with strict ports.
const STRICT_FILE: &str = "strict-ports";

/// Returns the configuration, and remarks for the user.
pub(crate) fn load(flags: &[(String, String)]) -> Result<(Config, Vec<String>), ConfigError> {
    let parse = |lines: String| {
        let text = format!("{lines}data={DATA}\n");
        Config::parse_with_remarks(Path::new("the defaults"), &text, crate::environment(), flags.to_vec())
    };
    let (config, remarks) = parse(local_cluster(1))?;
    // Flags may choose a Redis port that leaves no room for the further ports.
    if config.settings.data.join(STRICT_FILE).exists() || is_new(&config) && config.check_ports().is_ok() {
        return Ok((config, remarks));
    }
    parse(node_lines(1) + "hello_server=redis\n")
}

/// Records the ports of a new node, and prints how to reach it.
pub(crate) fn prepare(config: &Config, id: u64) -> Result<(), String> {
    let data = &config.settings.data;
    if is_new(config) && config.settings.strict_ports {
        let file = data.join(STRICT_FILE);
        std::fs::create_dir_all(data)
            .and_then(|()| std::fs::write(&file, ""))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }
    if let Some(resp) = config.nodes.get(&id).and_then(|node| node.resp) {
        say!(
            "kvserver: no configuration file: starting a single node, with its data in {}\n\
             Try: redis-cli -h {} -p {} set greeting hello\n     kvctl status",
            data.display(),
            resp.ip(),
            resp.port()
        );
    }
    Ok(())
}

/// Variables may describe several nodes. An empty one of those may belong to an existing cluster.
fn is_new(config: &Config) -> bool {
    config.nodes.len() == 1 && !config.settings.data.join("node-0").exists()
}
