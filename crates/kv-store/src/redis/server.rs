//! The commands about the node, its users and its cluster. `resp/local/` executes most of them.

use super::local::{Acl, Cluster, Config, HotKeys, Latency, Local, Sentinel, Slowlog};
use super::spec::*;
use super::{Reply, Result, Words, ok, too_many_arguments};

/// A change of the users could not be undone if a watched key has changed.
const NO_USERS_IN_MULTI: &str = "ERR ACL SETUSER and ACL DELUSER are not allowed in transactions";
const NO_ACL_FILE: &str = "ERR the users are kept with the data: change them with ACL SETUSER. An aclfile is read only at the start";

const LOLWUT: &str = concat!("Moon ver. ", env!("CARGO_PKG_VERSION"), "\n");

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const OWN: u32 = NOSCRIPT | ALWAYS;
    const MANAGES: u32 = ADMIN | NOSCRIPT | ALWAYS;
    const FILES: u32 = ADMIN | NOSCRIPT | NO_ASYNC_LOADING;
    let empty = |_: Words<'_>| Ok(Reply::Array(Vec::new()));
    let no_modules = |line| plain(line, |_| Err("ERR modules are not supported".into())).flags(FILES | UNLISTED);
    let latency = |line, variant| local(line, Local::Latency(variant)).flags(MANAGES);
    let hot_keys = |line, variant| local(line, Local::HotKeys(variant)).flags(ADMIN | NOSCRIPT);
    let server = family("server", "", [
        local("info [section...]", Local::Info).flags(ALWAYS | DIAGNOSTIC).categories("dangerous")
            .doc("Reports the state of the node and its cluster.").differs("Has the fields that tools use, and a section `raft`. Resident memory and CPU time may be 100 ms old."),
        local("role", Local::Role).flags(OWN | FAST | DIAGNOSTIC).categories("admin dangerous")
            .doc("Returns whether this node takes writes, and the other members that are up."),
        local("time", Local::Time).flags(ALWAYS | FAST).doc("Returns this node's clock."),
        local("monitor", Local::Monitor).flags(MANAGES)
            .doc("Shows the commands of all Redis clients of this node, until RESET or QUIT.")
            .differs("Shows a command when the node takes it, before its reply. The leader shows what scripts do. A command is truncated after 1 MiB."),
        local("save", Local::Save).flags(FILES | NO_MULTI).doc("Writes all keys to the RDB file of this node.")
            .differs("Without `rdb_file`, `SAVE` and `BGSAVE` are refused. With shards, they need the cluster port, and save the keys of its shard."),
        local("bgsave [SCHEDULE]", Local::Bgsave).flags(FILES).doc("Does the same in the background."),
        local("lastsave", Local::Lastsave).flags(ALWAYS | FAST).categories("admin dangerous")
            .doc("Returns when the RDB file was written.").differs("Until the first save, and without `rdb_file`, that is the start of the node."),
        local("bgrewriteaof", Local::RewriteAof).flags(FILES).doc("Refused: the log is compacted automatically.")
            .differs("For a backup, use `BGSAVE`."),
        local("shutdown [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]", Local::Shutdown).flags(MANAGES | NO_MULTI | ALLOW_BUSY)
            .doc("Stops a node that runs as redis-server.").differs("Otherwise refused: the service manager or a signal stops a node."),
        plain("lolwut [VERSION version]", |_| Ok(Reply::Verbatim { format: *b"txt", text: LOLWUT.into() })).flags(READONLY | FAST)
            .doc("Returns the version of the server."),
        local("replconf [(option value)...]", Local::Replconf).flags(MANAGES | ALLOW_BUSY).doc("Describes a replica before PSYNC."),
        local("psync replication-id offset", Local::Sync).arity(-3).flags(FILES | NO_MULTI).doc("Sends a replica all keys, and then their changes.")
            .differs("Needs the [right to back up](../start/migrating.md#keep-a-way-back). Each reconnect is a full copy."),
        local("sync", Local::Sync).flags(FILES | NO_MULTI).doc("Sends an RDB file to redis-cli --rdb.").differs("Only after `REPLCONF rdb-only 1`."),

        container("config").doc("Shows settings, and changes some."),
        local("config|get pattern...", Local::Config(Config::Get)).flags(MANAGES)
            .doc("Returns the settings that match a pattern.").differs("Has the few settings that tools ask for."),
        local("config|set (name value)...", Local::Config(Config::Set)).flags(MANAGES).doc("Changes settings on all nodes.")
            .differs("Changes `maxmemory`, `maxmemory-policy`, `notify-keyspace-events`, `busy-reply-threshold` (off by default), `latency-monitor-threshold`, `tracking-table-max-keys`, `acllog-max-len`, `acl-pubsub-default` and the two of the slow log, which are kept with the data. The limits of encodings are accepted without effect. The others are in the configuration file."),
        local("config|resetstat", Local::Config(Config::ResetStat)).flags(MANAGES).doc("Resets the counts of INFO."),
        plain("config|rewrite", |_| Err("ERR settings are changed in the node's conf file".into())).flags(MANAGES)
            .doc("Refused: the node does not write its configuration file."),

        container("acl").doc("Shows and changes the users and their permissions.")
            .differs("Users are kept with the data on all nodes: see [Users](../operate/security.md#users)."),
        plain("acl|cat [category]", categories).flags(OWN).doc("Lists the categories, or the commands of one."),
        local("acl|deluser username...", Local::Acl(Acl::DelUser)).flags(MANAGES).not_in_multi(NO_USERS_IN_MULTI)
            .doc("Deletes users, and closes their connections.").differs("Refused in transactions."),
        local("acl|dryrun username command [arg...]", Local::Acl(Acl::DryRun)).flags(MANAGES)
            .doc("Checks whether a user may run a command."),
        local("acl|genpass [bits]", Local::Acl(Acl::GenPass)).flags(OWN).doc("Returns a random password."),
        local("acl|getuser username", Local::Acl(Acl::GetUser)).flags(MANAGES).doc("Returns the rules of a user."),
        local("acl|list", Local::Acl(Acl::List)).flags(MANAGES).doc("Lists the users with their rules."),
        plain("acl|load", |_| Err(NO_ACL_FILE.into())).flags(MANAGES).doc("Refused: the users are kept with the data."),
        local("acl|log [count|RESET]", Local::Acl(Acl::Log)).flags(MANAGES)
            .doc("Lists the requests that this node has denied.").differs("Does not list refusals inside scripts."),
        local("acl|save", Local::Acl(Acl::Save)).flags(MANAGES).doc("Accepted: the users are on disk.")
            .differs("Refused by a `redis-server` that has `user` lines or an `aclfile`, because each start applies those."),
        local("acl|setuser username [rule...]", Local::Acl(Acl::SetUser)).flags(MANAGES).not_in_multi(NO_USERS_IN_MULTI)
            .doc("Adds or changes a user.").differs("Refused in transactions."),
        local("acl|users", Local::Acl(Acl::Users)).flags(MANAGES).doc("Lists the names of the users."),
        local("acl|whoami", Local::Acl(Acl::WhoAmI)).flags(OWN).doc("Returns the user of the connection."),

        container("slowlog").doc("Shows commands that took longer than `slowlog-log-slower-than`."),
        local("slowlog|get [count]", Local::Slowlog(Slowlog::Get)).flags(ADMIN | ALWAYS).doc("Returns the newest slow commands."),
        local("slowlog|len", Local::Slowlog(Slowlog::Len)).flags(ADMIN | ALWAYS).doc("Counts the slow commands."),
        local("slowlog|reset", Local::Slowlog(Slowlog::Reset)).flags(ADMIN | ALWAYS).doc("Empties the slow log."),

        local("changes cursor [COUNT count] [BLOCK milliseconds] [MATCH pattern] [DB index] [VALUES] [NOGROUPS] [LAG]", Local::Changes).flags(NOSCRIPT)
            .categories("keyspace read blocking")
            .doc("Returns the next cursor, and the changes of keys after `cursor` in all databases that the user may list, and all shards. `$` begins now, `-` at the oldest change, `@MILLISECONDS` at a time, and `*` with a copy of all keys."),

        container("hotkeys").doc("Finds the keys with the most requests or bytes.")
            .differs("Covers the Redis clients of all nodes that answer. The CPU time of a key is the time for which its commands have run."),
        hot_keys("hotkeys|start [METRICS count metric...] [COUNT count] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot...]", HotKeys::Start)
            .doc("Begins to count. METRICS is required, with CPU, NET or both."),
        hot_keys("hotkeys|stop", HotKeys::Stop).doc("Ends the counting, and keeps the result."),
        hot_keys("hotkeys|get", HotKeys::Get).doc("Returns the hottest keys that the user may list and read."),
        hot_keys("hotkeys|reset", HotKeys::Reset).doc("Frees the result."),

        container("latency").doc("Shows how long the commands of this node's clients take.")
            .differs("The time includes the log and its fsync. The only event is `command`."),
        latency("latency|doctor", Latency::Doctor).doc("Sums up the events."),
        latency("latency|graph event", Latency::Graph).doc("Draws the samples of an event."),
        latency("latency|histogram [command...]", Latency::Histogram).doc("Returns the distribution of each command's latency."),
        latency("latency|history event", Latency::History).doc("Returns the samples of an event."),
        latency("latency|latest", Latency::Latest).doc("Returns the newest sample of each event."),
        latency("latency|reset [event...]", Latency::Reset).doc("Removes the samples of events."),

        container("module").doc("Answers as a Redis without modules."),
        plain("module|list", empty).flags(ADMIN | NOSCRIPT).doc("Returns no modules."),
        no_modules("module|load path [arg...]"),
        no_modules("module|loadex path [arg...]"),
        no_modules("module|unload name"),
    ]);
    let subcommand = |line, variant| local(line, Local::Cluster(variant)).flags(STALE);
    let cluster = family("cluster", "", [
        container("cluster").doc("Describes the cluster.")
            .differs("The leader of a [shard](../operate/shards.md) is its master. See [health](../operate/monitoring.md#health-of-the-members)."),
        subcommand("cluster|countkeysinslot slot", Cluster::CountKeys).doc("Counts the keys of a slot.").differs("Without shards it looks at all keys. `GETKEYSINSLOT` always does."),
        subcommand("cluster|getkeysinslot slot count", Cluster::GetKeys).doc("Returns keys of a slot."),
        subcommand("cluster|myshardid", Cluster::MyShardId).doc("Returns the ID of this node's shard."),
        subcommand("cluster|replicas node-id", Cluster::Replicas).flags(ADMIN).doc("Lists the other members of a leader's shard."),
        subcommand("cluster|slaves node-id", Cluster::Replicas).flags(ADMIN).doc("The same as CLUSTER REPLICAS."),
        subcommand("cluster|info", Cluster::Info).doc("Reports whether the cluster has a leader."),
        subcommand("cluster|keyslot key", Cluster::KeySlot).doc("Returns the slot of a key."),
        subcommand("cluster|myid", Cluster::MyId).doc("Returns the ID of this node."),
        subcommand("cluster|nodes", Cluster::Nodes).doc("Lists the members."),
        subcommand("cluster|shards", Cluster::Shards).doc("Returns the shards with their members."),
        subcommand("cluster|slots", Cluster::Slots).doc("Returns the slots with the members that are up."),
    ]);
    let routing = family("cluster", "connection", [
        local("readonly [STALE milliseconds]", Local::ReadOnly).flags(ALWAYS | FAST)
            .doc("With STALE, lets this node answer reads that are at most the given milliseconds old. Without it, they are linearizable.")
            .differs("`STALE` is not in Redis: see [Local reads](../develop/reads.md#local-reads)."),
        local("readwrite", Local::ReadOnly).flags(ALWAYS | FAST).doc("Makes reads linearizable again. Every node takes writes."),
        plain("asking", ok).flags(FAST).doc("Accepted: a slot is never in two shards, so there is no ASK."),
    ]);
    let wait = family("generic", "connection", [
        local("wait replicas timeout", Local::Wait)
            .doc("Waits until the given number of other nodes have the acknowledged writes, and counts them.")
            .differs("Waits at most `request_timeout_ms`, and not for members that are down. With shards, the plain port counts only a majority of the node's shard."),
        local("waitaof local replicas timeout", Local::WaitAof).doc("As WAIT, for copies on disk. The first copy counts as the local one.")
            .differs("Counts nodes of the cluster, and no Redis replicas. With `sync=none` there are no copies on disk."),
    ]);
    let subcommand = |line, variant| local(line, Local::Sentinel(variant)).flags(OWN | DIAGNOSTIC);
    let sentinel = family("cluster", "", [
        container("sentinel").doc("Names the leader as the master of a Sentinel.")
            .differs("Every node answers on its Sentinel port, and without `strict_ports` on all ports: see [Sentinel clients](../develop/clients.md#sentinel-clients)."),
        subcommand("sentinel|ckquorum name", Sentinel::CheckQuorum).doc("Reports whether a majority of the voters is up."),
        local("sentinel|failover name", Local::Sentinel(Sentinel::Failover)).flags(MANAGES).doc("Transfers the leadership to another voter.")
            .differs("Replies after the transfer."),
        subcommand("sentinel|get-master-addr-by-name name", Sentinel::Address).doc("Returns the address of the leader."),
        subcommand("sentinel|master name", Sentinel::Master).doc("Describes the leader."),
        subcommand("sentinel|masters", Sentinel::Masters).doc("Lists the one master."),
        subcommand("sentinel|myid", Sentinel::MyId).doc("Returns the ID of this node."),
        subcommand("sentinel|replicas name", Sentinel::Replicas).doc("Lists the members that do not lead.").differs("Lists none without `replica_port_offset`."),
        subcommand("sentinel|sentinels name", Sentinel::Sentinels).doc("Lists the other members."),
        subcommand("sentinel|slaves name", Sentinel::Replicas).doc("The same as SENTINEL REPLICAS."),
    ]);
    [server, cluster, routing, wait, sentinel].concat()
}

fn categories(words: Words<'_>) -> Result {
    let name = match words.len() {
        2 => return Ok(Reply::Array(CATEGORIES.map(Reply::text).into())),
        3 => words.text(2),
        _ => return Err(too_many_arguments(&words.0)),
    };
    category(&name).ok_or_else(|| format!("ERR Unknown category '{name}'"))?;
    let rows = super::rows()
        .iter()
        .filter(|row| row.is_in(&name) && !row.command().has(UNLISTED | INTERNAL | MISSING));
    Ok(Reply::Array(rows.map(|row| Reply::text(row.name)).collect()))
}
