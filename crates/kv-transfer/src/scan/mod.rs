//! `kvctl import` of a running server, or of all masters of a Redis Cluster, key by key.
//!
//! ```text
//!   Reader ──► Preflight ──► unchanged? ──► Reader ──► Loader ──► unchanged? ──► Loaded
//!                                │                                    │ the counters do not show it
//!                    no: nothing is written                         Reader ──► Digests
//! ```
//!
//! A scan is no snapshot, so the copy is exact only if the source has not changed. A source may
//! also say that it has only a part of the data. It is refused, unless the operator has asked for
//! that part, with `--partial` or `--one-node`.

mod digests;
mod reader;
mod watch;

use fiber_runtime::FiberBuilder;
use kv_client::{Clerk, RuntimeClerk};
use redis::{Value as Reply, cmd};

use crate::load::{Expiry, Loaded, Loader, Policy, Preflight, Size};
use crate::redis::{Connection, STACK_BYTES, ServerAddress, is_error, typed};
use crate::servers::{Layout, ONE_SHARD, moving_slot};
use crate::users::{self, Access, UserFlags};
use digests::Digests;
use reader::{Content, Entry, Pass, Reader};
use watch::{Change, Watch};

const UNKNOWN_MASTERS: &str = "has a part of the keys of a Redis Cluster, and the user may not ask for \
    the other masters. Give it +cluster|slots, or import each master with --one-node";

const SLOTS_HAVE_MOVED: &str = "the slots of the Redis Cluster have moved meanwhile, so keys may be \
    missing. Repeat the command with --force when no slot moves";

const BEFORE_RETRY: &str = "Before another import, remove the keys of this one";

/// Writes the keys of a running Redis server into a cluster, with its users and functions. A node
/// of a Redis Cluster stands for all masters, unless it is to be the `only_source`.
///
/// # Errors
/// Why it stopped. A change of the source after the first write is a shortfall instead.
pub fn import_server(
    clerk: &RuntimeClerk,
    access: Access,
    address: ServerAddress,
    only_source: bool,
    policy: Policy,
    flags: UserFlags,
) -> Result<Loaded, String> {
    clerk.run(move |clerk| {
        let clerk = clerk.clone();
        let copy = move || copy_servers(&clerk, &access, &address, only_source, &policy, flags);
        FiberBuilder::new().stack_size(STACK_BYTES).spawn(copy).join().unwrap_or_else(|error| error.resume())
    })
}

fn copy_servers(
    clerk: &Clerk,
    access: &Access,
    address: &ServerAddress,
    only_source: bool,
    policy: &Policy,
    flags: UserFlags,
) -> Result<Loaded, String> {
    let layout = if only_source { None } else { Layout::ask(address)? };
    let addresses = layout.as_ref().map_or_else(|| vec![address.clone()], Layout::masters);
    let in_cluster = |problem| match layout {
        Some(_) => format!("{problem}. With --one-node, only {address} of this Redis Cluster is read"),
        None => problem,
    };
    let unwritten = |problem| format!("nothing is written, because {problem}");
    let mut preflight = Preflight::begin(clerk)?;
    if layout.as_ref().is_some_and(|layout| !layout.is_complete()) {
        preflight.lack("some slots of the Redis Cluster have no master".to_owned());
    }
    // Each pass has a connection of its own, which a server would close while the others are read.
    let mut watches = Vec::new();
    let mut keys = 0;
    for address in &addresses {
        let mut redis = Connection::open(address).map_err(in_cluster)?;
        let mut watch = Watch::begin(&mut redis, address, policy.accepts_changes)?;
        if layout.is_some()
            && let Ok(Some(slot)) = moving_slot(&mut redis)
        {
            preflight.lack(format!("{address} is moving slot {slot}"));
        }
        for warning in watch.info().warnings().map_err(|problem| format!("{address} {problem}"))? {
            match warning {
                ONE_SHARD if layout.is_some() => {}
                ONE_SHARD if only_source => preflight.note(warning.to_owned()),
                ONE_SHARD => return Err(format!("{address} {UNKNOWN_MASTERS}")),
                _ => preflight.lack(warning.to_owned()),
            }
        }
        keys += check(redis, &mut watch, &mut preflight, policy.skips_others).map_err(unwritten)?;
        watches.push(watch);
    }
    for watch in &mut watches {
        watch.look_anew().and_then(|()| watch.check()).map_err(unwritten)?;
    }
    if let Some(database) = address.database.filter(|_| keys == 0) {
        return Err(unwritten(format!(
            "database {database} of {address} has no keys. A URL without a database stands for all of them"
        )));
    }
    let users = users::plan_import(clerk, &addresses, flags).map_err(unwritten)?;
    let value_bytes = preflight.value_bytes();
    let (mut loaded, digests) = access.lasting(clerk, users, policy.is_dry, |clerk, users| {
        preflight.users(users);
        let mut loader = preflight.admit(clerk, policy.clone())?;
        let copied = watches.iter_mut().map(|watch| copy(watch, value_bytes, &mut loader));
        let digests = copied.collect::<Result<Vec<_>, _>>()?;
        Ok((loader.finish()?, digests))
    })?;
    for (watch, digests) in watches.iter_mut().zip(digests) {
        match confirm(watch, value_bytes, digests) {
            Ok(()) => {}
            Err(change) if policy.accepts_changes => loaded.notes.push(change),
            Err(change) => loaded.shortfalls.push(format!("{change}. {BEFORE_RETRY}")),
        }
    }
    if layout.is_some() && Layout::ask(address).ok().flatten() != layout {
        let problems = if policy.flags.partial { &mut loaded.notes } else { &mut loaded.shortfalls };
        problems.push(SLOTS_HAVE_MOVED.to_owned());
    }
    Ok(loaded)
}

/// The first pass over a server. Returns the number of its keys.
fn check(
    mut redis: Connection,
    watch: &mut Watch,
    preflight: &mut Preflight,
    skips_others: bool,
) -> Result<u64, String> {
    reader::check_room(watch)?;
    if watch.info().field("number_of_libraries") != Some("0") {
        read_libraries(&mut redis, preflight, skips_others)?;
    }
    let mut keys = 0;
    let mut reader = Reader::new(redis, watch, Pass::Sizes, preflight.value_bytes());
    while let Some(entries) = reader.next_entries()? {
        for Entry { database, key, content, .. } in entries {
            let size = match &content {
                Content::Value(value) => Ok(Size::of(value)),
                Content::Length(bytes) => Ok(Size::of_string(*bytes)),
                Content::Foreign(kind) => Err(kind.as_str()),
            };
            preflight.key(database, &key, size, Expiry::Never);
            keys += 1;
        }
    }
    Ok(keys)
}

/// The second pass. Returns the digests of the keys, if the server may need a third one.
fn copy(watch: &mut Watch, value_bytes: usize, loader: &mut Loader<'_>) -> Result<Option<Digests>, String> {
    let mut digests = watch.needs_digests().then(Digests::default);
    let redis = Connection::open(watch.address()).map_err(|problem| loader.partly(problem))?;
    let mut reader = Reader::new(redis, watch, Pass::Values, value_bytes);
    while let Some(entries) = reader.next_entries().map_err(|problem| loader.partly(problem))? {
        for entry in entries {
            if let Some(digests) = &mut digests {
                digests.add(&entry);
            }
            let Entry { database, key, content, ttl_ms, .. } = entry;
            let expiry = ttl_ms.map_or(Expiry::Never, Expiry::After);
            match content {
                Content::Value(value) => loader.key(database, key, Ok(value), expiry)?,
                Content::Length(_) => loader.key(database, key, Err("string that is too long"), expiry)?,
                Content::Foreign(kind) => loader.key(database, key, Err(&kind), expiry)?,
            }
        }
    }
    Ok(digests)
}

/// # Errors
/// A server has changed since its first pass began, or that cannot be found out.
fn confirm(watch: &mut Watch, value_bytes: usize, digests: Option<Digests>) -> Result<(), String> {
    let address = watch.address().clone();
    let unknown =
        |problem| format!("all keys are written, but {address} may have changed meanwhile: {problem}");
    watch.look_anew().map_err(unknown)?;
    if let Some(digests) = digests.filter(|_| watch.change() == Change::Possible) {
        let redis = Connection::open(&address).map_err(unknown)?;
        let reader = Reader::new(redis, watch, Pass::Values, value_bytes);
        let is_same = digests.are_those_of(reader).map_err(unknown)?;
        watch.settle(is_same);
    }
    watch.report().map_or(Ok(()), Err)
}

/// Reads the libraries of functions. Servers before Redis 7 have none.
fn read_libraries(
    redis: &mut Connection,
    preflight: &mut Preflight,
    skips_others: bool,
) -> Result<(), String> {
    let libraries: Vec<Vec<Reply>> = match redis.ask(cmd("FUNCTION").arg("LIST").arg("WITHCODE"))? {
        reply if is_error(&reply, "ERR unknown command") => Vec::new(),
        reply if is_error(&reply, "NOPERM") => {
            let problem = "the user may not read the functions of the source: it needs +function|list";
            if !skips_others {
                return Err(format!("{problem}; --skip-others leaves them out"));
            }
            preflight.note(format!("functions are left out, because {problem}"));
            Vec::new()
        }
        list => typed(list)?,
    };
    for library in libraries {
        let mut fields = library.into_iter();
        fields.find(|field| matches!(field, Reply::BulkString(name) if name == b"library_code"));
        let code = fields.next().ok_or("FUNCTION LIST was answered without code")?;
        preflight.library(typed::<Vec<u8>>(code)?.into());
    }
    Ok(())
}
