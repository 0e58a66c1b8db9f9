//! The settings of Redis, and what replaces each in Moon. Messages about a `redis.conf` or a flag
//! of `redis-server` come from this table, and so does `docs/redis-settings.md`.

use kv_protocol::command::glob;

/// Names of settings, separated by blanks, and the advice for them. A name may be a glob pattern.
/// The first row that matches counts.
#[rustfmt::skip]
const ROWS: &[(&str, &str)] = &[
    ("port tls-port", "Use `node0resp=PORT`, with the id of the node. `node0port` is the peer port."),
    ("bind", "Use `node0ip=ADDRESS`, with the id of the node. `node0listen=0.0.0.0` listens on all addresses."),
    ("protected-mode", "Use `protected_mode=on`."),
    ("requirepass", "Use `password_file=FILE` or `password=PASSWORD`."),
    ("user aclfile acl-pubsub-default", "Run `ACL SETUSER` once. Users are replicated and persistent."),
    ("masterauth masteruser primaryauth primaryuser", "Use `cluster_secret=SECRET`: nodes authenticate each other with it."),
    ("dir", "Use `data=DIRECTORY`."),
    ("dbfilename", "Load an RDB file with `kvctl import`, and write one with `kvctl export`."),
    ("save", "Remove it: snapshots are automatic. For scheduled backups use `backup_dir=DIRECTORY`."),
    ("appendonly appendfsync no-appendfsync-on-rewrite", "Remove it: with the default `sync=full`, a majority has fsynced each write before its reply."),
    ("auto-aof-rewrite-*", "Use `snapshot_log_bytes=SIZE`."),
    ("append* aof-* rdb* stop-writes-on-bgsave-error sanitize-dump-payload", "Remove it: nodes store a Raft log and snapshots, not AOF or RDB files."),
    ("maxmemory", "Use `max_memory=SIZE`, such as 2GiB."),
    ("maxmemory-clients", "Use `memory_budget=SIZE`."),
    ("client-output-buffer-limit client-query-buffer-limit", "Use `max_client_backlog_bytes=SIZE`."),
    ("proto-max-bulk-len", "Use `max_value_bytes=SIZE` and `max_command_bytes=SIZE`."),
    ("maxclients", "Use `max_connections=NUMBER`."),
    ("timeout", "Use `idle_timeout_ms=TIME`, such as 300s. A number without a unit is milliseconds."),
    ("tcp-keepalive", "Use `keepalive_ms=TIME`, such as 300s. A number without a unit is milliseconds."),
    ("shutdown-timeout", "Use `stop_timeout_ms=TIME`, such as 10s. A number without a unit is milliseconds."),
    ("io-threads io-threads-do-reads", "Use `workers=NUMBER`. The default is one thread for each core."),
    ("loglevel", "Use `log_level=LEVEL`. It accepts the levels of Redis."),
    ("logfile", "Use `log_file=FILE`. Without it, the log goes to standard error."),
    ("syslog-*", "Remove it: the log goes to standard error or to `log_file=FILE`."),
    ("tls-cert-file tls-client-cert-file", "Use `tls_cert=FILE`. All listeners of the node then use TLS."),
    ("tls-key-file tls-client-key-file", "Use `tls_key=FILE`."),
    ("tls-*-file-pass", "Not supported: use a key file without a passphrase."),
    ("tls-ca-cert-file tls-ca-cert-dir", "Use `tls_ca=FILE`, one file with all CA certificates."),
    ("tls-auth-clients", "Use `tls_clients=all` for mutual TLS with Redis clients."),
    ("tls-auth-clients-user", "Not supported: clients log in with `AUTH`."),
    ("tls-ciphers* tls-cluster tls-dh-params-file tls-prefer-server-ciphers tls-protocols tls-replication tls-session-*",
        "Remove it: with `tls_cert=FILE`, all connections use TLS with fixed protocol versions and ciphers."),
    ("replicaof slaveof", "List all nodes in the conf file: `kvserver reference -n 3` prints one. The nodes elect their leader."),
    ("sentinel", "Remove it: failover is built in, and every node answers Sentinel clients."),
    ("replica-priority slave-priority", "Run `kvctl member priority`, or use `preferred_zone=ZONE`."),
    ("*-announce-ip *-announce-hostname", "Use `node0ip=ADDRESS` for the address that others use, and `node0listen=ADDRESS` for the local one."),
    ("min-replicas-* min-slaves-*", "Remove it: every write needs a majority of the voters."),
    ("repl-backlog-size", "Use `trailing_bytes=SIZE` and `trailing_entries=NUMBER`."),
    ("cluster-node-timeout repl-timeout", "Use `election_ms=TIME`, the election timeout."),
    ("repl-* replica-* slave-*", "Remove it: Raft replicates the data, and every node accepts reads and writes."),
    ("cluster-enabled cluster-config-file cluster-port cluster-allow-* cluster-announce-* cluster-compatibility-* cluster-link-* \
      cluster-migration-* cluster-preferred-* cluster-replica-* cluster-require-* cluster-slave-* cluster-slot-*",
        "Remove it: every node serves every key. Shards are added at run time, and Redis Cluster clients then use `cluster_port_offset=NUMBER`."),
    ("maxmemory-policy notify-keyspace-events slowlog-log-slower-than slowlog-max-len latency-monitor-threshold \
      busy-reply-threshold lua-time-limit tracking-table-max-keys acllog-max-len",
        "Run `CONFIG SET` once. The value is replicated and persistent."),
    ("databases", "Remove it: there are always 16 databases."),
    ("daemonize pidfile supervised", "Remove it: a node runs in the foreground, and notifies systemd when it is ready."),
    ("unixsocket unixsocketperm", "Not supported: clients connect over TCP."),
    ("loadmodule enable-module-command", "Not supported: there are no modules."),
    ("rename-command enable-debug-command enable-protected-configs", "Deny commands with `ACL SETUSER`."),
    ("include", "Not supported: override keys with `--set` or with variables such as `KVSERVER_LOG_LEVEL`."),
    ("*-max-listpack-* *-max-ziplist-* set-max-intset-entries list-compress-depth stream-* hll-sparse-max-bytes array-* vset-*",
        "Remove it: the encodings of values are fixed."),
    ("maxmemory-samples maxmemory-eviction-tenacity lfu-* lazyfree-* active* hz dynamic-hz jemalloc-bg-thread disable-thp \
      oom-score-adj* *-cpulist tcp-backlog max-new-* bind-source-addr socket-mark-id lookahead",
        "Remove it: Moon has no such tuning."),
    ("latency-tracking*", "Run `CONFIG SET` on each node. The value holds until the node restarts."),
    ("always-show-logo set-proc-title proc-title-template locale-collate crash-* ignore-warnings hide-user-data-from-log \
      slowlog-entry-* key-memory-histograms propagation-error-behavior shutdown-on-*",
        "Remove it: Moon has no such option."),
];

/// Returns what to do instead of a setting of Redis or Valkey, or `None` if `name` is not one.
/// Letter case does not matter, and `_` counts as `-`.
pub fn advice(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    // It is a misspelt `replica_port_offset`.
    if name.starts_with("replica-port") {
        return None;
    }
    let matches = |pattern: &str| glob::matches(pattern.as_bytes(), name.as_bytes());
    ROWS.iter().find(|(names, _)| names.split_ascii_whitespace().any(matches)).map(|(_, advice)| *advice)
}

/// Returns one indented line for each advice that applies to `names`, in the order of the table.
pub fn advice_lines(names: &[&str]) -> String {
    let line = |(_, row): &(&str, &str)| {
        let mut own: Vec<&str> = names.iter().copied().filter(|name| advice(name) == Some(row)).collect();
        own.dedup();
        (!own.is_empty()).then(|| format!("\n  {}: {row}", own.join(", ")))
    };
    ROWS.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conf::{nodes, settings};

    const INTRODUCTION: &str = "\
# Redis settings

<!-- Made from crates/kvserver/src/conf/redis.rs. Run: MOON_WRITE_DOCS=1 cargo test -p kvserver --lib manual -->

Moon does not read a `redis.conf`. Its conf files have `key=value` lines, and `kvserver reference` prints all keys with their defaults. On
the command line a key is `--set key=value`.

Give your `redis.conf` to `kvserver check`, and it prints the rows of this table that apply to it. A `*` stands for any text, and the first
row that matches counts.

| in `redis.conf`, or as a flag of `redis-server` | in Moon |
|---|---|
";

    #[test]
    fn the_page_of_the_manual_is_the_table() {
        let row = |(names, advice): &(&str, &str)| {
            format!("| `{}` | {advice} |\n", Vec::from_iter(names.split_ascii_whitespace()).join("`, `"))
        };
        let page = INTRODUCTION.to_owned() + &ROWS.iter().map(row).collect::<String>();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/redis-settings.md");
        if std::env::var_os("MOON_WRITE_DOCS").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(written == page, "run: MOON_WRITE_DOCS=1 cargo test -p kvserver --lib manual");
    }

    #[test]
    fn every_advice_names_keys_that_exist_and_is_reached_by_its_names() {
        for (names, row) in ROWS {
            for (key, _) in row.split('`').skip(1).step_by(2).filter_map(|code| code.split_once('=')) {
                assert!(settings::is_key(key) || nodes::is_key(key), "{row}");
            }
            for name in names.split_ascii_whitespace() {
                assert_eq!(advice(&name.replace('*', "x")), Some(*row), "{name}");
            }
        }
    }

    /// A misspelt key would get advice instead of a suggestion.
    #[test]
    fn no_pattern_matches_a_key_of_moon() {
        let names = settings::KEYS.iter().map(|key| key.name);
        assert_eq!(Vec::from_iter(names.filter(|name| advice(name).is_some())), ["protected_mode"]);
    }
}
