//! `CONFIG`: the settings that Redis tools ask for.
//!
//! The node's own settings are in its conf file. `CONFIG SET` changes some on all nodes: they are
//! kept with the data. The save points, `activedefrag` and latency tracking are the node's own.

use std::sync::atomic::Ordering;

use kv_config::SyncMode;
use kv_config::redis_values::SavePoints;
use kv_config::stored::{self, CHANNELS_SETTING, POLICY_NAMES, POLICY_SETTING, Stored};
use kv_node::shards::Port;
use kv_protocol::command::events::{EVENTS_SETTING, Events};
use kv_protocol::command::glob::{LONG_PATTERNS, MAX_NAME_PATTERN_BYTES, Matcher};
use kv_protocol::command::{Error, Refusal};
use kv_store::redis::{Config, wrong_arguments};

use super::{Context, integer, lower};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::state::ServerState;

const MEMORY: &str = "maxmemory";
const DEFRAGMENTATION: &str = "activedefrag";
const SAVE: &str = "save";
const TRACKING: &str = "latency-tracking";
const PERCENTILES: &str = "latency-tracking-info-percentiles";

const IMMUTABLE: &str = "can't set immutable config: it is set in the node's configuration file";

/// `INFO` computes each percentile for each command.
const MAX_PERCENTILES: usize = 100;

/// The limits of Redis' encodings and defragmentation, with those that apply here. Programs may set
/// them, without effect.
#[rustfmt::skip]
const FIXED: &[(&str, i64)] = &[
    ("hash-max-listpack-entries", 512), ("hash-max-listpack-value", 64), ("hash-max-ziplist-entries", 512), ("hash-max-ziplist-value", 64),
    ("zset-max-listpack-entries", 128), ("zset-max-listpack-value", 64), ("zset-max-ziplist-entries", 128), ("zset-max-ziplist-value", 64),
    ("set-max-listpack-entries", 128), ("set-max-listpack-value", 64), ("set-max-intset-entries", 512),
    ("list-max-listpack-size", 128), ("list-max-ziplist-size", 128), ("list-compress-depth", 0),
    ("stream-node-max-entries", 100), ("stream-node-max-bytes", 0), ("hll-sparse-max-bytes", 3000),
    ("active-defrag-ignore-bytes", 40 << 20), ("active-defrag-threshold-lower", 15), ("active-defrag-threshold-upper", 15),
    ("active-defrag-cycle-min", 8), ("active-defrag-cycle-max", 67), ("active-defrag-max-scan-fields", 1000),
];

pub(super) fn config(context: &mut Context<'_>, subcommand: Config, words: Arguments<'_>) {
    match subcommand {
        Config::Get => get(context, words),
        Config::Set if !words.len().is_multiple_of(2) => context.fail(wrong_arguments("config|set")),
        Config::Set => match await_settings(context).and_then(|()| set(context, words)) {
            Ok(()) => context.out.ok(),
            Err(line) => context.reply_error(&line),
        },
        Config::ResetStat => {
            context.server.statistics.reset_totals();
            context.out.ok();
        }
    }
}

const STAYS_PERSISTENT: &str = "the node would still write every change to its log: restart it with this setting to keep no keys on disk";

/// The settings whose name `is_asked`, with their values.
fn all(context: &Context<'_>, mut is_asked: impl FnMut(&str) -> bool) -> Vec<(&'static str, String)> {
    let server = &**context.server;
    server.follow_settings();
    let ServerState { config, settings, statistics, rdb_file, node, .. } = server;
    let latencies = &statistics.latencies;
    let local = context.connection.local;
    let yes_if = |is_on: bool| if is_on { "yes" } else { "no" }.to_owned();
    let stored = |name| node.setting(name).unwrap_or(0);
    let percentiles = || latencies.percentiles.lock(|all| Vec::from_iter(all.iter().map(f64::to_string)));
    let save_points = || rdb_file.as_ref().map(|file| file.save_points.lock(|points| points.to_string()));
    let own: [(&str, &dyn Fn() -> String); _] = [
        (DEFRAGMENTATION, &|| yes_if(node.memory().defragmenter.is_enabled())),
        (TRACKING, &|| yes_if(latencies.is_tracking.load(Ordering::Relaxed))),
        (PERCENTILES, &|| percentiles().join(" ")),
        (SAVE, &|| save_points().unwrap_or_default()),
        ("appendonly", &|| yes_if(server.lifecycle.is_append_only())),
        ("appendfsync", &|| if node.settings().sync == SyncMode::Full { "always" } else { "no" }.into()),
        (MEMORY, &|| server.node.memory().limit().to_string()),
        (POLICY_SETTING, &|| server.policy().into()),
        (CHANNELS_SETTING, &|| {
            Stored { name: CHANNELS_SETTING, value: stored(CHANNELS_SETTING) }.to_string()
        }),
        ("maxmemory-samples", &|| "5".into()),
        // Connections have limits of their own.
        ("maxmemory-clients", &|| "0".into()),
        ("databases", &|| node.settings().databases.to_string()),
        ("maxclients", &|| config.max_clients.to_string()),
        ("tcp-keepalive", &|| config.keepalive.map_or(0, |time| time.as_secs()).to_string()),
        ("timeout", &|| config.idle_timeout.map_or(0, |timeout| timeout.as_secs()).to_string()),
        (EVENTS_SETTING, &|| Events(stored(EVENTS_SETTING) as u16).letters()),
        ("proto-max-bulk-len", &|| config.limits.bulk_bytes.to_string()),
        ("cluster-enabled", &|| yes_if(server.port_of(local.port()) == Port::Cluster)),
        ("daemonize", &|| "no".into()),
        ("bind", &|| local.ip().to_string()),
        ("port", &|| local.port().to_string()),
        // To its clients, every node is a master.
        ("replicaof", &String::new),
        ("slaveof", &String::new),
    ];
    let mut all =
        Vec::from_iter(own.iter().filter(|it| is_asked(it.0)).map(|(name, value)| (*name, value())));
    all.extend(files(server).into_iter().filter(|it| is_asked(it.0)));
    let numbers = settings.all().chain(FIXED.iter().copied()).filter(|it| is_asked(it.0));
    all.extend(numbers.map(|(name, value)| (name, value.to_string())));
    all
}

/// The settings by which backup scripts find the RDB file, and clients the Unix socket.
fn files(server: &ServerState) -> Vec<(&'static str, String)> {
    let mut files = Vec::new();
    let path = server.rdb_file.as_ref().and_then(|file| std::path::absolute(file.path()).ok());
    if let Some((directory, name)) = path.as_ref().and_then(|path| path.parent().zip(path.file_name())) {
        files.extend([("dir", directory.display().to_string()), ("dbfilename", name.display().to_string())]);
    }
    let socket = server.node.settings().unix_socket.as_ref();
    files.extend(socket.map(|path| ("unixsocket", path.display().to_string())));
    files
}

/// Waits until a node that starts has applied the settings that are kept with the data.
pub(super) fn await_settings(context: &mut Context<'_>) -> Result<(), ErrorLine> {
    let server = context.server;
    if server.access.knew_users() {
        return Ok(());
    }
    let applied = context.ask_cluster(|_, deadline| server.node.state_now(deadline).map(drop));
    applied.map_err(|_| Error::refused(Refusal::Starting).into())
}

fn get(context: &mut Context<'_>, words: Arguments<'_>) {
    if words.tail(2).map(|pattern| pattern.len().max(1)).sum::<usize>() > MAX_NAME_PATTERN_BYTES {
        return context.out.error(LONG_PATTERNS);
    }
    let patterns: Vec<Vec<u8>> = words.tail(2).map(<[u8]>::to_ascii_lowercase).collect();
    let mut matcher = Matcher::default();
    let mut is_asked = |name: &str| patterns.iter().any(|pattern| matcher.matches(pattern, name.as_bytes()));
    let mut stored = stored::ROWS.iter().flat_map(|row| row.names).chain(&[
        MEMORY,
        POLICY_SETTING,
        EVENTS_SETTING,
        CHANNELS_SETTING,
    ]);
    if !context.server.access.knew_users()
        && stored.any(|name| is_asked(name))
        && let Err(line) = await_settings(context)
    {
        return context.reply_error(&line);
    }
    let chosen = all(context, is_asked);
    context.out.map(chosen.len(), context.session.version);
    for (name, value) in chosen {
        context.out.bulk(name.as_bytes());
        context.out.bulk(value.as_bytes());
    }
}

/// Changes all settings of a command, or none.
fn set(context: &mut Context<'_>, words: Arguments<'_>) -> Result<(), ErrorLine> {
    let known = all(context, |_| true);
    let mut names: Vec<&str> = Vec::new();
    let mut changes = Vec::new();
    let mut is_tracking = None;
    let mut defragments = None;
    let mut percentiles = None;
    let mut save_points = None;
    for index in (2..words.len()).step_by(2) {
        let name = lower(words, index);
        // The value may be a password: errors do not repeat it.
        let Some((name, present)) = known.iter().find(|(own, _)| *own == name) else {
            let shown: String = name.chars().take(128).collect();
            return Err(
                format!("ERR Unknown option or number of arguments for CONFIG SET - '{shown}'").into()
            );
        };
        let failed = |reason: &str| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        };
        let row = stored::find(name).map(|(_, row)| row);
        let value = words.get(index + 1);
        let kept_as = row.map_or(*name, |row| row.names[0]);
        if names.contains(&kept_as) {
            return Err(failed("duplicate parameter").into());
        }
        names.push(kept_as);
        let value = match row.map(|row| &row.range) {
            None if *name == TRACKING => {
                is_tracking = Some(yes_or_no(value).map_err(failed)?);
                None
            }
            None if *name == DEFRAGMENTATION => {
                defragments = Some(yes_or_no(value).map_err(failed)?);
                None
            }
            None if *name == SAVE && context.server.rdb_file.is_some() => {
                let points: SavePoints =
                    String::from_utf8_lossy(value).parse().map_err(|_| failed("Invalid save parameters"))?;
                let ends_persistence = points.is_empty() && !context.server.lifecycle.is_append_only();
                if ends_persistence && !context.server.node.settings().is_transient {
                    return Err(failed(STAYS_PERSISTENT).into());
                }
                save_points = Some(points);
                None
            }
            None if *name == PERCENTILES => {
                percentiles = Some(percents(value).map_err(failed)?);
                None
            }
            None => read(name, present, value).map_err(failed)?,
            Some(range) => Some(integer(value).ok().filter(|it| range.contains(it)).ok_or_else(|| {
                failed(&format!("argument must be between {} and {} inclusive", range.start(), range.end()))
            })?),
        };
        changes.extend(value.map(|value| (kept_as, value)));
    }
    let kept = keep(context, changes);
    context.audit(words, &kept);
    kept?;
    if let (Some(file), Some(new)) = (&context.server.rdb_file, save_points) {
        file.save_points.lock(|own| *own = new);
    }
    if let Some(is_enabled) = defragments {
        context.server.node.memory().defragmenter.set_enabled(is_enabled);
    }
    let latencies = &context.server.statistics.latencies;
    is_tracking.into_iter().for_each(|is_on| latencies.is_tracking.store(is_on, Ordering::Relaxed));
    percentiles.into_iter().for_each(|new| latencies.percentiles.lock(|own| *own = new));
    Ok(())
}

/// Changes settings on all nodes.
fn keep(context: &mut Context<'_>, changes: Vec<(&str, i64)>) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }
    context.ask_cluster(|server, deadline| server.node.keep_settings(&changes, deadline))?;
    context.server.follow_settings();
    Ok(())
}

/// Reads the new value of a setting. `None` if it cannot be changed, and has this value already.
fn read(name: &str, present: &str, value: &[u8]) -> Result<Option<i64>, &'static str> {
    match name {
        MEMORY => {
            memory(value).map(|bytes| Some(bytes.cast_signed())).ok_or("argument must be a memory value")
        }
        "dir" | "dbfilename" | "unixsocket" if value != present.as_bytes() => Err(IMMUTABLE),
        _ if value.eq_ignore_ascii_case(present.as_bytes())
            && (name != EVENTS_SETTING || value.is_empty()) =>
        {
            Ok(None)
        }

        POLICY_SETTING => {
            let index = POLICY_NAMES.iter().position(|name| value.eq_ignore_ascii_case(name.as_bytes()));
            index.map(|index| Some(index as i64)).ok_or("argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction")
        }
        CHANNELS_SETTING => stored::stored_setting(name, Some(&String::from_utf8_lossy(value)))
            .map(|(_, index)| Some(index))
            .map_err(|_| "argument(s) must be one of the following: allchannels, resetchannels"),
        EVENTS_SETTING => Events::parse(value)
            .map(|events| Some(events.0.into()))
            .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
        _ if FIXED.iter().any(|(own, _)| *own == name) => memory(value.strip_prefix(b"-").unwrap_or(value))
            .map(|_| None)
            .ok_or("argument couldn't be parsed into an integer"),
        _ => Err(IMMUTABLE),
    }
}

fn yes_or_no(value: &[u8]) -> Result<bool, &'static str> {
    match &value.to_ascii_lowercase()[..] {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err("argument must be 'yes' or 'no'"),
    }
}

/// Reads percentiles with blanks between them.
fn percents(value: &[u8]) -> Result<Vec<f64>, &'static str> {
    let percent = |word: &str| word.parse().ok().filter(|number| (0.0..=100.0).contains(number));
    let text = String::from_utf8_lossy(value);
    let all: Option<Vec<f64>> = text.split_whitespace().take(MAX_PERCENTILES + 1).map(percent).collect();
    all.filter(|all| all.len() <= MAX_PERCENTILES).ok_or("argument must be at most 100 numbers from 0 to 100")
}

/// A number of bytes as Redis reads it: `k` is 1000, and `kb` is 1024.
pub fn memory(value: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(value).ok()?.to_ascii_lowercase();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor = match &text[digits.len()..] {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::memory;

    #[test]
    fn memory_has_the_units_of_redis() {
        for (text, bytes) in [
            ("0", 0),
            ("100", 100),
            ("7B", 7),
            ("1k", 1000),
            ("1kb", 1024),
            ("2MB", 2 << 20),
            ("1g", 1_000_000_000),
        ] {
            assert_eq!(memory(text.as_bytes()), Some(bytes), "{text}");
        }
        for text in ["", "mb", "-1", "1.5gb", "1 mb", "1tb", "99999999999gb"] {
            assert_eq!(memory(text.as_bytes()), None, "{text}");
        }
    }
}
