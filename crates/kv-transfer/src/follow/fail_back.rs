//! The way back: a Redis replica of the store becomes the master, and the store read-only.
//!
//! ```text
//!   FailBack ──► the replica publishes its number ──► REPLICAOF NO ONE ──► Stream
//!                                    ──► its settings ──► its Sentinels ──► forget the way back
//! ```
//!
//! The message proves that the server follows this store, and has its last write. Afterwards the
//! store is where `import --follow` goes on from, without a copy. A second attempt completes the
//! steps after `Stream`.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use fiber_runtime::{time, with_deadline};
use kv_client::Clerk;
use kv_protocol::source::{FAILBACK_CHANNEL, Link, Monitoring, Phase, Step, WayBack, WayBackStep};
use redis::cmd;

use super::plan::unended;
use super::sentinels::{self, Sentinel, SentinelFlags};
use super::server::Server;
use super::store::Store;
use super::with_large_stack;
use crate::redis::{Connection, ServerAddress, typed};
use crate::servers::Info;

/// How long the replica may take for the last writes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns for how long neither side took writes.
///
/// # Errors
/// Why the server is not the master, and which side takes writes.
pub fn fail_back(
    clerk: &Clerk,
    address: &ServerAddress,
    force: bool,
    flags: &SentinelFlags,
) -> Result<Duration, String> {
    with_large_stack(|| {
        let store = Store::open(clerk)?;
        if store.has_shards {
            return Err("no replica has all keys of a cluster with shards: export a file".to_owned());
        }
        let mut server = Server::open(address.clone())?;
        let info = server.info()?;
        let way_back = store.way_back(WayBackStep::Look)?;
        let begun = store.look()?.into_iter().flatten().find(|source| source.address == address.to_string());
        let phase = begun.filter(|_| info.field("role") == Some("master")).map(|source| source.phase);
        let is_promoted = way_back.is_some() && phase.is_some_and(|phase| phase == Phase::Streaming || force);
        if !is_promoted && phase == Some(Phase::FailingBack) {
            let rest =
                if way_back.is_some() { ". --force restores its settings and its Sentinels" } else { "" };
            return Err(format!(
                "an earlier failback has made {address} the master, so it may have newer writes than the cluster{rest}"
            ));
        } else if !is_promoted && info.field("master_link_status") != Some("up") {
            return Err(format!("{address} {}", why_no_replica(&info)));
        }
        let way_back = way_back.unwrap_or_default();
        let sentinels = find_sentinels(&way_back, address, &info, flags)?;
        if info.field("slave_read_only") == Some("1") {
            // The pause of `--take-over --pause` holds the stream back. Other failbacks do not need
            // the command, so the user may lack it.
            server.ask(&["CLIENT", "UNPAUSE"])?;
        }
        if !sentinels.is_empty() {
            sentinels::check_login(address)?;
        }
        let pause = if is_promoted { Duration::ZERO } else { promote(&store, address, force)? };
        let mut undone = Vec::from_iter(restore_settings(&mut server, &info, &way_back).err());
        undone.extend(
            sentinels.iter().filter_map(|(sentinel, monitoring)| sentinel.restore(monitoring, address).err()),
        );
        if !undone.is_empty() {
            let undone = Vec::from_iter(undone.iter().map(|problem| unended(problem))).join(". ");
            return Err(format!(
                "{address} is the master and has all writes, but: {undone}. Fix that, and try again"
            ));
        } else if !sentinels.is_empty() {
            say!("kvctl: the Sentinels watch {address} again");
        }
        store.way_back(WayBackStep::Forget).map(|_| pause)
    })
}

/// Returns what a server without a link to a master is, and the next step.
fn why_no_replica(info: &Info) -> &'static str {
    match info.field("role") {
        _ if info.is_sentinel() => "is a Sentinel: name the server that follows the cluster",
        Some("master") => {
            "is no replica, and may have writes that the cluster lacks. Save those first: REPLICAOF with a node \
             makes it a replica, and replaces its keys"
        }
        _ => "is no replica with a link to its master: run REPLICAOF there, with a node",
    }
}

/// The Sentinels that the take-over has released, with what each is to watch.
///
/// # Errors
/// One of them cannot do that.
fn find_sentinels(
    way_back: &WayBack,
    address: &ServerAddress,
    info: &Info,
    flags: &SentinelFlags,
) -> Result<Vec<(Sentinel, Monitoring)>, String> {
    let all = Vec::from_iter(way_back.sentinels.iter().map(|it| Sentinel::of(it, address, flags)));
    let orders: [&[&str]; 2] = [&["MONITOR", "", "", "0", "0"], &["SET", "", "quorum", "1"]];
    let views = sentinels::ask_each(&all, |sentinel| {
        sentinel.may_run(&orders)?;
        sentinel.watches()?.then(|| sentinel.view()).transpose()
    });
    let mut found = Vec::new();
    for ((sentinel, view), mut monitoring) in all.into_iter().zip(views).zip(way_back.sentinels.clone()) {
        if way_back.address != address.to_string() {
            if is_loopback(address) && !is_loopback(&sentinel.address) {
                let sentinel = &sentinel.address;
                return Err(format!(
                    "the Sentinel {sentinel} does not reach {address}: name the address that it knows"
                ));
            }
            monitoring.master = (address.socket().0.to_owned(), address.socket().1);
        }
        let problem = match view {
            Ok(Some(view)) if view.master != monitoring.master && !view.names(address, info) => {
                format!("watches another server. Run SENTINEL REMOVE {} there", sentinel.name)
            }
            Ok(_) => {
                found.push((sentinel, monitoring));
                continue;
            }
            Err(cause) if sentinel.answers() => {
                format!("takes no orders: {}. Give its login with --sentinel-login", unended(&cause))
            }
            Err(_) if flags.skip_dead_sentinels => {
                note!("the Sentinel {} is skipped, and will not watch {address}", sentinel.address);
                continue;
            }
            Err(_) => "does not answer. Start it, or use --skip-dead-sentinels".to_owned(),
        };
        return Err(format!("the Sentinel {} {problem}", sentinel.address));
    }
    Ok(found)
}

fn is_loopback(address: &ServerAddress) -> bool {
    let (host, _) = address.socket();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Removes the login of the store from the new master, also from its file.
fn restore_settings(server: &mut Server, info: &Info, way_back: &WayBack) -> Result<(), String> {
    let address = server.address.clone();
    let own = if way_back.address == address.to_string() { &way_back.settings[..] } else { &[] };
    let user = own.iter().find(|(name, _)| name == "masteruser").map_or("", |(_, user)| user);
    // The store keeps no password. The servers of one master have the same users, as a rule.
    let known = [address.password.clone(), server.setting("requirepass")];
    let works = |password: &String| Server::open(address.with_login(&format!("{user}:{password}"))).is_ok();
    let password =
        known.into_iter().flatten().filter(|it| way_back.had_password && !it.is_empty()).find(works);
    if way_back.had_password && password.is_none() {
        warning!("set the former masterauth at {address}, before it becomes a replica of Redis");
    }
    server.set("masterauth", &password.unwrap_or_default())?;
    server.set("masteruser", user)?;
    own.iter().try_for_each(|(name, value)| server.set(name, value))?;
    let saved = match info.field("config_file") {
        None | Some("") => Err("it has no configuration file".to_owned()),
        Some(_) => server.save_settings(),
    };
    if let Err(cause) = saved {
        warning!("if {address} starts with replicaof and a login of the cluster, remove them: {cause}");
    }
    Ok(())
}

/// Makes the store read-only, and its replica the master.
fn promote(store: &Store<'_>, address: &ServerAddress, force: bool) -> Result<Duration, String> {
    let mut redis = Connection::open(address)?;
    let check = |redis: &mut Connection| if force { Ok(()) } else { check_replica(&Info::ask(redis)?) };
    check(&mut redis).map_err(|problem| format!("{address}: {problem}"))?;
    let mut subscriber = Connection::open(address)?;
    typed::<(String, String, u64)>(subscriber.ask(cmd("SUBSCRIBE").arg(FAILBACK_CHANNEL))?)
        .map_err(|problem| format!("{}. The user needs +subscribe &{FAILBACK_CHANNEL}", unended(&problem)))?;
    let copy = fiber_runtime::random() >> 1;
    let began = Instant::now();
    store.step_each(|_| Step::FailBack { copy, address: address.to_string() })?;
    let unknown =
        |problem| format!("{problem}. The cluster is read-only. If {address} is still a replica, try again");
    let refusal = match await_message(&mut subscriber, copy).and_then(|()| check(&mut redis)) {
        Ok(()) => typed::<String>(redis.ask(cmd("REPLICAOF").arg("NO").arg("ONE")).map_err(unknown)?).err(),
        Err(problem) => Some(problem),
    };
    if let Some(problem) = refusal {
        store.step_each(|_| Step::End { copy }).map_err(unknown)?;
        return Err(format!("{address}: {problem}. The cluster takes writes again"));
    }
    let pause = began.elapsed();
    say!("kvctl: {address} is the master. The cluster is read-only");
    if force {
        // The two may differ, so there is no common position.
        return Ok(pause);
    }
    let info = Info::ask(&mut redis)?;
    // The first byte of its own history.
    let link = info.field("master_replid").zip(info.number("second_repl_offset")).map(|(id, first)| Link {
        id: id.to_owned(),
        offset: first.saturating_sub(1),
        left_out: Some(0),
        ..Link::default()
    });
    let link = link.ok_or_else(|| format!("{address} reports no position in INFO"))?;
    store.step_each(|_| Step::Stream { copy, links: vec![link.clone()] }).map(|_| pause)
}

/// # Errors
/// The replica lacks writes, or would lose keys as the master.
fn check_replica(info: &Info) -> Result<(), String> {
    let number = |name| info.number(name).unwrap_or(0);
    if let refused @ 1.. = number("unexpected_error_replies") {
        return Err(format!(
            "it has refused {refused} commands of its master, and may lack writes: see its log. --force goes on"
        ));
    }
    // A replica ignores its limit.
    let used = number("used_memory").saturating_sub(number("mem_not_counted_for_evict"));
    if (1..used).contains(&number("maxmemory")) {
        return Err(format!(
            "it uses {used} bytes, and would evict keys or refuse writes: raise its maxmemory. --force goes on"
        ));
    }
    Ok(())
}

fn await_message(subscriber: &mut Connection, copy: u64) -> Result<(), String> {
    let read = || {
        while typed::<(String, String, String)>(subscriber.reply()?)?.2 != copy.to_string() {}
        Ok(())
    };
    let late =
        |_| "the last write has not arrived: it is too far behind, or follows another master".to_owned();
    with_deadline(time::now() + TIMEOUT, read).map_err(late)?
}
