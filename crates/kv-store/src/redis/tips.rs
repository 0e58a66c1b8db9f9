//! The tips of `COMMAND INFO`. Cluster clients choose the nodes for a command by them, and combine
//! the replies. Caching clients learn which replies may differ for the same data.

/// Tips, and the commands that have them. Both are separated by blanks.
#[rustfmt::skip]
const TIPS: &[(&str, &str)] = &[
    ("nondeterministic_output",
        "client|info client|list cluster|count-failure-reports cluster|getkeysinslot cluster|info cluster|links cluster|myshardid \
         cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots dump hpttl hrandfield hscan httl lastsave migrate \
         object|encoding object|freq object|idletime object|refcount pttl spop srandmember sscan time ttl xadd xautoclaim xclaim \
         xinfo|consumers xpending xtrim zrandmember zscan"),
    ("nondeterministic_output_order",
        "command command|docs command|info command|list function|list hgetall hkeys hvals module|list sdiff sinter smembers sunion"),
    ("nondeterministic_output request_policy:all_nodes response_policy:special",
        "latency|doctor latency|graph latency|histogram latency|history latency|latest"),
    ("nondeterministic_output request_policy:all_shards response_policy:special",
        "function|stats info memory|doctor memory|malloc-stats memory|stats"),
    ("nondeterministic_output request_policy:special response_policy:special", "scan"),
    ("request_policy:all_nodes nondeterministic_output", "slowlog|get"),
    ("request_policy:all_nodes response_policy:agg_sum nondeterministic_output", "slowlog|len"),
    ("request_policy:all_nodes response_policy:agg_sum", "latency|reset"),
    ("request_policy:all_nodes response_policy:all_succeeded",
        "acl|save client|setinfo client|setname config|resetstat config|rewrite config|set script|flush script|load slowlog|reset"),
    ("request_policy:all_shards response_policy:special nondeterministic_output", "randomkey"),
    ("request_policy:all_shards nondeterministic_output_order", "keys"),
    ("request_policy:all_shards response_policy:agg_logical_and", "script|exists"),
    ("request_policy:all_shards response_policy:agg_min", "wait waitaof"),
    ("request_policy:all_shards response_policy:agg_sum", "dbsize"),
    // Functions are loaded and deleted on all shards by one call, and a second one would fail.
    ("request_policy:all_shards response_policy:all_succeeded", "flushall flushdb function|flush memory|purge ping"),
    ("request_policy:all_shards response_policy:one_succeeded", "function|kill script|kill"),
    ("request_policy:multi_shard", "mget"),
    ("request_policy:multi_shard response_policy:agg_sum", "del exists touch unlink"),
    ("request_policy:multi_shard response_policy:all_succeeded", "mset"),
];

/// Returns the tips of a command such as `mget` or `config|set`.
pub(super) fn of(command: &str) -> impl Iterator<Item = &'static str> {
    let row = TIPS.iter().find(|(_, names)| names.split_ascii_whitespace().any(|name| name == command));
    row.map_or("", |(tips, _)| tips).split_ascii_whitespace()
}
