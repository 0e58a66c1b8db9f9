//! The keys that must be equal on all nodes, and their values in the form in which nodes compare
//! them.

use kv_process::sorting::SharedSort as _;

pub use crate::settings::Scope;
use crate::settings::{KEYS, Key};
use crate::stored::POLICY_SETTING;
use crate::{ClusterSecret, Password, Settings};

/// A key that must be equal on several nodes. It has no `Debug`, because its value may be secret.
#[derive(Clone)]
pub struct SharedSetting {
    pub key: &'static str,
    pub scope: Scope,
    /// The value in a form that does not depend on how it was written.
    pub value: String,
}

impl Settings {
    /// Returns the keys that must be equal, with the `password` and the `secret` that are in use.
    pub fn shared(&self, password: &Password, secret: &ClusterSecret) -> Vec<SharedSetting> {
        let setting = |(key, shown): (&Key, String)| {
            let scope = key.equal_in?;
            let value = match key.name {
                "password" => password.reveal().unwrap_or_default().to_owned(),
                "cluster_secret" => {
                    format!("{} {}", secret.is_required(), unordered(secret.reveal().to_vec()))
                }
                "rename_commands" => {
                    let pairs = self.rename_commands.reveal().iter();
                    unordered(pairs.map(|(old, new)| format!("{old} {new}").to_ascii_lowercase()).collect())
                }
                "maxmemory_policy" => self.declared().get(POLICY_SETTING).unwrap_or(0).to_string(),
                _ => shown,
            };
            Some(SharedSetting { key: key.name, scope, value })
        };
        KEYS.iter().zip(self.shown_values()).filter_map(setting).collect()
    }
}

fn unordered(mut parts: Vec<String>) -> String {
    parts.shared_sort();
    parts.dedup();
    parts.iter().map(|part| format!("{}:{part}", part.len())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn shared(lines: &str) -> Vec<SharedSetting> {
        let text = format!("node0ip=127.0.0.1\nnode0port=1\nnode0zone=east\n{lines}");
        let settings = Config::parse("test.conf".as_ref(), &text, [], []).unwrap().0.settings;
        settings.shared(&settings.client_password().unwrap(), &settings.read_cluster_secret().unwrap())
    }

    fn differing(one: &str, other: &str) -> Vec<&'static str> {
        let pairs = shared(one).into_iter().zip(shared(other));
        pairs.filter(|(one, other)| one.value != other.value).map(|(one, _)| one.key).collect()
    }

    #[test]
    fn the_description_of_a_key_names_the_nodes_that_compare_it() {
        for key in KEYS {
            let said =
                key.why.split_once("Equal on all nodes").map(|(_, rest)| rest.starts_with(" of a shard"));
            assert_eq!(said, key.equal_in.map(|scope| scope == Scope::Shard), "{}", key.name);
        }
    }

    #[test]
    fn each_key_that_must_be_equal_has_a_value_of_its_own() {
        let changes = [
            ("cluster=a", "cluster=b"),
            ("password=a", "password=A"),
            ("cluster_secret=a", "cluster_secret=a,none"),
            ("rename_commands=config a", "rename_commands=config b"),
            ("", "strict_ports=on"),
            ("", "cluster_port_offset=1"),
            ("", "sentinel_port_offset=1"),
            ("", "replica_port_offset=1"),
            ("", "preferred_zone=east"),
            ("", "read_mode=lease"),
            ("", "max_memory=1"),
            ("", "maxmemory_policy=allkeys-lru"),
            ("", "max_frame_bytes=1GiB"),
        ];
        let marked = KEYS.iter().filter(|key| key.equal_in.is_some());
        let marked = Vec::from_iter(marked.map(|key| vec![key.name]));
        assert_eq!(Vec::from_iter(changes.map(|(one, other)| differing(one, other))), marked);
    }

    #[test]
    fn other_ways_to_write_a_value_and_other_keys_make_no_difference() {
        for (one, other) in [
            ("max_memory=1MiB", "max_memory=1024KiB"),
            ("", "maxmemory_policy=noeviction"),
            ("cluster_secret=a,b", "cluster_secret=b, a"),
            ("rename_commands=config a keys b", "rename_commands=KEYS B CONFIG A"),
            ("workers=1", "workers=2"),
        ] {
            assert_eq!(differing(one, other), [""; 0], "{one} and {other}");
        }
    }
}
