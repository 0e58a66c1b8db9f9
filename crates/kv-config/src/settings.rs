//! The one list of keys: name, default, unit, and why one would change it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use fiber_rpc::tls::{ClientAuth, Plaintext};
use kv_process::logging;
use kv_protocol::command::Limits;
use kv_protocol::command::program::{DATABASES, MAX_COMMAND_KEYS};
use kv_protocol::command::write::MAX_KEY_BYTES;
use kv_protocol::password::Password;
use kv_protocol::secret::{self, ClusterSecret};
use kv_protocol::text::is_none;
use kv_store::redis::renames::Renames;
use kv_values::rdb::Target;

use crate::endpoint::Endpoint;
use crate::modes::{LeaseUse, LogFormat, SyncMode, TlsClients};
use crate::nodes::Advertised;
use crate::redis_values::{BindAddresses, FileMode, SavePoints};
use crate::share::Share;
use crate::shown::Shown as _;
use crate::stored::{Declared, Stored, declared};
use crate::values::{as_path, bytes, choice, count, milliseconds, switch, zone};

/// One key that is not about a single node.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The key as written in conf files.
    pub name: &'static str,
    /// The default as written in conf files.
    pub default: &'static str,
    /// What the value is.
    pub unit: &'static str,
    /// What it does and why one would change it.
    pub why: &'static str,
    /// The nodes that must have the same value, and [compare](crate::equal) it.
    pub equal_in: Option<Scope>,
}

/// The nodes on which a key must be equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The nodes of one shard.
    Shard,
    /// The nodes of all shards.
    Store,
}

/// Makes [`Settings`] and the list of keys from the table.
macro_rules! settings {
    ($(
        $field:ident : $type:ty = $default:literal, $unit:literal, $parse:expr, $why:literal $(, equal in $scope:ident)?;
    )*) => {
        /// Everything in a configuration but the nodes' addresses. Fields are named as their keys.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {
            $( #[doc = $why] pub $field: $type, )*
            /// How others reach the nodes that have names, or listen elsewhere than at the address
            /// that others use.
            pub advertised: BTreeMap<u64, Advertised>,
            /// The zones of the nodes that have a `nodeNzone`.
            pub zones: BTreeMap<u64, String>,
            /// The nodes that have `nodeNwitness=on`.
            pub witnesses: BTreeSet<u64>,
            /// Whether the configuration sets `protected_mode`, instead of leaving it at its
            /// default.
            pub names_protected_mode: bool,
            /// Whether `max_memory` was left out, and follows the memory limit of the container.
            pub derives_max_memory: bool,
            /// The number of databases that clients can use. Only `redis-server` has fewer than 16.
            pub databases: u8,
            /// Whether the node's data ends with its process, as a Redis without persistence.
            pub is_transient: bool,
        }

        /// All keys but those of nodes, in the order of the reference.
        pub const KEYS: &[Key] = &[$(
            Key { name: stringify!($field), default: $default, unit: $unit, why: $why, equal_in: [$(Some(Scope::$scope),)? None][0] },
        )*];

        impl Default for Settings {
            fn default() -> Settings {
                Settings {
                    $( $field: $parse($default).expect("the default of a key fits it"), )*
                    advertised: BTreeMap::new(),
                    zones: BTreeMap::new(),
                    witnesses: BTreeSet::new(),
                    names_protected_mode: false,
                    derives_max_memory: false,
                    databases: DATABASES,
                    is_transient: false,
                }
            }
        }

        impl Settings {
            /// Returns a line `key=value` for each key. A password or a secret is `(hidden)`.
            pub fn lines(&self) -> String {
                KEYS.iter().zip(self.shown_values()).map(|(key, value)| format!("{}={value}\n", key.name)).collect()
            }

            /// The values of [`KEYS`], as [`Settings::lines`] has them.
            pub(crate) fn shown_values(&self) -> Vec<String> {
                vec![$( self.$field.shown($unit), )*]
            }

            /// Returns the keys that name a file or a directory, with their values.
            pub(crate) fn paths(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
                [$( as_path(&mut self.$field).map(|path| (stringify!($field), path)), )*].into_iter().flatten().collect()
            }

            /// Sets one key; nothing if there is no such key.
            pub(crate) fn set(&mut self, key: &str, value: &str) -> Option<Result<(), String>> {
                let result = match key {
                    $( stringify!($field) => $parse(value).map(|value| self.$field = value), )*
                    _ => return None,
                };
                Some(result)
            }
        }
    };
}

// The table of keys. A row that ends with `equal in Shard` or `equal in Store` sets
// `Key::equal_in`.
settings! {
    data: PathBuf = "data", "directory", path,
        "Where nodes keep their logs and snapshots, each in its own data directory node-ID, which is created if it is missing. A relative path in the configuration file, and the default, start at the directory of that file. The flag --data sets it as well.";
    cluster: String = "moon", "text", text,
        "The name of the cluster. Equal on all nodes of a shard: messages of nodes with another name are refused. Give each cluster its own if their addresses may ever get mixed up.", equal in Shard;
    sync: SyncMode = "full", "full or none", choice,
        "Whether writes are fsynced before they are acknowledged. With none a power failure loses acknowledged writes: for experiments only, and refused unless unsafe_no_sync is on.";
    unsafe_no_sync: bool = "off", "on or off", switch,
        "Confirms that sync=none is meant.";
    rpc_plaintext: Plaintext = "loopback", "loopback or anywhere", choice,
        "Where the peer port may listen without TLS. An address other than loopback needs rpc_plaintext=anywhere.";
    tls_cert: Option<PathBuf> = "", "file, none without TLS", file,
        "The certificate chain of this node, in PEM form. With it all listeners of the node accept TLS only. Needs tls_key and tls_ca. Nodes use it as a server and as a client certificate. The nodes of a cluster change to TLS together. Renewed files are used within a minute, without a restart.";
    tls_key: Option<PathBuf> = "", "file", file,
        "The private key of tls_cert, in PEM form.";
    tls_ca: Option<PathBuf> = "", "file", file,
        "The CA certificates that nodes and their clients trust, in PEM form.";
    tls_client_ca: Option<PathBuf> = "", "file", file,
        "The CA certificates for Redis and HTTP clients, if they differ from tls_ca. Use it to keep clients off the peer port, which accepts any certificate of tls_ca.";
    tls_name: Option<String> = "", "host name", optional,
        "The name that the certificates of all nodes contain. Without it, the certificate of each node must contain the IP address at which others reach it.";
    tls_clients: TlsClients = "nodes", "nodes, all or none", choice,
        "Who must present a client certificate (mutual TLS). With nodes these are the other nodes and kvctl, with all also Redis and HTTP clients.";
    password: Password = "", "text", Password::read,
        "Every port then needs a login: Redis clients give this password with AUTH or in their URL. Nodes on several machines also need cluster_secret. It belongs to the user default. Equal on all nodes. Other users of the machine may see the environment and the flags of a program, so password_file is the better place.", equal in Store;
    password_file: Option<PathBuf> = "", "file", file,
        "A file whose first line is the password, as it stands: quotes, # and $ belong to it. The node reads it every second.";
    cluster_secret: ClusterSecret = "", "text, or up to four separated by commas", ClusterSecret::read,
        "Requires authentication on the peer port. Nodes prove the secret to each other without sending it, kvctl with this file is an administrator, and other clients log in as users. Equal on all nodes, and at least 16 random characters. To turn it on node by node, restart each with NEW,none and then with NEW. To rotate it, restart each with OLD,NEW and then with NEW.", equal in Store;
    cluster_secret_file: Option<PathBuf> = "", "file", file,
        "A file with the cluster secret; one a line if there are several. It is read when the node starts.";
    protected_mode: bool = "on", "on or off", switch,
        "Whether all ports refuse other machines while the user default needs no password. A client certificate or the cluster secret admits them, and /livez and /readyz answer them. A node that refuses them is ready only if this key is set.";
    resp_addresses: BindAddresses = "", "IP addresses, separated by blanks", str::parse,
        "Further addresses at which this node listens for Redis clients, on the port of nodeNresp. An address with - before it is skipped if the machine does not have it.";
    unix_socket: Option<PathBuf> = "", "file, none for no socket", file,
        "A Unix socket for Redis clients of this machine. It has no TLS, and needs no nodeNresp. Passwords and users apply to it.";
    unix_socket_mode: FileMode = "700", "octal permissions", str::parse,
        "Who may connect to unix_socket. 770 admits the group of the node's user.";
    resp_tls_port: u16 = "0", "port, 0 for none", |text| count(0, 65_535)(text).map(|port| port as u16),
        "A port with TLS for Redis clients of a node without tls_cert, as tls-port of Redis. It is at the addresses of nodeNresp and resp_addresses. If nodeNresp has the same port, all TCP ports for Redis clients accept TLS only. The peer port and the HTTP port stay without TLS.";
    resp_tls_cert: Option<PathBuf> = "", "file", file,
        "The certificate chain of resp_tls_port, in PEM form. Renewed files are used within a minute.";
    resp_tls_key: Option<PathBuf> = "", "file", file,
        "The private key of resp_tls_cert, in PEM form.";
    resp_tls_ca: Option<PathBuf> = "", "file", file,
        "The CA certificates for the clients of resp_tls_port, in PEM form.";
    resp_tls_ca_dir: Option<PathBuf> = "", "directory", file,
        "A directory with further CA certificates for these clients, under the names that openssl rehash gives them. It is listed when the node starts.";
    resp_tls_clients: ClientAuth = "yes", "yes, optional or no", choice,
        "Whether the clients of resp_tls_port must present a certificate (mutual TLS). Unless it is no, it needs resp_tls_ca or resp_tls_ca_dir.";
    resp_tls_v13_only: bool = "off", "on or off", switch,
        "Whether resp_tls_port rejects clients that use TLS 1.2.";
    rename_commands: Renames = "", "pairs of a command and its new name, separated by blanks", str::parse,
        "Renames commands for Redis clients and scripts, as rename-command of Redis. An empty name in quotes disables a command. kvctl and the Rust client lack a disabled command, and without the cluster secret also a renamed one. Equal on all nodes.", equal in Store;
    hello_server: String = "moon", "text", text,
        "What HELLO returns as the name of the server. Set it to redis for clients that check it, as redis-py does before it enables client-side caching.";
    strict_ports: bool = "off", "on or off", switch,
        "Whether each port has one identity: a standalone Redis, a node of a Redis Cluster, or a Sentinel. With off the Redis port answers as all three, so some libraries choose a wrong mode. With on, Redis Cluster clients need the cluster port, and Sentinel clients need sentinel_port_offset. Equal on all nodes.", equal in Store;
    split_requests: bool = "off", "on or off", switch,
        "With shards, whether the Redis port gives up atomicity and order for speed. With on it splits MGET, MSET, DEL, flushes and similar commands among the shards, and sends a pipeline to all its shards at once. With off each command is atomic or gets CROSSSLOT, and a pipeline keeps its order.";
    cluster_port_offset: u16 = "10000", "0 to 65535", |text| count(0, 65_535)(text).map(|offset| offset as u16),
        "With strict_ports or with shards, each node also listens for Redis Cluster clients: on the port of nodeNresp plus this. 0 opens no such listener. Equal on all nodes of a shard.", equal in Shard;
    sentinel_port_offset: u16 = "0", "0 to 65535", |text| count(0, 65_535)(text).map(|offset| offset as u16),
        "Each node also listens as a Sentinel: on the port of nodeNresp plus this. Without strict_ports, clients that do not check the mode of a Sentinel can also ask the Redis port. 0 opens no such listener. Equal on all nodes of a shard.", equal in Shard;
    replica_port_offset: u16 = "0", "0 to 65535", |text| count(0, 65_535)(text).map(|offset| offset as u16),
        "Each node also listens as a replica: on the port of nodeNresp plus this. SENTINEL REPLICAS lists these ports, for clients that read from replicas. 0 opens no such listener, and lists no replicas. Equal on all nodes of a shard.", equal in Shard;
    preferred_zone: Option<String> = "", "the nodeNzone of some node, none for no preference", zone,
        "The zone whose voters lead whenever one of them is up and keeps up. Choose the one with the clients that write most. Equal on all nodes of a shard.", equal in Shard;
    tick_ms: Duration = "10", "milliseconds, 1 to 1000", milliseconds(1, 1_000),
        "The clock of the Raft core: heartbeats and election timeouts are multiples of it. Smaller costs CPU time while idle, larger makes timeouts coarser.";
    heartbeat_ms: Duration = "50", "milliseconds, 1 to 10000", milliseconds(1, 10_000),
        "The heartbeat interval of the leader. High latency between the nodes needs no other value.";
    election_ms: Duration = "300", "milliseconds, 10 to 60000", milliseconds(10, 60_000),
        "The election timeout: a follower without a leader starts an election after a random time between this and twice this. Smaller means faster failover, larger means fewer needless elections when disks or networks stall. At least three heartbeats. On high-latency links the timeout grows with the measured RTT.";
    read_mode: LeaseUse = "quorum", "quorum, on_request or lease", choice,
        "How the leader keeps reads linearizable. With quorum it asks a majority (ReadIndex), and does not depend on clocks. With lease a majority promises to elect no other leader for four fifths of election_ms, and reads cost no messages. That is safe if no clock runs over 10 % faster or slower than real time, and if the clock of a virtual machine keeps running while the machine is paused. With on_request it asks a majority, except for clients that want the lease. Equal on all nodes of a shard. Before you lower election_ms, go back to quorum on all nodes.", equal in Shard;
    forward: bool = "on", "on or off", switch,
        "Whether followers forward requests to the leader. Off: they refuse them and name the leader, which only cluster-aware clients follow.";
    request_timeout_ms: Duration = "5000", "milliseconds, 10 to 600000", milliseconds(10, 600_000),
        "The timeout of a request of a Redis client, which gets 24 round trips to the farthest member on top. An HTTP client has this time to send its request.";
    idle_timeout_ms: Duration = "0", "milliseconds, 0 for never", milliseconds(0, 86_400_000),
        "Client connections that are idle for this long are closed. Connections to dead machines are closed without it: see keepalive_ms.";
    keepalive_ms: Duration = "300000", "milliseconds, 0 for never", milliseconds(0, 32_767_000),
        "Idle time of a Redis connection after which the kernel sends TCP keepalive probes. The connection to a dead machine is closed after about twice this time.";
    stop_timeout_ms: Duration = "5000", "milliseconds, 0 to 600000", milliseconds(0, 600_000),
        "How long a graceful shutdown (SIGTERM or SIGINT) waits for requests in flight.";
    drain_ms: Duration = "6000", "milliseconds, 0 to 600000", milliseconds(0, 600_000),
        "How long a node sends its Redis clients to other nodes before a graceful shutdown begins. It is not ready meanwhile, and still serves. Make it longer than your load balancer needs to notice that. It applies with strict_ports, or if the cluster has Sentinel clients.";
    stop_guard: Option<String> = "", "host name, none for no wait", optional,
        "After SIGTERM or SIGINT, the node serves on while the majority needs it and this name resolves. It does not wait if no majority is up, or if all nodes get a signal and none is a witness.";
    snapshot_log_bytes: usize = "64MiB", "bytes, 64KiB to 64GiB", bytes(64 << 10, 64 << 30),
        "A snapshot is taken, and the log before it removed, when commands of this size have been logged, but not before the log is as large as the last snapshot. While the data is small, that happens earlier: when they are eight times as many as the data has, but at least 8 MiB. Smaller saves disk space and makes restarts faster, larger writes fewer snapshots. A node needs a disk of about four times its data, four times this value, and 64 MiB. When less is free than the next snapshot needs, it refuses writes that add data.";
    snapshot_replay_ms: Duration = "0", "milliseconds, 0 to 86400000", milliseconds(0, 86_400_000),
        "With a value other than 0, a node bounds the time of a restart: the replay of its log may take this long, or as long as the load of its snapshot. It then takes snapshots earlier, and slows writers if a snapshot is late. With 0, that time has no bound.";
    trailing_entries: usize = "10000", "entries, 0 to 10000000", count(0, 10_000_000),
        "Log entries that are kept after a snapshot covers them, so that a follower with a small lag gets entries and not a whole snapshot.";
    trailing_bytes: usize = "16MiB", "bytes, 0 to 16GiB", bytes(0, 16 << 30),
        "Most bytes of the entries that trailing_entries keeps; the smaller of both limits applies. More is kept for a node that is sent a snapshot, up to max_inflight_bytes.";
    watch_history_bytes: usize = "32MiB", "bytes, 0 to 16GiB", bytes(0, 16 << 30),
        "Bytes of the latest changes that each node keeps in memory, so that watches can resume after a lost connection. A client that needs older changes gets an error. Raise it if clients must resume after a longer time, or under many writes. It takes at most an eighth of memory_budget. Unless you raise it, a node that has had no such client keeps only a sixteenth of the size of its data, and at least 2MiB.";
    changes_retention: Duration = "24h", "milliseconds, 10s to 3650 days", milliseconds(10_000, 315_360_000_000),
        "How long a reader of CHANGES may stay away. From the first call of a reader on, each node keeps its log on disk for this time. That ends when no reader has called for this time.";
    changes_disk_percent: usize = "20", "percent, 0 to 90", count(0, 90),
        "The most of its disk that a node takes for changes_retention. It removes the oldest changes before that share is passed, and before the room for its log and its snapshots gets short.";
    backup_dir: Option<PathBuf> = "", "directory or s3://BUCKET/PREFIX, none for no backups", file,
        "The directory or bucket for scheduled backups, which kvctl restore reads. One node writes them: the follower with the lowest ID, or the leader if no follower can. Each node has a directory of its own, or all share one. A node removes only backups of its own cluster.";
    backup_interval_ms: Duration = "24h", "milliseconds, 1s to 31 days", milliseconds(1_000, 2_678_400_000),
        "The interval of scheduled backups.";
    backup_keep: usize = "7", "files, 1 to 10000", count(1, 10_000),
        "Retention: how many backups stay in the directory. Older ones are removed when a new one is complete.";
    archive: Option<PathBuf> = "", "s3://BUCKET/PREFIX or directory, none for no archive", file,
        "The continuous archive, from which kvctl restore --at brings back any moment. One follower of each shard uploads snapshots and committed entries, at most 5 seconds behind. All nodes must name the same bucket, or share the directory. Name a server other than Amazon's by ?endpoint=URL. The credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile, a web identity or the container, or with ?credentials=instance from the role of the EC2 instance.";
    archive_retention: Duration = "7d", "milliseconds, 10s to 3650 days", milliseconds(10_000, 315_360_000_000),
        "How far back the archive can restore. Older objects of this cluster are removed when a later snapshot in the archive has been read back whole.";
    rdb_file: Option<PathBuf> = "", "file, none for no RDB file", file,
        "The RDB file that SAVE and BGSAVE write, for backup scripts and as a way back to Redis. A graceful shutdown writes it if it exists or rdb_save is set. The node does not need it: every acknowledged write is in its log. With shards it has the keys of this node's shard.";
    rdb_save: SavePoints = "", "pairs of seconds and changes", str::parse,
        "The save points. With 3600 1 60 10000, rdb_file is written after an hour if it lacks one change, and after a minute if it lacks 10000. A change is an entry of the log, which may have several writes.";
    rdb_format: Target = "redis-7.4", "a server such as redis-7.0, redis-8.8 or valkey-9.1", str::parse,
        "The server that is to load rdb_file and the files of redis-cli --rdb, as for kvctl export --for.";
    workers: usize = "0", "threads, 0 for one per core", count(0, 1_024),
        "Threads that run fibers. Lower it to leave cores to other programs. With 0, the nodes of `kvserver cluster` share the cores.";
    stack_bytes: usize = "256KiB", "bytes, 64KiB to 8MiB", bytes(64 << 10, 8 << 20),
        "Address space of a fiber's stack. Memory is used only for the part that was touched.";
    max_connections: usize = "10000", "connections, 1 to 1000000", count(1, 1_000_000),
        "Most connections of Redis or RPC clients; more are refused. The node raises its limit of open files for them; if the hard limit is too low, it says so and serves fewer.";
    max_pipeline: usize = "1024", "requests, 1 to 65536", count(1, 64 << 10),
        "Most requests of one connection that are executed as one batch.";
    max_client_backlog_bytes: usize = "512MiB", "bytes, 1MiB to 1TiB", bytes(1 << 20, 1 << 40),
        "Most bytes of requests and replies that wait for one Redis client which sends requests without reading the replies. Beyond it the client gets an error and is disconnected. Raise it for clients that send longer pipelines.";
    max_backlog_bytes: usize = "1GiB", "bytes, 1MiB to 1TiB", bytes(1 << 20, 1 << 40),
        "Most bytes of requests and replies that wait for all Redis clients of a node together. memory_budget limits them, too.";
    max_subscriber_backlog_bytes: usize = "32MiB", "bytes, 0 for no limit of its own", bytes(0, 1 << 40),
        "Most bytes of messages that wait for one subscriber. Beyond it the subscriber is disconnected, and misses messages. It is the hard limit of client-output-buffer-limit pubsub in Redis. max_client_backlog_bytes applies, too.";
    soft_subscriber_backlog_bytes: usize = "8MiB", "bytes, 0 for no limit", bytes(0, 1 << 40),
        "A subscriber is also disconnected if more bytes than this wait for it for soft_subscriber_backlog_ms.";
    soft_subscriber_backlog_ms: Duration = "60000", "milliseconds, 0 to 365 days", milliseconds(0, 31_536_000_000),
        "How long a subscriber may stay above soft_subscriber_backlog_bytes.";
    max_memory: usize = "0", "bytes, 0 for no limit", bytes(0, 1 << 46),
        "Most memory for keys and values. At the limit the leader refuses commands that may need more, and accepts those that remove keys. Nothing is evicted unless maxmemory_policy asks for it. A node needs 1.5 times this, and memory_budget, and 72 MiB. If the key is left out in a container, it follows the memory limit of the cgroup. Equal on all nodes of a shard, because the value of the leader applies.", equal in Shard;
    memory_budget: usize = "0", "bytes, at least 8MiB; 0 follows max_memory", bytes(0, 1 << 46),
        "Most memory for all that is not data: requests, replies, scripts, subscribers, tracking, the end of the log, the history for watches. At the limit the command or the client that holds the most is refused or disconnected. With 0 it is a quarter of max_memory and at least 128 MiB, or 2 GiB without max_memory. Raise it for very large replies, or for many clients with large values.";
    container_memory_percent: usize = "100", "0 to 100", count(0, 100),
        "Share of the memory limit of its cgroup from which the node derives a max_memory that is not set. Lower it if the container runs other processes. With 0 the node ignores the cgroup, which is the default beside an explicit max_memory=0.";
    activedefrag: bool = "on", "on or off", switch,
        "Whether the node defragments its memory when the resident size exceeds what it counts. Without that, values that change in size can take several times max_memory. CONFIG SET activedefrag changes it for one node, until its restart.";
    maxmemory_policy: Option<Stored> = "", "a policy of Redis, empty for noeviction", declared("maxmemory-policy"),
        "Which keys are evicted at max_memory, such as allkeys-lru. This key and the next eight are settings of CONFIG SET. A value of CONFIG SET or of a restore lasts through restarts, until you edit its key in the file and restart a node. Equal on all nodes.", equal in Store;
    notify_keyspace_events: Option<Stored> = "", "letters of Redis, empty for none", declared("notify-keyspace-events"),
        "The classes of keyspace notifications, such as Ex for expired keys.";
    slowlog_log_slower_than: Option<Stored> = "", "microseconds, -1 for never, empty for 10000", declared("slowlog-log-slower-than"),
        "The duration from which a command goes into the slow log.";
    slowlog_max_len: Option<Stored> = "", "entries, 0 to 10000, empty for 128", declared("slowlog-max-len"),
        "The length of the slow log.";
    latency_monitor_threshold: Option<Stored> = "", "milliseconds, 0 or empty for never", declared("latency-monitor-threshold"),
        "The duration from which a command is an event of LATENCY.";
    busy_reply_threshold: Option<Stored> = "", "milliseconds, 0 or empty for never", declared("busy-reply-threshold"),
        "The duration of a script after which other commands get BUSY instead of waiting.";
    tracking_table_max_keys: Option<Stored> = "", "keys, 0 for no limit, empty for 1000000", declared("tracking-table-max-keys"),
        "Most keys that a node tracks for client-side caching.";
    acllog_max_len: Option<Stored> = "", "entries, 0 to 10000, empty for 128", declared("acllog-max-len"),
        "The length of ACL LOG.";
    acl_pubsub_default: Option<Stored> = "", "allchannels, or empty for resetchannels", declared("acl-pubsub-default"),
        "The channels that ACL SETUSER gives a new user, a user after the rule reset, and a new selector. Existing users keep their channels.";
    max_inflight_bytes: usize = "256MiB", "bytes, 1MiB to 16GiB", bytes(1 << 20, 16 << 30),
        "Bytes of writes appended by a leader and not yet committed; beyond it writes are refused as overloaded.";
    max_frame_bytes: usize = "64MiB", "bytes, 1MiB to 1GiB", bytes(1 << 20, 1 << 30),
        "Largest frame on the peer port. Equal on all nodes, and at least twice max_command_bytes.", equal in Store;
    max_key_bytes: usize = "64KiB", "bytes, 1 to 64KiB", bytes(1, MAX_KEY_BYTES),
        "Longest key that is accepted.";
    max_value_bytes: usize = "8MiB", "bytes, 1 to 48MiB", bytes(1, 48 << 20),
        "Longest value that is accepted. Large values delay the requests after them.";
    max_command_keys: usize = "500000", "keys, 1 to 500000", count(1, MAX_COMMAND_KEYS),
        "Most keys in one command, such as MSET and DEL. A Redis command may have twice as many arguments, plus 8.";
    max_command_bytes: usize = "16MiB", "bytes, 1KiB to 48MiB", bytes(1 << 10, 48 << 20),
        "Largest sum of keys and values in one command. A command is one log entry and one message. The payload of RESTORE counts with a quarter of its length.";
    log_level: String = "info", "off, error, warn, info, debug, trace, or a filter with =", logging::filter,
        "The log level. A filter such as info,raft_core=debug sets it for single modules.";
    log_file: Option<PathBuf> = "", "file, none for standard error", log_file,
        "Where log lines are written. SIGHUP makes the node reopen the file, for log rotation.";
    log_format: LogFormat = "text", "text or json", choice,
        "The format of log lines. Use json for log collectors.";
    traces_endpoint: Option<Endpoint> = "", "URL, none for no traces", parsed,
        "The collector that gets traces of commands: OpenTelemetry's OTLP over HTTP, such as `http://collector.example:4318`. Traces show the path of a command through the nodes, with its name and times, and without keys and values. Without this key, OTEL_EXPORTER_OTLP_ENDPOINT of the environment counts.";
    traces_share: Option<Share> = "", "0 to 1 or percent, empty for 1", share,
        "The sampling ratio: the share of commands that are traced. Set it to 1% or less on a busy cluster, because each traced command costs CPU time. Without this key, OTEL_TRACES_SAMPLER_ARG of the environment counts.";
    traces_ca: Option<PathBuf> = "", "file, none for those of the system", file,
        "The CA certificates for the collector, in PEM form, if traces_endpoint begins with https.";
}

impl Settings {
    /// What clients may send.
    #[inline]
    pub fn limits(&self) -> Limits {
        Limits {
            key_bytes: self.max_key_bytes,
            value_bytes: self.max_value_bytes,
            keys: self.max_command_keys,
            command_bytes: self.max_command_bytes,
        }
    }

    pub fn declared(&self) -> Declared {
        Declared([
            self.maxmemory_policy,
            self.notify_keyspace_events,
            self.slowlog_log_slower_than,
            self.slowlog_max_len,
            self.latency_monitor_threshold,
            self.busy_reply_threshold,
            self.tracking_table_max_keys,
            self.acllog_max_len,
            self.acl_pubsub_default,
        ])
    }

    /// What the limit of the budget may be. Without `memory_budget`, it has room for the limits
    /// that the conf file has raised.
    pub fn budget_range(&self) -> RangeInclusive<usize> {
        if let limit @ 1.. = self.memory_budget {
            return limit..=limit;
        }
        let usual = Settings::default();
        let raised = |own: usize, usual: usize| if own > usual { own } else { 0 };
        let history = raised(self.watch_history_bytes, usual.watch_history_bytes);
        let command = raised(self.max_command_bytes, usual.max_command_bytes);
        let backlogs = raised(self.max_backlog_bytes, usual.max_backlog_bytes);
        let subscriber = match self.max_subscriber_backlog_bytes {
            0 => self.max_client_backlog_bytes,
            bytes => raised(bytes, usual.max_subscriber_backlog_bytes),
        };
        (8 * history.max(command)).max(2 * backlogs).max(3 * subscriber)..=usize::MAX
    }

    /// Bytes that the answers to one call may take.
    #[inline]
    pub fn reply_bytes(&self) -> usize {
        /// The size of a frame without the answers, at most.
        const OVERHEAD: usize = 64 << 10;
        self.max_frame_bytes - OVERHEAD
    }

    /// Heartbeat interval in ticks, at least 1.
    pub fn heartbeat_ticks(&self) -> u32 {
        ticks(self.heartbeat_ms, self.tick_ms)
    }

    /// Election timeout in ticks.
    pub fn election_ticks(&self) -> u32 {
        ticks(self.election_ms, self.tick_ms)
    }

    /// Checks the relations between keys; gives the key to blame and the problem.
    pub(crate) fn check(&self) -> Result<(), (&'static str, String)> {
        if self.sync == SyncMode::None && !self.unsafe_no_sync {
            let problem =
                "none loses acknowledged writes in a power failure; set unsafe_no_sync=on if that is meant";
            return Err(("sync", problem.to_owned()));
        }
        if (1..8 << 20).contains(&self.memory_budget) {
            return Err(("memory_budget", "must be 0, or at least 8MiB".to_owned()));
        }
        self.check_tls()?;
        self.check_resp_tls()?;
        if self.password.reveal().is_some() && self.password_file.is_some() {
            return Err(("password", "password_file is given as well".to_owned()));
        }
        if !self.cluster_secret.reveal().is_empty() && self.cluster_secret_file.is_some() {
            return Err(("cluster_secret", "cluster_secret_file is given as well".to_owned()));
        }
        for (key, directory) in [("backup_dir", &self.backup_dir), ("archive", &self.archive)] {
            let below_data = directory.as_ref().and_then(|dir| dir.strip_prefix(&self.data).ok());
            if below_data.is_some_and(|dir| dir.to_string_lossy().starts_with("node-")) {
                return Err((key, "must not be the directory of a node's data".to_owned()));
            }
        }
        if self.rdb_file.is_none() && !self.rdb_save.is_empty() {
            return Err(("rdb_save", "needs rdb_file".to_owned()));
        }
        if self.heartbeat_ms < self.tick_ms {
            let problem = format!("must not be shorter than tick_ms ({})", self.tick_ms.as_millis());
            return Err(("heartbeat_ms", problem));
        }
        if self.election_ms < 3 * self.heartbeat_ms {
            let problem =
                format!("must be at least three times heartbeat_ms ({})", self.heartbeat_ms.as_millis());
            return Err(("election_ms", problem));
        }
        if self.max_command_bytes < self.max_value_bytes {
            let problem = format!("must not be smaller than max_value_bytes ({})", self.max_value_bytes);
            return Err(("max_command_bytes", problem));
        }
        if self.max_frame_bytes < 2 * self.max_command_bytes {
            let problem = format!("must be at least twice max_command_bytes ({})", self.max_command_bytes);
            return Err(("max_frame_bytes", problem));
        }
        if self.max_inflight_bytes < self.max_command_bytes {
            let problem = format!("must not be smaller than max_command_bytes ({})", self.max_command_bytes);
            return Err(("max_inflight_bytes", problem));
        }
        Ok(())
    }
}

/// Whether a conf file may set this key.
pub(crate) fn is_key(key: &str) -> bool {
    KEYS.iter().any(|known| known.name == key)
}

fn ticks(interval: Duration, tick: Duration) -> u32 {
    let ticks = interval.as_millis().div_ceil(tick.as_millis()).max(1);
    u32::try_from(ticks).expect("both are bounded by their keys")
}

/// A path; `~` at its beginning is the home directory, as in a shell.
fn path(text: &str) -> Result<PathBuf, String> {
    let Some(rest) = text.strip_prefix('~') else {
        return if text.is_empty() { Err("is empty".to_owned()) } else { Ok(PathBuf::from(text)) };
    };
    if !rest.is_empty() && !rest.starts_with('/') {
        return Err(format!(
            "{text} is the home directory of another user in a shell, not here; a real name that begins with ~ is written ./{text}"
        ));
    }
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let home = home.ok_or_else(|| format!("{text}: this process has no home directory"))?;
    Ok(home.join(rest.trim_start_matches('/')))
}

/// As [`path`], or none.
fn file(text: &str) -> Result<Option<PathBuf>, String> {
    if is_none(text) { Ok(None) } else { path(text).map(Some) }
}

/// As [`file()`], with the usual names of standard error.
fn log_file(text: &str) -> Result<Option<PathBuf>, String> {
    match text.to_ascii_lowercase().as_str() {
        "stderr" | "-" => Ok(None),
        "stdout" => Err("stdout is written /dev/stdout, and a file of that name ./stdout".to_owned()),
        _ => file(text),
    }
}

/// A value that reads itself, or none.
fn parsed<T: FromStr<Err = String>>(text: &str) -> Result<Option<T>, String> {
    if is_none(text) { Ok(None) } else { text.parse().map(Some) }
}

/// Without a share all commands are traced, so `none` must not stand for that.
fn share(text: &str) -> Result<Option<Share>, String> {
    if text.is_empty() { Ok(None) } else { text.parse().map(Some) }
}

fn optional(text: &str) -> Result<Option<String>, String> {
    Ok(Some(text.to_owned()).filter(|text| !text.is_empty()))
}

fn text(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("is empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// Nodes of a group have neighbouring ports: ten for each of the three listeners.
const PORT_GROUP: usize = 10;

/// The lines of `nodes` nodes on this machine, each with its ports.
pub fn node_lines(nodes: usize) -> String {
    let node = |id: usize| {
        let port = 21920 + id / PORT_GROUP * 3 * PORT_GROUP + id % PORT_GROUP;
        let resp = port + PORT_GROUP;
        let http = port + 2 * PORT_GROUP;
        format!("node{id}ip=127.0.0.1\nnode{id}port={port}\nnode{id}resp={resp}\nnode{id}http={http}\n")
    };
    (0..nodes).map(node).collect::<Vec<_>>().join("\n")
}

/// The text of `conf/reference.conf`: every key with its default and what it is for.
pub fn reference() -> String {
    reference_for(1)
}

/// As [`reference()`], for a cluster of size `nodes` on this machine. Several nodes get a new
/// `cluster_secret`.
pub fn reference_for(nodes: usize) -> String {
    conf_file(nodes, nodes > 1)
}

/// As [`reference_for`], without a cluster secret: the nodes listen on loopback addresses only.
pub fn local_cluster(nodes: usize) -> String {
    conf_file(nodes, false)
}

fn conf_file(nodes: usize, has_secret: bool) -> String {
    let mut out = String::from(
        "# Every key of a configuration file, with its default. A file needs only the nodes. To change a key, remove its #, or add a line.\n\
         # `kvserver reference` prints it. Lines are key=value; # begins a comment, alone or after a blank.\n\
         # Quotes keep what is between them: data=\"disk # 1\". Sizes: 4096, 64KiB, 8MiB, 1GiB. Times: 500, 500ms, 5s.\n\
         # A value comes from the highest of: a flag (--data, --set key=value), the environment (KVSERVER_TICK_MS=20),\n\
         # the file, the default.\n\
         \n\
         # The nodes: IDs are 0 to 63. The same file serves all of them; `kvserver reference -n 3` has three.\n\
         # nodeNip and nodeNport: the peer port of node N, for the other nodes and kvctl. An IP address or a name, which is\n\
         # looked up again while the node does not answer.\n\
         # nodeNresp: for Redis clients; nodeNhttp: for the dashboard, health checks and metrics. A port on the same address or\n\
         # ip:port. Omit the key to disable the listener.\n\
         # nodeNlisten: an IP address on which node N listens instead, such as 0.0.0.0, if others reach it at nodeNip.\n\
         # nodeNzone: the data centre or availability zone of node N, such as eu-west-1a. Each node uses the value in its own file.\n\
         # nodeNwitness: with on, node N votes and stores the log and a snapshot, but loads no data and opens no Redis port. Each node uses the value in its own file.\n",
    );
    out.push_str(&node_lines(nodes));
    // The Sentinel ports and the replica ports are above the ports of all nodes.
    let offset = (nodes.div_ceil(PORT_GROUP) * 3 * PORT_GROUP).next_multiple_of(100);
    for key in KEYS {
        out.push('\n');
        let mut line = String::from("#");
        for word in key.why.split(' ') {
            if line.len() + word.len() >= 118 {
                out.push_str(&line);
                out.push('\n');
                line = String::from("#");
            }
            line.push(' ');
            line.push_str(word);
        }
        // Other keys are comments, so that they can be added, and follow the defaults of later
        // releases.
        let (mark, value) = match key.name {
            "strict_ports" => ("", "on".to_owned()),
            "sentinel_port_offset" => ("", offset.to_string()),
            "replica_port_offset" => ("", (2 * offset).to_string()),
            "hello_server" => ("", "redis".to_owned()),
            "cluster_secret" if has_secret => ("", secret::generate()),
            _ => ("#", key.default.to_owned()),
        };
        out.push_str(&format!("{line}\n# Value: {}.\n{mark}{}={value}\n", key.unit, key.name));
    }
    out
}
