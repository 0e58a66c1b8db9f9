//! The first copy. The time of the log stops before a master makes its file, so that no key
//! expires here whose TTL is renewed in the stream after that file.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::{Scope, time};
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Call;
use kv_protocol::source::{Link, MAX_SKIPPED, Phase, Source, Step, WayBackStep};
use kv_values::rdb::Part;
use redis::cmd;

use super::link::Relay;
use super::master::{Master, Position};
use super::origin::Origin;
use super::store::Store;
use super::{Fault, Import, large_stack};
use crate::import::{check_part, load_part, read};
use crate::load::{Loader, Policy, Preflight, counted, write_shared};
use crate::redis::{Connection, ServerAddress, typed};
use crate::servers::{CLIENT_BYTES, Info};
use crate::users::Replacement;

/// How often a file is asked for whose transfer breaks off.
const ATTEMPTS: u32 = 3;

/// The longest wait for a master whose clock is behind that of the store.
const MAX_SKEW: Duration = Duration::from_secs(10);

/// Returns a relay for each master.
///
/// # Errors
/// The store cannot take a copy of them.
pub(super) fn prepare(
    origin: &Origin,
    store: &Store<'_>,
    records: &[Option<Source>],
    import: &Import,
) -> Result<Vec<Relay>, String> {
    let is_ending = records.contains(&None) && records.iter().flatten().any(|it| it.phase != Phase::Copying);
    if is_ending {
        return Err("some shards have taken over already: run `kvctl import --detach`".to_owned());
    } else if !import.force && records.iter().flatten().any(|it| it.phase == Phase::FailingBack) {
        return Err(
            "the failback has left no position to go on from: begin a new copy with --force".to_owned()
        );
    } else if store.has_shards && !origin.is_cluster() {
        let problem =
            "its commands may have keys of several slots. Follow it without shards, and enable them later";
        return Err(format!("{} is no Redis Cluster: {problem}", import.address));
    }
    let masters = origin.masters()?;
    for (_, address) in &masters {
        // The copy itself reports a master that does not answer.
        if let Ok(info) = Connection::open(address).and_then(|mut it| Info::ask_if_allowed(&mut it)) {
            check_backlog(&info).map_err(|problem| format!("{address} {problem}"))?;
        }
    }
    Ok(masters.into_iter().enumerate().map(|(index, (slots, _))| Relay::new(index, slots)).collect())
}

/// The first replica makes a master create its backlog, which counts toward `maxmemory`, and goes
/// on growing after the replica has left.
///
/// # Errors
/// The backlog would bring the master to its limit.
fn check_backlog(info: &Info) -> Result<(), String> {
    let has_backlog = info.number("repl_backlog_active") == Some(1);
    let needed = info.number("repl_backlog_size").unwrap_or(0) + CLIENT_BYTES;
    match info.free_memory() {
        Some(free) if free < needed && !has_backlog && !info.has_evicted() => Err(format!(
            "would evict keys or refuse writes: a replica and its backlog need {needed} bytes, and {free} are \
             free. Raise maxmemory there, or lower repl-backlog-size"
        )),
        _ => Ok(()),
    }
}

/// Copies all masters, while the relays receive what follows. Returns the record after that.
///
/// # Errors
/// Why it has stopped. The keys of a former copy stay until the new one has passed its checks.
pub(super) fn make<'scope>(
    scope: &'scope Scope<'scope, '_>,
    origin: &'scope Origin,
    store: &'scope Store<'_>,
    relays: &'scope [Relay],
    records: &[Option<Source>],
    import: &Import,
    users: Option<Replacement>,
) -> Result<Source, String> {
    // The commands of the store take numbers of 63 bits.
    let copy = fiber_runtime::random() >> 1;
    let begin = |former| Step::Begin { copy, former, address: import.address.to_string() };
    let former = |shard: usize| records[shard].as_ref().map(|record| record.copy);
    let checked = store
        .step_each(|shard| former(shard).map_or_else(|| begin(None), |_| Step::Look))
        .and_then(|frozen| {
            let times = || frozen.iter().flatten().map(|record| record.frozen_ms);
            say!("kvctl: copying {}", import.address);
            let files = receive_all(scope, origin, store, relays, times().max().unwrap_or(0))?;
            Ok((check(store, relays, &files, times().min().unwrap_or(0), import, users)?, files))
        });
    let (Checked { mut loader, links, libraries }, files) = checked.inspect_err(|_| {
        for shard in (0..store.shards()).filter(|shard| former(*shard).is_none()) {
            // It is refused if the shard has not begun. `kvctl status` shows a record that stays.
            let _ = store.step(shard, &Step::End { copy }, None);
        }
    })?;
    store.step_each(|shard| begin(former(shard)))?;
    // A failback must not give this source the settings and the Sentinels of an earlier one.
    store.way_back(WayBackStep::Forget)?;
    let permit = Step::Permit { copy, at: None, id: None };
    let change = |words| store.change_functions(&permit, words).map_err(Fault::into_text);
    change(vec!["FUNCTION".into(), "FLUSH".into()])?;
    let load =
        |code| Call { database: 0, words: vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), code] };
    let loads = Vec::from_iter(libraries.into_iter().map(load));
    write_shared(store.clerk, loader.command_bytes(), permit.program([]).calls().first(), &loads, |loads| {
        loads.into_iter().try_for_each(|load| change(load.words))
    })?;
    loader.copy = Some(copy);
    for (file, _) in &files {
        read(file, |part| {
            relays.iter().find_map(Relay::problem).map_or_else(|| Ok(load_part(&mut loader, part)?), Err)
        })?;
    }
    let loaded = loader.finish()?;
    loaded.left_out.iter().for_each(|(reason, count)| say!("kvctl: left out: {}", counted(*count, reason)));
    if loaded.users > 0 {
        say!("kvctl: the users are copied");
    }
    say!("kvctl: {}", counted(loaded.keys, "copied"));
    let records = store.step_each(|_| Step::Stream { copy, links: links.clone() })?;
    records.into_iter().flatten().next().ok_or_else(|| "the record is gone".to_owned())
}

/// Receives the files of all masters at once, and begins to receive their streams.
fn receive_all<'scope>(
    scope: &'scope Scope<'scope, '_>,
    origin: &'scope Origin,
    store: &'scope Store<'_>,
    relays: &'scope [Relay],
    frozen_ms: u64,
) -> Result<Vec<(File, Position)>, String> {
    let receive = move |relay: &'scope Relay| {
        let address = origin.master_of(relay.slots.as_ref())?;
        await_time(&address, frozen_ms)?;
        let mut master = Master::open(address, &origin.psync_command, &[])?;
        let file = master.receive_file()?;
        let start = master.start.clone();
        relay.begin(scope, origin, store, Some(master));
        Ok((file, start))
    };
    let attempts = move |relay| {
        for _ in 1..ATTEMPTS {
            match receive(relay) {
                Err(Fault::Lost(reason)) => say!("kvctl: {reason}; trying again"),
                result => return result,
            }
            time::sleep(Duration::from_secs(1));
        }
        receive(relay)
    };
    let fibers =
        Vec::from_iter(relays.iter().map(|relay| scope.spawn_with(large_stack(), move || attempts(relay))));
    fibers
        .into_iter()
        .map(|fiber| fiber.join().unwrap_or_else(|error| error.resume()).map_err(Fault::into_text))
        .collect()
}

/// Waits until a master's clock has come to `time_ms`. A key that has expired for the store has
/// then expired for the master as well.
fn await_time(master: &ServerAddress, time_ms: u64) -> Result<(), Fault> {
    let reply =
        Connection::open(master).and_then(|mut redis| redis.ask(&cmd("TIME"))).map_err(Fault::Lost)?;
    let time = |(seconds, micros)| Duration::from_secs(seconds).saturating_add(Duration::from_micros(micros));
    // A user that may not ask leaves only the clock of this machine.
    let behind =
        Duration::from_millis(time_ms).saturating_sub(typed(reply).map_or_else(|_| unix_time(), time));
    if behind > MAX_SKEW {
        return Err(Fault::Final(format!(
            "the clock of {master} is {} s behind that of the cluster",
            behind.as_secs()
        )));
    }
    time::sleep(behind);
    Ok(())
}

struct Checked<'a> {
    loader: Loader<'a>,
    links: Vec<Link>,
    libraries: BTreeSet<Bytes>,
}

/// The first pass over the files.
fn check<'a>(
    store: &Store<'a>,
    relays: &[Relay],
    files: &[(File, Position)],
    frozen_ms: u64,
    import: &Import,
    users: Option<Replacement>,
) -> Result<Checked<'a>, String> {
    let mut preflight = Preflight::begin(store.clerk)?;
    preflight.freeze_at(frozen_ms);
    preflight.users(users);
    let mut links = Vec::new();
    for (relay, (file, Position { id, offset })) in relays.iter().zip(files) {
        let refused_before = preflight.refused_keys();
        let database =
            read(file, |part| if part == Part::Slot { Ok(()) } else { check_part(&mut preflight, part) })?;
        links.push(Link {
            slots: relay.slots.clone(),
            id: id.clone(),
            offset: *offset,
            database,
            idle_bytes: 0,
            left_out: Some(preflight.refused_keys() - refused_before),
            skipped: preflight.take_oversized(),
        });
    }
    if import.skips_others && links.iter().map(|link| link.skipped.len()).sum::<usize>() > MAX_SKIPPED {
        return Err(format!(
            "nothing is written, because more than {MAX_SKIPPED} keys exceed the limits of the cluster, which \
             cannot keep track of that many while it follows. Raise max_value_bytes, or stop the writers and \
             import without --follow"
        ));
    }
    let libraries = preflight.take_libraries();
    Ok(Checked {
        loader: preflight.admit(store.clerk, Policy::of_copy(import.skips_others))?,
        links,
        libraries,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_without_room_for_its_first_backlog_is_not_copied() {
        let passes = |fields: &str| {
            let info = format!("{fields} maxmemory:9000000 used_memory:7000000 repl_backlog_size:2000000");
            check_backlog(&Info::with(&info)).is_ok()
        };
        assert!(!passes("role:master repl_backlog_active:0 evicted_keys:0"));
        for fields in [
            "repl_backlog_size:1000000",
            "maxmemory:0",
            "repl_backlog_active:1",
            "evicted_keys:1",
            "role:slave",
        ] {
            assert!(passes(fields), "{fields}");
        }
    }
}
