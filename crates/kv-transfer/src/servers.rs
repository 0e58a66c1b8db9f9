//! What Redis servers say about themselves: `INFO`, and the slots of a Redis Cluster.

use std::collections::HashSet;

use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::{SLOTS, Slots};
use redis::{Value as Reply, cmd};

use crate::redis::{Connection, ServerAddress, is_error, typed};

pub(crate) const ONE_SHARD: &str = "the source has a part of the keys of a Redis Cluster: import from each of its \
    masters, with --force, or all at once from the URL of one node";

/// Memory that a server needs for a new client: its buffers, and a latency histogram for each
/// command at its first call.
pub(crate) const CLIENT_BYTES: u64 = 384 << 10;

/// The reply to `INFO`.
pub(crate) struct Info(String);

impl Info {
    pub(crate) fn ask(redis: &mut Connection) -> Result<Info, String> {
        Info::of(redis.ask(&cmd("INFO"))?)
    }

    /// Sends `INFO ALL`, whose reply also has the calls of each command.
    pub(crate) fn ask_all(redis: &mut Connection) -> Result<Info, String> {
        Info::of(redis.ask(cmd("INFO").arg("ALL"))?)
    }

    /// Sends `INFO`. The result has no fields if the user may not run that command.
    pub(crate) fn ask_if_allowed(redis: &mut Connection) -> Result<Info, String> {
        Info::if_allowed(redis.ask(&cmd("INFO"))?)
    }

    /// Reads the reply to `INFO`. The result is empty if the user may not run that command.
    pub(crate) fn if_allowed(reply: Reply) -> Result<Info, String> {
        if is_error(&reply, "NOPERM") { Ok(Info(String::new())) } else { Info::of(reply) }
    }

    pub(crate) fn of(reply: Reply) -> Result<Info, String> {
        let is_refused = ["NOPERM", "ERR unknown command"].iter().any(|start| is_error(&reply, start));
        let advice =
            if is_refused { ". kvctl needs INFO: allow it with +info, or import a file" } else { "" };
        let text = typed::<Vec<u8>>(reply).map_err(|problem| problem + advice)?;
        Ok(Info(String::from_utf8_lossy(&text).into_owned()))
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.field("redis_mode").or_else(|| self.field("server_mode")) == Some("sentinel")
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
    }

    pub(crate) fn is_moon(&self) -> bool {
        self.field("moon_version").is_some()
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.field("role") == Some("slave")
    }

    /// Returns the bytes below `maxmemory`. `None` if buffers count toward no limit: the server has
    /// none, is a replica, which ignores it by default, or is Moon.
    pub(crate) fn free_memory(&self) -> Option<u64> {
        let most =
            self.number("maxmemory").filter(|most| *most > 0 && !self.is_replica() && !self.is_moon())?;
        let uncounted = self.number("mem_not_counted_for_evict").unwrap_or(0);
        Some(most.saturating_sub(self.number("used_memory")?.saturating_sub(uncounted)))
    }

    /// Whether the policy of the server may choose one of its keys for eviction.
    pub(crate) fn may_evict(&self) -> bool {
        let has_ttls = |line: &str| line.starts_with("db") && !line.contains(",expires=0,");
        match self.field("maxmemory_policy") {
            Some("noeviction") => false,
            Some(policy) if policy.starts_with("volatile") => self.0.lines().any(has_ttls),
            _ => true,
        }
    }

    /// Whether the server is a cache at its limit, whose clients expect evictions.
    pub(crate) fn has_evicted(&self) -> bool {
        self.number("evicted_keys").is_some_and(|keys| keys > 0)
    }

    /// Returns the names of commands, such as `xgroup|create`, with the numbers of their calls.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.lines().filter_map(|line| {
            let (name, figures) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            Some((name, figures.split(',').next()?.parse().ok()?))
        })
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(':'))
    }

    /// Returns why the server may have only a part of the data.
    ///
    /// # Errors
    /// The server cannot list its keys.
    pub(crate) fn warnings(&self) -> Result<Vec<&'static str>, &'static str> {
        if self.field("loading") == Some("1") {
            return Err("is loading its data: try again when it is done");
        }
        if !self.0.lines().any(|line| line.trim() == "# Keyspace") {
            return Err(
                "reports no databases in INFO: name a server that holds keys, not a sentinel or a proxy",
            );
        }
        let is_cut_off = self.field("master_link_status").is_some_and(|status| status != "up");
        let cut_off = "the source is a replica without a link to its master: its keys may be old or missing";
        Ok([self.is_shard().then_some(ONE_SHARD), is_cut_off.then_some(cut_off)]
            .into_iter()
            .flatten()
            .collect())
    }

    /// Returns the databases with the numbers of their keys.
    pub(crate) fn databases(&self) -> Vec<(u64, u64)> {
        let database = |line: &str| {
            let (database, counts) = line.trim().strip_prefix("db")?.split_once(":keys=")?;
            Some((database.parse().ok()?, counts.split(',').next()?.parse().ok()?))
        };
        self.0.lines().filter_map(database).collect()
    }
}

/// The slots of a Redis Cluster, in ascending ranges.
pub(crate) struct Layout(Vec<Range>);

struct Range {
    first: u16,
    last: u16,
    master: ServerAddress,
    replicas: Vec<ServerAddress>,
}

/// Replicas come and go.
impl PartialEq for Layout {
    fn eq(&self, other: &Layout) -> bool {
        let owners =
            |all: &Layout| Vec::from_iter(all.0.iter().map(|it| (it.first, it.last, it.master.clone())));
        owners(self) == owners(other)
    }
}

impl Layout {
    /// `None` if the server is no node of a cluster, or the user may not ask it for the slots.
    pub(crate) fn ask(address: &ServerAddress) -> Result<Option<Layout>, String> {
        let mut redis = Connection::open(address)?;
        if !Info::ask(&mut redis)?.is_shard() {
            return Ok(None);
        }
        let reply = redis.ask(cmd("CLUSTER").arg("SLOTS"))?;
        if is_error(&reply, "NOPERM") {
            return Ok(None);
        }
        let number = |reply: &Reply| typed::<u16>(reply.clone()).ok();
        let node = |node: &Reply| {
            let [host, port, ..] = node.as_sequence()? else { return None };
            Some(address.neighbour(typed(host.clone()).ok()?, number(port)?))
        };
        let range = |range: Vec<Reply>| {
            let [first, last, master, replicas @ ..] = &range[..] else { return None };
            let replicas = replicas.iter().filter_map(node).collect();
            Some(Range { first: number(first)?, last: number(last)?, master: node(master)?, replicas })
        };
        let ranges: Option<Vec<_>> = typed::<Vec<Vec<Reply>>>(reply)?.into_iter().map(range).collect();
        let mut ranges =
            ranges.ok_or_else(|| format!("{address} answers CLUSTER SLOTS in an unknown form"))?;
        ranges.shared_sort_by_key(|range| range.first);
        Ok(Some(Layout(ranges)))
    }

    pub(crate) fn masters(&self) -> Vec<ServerAddress> {
        distinct(self.0.iter().map(|range| &range.master))
    }

    pub(crate) fn replicas(&self) -> Vec<ServerAddress> {
        distinct(self.0.iter().flat_map(|range| &range.replicas))
    }

    pub(crate) fn slots_of(&self, master: &ServerAddress) -> Slots {
        let own = self.0.iter().filter(|range| range.master == *master);
        own.flat_map(|range| range.first..=range.last.min(SLOTS - 1)).collect()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.0.iter().map(|range| (range.first..=range.last).len()).sum::<usize>() >= SLOTS.into()
    }
}

/// Returns a slot that a master of a Redis Cluster is migrating or importing. Some keys of such a
/// slot are at a node that the [`Layout`] does not name for it.
///
/// # Errors
/// The master does not answer, or the user may not ask.
pub(crate) fn moving_slot(master: &mut Connection) -> Result<Option<u16>, String> {
    let nodes: String = typed(master.ask(cmd("CLUSTER").arg("NODES"))?)?;
    // Only the master's own line has `[SLOT->-NODE]` and `[SLOT-<-NODE]`.
    Ok(nodes.split_whitespace().find_map(|word| word.strip_prefix('[')?.split_once('-')?.0.parse().ok()))
}

fn distinct<'a>(servers: impl Iterator<Item = &'a ServerAddress>) -> Vec<ServerAddress> {
    let mut seen = HashSet::new();
    servers.filter(|server| seen.insert(server.to_string())).cloned().collect()
}

#[cfg(test)]
impl Info {
    /// Takes fields that blanks separate.
    pub(crate) fn with(fields: &str) -> Info {
        Info(fields.replace(' ', "\r\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volatile_policy_evicts_only_keys_with_a_ttl() {
        let may_evict = |policy: &str, ttls: u64| {
            Info::with(&format!("maxmemory_policy:{policy} db0:keys=9,expires={ttls},avg_ttl=0")).may_evict()
        };
        assert!(may_evict("allkeys-lru", 0) && may_evict("volatile-lru", 1));
        assert!(!may_evict("volatile-lru", 0) && !may_evict("noeviction", 1));
    }

    #[test]
    fn a_server_that_has_a_part_of_the_data_says_so_in_info() {
        let verdict = |fields: &str| match Info(fields.replace(',', "\r\n")).warnings() {
            Ok(warnings) => warnings.join("; "),
            Err(problem) => format!("refused: {problem}"),
        };
        assert_eq!(verdict("loading:0,cluster_enabled:0,master_link_status:up,# Keyspace"), "");
        for (fields, expected) in [
            ("server_mode:cluster,cluster_enabled:1,# Keyspace", "each of its masters"),
            ("role:slave,master_link_status:down,# Keyspace", "a replica without a link"),
            ("async_loading:0,loading:1,# Keyspace", "refused: is loading"),
            ("redis_mode:sentinel,# Sentinel", "refused: reports no databases"),
        ] {
            assert!(verdict(fields).contains(expected), "{fields}: {}", verdict(fields));
        }
    }
}
