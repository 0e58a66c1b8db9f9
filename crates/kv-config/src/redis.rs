//! The settings of Redis: what `redis-server` does with each, and what replaces it in a conf file.
//! Messages about a `redis.conf` or a flag come from this table, and so does
//! `docs/reference/redis-settings.md`.

mod ciphers;

use kv_protocol::command::glob;

use Action::{Ignore, Refuse, RefuseUnless, RefuseWithTls, Translate};

/// What the program does with a setting when it runs as `redis-server`. A setting that prevents a
/// loss or closes an access is never ignored, unless a node meets each of its values anyway.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// The setting takes effect.
    Translate,
    /// The setting has no effect, and the log names it.
    Ignore,
    /// Without its effect the node would be less safe, or have other data.
    Refuse,
    /// The setting is refused unless a node meets its value anyway. The text describes those values
    /// for the manual. The function gets a value in lower case, and returns whether it is met.
    RefuseUnless(&'static str, fn(&str) -> bool),
    /// Acts as `RefuseUnless` with `tls-port`. Without that port, Redis ignores the setting, too.
    RefuseWithTls(&'static str, fn(&str) -> bool),
}

/// Names of settings, separated by blanks, the action, and the advice for a conf file. A name may
/// be a glob pattern. The first row that matches counts.
#[rustfmt::skip]
const ROWS: &[(&str, Action, &str)] = &[
    ("port", Translate, "Use `node0resp=PORT`, with the id of the node. `node0port` is the peer port."),
    ("bind", Translate, "Use `node0ip=ADDRESS`, with the id of the node. `node0listen=0.0.0.0` listens on all addresses."),
    ("unixsocket unixsocketperm", Translate, "Use `unix_socket=FILE` and `unix_socket_mode=MODE`."),
    ("unixsocketgroup", RefuseUnless("it is empty", str::is_empty), "Remove it. Give the directory of the socket that group, and the setgid bit."),
    ("protected-mode", Translate, "Use `protected_mode=on`."),
    ("requirepass", Translate, "Use `password_file=FILE` or `password=PASSWORD`."),
    ("user aclfile", Translate, "Run `ACL SETUSER` once. Users are replicated and persistent."),
    ("masterauth masteruser primaryauth primaryuser", Ignore, "Use `cluster_secret=SECRET`: nodes authenticate each other with it."),
    ("dir", Translate, "Use `data=DIRECTORY`."),
    ("dbfilename", Translate, "Load an RDB file with `kvctl import`. `SAVE` and `BGSAVE` write `rdb_file=FILE`."),
    ("save", Translate, "Remove it: snapshots are automatic. For scheduled backups use `backup_dir=DIRECTORY`, or `rdb_save=POINTS` for an RDB file."),
    ("shutdown-on-sigint shutdown-on-sigterm", Translate, "Remove it: a graceful shutdown writes `rdb_file=FILE` if that file exists or has save points."),
    ("appendonly", Translate, "Remove it: with the default `sync=full`, a majority has fsynced each write before its reply."),
    ("appenddirname appendfilename aof-load-truncated aof-load-corrupt-tail-max-size", Translate, "Load append-only files with `kvctl import`. `kvserver` writes none."),
    ("appendfsync no-appendfsync-on-rewrite", Ignore, "Remove it: with the default `sync=full`, each write is fsynced."),
    ("auto-aof-rewrite-*", Ignore, "Use `snapshot_log_bytes=SIZE`."),
    ("aof-timestamp-enabled", RefuseUnless("it is `no`", |value| value == "no"),
        "Remove it. For point-in-time recovery use `archive=DIRECTORY`, and `kvctl restore --at`."),
    ("aof-* rdbchecksum rdbcompression rdb-del-sync-files rdb-key-save-delay rdb-save-incremental-fsync rdb-version-check \
      stop-writes-on-bgsave-error sanitize-dump-payload", Ignore, "Remove it: nodes store a Raft log and snapshots, not AOF or RDB files."),
    ("maxmemory", Translate, "Use `max_memory=SIZE`, such as 2GiB."),
    ("maxmemory-clients", Ignore, "Use `memory_budget=SIZE`."),
    ("client-output-buffer-limit", Translate,
        "For `pubsub` use `max_subscriber_backlog_bytes=SIZE`, `soft_subscriber_backlog_bytes=SIZE` and `soft_subscriber_backlog_ms=TIME`. For `normal` raise `max_client_backlog_bytes=SIZE`."),
    ("client-query-buffer-limit", Translate, "Raise `max_client_backlog_bytes=SIZE`."),
    ("proto-max-bulk-len", Translate, "Use `max_value_bytes=SIZE` and `max_command_bytes=SIZE`."),
    ("maxclients", Translate, "Use `max_connections=NUMBER`."),
    ("timeout", Translate, "Use `idle_timeout_ms=TIME`, such as 300s. A number without a unit is milliseconds."),
    ("tcp-keepalive", Translate, "Use `keepalive_ms=TIME`, such as 300s. A number without a unit is milliseconds."),
    ("shutdown-timeout", Ignore, "Use `stop_timeout_ms=TIME`, such as 10s. A number without a unit is milliseconds."),
    ("io-threads io-threads-*", Ignore, "Use `workers=NUMBER`. The default is one thread for each core."),
    ("loglevel", Translate, "Use `log_level=LEVEL`. It accepts the levels of Redis."),
    ("logfile", Translate, "Use `log_file=FILE`. Without it, the log goes to standard error."),
    ("log-format", Translate, "Use `log_format=json` or `log_format=text`."),
    ("syslog-*", Ignore, "Remove it: the log goes to standard error or to `log_file=FILE`."),
    ("tls-port", Translate, "Use `tls_cert=FILE` for TLS on all ports, or `resp_tls_port=PORT` for Redis clients only."),
    ("tls-cert-file", Translate, "Use `tls_cert=FILE`. All listeners of the node then use TLS."),
    ("tls-key-file", Translate, "Use `tls_key=FILE`."),
    ("tls-client-cert-file tls-client-key-*", Ignore, "Remove it: nodes use `tls_cert=FILE` as a client certificate, too."),
    ("tls-key-file-pass", RefuseWithTls("it is empty", str::is_empty),
        "Remove it, and decrypt the key with the `pkey` command of OpenSSL."),
    ("tls-ca-cert-file tls-ca-cert-dir", Translate, "Use `tls_ca=FILE`, one file with all CA certificates."),
    ("tls-auth-clients", Translate, "Use `tls_clients=all` for mutual TLS with Redis clients."),
    ("tls-auth-clients-user", RefuseWithTls("it is `off`", |value| matches!(value, "off" | "")),
        "Remove it, and let clients log in with `AUTH`."),
    ("tls-auto-reload-interval", Ignore, "Remove it: renewed certificates are used within a minute."),
    ("tls-protocols", Translate, "Use `resp_tls_v13_only=on` to reject TLS 1.2 at `resp_tls_port=PORT`. Older versions are always rejected."),
    ("tls-ciphers", RefuseWithTls("it allows all ciphers of Moon", ciphers::allows_all_of_tls_12),
        "Remove it, or set `tls-protocols` to `TLSv1.3`. With TLS 1.2, a node accepts ECDHE with AES-GCM or ChaCha20-Poly1305."),
    ("tls-ciphersuites", RefuseWithTls("it allows all ciphers of Moon", ciphers::allows_all_of_tls_13),
        "Remove it. With TLS 1.3, a node accepts AES-128-GCM, AES-256-GCM and ChaCha20-Poly1305."),
    ("tls-cluster tls-dh-params-file tls-prefer-server-ciphers tls-replication tls-session-*", Ignore,
        "Remove it: with `tls_cert=FILE`, all connections use TLS with fixed protocol versions and ciphers."),
    ("replicaof slaveof", RefuseUnless("it is `no one`", |value| value == "no one"),
        "Remove it. To copy a running Redis, use `kvctl import --follow`. For replicas, run three nodes: `kvserver reference -n 3` prints their configuration file."),
    ("sentinel", Refuse, "Remove it: failover is built in, and every node answers Sentinel clients at `sentinel_port_offset=NUMBER`."),
    ("replica-priority slave-priority", Ignore, "Run `kvctl member priority`, or use `preferred_zone=ZONE`."),
    ("availability-zone", Ignore, "Use `node0zone=ZONE`, with the id of the node."),
    ("*-announce-ip *-announce-hostname", Ignore,
        "Use `node0ip=ADDRESS` for the address that others use, and `node0listen=ADDRESS` for the local one."),
    ("min-replicas-to-write min-slaves-to-write", RefuseUnless("it is `0`", |value| value == "0"),
        "Remove it, and run three nodes: every write needs a majority of the voters."),
    ("repl-backlog-size", Ignore, "Use `trailing_bytes=SIZE` and `trailing_entries=NUMBER`."),
    ("cluster-node-timeout repl-timeout", Ignore, "Use `election_ms=TIME`, the election timeout."),
    ("repl-* replica-* slave-* min-replicas-max-lag min-slaves-max-lag dual-channel-*", Ignore,
        "Remove it: Raft replicates the data, and every node accepts reads and writes."),
    ("cluster-enabled", RefuseUnless("it is `no`", |value| value == "no"),
        "Remove it: every node serves every key. Shards are added at run time, and Redis Cluster clients use `cluster_port_offset=NUMBER`."),
    ("cluster-allow-* cluster-announce-* cluster-blacklist-ttl cluster-compatibility-* cluster-config-* cluster-databases cluster-link-* \
      cluster-manual-failover-timeout cluster-migration-* cluster-port cluster-preferred-* cluster-replica-* cluster-require-* \
      cluster-slave-* cluster-slot-* slot-migration-*", Ignore, "Remove it: shards have no such setting."),
    ("maxmemory-policy notify-keyspace-events slowlog-log-slower-than slowlog-max-len latency-monitor-threshold \
      busy-reply-threshold lua-time-limit tracking-table-max-keys acllog-max-len acl-pubsub-default", Translate,
        "Use the same name with `_`, as in `maxmemory_policy=allkeys-lru`. `lua-time-limit` is `busy_reply_threshold=MS`."),
    ("commandlog-execution-slower-than commandlog-slow-execution-max-len", Translate,
        "Use `slowlog_log_slower_than=MICROSECONDS` and `slowlog_max_len=NUMBER`."),
    ("commandlog-*", Ignore, "Set `slowlog-log-slower-than` and `slowlog-max-len`: there is only the slow log."),
    ("databases", Translate, "Remove it: `kvserver` always has 16 databases."),
    ("daemonize pidfile supervised", Translate, "Remove it: a node runs in the foreground, and notifies systemd when it is ready."),
    ("loadmodule", Refuse, "Remove it if no client uses the module, and otherwise keep those keys in a Redis: Moon has no modules."),
    ("rename-command", Translate, "Use `rename_commands=COMMAND NEW_NAME`, or deny commands with `ACL SETUSER`."),
    ("enable-debug-command enable-module-command enable-protected-configs", Ignore,
        "Remove it: no command loads code or chooses a file of the node."),
    ("import-mode", RefuseUnless("it is `no`", |value| value == "no"), "Remove it, and load the keys with `kvctl import`."),
    ("include", Translate, "Not supported: override keys with `--set` or with variables such as `KVSERVER_LOG_LEVEL`."),
    ("stream-idmp-duration", RefuseUnless("it is at most `100`", |value| value.parse().is_ok_and(|seconds: u64| seconds <= 100)),
        "Remove it, and run `XCFGSET` with `IDMP-DURATION` for each stream that must recognise a message for longer than 100 seconds."),
    ("socket-mark-id", RefuseUnless("it is `0`", |value| value == "0"),
        "Remove it, and let the rules of your firewall match the port or the user: a node does not mark its sockets."),
    ("locale-collate", RefuseUnless("it is empty, `C`, `C.UTF-8` or `POSIX`", |value| matches!(value, "" | "c" | "c.utf-8" | "c.utf8" | "posix")),
        "Remove it: `SORT` and scripts compare strings by their bytes."),
    ("*-max-listpack-* *-max-ziplist-* set-max-intset-entries list-compress-depth stream-* hll-sparse-max-bytes array-* vset-*", Ignore,
        "Remove it: the encodings of values are fixed."),
    ("activedefrag", Translate, "Use `activedefrag=off` to turn it off: it is on by default."),
    ("maxmemory-samples maxmemory-eviction-tenacity lfu-* lazyfree-* active-defrag-* active-expire-effort activerehashing hz dynamic-hz \
      jemalloc-bg-thread disable-thp oom-score-adj* *-cpulist tcp-backlog max-new-* bind-source-addr lookahead prefetch-* hash-seed mptcp rdma-*", Ignore,
        "Remove it: Moon has no such tuning."),
    ("latency-tracking*", Ignore, "Run `CONFIG SET` on each node. The value holds until the node restarts."),
    ("always-show-logo set-proc-title proc-title-template crash-* ignore-warnings hide-user-data-from-log \
      log-timestamp-format extended-redis-compatibility slowlog-entry-* key-memory-histograms propagation-error-behavior \
      lua-replicate-commands gopher-enabled use-exit-on-panic key-load-delay watchdog-period",
        Ignore, "Remove it: Moon has no such option."),
];

/// Returns what to do instead of a setting of Redis or Valkey, or `None` if `name` is not one.
/// Letter case does not matter, and `_` counts as `-`.
pub fn advice(name: &str) -> Option<&'static str> {
    row(&name.to_ascii_lowercase().replace('_', "-")).map(|(_, advice)| advice)
}

/// Returns the action and the advice for a name in lower case.
pub fn row(name: &str) -> Option<(Action, &'static str)> {
    // These have `_` in Redis, and `-` in Valkey.
    let name = if name.ends_with("_cpulist") { &name.replace('_', "-") } else { name };
    // It is a misspelt `replica_port_offset`.
    if name.starts_with("replica-port") {
        return None;
    }
    let matches = |pattern: &str| glob::matches(pattern.as_bytes(), name.as_bytes());
    let found = ROWS.iter().find(|(names, ..)| names.split_ascii_whitespace().any(matches));
    found.map(|(_, action, advice)| (*action, *advice))
}

pub fn translated() -> impl Iterator<Item = &'static str> {
    ROWS.iter()
        .filter(|(_, action, _)| matches!(action, Translate))
        .flat_map(|(names, ..)| names.split_ascii_whitespace())
}

/// Returns one indented line for each advice that applies to `names`, in the order of the table.
pub fn advice_lines(names: &[&str]) -> String {
    let line = |(.., row): &(&str, Action, &str)| {
        let mut own: Vec<&str> = names.iter().copied().filter(|name| advice(name) == Some(row)).collect();
        own.dedup();
        (!own.is_empty()).then(|| format!("\n  {}: {row}", own.join(", ")))
    };
    ROWS.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::stored_setting;
    use crate::{nodes, settings};

    /// The start of the generated table, which ends the page.
    const TABLE_HEAD: &str = "\
<!-- Made from the source. Run: MOON_WRITE_DOCS=1 cargo test -p kv-config --lib manual -->

| in `redis.conf`, or as a flag | `redis-server` | with `kvserver` |
|---|---|---|
";

    #[test]
    fn the_page_of_the_manual_is_the_table() {
        let row = |(names, action, advice): &(&str, Action, &str)| {
            let action = match action {
                Translate => "translated".to_owned(),
                Ignore => "ignored".to_owned(),
                Refuse => "refused".to_owned(),
                RefuseUnless(met, _) => format!("refused unless {met}"),
                RefuseWithTls(met, _) => format!("with `tls-port`, refused unless {met}"),
            };
            format!(
                "| `{}` | {action} | {advice} |\n",
                Vec::from_iter(names.split_ascii_whitespace()).join("`, `")
            )
        };
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/redis-settings.md");
        let written = std::fs::read_to_string(path).unwrap();
        let (prose, _) = written.split_once("<!-- Made from").unwrap();
        let page = prose.to_owned() + TABLE_HEAD + &ROWS.iter().map(row).collect::<String>();
        if std::env::var_os("MOON_WRITE_DOCS").is_some() {
            return std::fs::write(path, page).unwrap();
        }
        assert!(written == page, "run: MOON_WRITE_DOCS=1 cargo test -p kv-config --lib manual");
    }

    #[test]
    fn every_advice_names_keys_that_exist_and_is_reached_by_its_names() {
        for (names, _, row) in ROWS {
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
        let is_of_redis = |name: &&str| stored_setting(&name.replace('_', "-"), None).is_ok();
        let names = settings::KEYS.iter().map(|key| key.name).filter(|name| !is_of_redis(name));
        assert_eq!(
            Vec::from_iter(names.filter(|name| advice(name).is_some())),
            ["protected_mode", "activedefrag", "log_format"]
        );
    }
}
