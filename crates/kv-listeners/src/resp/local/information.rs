//! Commands about the node: INFO, MEMORY STATS and TIME.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use kv_node::group::EXPIRY_PERIOD;
use kv_node::shards::Port;
use kv_process::background::Job;
use kv_process::metrics::process;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::events::Topic;
use kv_protocol::command::since::COMPATIBLE_REDIS;
use kv_protocol::command::{DatabaseCounts, NodeStatus, Reply, Role};
use kv_protocol::turn;
use kv_script::{self, digest};
use kv_store::redis;
use kv_values::budget::{Budget, Part};
use raft_core::replica::{LoadStage, Loading};

use super::layout::Endpoint;
use super::role::{self, Link};
use super::{Context, lower, sentinel};
use crate::resp::decode::Arguments;
use crate::resp::latency::Figures;
use crate::resp::ports::PortKind;
use crate::resp::state::ServerState;

pub(super) fn time(context: &mut Context<'_>) {
    let now = unix_time();
    context.out.array(2);
    context.out.bulk(now.as_secs().to_string().as_bytes());
    context.out.bulk(now.subsec_micros().to_string().as_bytes());
}

/// `INFO [section ...]`
pub(super) fn info(context: &mut Context<'_>, words: Arguments<'_>) {
    let wanted: Vec<String> = (1..words.len()).map(|index| lower(words, index)).collect();
    let text = text(context.server, context.connection.local, &wanted);
    context.out.verbatim(&text, context.session.version);
}

/// Returns the sections with these names, which are in lower case.
pub(in crate::resp) fn text(server: &ServerState, local: SocketAddr, wanted: &[String]) -> String {
    let is_wanted = |names: &[&str]| wanted.iter().any(|wanted| names.contains(&wanted.as_str()));
    let every = is_wanted(&["all", "everything"]);
    let usual = every || wanted.is_empty() || is_wanted(&["default"]);
    let mut text = String::with_capacity(if usual { 8 << 10 } else { 1 << 10 });
    let is_sentinel = server.ports.kind(local.port()) == PortKind::Sentinel;
    let has_section = |title| match title {
        "Server" | "Clients" | "Stats" | "CPU" => true,
        "Sentinel" => is_sentinel,
        _ => !(is_sentinel && server.ports.is_strict),
    };
    let source = Source::new(server, local);
    for (title, section) in SECTIONS.iter().filter(|(title, _)| has_section(*title)) {
        // As in Redis, two sections are shown on request only.
        let is_usual = !matches!(*title, "Commandstats" | "Latencystats");
        if every || wanted.iter().any(|name| name.eq_ignore_ascii_case(title)) || (usual && is_usual) {
            write!(text, "{}# {title}\r\n", if text.is_empty() { "" } else { "\r\n" })
                .expect("writing to a String does not fail");
            section(&source, &mut |key, value| {
                text.extend([key, ":"]);
                write!(text, "{value}").expect("writing to a String does not fail");
                text.push_str("\r\n");
            });
        }
    }
    text
}

/// What a section describes.
struct Source<'a> {
    server: &'a ServerState,
    /// The address that the client has reached.
    local: SocketAddr,
    status: OnceCell<NodeStatus>,
}

impl Source<'_> {
    fn new(server: &ServerState, local: SocketAddr) -> Source<'_> {
        Source { server, local, status: OnceCell::new() }
    }

    fn status(&self) -> &NodeStatus {
        self.status.get_or_init(|| self.server.node.brief_status())
    }
}

type Put<'a> = &'a mut dyn FnMut(&str, &dyn std::fmt::Display);
type Section = fn(&Source<'_>, Put<'_>);

/// By title. Clients name them in any case.
const SECTIONS: &[(&str, Section)] = &[
    ("Server", server_section),
    ("Clients", clients_section),
    ("Memory", memory_section),
    ("Persistence", persistence_section),
    ("Stats", stats_section),
    ("Replication", replication_section),
    ("Raft", raft_section),
    ("CPU", cpu_section),
    ("Commandstats", commands_section),
    ("Errorstats", errors_section),
    ("Latencystats", latencies_section),
    ("Cluster", |it, put| {
        put("cluster_enabled", &u8::from(it.server.port_of(it.local.port()) == Port::Cluster))
    }),
    ("Keyspace", keyspace_section),
    ("Sentinel", sentinel_section),
];

fn server_section(source: &Source<'_>, put: Put<'_>) {
    let status = source.status();
    let uptime = status.uptime_ms / 1000;
    put("redis_version", &COMPATIBLE_REDIS);
    put("redis_mode", &source.server.mode_of(source.local.port()));
    put("moon_version", &env!("CARGO_PKG_VERSION"));
    put("os", &std::env::consts::OS);
    put("arch_bits", &usize::BITS);
    put("process_id", &process::id());
    put("run_id", &digest(&source.server.run_id.to_le_bytes()));
    put("tcp_port", &source.local.port());
    put("uptime_in_seconds", &uptime);
    put("uptime_in_days", &(uptime / 86_400));
    put("server_time_usec", &unix_time().as_micros());
    for name in ["hz", "configured_hz"] {
        put(name, &(1000 / EXPIRY_PERIOD.as_millis()));
    }
    let executable = std::env::current_exe().unwrap_or_default();
    put("executable", &executable.display());
}

fn clients_section(source: &Source<'_>, put: Put<'_>) {
    put("connected_clients", &source.server.listener.len());
    put("maxclients", &source.server.config.max_clients);
    let blocked = source.server.blocked.count.load(Ordering::Relaxed);
    put("blocked_clients", &blocked);
    put("tracking_clients", &source.server.tracking_table.clients());
    let has_subscribers = !source.server.subscriptions.is_empty();
    let connections = if has_subscribers || blocked > 0 { source.server.listener.list() } else { Vec::new() };
    put("pubsub_clients", &connections.iter().filter(|it| it.data.is_subscriber()).count());
    // `collect` would sort all keys at once.
    let mut keys = BTreeSet::new();
    keys.extend(turn::paced(connections.iter().flat_map(|it| it.data.awaited_keys())));
    put("total_blocking_keys", &keys.len());
    put("sentinel_clients_present", &u8::from(sentinel::mark::has_clients(source.server)));
}

fn memory_section(source: &Source<'_>, put: Put<'_>) {
    let sample = process::recent();
    let process::Resident { bytes: resident, peak_bytes: peak, anonymous_bytes } = sample.resident;
    let databases = source.server.node.databases();
    let dataset: u64 = databases.iter().map(|counts| counts.bytes).sum();
    let limited: u64 = databases.iter().map(DatabaseCounts::memory_bytes).sum();
    let budget = current_budget(source.server);
    let unlimited = source.server.startup_bytes + budget.used() as u64;
    let used = limited + unlimited;
    for (name, bytes) in [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("total_system_memory", sample.machine_bytes),
        ("used_memory_lua", kv_script::memory_bytes() as u64),
        ("maxmemory", source.server.node.memory().limit()),
    ] {
        put(name, &bytes);
        put(&[name, "_human"].concat(), &human(bytes));
    }
    put("used_memory_peak_perc", &format_args!("{:.2}%", 100.0 * used as f64 / peak.max(1) as f64));
    put("used_memory_dataset", &dataset);
    put("number_of_cached_scripts", &source.server.node.remembered_scripts());
    put("used_memory_overhead", &used.saturating_sub(dataset));
    put("maxmemory_policy", &source.server.policy());
    put("used_memory_startup", &source.server.startup_bytes);
    put("mem_not_counted_for_evict", &unlimited);
    put("mem_replication_backlog", &(budget.part(Part::Log) + budget.part(Part::History)));
    put("mem_clients_normal", &budget.used_by_clients());
    put("mem_budget_limit", &budget.limit());
    put("mem_budget_used", &budget.used());
    budget.parts().for_each(|(name, bytes)| put(&["mem_budget_", name].concat(), &bytes));
    put("mem_fragmentation_ratio", &format_args!("{:.2}", resident as f64 / used.max(1) as f64));
    put("mem_fragmentation_bytes", &(resident.cast_signed() - used.cast_signed()));
    let allocated = limited + budget.used() as u64;
    let active = anonymous_bytes.max(allocated);
    put("allocator_allocated", &allocated);
    put("allocator_active", &active);
    put("allocator_resident", &active);
    put("allocator_frag_ratio", &format_args!("{:.2}", active as f64 / allocated.max(1) as f64));
    put("allocator_frag_bytes", &(active - allocated));
    put("mem_allocator", &"mimalloc");
    let defragments = source.server.node.memory().defragmenter.figures().is_running();
    put("active_defrag_running", &u8::from(defragments));
    put("lazyfree_pending_objects", &kv_values::value::lazily_freed().0);
    put("lazyfreed_objects", &source.server.statistics.totals().lazily_freed);
}

fn current_budget(server: &ServerState) -> &Budget {
    server.node.current_budget()
}

/// `MEMORY STATS`: figures of `INFO memory` under Redis' names, and the budget.
pub(super) fn memory_stats(context: &mut Context<'_>) {
    const NAMES: [(&str, &str); 7] = [
        ("used_memory_peak", "peak.allocated"),
        ("used_memory", "total.allocated"),
        ("used_memory_startup", "startup.allocated"),
        ("mem_replication_backlog", "replication.backlog"),
        ("mem_clients_normal", "clients.normal"),
        ("used_memory_overhead", "overhead.total"),
        ("used_memory_dataset", "dataset.bytes"),
    ];
    let keys = context.server.node.brief_status().keys;
    let mut figures = vec![(Reply::text("keys.count"), redis::count(keys as usize))];
    let source = Source::new(context.server, context.connection.local);
    memory_section(&source, &mut |key, value| {
        let name = match key.strip_prefix("mem_budget_") {
            Some(part) => Some(Reply::text(format!("budget.{part}"))),
            None => NAMES.iter().find(|(own, _)| *own == key).map(|(_, name)| Reply::text(name)),
        };
        figures.extend(name.zip(value.to_string().parse().ok().map(Reply::Integer)));
    });
    context.out.reply(&Reply::Map(figures), context.session.version);
}

/// A size in the words of Redis.
fn human(bytes: u64) -> String {
    let units = [("G", 30), ("M", 20), ("K", 10)];
    match units.iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.2}{unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes}B"),
    }
}

fn persistence_section(source: &Source<'_>, put: Put<'_>) {
    let status = source.status();
    let failing = source.server.node.failing_jobs();
    let verdict =
        |jobs: [Job; 2]| if jobs.iter().any(|job| failing.contains_key(job.name())) { "err" } else { "ok" };
    let loading = source.server.node.loading();
    let is_starting = status.role == Role::Starting || source.server.lifecycle.is_loading();
    put("loading", &u8::from(is_starting || loading.is_some()));
    if let Some(Loading { stage, done, total, .. }) = loading {
        let unit = if stage == LoadStage::Replay { "entries" } else { "bytes" };
        put("loading_stage", &format!("{stage:?}").to_lowercase());
        put(&format!("loading_total_{unit}"), &total);
        put(&format!("loading_loaded_{unit}"), &done);
        put("loading_loaded_perc", &format!("{:.2}", 100.0 * done as f64 / total.max(1) as f64));
    }
    put("aof_enabled", &u8::from(source.server.lifecycle.is_append_only()));
    // The log is never rewritten: a snapshot replaces its oldest files.
    put("aof_rewrite_in_progress", &0);
    put("aof_rewrite_scheduled", &0);
    put("aof_last_bgrewrite_status", &verdict([Job::SnapshotSave, Job::SnapshotFile]));
    put("aof_last_write_status", &verdict([Job::Log, Job::LogFiles]));
    if let Some(file) = &source.server.rdb_file {
        let save = file.status();
        put("rdb_bgsave_in_progress", &u8::from(save.is_saving));
        put("rdb_changes_since_last_save", &file.changes());
        put("rdb_last_save_time", &save.saved_at);
        put("rdb_last_bgsave_status", &if save.has_failed { "err" } else { "ok" });
        put("rdb_saves", &save.saves);
    } else {
        put("rdb_bgsave_in_progress", &0);
        put("rdb_changes_since_last_save", &status.applied_index.saturating_sub(status.snapshot_index));
        put("rdb_last_save_time", &source.server.last_save());
        put("rdb_last_bgsave_status", &verdict([Job::SnapshotSave, Job::SnapshotFile]));
    }
    put("failing_jobs", &Vec::from_iter(failing.keys().copied()).join(","));
    put("wal_fsyncs", &status.fsyncs);
    put("wal_bytes", &status.wal_bytes);
}

fn stats_section(source: &Source<'_>, put: Put<'_>) {
    let totals = source.server.statistics.totals();
    put("total_connections_received", &totals.connections);
    put("rejected_connections", &totals.refused);
    put("total_commands_processed", &totals.commands);
    put("total_net_input_bytes", &totals.received_bytes);
    put("total_net_output_bytes", &totals.sent_bytes);
    put("protocol_errors", &totals.protocol_errors);
    put("instantaneous_ops_per_sec", &source.server.statistics.commands_per_second());
    put("keyspace_hits", &totals.hits);
    put("keyspace_misses", &totals.misses);
    put("expired_keys", &totals.ended_keys);
    put("total_error_replies", &source.server.statistics.errors.all().values().sum::<u64>());
    put("evicted_clients", &source.server.budget.evicted_clients());
    put("budget_refused_commands", &source.server.budget.refused_commands());
    put("evicted_keys", &source.server.node.memory().evicted_keys());
    for (name, topic) in
        ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"].into_iter().zip(Topic::ALL)
    {
        put(name, &source.server.subscriptions.len(topic));
    }
    for (name, count) in ["tracking_total_keys", "tracking_total_items", "tracking_total_prefixes"]
        .into_iter()
        .zip(source.server.tracking_table.counts())
    {
        put(name, &count);
    }
    put("latest_fork_usec", &0);
    let figures = source.server.node.memory().defragmenter.figures();
    put("active_defrag_hits", &figures.moves.hits);
    put("active_defrag_misses", &figures.moves.misses);
    put("active_defrag_key_hits", &figures.moves.key_hits);
    put("active_defrag_key_misses", &figures.moves.key_misses);
    put("total_active_defrag_time", &figures.total_time().as_millis());
    put("current_active_defrag_time", &figures.current_time().as_millis());
    for (name, reason) in
        [("auth", "auth"), ("cmd", "command"), ("key", "key"), ("channel", "channel"), ("db", "database")]
    {
        put(&format!("acl_access_denied_{name}"), &source.server.access.denials.count(reason));
    }
}

/// As `ROLE`. Who leads is the raft section's matter.
fn replication_section(source: &Source<'_>, put: Put<'_>) {
    let role::Role { offset, follows, replicas } = role::Role::of(source.server, source.local);
    put("role", if follows.is_some() { &"slave" } else { &"master" });
    match follows {
        None => {}
        Some(Link::Up(master)) => {
            put("master_host", &master.host);
            put("master_port", &master.port);
            put("master_link_status", &"up");
            put("slave_repl_offset", &offset);
        }
        Some(Link::Down) => {
            put("master_host", &"?");
            put("master_port", &0);
            put("master_link_status", &"down");
        }
    }
    put("connected_slaves", &replicas.len());
    for (index, (Endpoint { host, port, .. }, offset)) in replicas.iter().enumerate() {
        put(
            &format!("slave{index}"),
            &format_args!("ip={host},port={port},state=online,offset={offset},lag=0"),
        );
    }
    // The offset is an index of the log, which all members of a cluster share.

    put("master_replid", &format_args!("{:040x}", source.server.node.cluster_id()));
    put("master_repl_offset", &offset);
    let store = source.server.node.store();
    put("connected_redis_replicas", &store.capture.replicas());
    if let Some(followed) = store.view().source() {
        put("source_address", &followed.address);
        put("source_phase", &format!("{:?}", followed.phase).to_lowercase());
        put("source_offset", &followed.offset());
    }
}

fn sentinel_section(source: &Source<'_>, put: Put<'_>) {
    let master = sentinel::summary(source.server, source.local);
    put("sentinel_masters", &u8::from(master.is_some()));
    put("sentinel_tilt", &0);
    master.iter().for_each(|master| put("master0", master));
}

fn raft_section(source: &Source<'_>, put: Put<'_>) {
    let status = source.status();
    let leader = status.leader_id.map_or_else(|| "none".to_owned(), |id| id.to_string());
    put("raft_id", &status.id);
    put("raft_role", &status.role.as_str());
    put("raft_term", &status.term);
    put("raft_leader_id", &leader);
    put("raft_commit_index", &status.commit_index);
    put("raft_applied_index", &status.applied_index);
    put("raft_last_log_index", &status.last_log_index);
    put("raft_snapshot_index", &status.snapshot_index);
    put("raft_nodes", &status.members.len());
}

fn cpu_section(_: &Source<'_>, put: Put<'_>) {
    let usage = process::recent().usage;
    put("used_cpu_sys", &format_args!("{:.6}", usage.system_seconds));
    put("used_cpu_user", &format_args!("{:.6}", usage.cpu_seconds - usage.system_seconds));
}

/// How often each command was called, and how long the node took for it.
fn commands_section(source: &Source<'_>, put: Put<'_>) {
    for (spec, Figures { calls, nanoseconds, rejected, failed }) in
        source.server.statistics.latencies.figures()
    {
        let microseconds = nanoseconds / 1000;
        if calls + rejected > 0 {
            let each = microseconds as f64 / calls.max(1) as f64;
            let figures = format_args!(
                "calls={calls},usec={microseconds},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
            );
            put(&format!("cmdstat_{}", spec.name), &figures);
        }
    }
}

/// The percentiles of the time of each command.
fn latencies_section(source: &Source<'_>, put: Put<'_>) {
    let latencies = &source.server.statistics.latencies;
    let percentiles = latencies.percentiles.lock(|percentiles| percentiles.clone());
    if !latencies.is_tracking.load(Ordering::Relaxed) {
        return;
    }
    for (spec, distribution) in latencies.distributions() {
        let figure = |percent: &f64| {
            format!(
                "p{percent}={:.3}",
                distribution.percentile(*percent).unwrap_or_default().as_secs_f64() * 1e6
            )
        };
        let figures: Vec<String> = percentiles.iter().map(figure).collect();
        put(&format!("latency_percentiles_usec_{}", spec.name), &figures.join(","));
    }
}

/// How often clients got each error.
fn errors_section(source: &Source<'_>, put: Put<'_>) {
    for (code, count) in source.server.statistics.errors.all() {
        put(&format!("errorstat_{}", code.replace(['\r', '\n', ':'], "_")), &format_args!("count={count}"));
    }
}

fn keyspace_section(source: &Source<'_>, put: Put<'_>) {
    for (database, counts) in source.server.node.databases().into_iter().enumerate() {
        if counts.keys > 0 {
            let figures = format_args!("keys={},expires={},avg_ttl=0", counts.keys, counts.ending);
            put(&format!("db{database}"), &figures);
        }
    }
}
