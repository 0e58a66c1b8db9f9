//! Gathers the [`Facts`] for a take-over. Nothing here changes a server or the store.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_node::for_redis::{COMMANDS, FIELD_TTL_COMMAND};
use kv_protocol::command::program::DATABASES;
use kv_protocol::source::{Link, Monitoring, Phase, Source, WayBackStep};

use super::history::History;
use super::origin::Origin;
use super::plan::{Facts, Pausable, Replica, SentinelState, Sentinels, Stream};
use super::sentinels::{self, Sentinel, SentinelFlags};
use super::server::Server;
use super::store::{REPLACED, Store};
use super::{Fault, Live};
use crate::redis::{ServerAddress, is_error, typed};
use crate::servers::{Info, moving_slot};

/// How long the records are watched for a sign of a running `--follow`, and how often.
const WATCH_TIME: Duration = Duration::from_secs(3);
const WATCH_PERIOD: Duration = Duration::from_millis(50);

/// The facts, and the servers that they are about.
pub(super) struct Gathered {
    pub(super) facts: Facts,
    pub(super) masters: Vec<Server>,
    /// The replicas, if the source is a Redis Cluster.
    pub(super) replicas: Vec<ServerAddress>,
    pub(super) sentinels: Vec<(Sentinel, Monitoring)>,
}

/// Connects to the master of each link.
pub(super) fn open_masters(origin: &Origin, source: &Source) -> Result<Vec<Server>, String> {
    let open = |link: &Link| Server::open(origin.master_of(link.slots.as_ref()).map_err(Fault::into_text)?);
    source.links.iter().map(open).collect()
}

/// `node` is the one that the old master is to follow, if any.
pub(super) fn gather(
    origin: &Origin,
    store: &Store<'_>,
    source: &Source,
    live: &Live,
    node: Option<&ServerAddress>,
) -> Result<Gathered, String> {
    let mut masters = open_masters(origin, source)?;
    let mut known = origin.sentinels().to_vec();
    // The pause of an interrupted attempt holds hello messages back.
    if let Some(earlier) =
        store.way_back(WayBackStep::Look)?.filter(|it| known.is_empty() && it.copy == source.copy)
    {
        known.extend(
            earlier.sentinels.iter().map(|it| Sentinel::of(it, &masters[0].address, &live.sentinels)),
        );
    }
    let (found, sentinels) = match origin.is_cluster() {
        true => Default::default(),
        false => find_sentinels(known, &mut masters[0], &live.sentinels)?,
    };
    let with_slots = masters.iter_mut().filter(|_| origin.is_cluster());
    let moving_slots = with_slots.map(|it| (it.address.to_string(), moving_slot(&mut it.redis))).collect();
    let replicas = origin.replicas()?;
    let mut paused = Vec::from_iter(masters.iter_mut().map(pausable));
    paused.extend(replicas.iter().map(|address| match Server::open(address.clone()) {
        Ok(mut replica) => pausable(&mut replica),
        Err(problem) => Pausable { address: address.to_string(), version: None, refusal: Some(problem) },
    }));
    let replica = node.map(|node| replica(&mut masters[0], node, source)).transpose()?;
    let left_out = left_out(source, &mut masters)?;
    let streams = streams(store, source.copy, &mut masters)?.ok_or(REPLACED)?;
    let lacks_backlog =
        |stream: &Stream| stream.position().is_ok_and(|(history, offset)| !history.has_backlog_after(offset));
    let is_followed = streams.iter().any(lacks_backlog) && has_moving_records(store)?;
    if source.phase == Phase::Offered {
        say!(
            "kvctl: an earlier take-over was interrupted. The next one makes the source a master again first"
        );
    }
    Ok(Gathered {
        facts: Facts {
            streams,
            is_followed,
            moving_slots,
            paused,
            sentinels: found,
            left_out,
            users_refusal: None,
            replica,
        },
        masters,
        replicas,
        sentinels,
    })
}

/// Returns the stream of each master, or `None` if another import has ended or replaced the copy.
pub(super) fn streams(
    store: &Store<'_>,
    copy: u64,
    masters: &mut [Server],
) -> Result<Option<Vec<Stream>>, String> {
    let records =
        store.look()?.into_iter().map(|record| record.filter(|it| it.copy == copy && it.is_streaming()));
    let Some(records) = records.collect::<Option<Vec<Source>>>() else { return Ok(None) };
    let stream = |(index, master): (usize, &mut Server)| {
        let links = records.iter().map(|record| record.links[index].clone()).collect();
        Ok(Stream { address: master.address.to_string(), links, history: History::of(&master.info()?) })
    };
    masters.iter_mut().enumerate().map(stream).collect::<Result<_, _>>().map(Some)
}

/// Counts the keys that only the masters have. Without a record of them, only the keys in databases
/// that the store lacks are known.
fn left_out(source: &Source, masters: &mut [Server]) -> Result<Option<u64>, String> {
    if let Some(recorded) = source.links.iter().map(|link| link.left_out).sum() {
        return Ok(Some(recorded));
    }
    let mut known = 0;
    for master in masters {
        let foreign =
            master.info()?.databases().into_iter().filter(|(number, _)| *number >= DATABASES.into());
        known += foreign.map(|(_, keys)| keys).sum::<u64>();
    }
    Ok(Some(known).filter(|keys| *keys > 0))
}

fn has_moving_records(store: &Store<'_>) -> Result<bool, String> {
    let first = store.look()?;
    let deadline = Instant::now() + WATCH_TIME;
    while Instant::now() < deadline {
        time::sleep(WATCH_PERIOD);
        if store.look()? != first {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Valkey reports the version of Redis that it is compatible with.
fn version(info: &Info) -> Option<(u32, u32)> {
    let mut numbers = info.field("redis_version")?.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

fn pausable(server: &mut Server) -> Pausable {
    Pausable {
        address: server.address.to_string(),
        version: server.info().ok().as_ref().and_then(version),
        refusal: server.may_run(&["CLIENT", "PAUSE", "?", "WRITE"]).err(),
    }
}

/// Completes `all`, and asks each.
fn find_sentinels(
    mut all: Vec<Sentinel>,
    master: &mut Server,
    flags: &SentinelFlags,
) -> Result<(Sentinels, Vec<(Sentinel, Monitoring)>), String> {
    let info = master.info()?;
    let address = master.address.clone();
    let examine_all = |all: &[Sentinel]| sentinels::ask_each(all, |it| examine(it, &address, &info));
    let mut states = examine_all(&all);
    let count = if all.is_empty() { sentinels::await_subscribers } else { sentinels::count_subscribers };
    let mut subscribers = count(master);
    let ready = states.iter().filter(|(state, _)| *state == SentinelState::Ready).count();
    match subscribers.clone() {
        Ok(count) if count > ready => {
            let heard = sentinels::listen(&address, flags, count, &mut all);
            // Another kvctl may have been listening.
            subscribers = heard.and_then(|()| sentinels::count_subscribers(master)).map(|now| now.min(count));
            states = examine_all(&all);
        }
        // The Sentinel of the URL has named the others.
        Err(_) if !all.is_empty() => subscribers = Ok(0),
        _ => {}
    }
    let found =
        all.iter().zip(&states).map(|(it, (state, _))| (it.address.to_string(), state.clone())).collect();
    let facts = Sentinels {
        found,
        subscribers: *subscribers.as_ref().unwrap_or(&0),
        refusal: subscribers.err(),
        skips_dead: flags.skip_dead_sentinels,
    };
    Ok((
        facts,
        all.into_iter().zip(states).filter_map(|(it, (_, monitoring))| Some((it, monitoring?))).collect(),
    ))
}

/// Returns the monitoring, too, if the Sentinel is ready.
pub(super) fn examine(
    sentinel: &Sentinel,
    master: &ServerAddress,
    info: &Info,
) -> (SentinelState, Option<Monitoring>) {
    let orders: [&[&str]; 2] = [&["REMOVE", ""], &["SET", "", "quorum", "1"]];
    let state = match sentinel.view().and_then(|view| sentinel.may_run(&orders).map(|()| view)) {
        Ok(view) if view.is_failing_over() => SentinelState::FailingOver,
        Ok(view) if view.names(master, info) => {
            return (SentinelState::Ready, Some(sentinel.monitoring(&view)));
        }
        Ok(view) => SentinelState::NamesAnother(format!("{}:{}", view.master.0, view.master.1)),
        Err(problem) if problem.contains("No such master") => SentinelState::NotWatching,
        Err(problem) if sentinel.is_heard || sentinel.answers() => SentinelState::Refusing(problem),
        Err(_) => SentinelState::Dead,
    };
    (state, None)
}

fn replica(old: &mut Server, node: &ServerAddress, source: &Source) -> Result<Replica, String> {
    let info = old.info()?;
    let is_local = |it: &ServerAddress| {
        it.socket().0.parse().map_or(it.socket().0 == "localhost", |ip: std::net::IpAddr| ip.is_loopback())
    };
    let refusal = match info.is_shard() {
        true => Some("it is a node of a Redis Cluster".to_owned()),
        false => old.may_run(&["REPLICAOF", "?", "?"]).err(),
    };
    let has_file = info.field("config_file").is_some_and(|path| !path.is_empty());
    let databases = old.setting("databases").and_then(|count| count.parse().ok());
    Ok(Replica {
        address: old.address.to_string(),
        version: version(&info),
        refusal,
        lacking_commands: old.lacking(&[&COMMANDS[..], &[FIELD_TTL_COMMAND]].concat())?,
        databases,
        can_save: has_file && databases.is_some(),
        node: node.to_string(),
        node_refusal: refusal_of_node(node, source),
        is_node_local: is_local(node) && !is_local(&old.address),
    })
}

fn refusal_of_node(node: &ServerAddress, source: &Source) -> Option<String> {
    // The source may reach an address that this machine does not.
    Server::open(node.without_login()).ok()?;
    match Server::open(node.clone()).and_then(|mut it| it.ask(&["PSYNC", &source.links[0].id, "0"])) {
        Ok(reply) if is_error(&reply, "NOMASTERLINK") => None,
        reply => Some(
            reply.and_then(typed::<String>).err().unwrap_or_else(|| "it is of another cluster".to_owned()),
        ),
    }
}
