//! `kvctl import`: the data of a Redis server, from its files or from the running server, or
//! that of all masters of a Redis Cluster.
//!
//! A source may say that it has only a part of the data. It is refused, unless the operator has
//! asked for that part: with `--partial`, with `--one-node`, or by naming the file of a master.

use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::path::Path;

use bytes::Bytes;
use fiber_runtime::FiberBuilder;
use kv_client::{BlockingClerk, Clerk};
use kv_protocol::command::Limits;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use kv_store::keyspace::Totals;
use kv_values::rdb::{Found, Part, RdbError, Reader, payload};
use kv_values::value::Value;
use redis::{Value as Reply, cmd};

use crate::append_only::{self, Rules};
use crate::files;
use crate::load::{Expiry, Loaded, Loader, Policy, Preflight, Size};
use crate::progress::Progress;
use crate::redis::{Connection, STACK_BYTES, ServerAddress, is_error, typed};
use crate::servers::{Info, Layout, ONE_SHARD};

/// Bytes that are read from a file at a time.
const READ_BYTES: usize = 1 << 20;

/// Keys that a Redis server is asked for at a time.
const PAGE: usize = 500;

/// The limits of a cluster, if neither its nodes nor a conf file report them.
pub const WIDEST: Limits = Limits {
    key_bytes: MAX_KEY_BYTES,
    value_bytes: MAX_VALUE_BYTES,
    keys: usize::MAX,
    command_bytes: usize::MAX,
};

/// The advice for a part of an append-only file.
const ALL_FILES: &str = "Give `kvctl import` the directory with the manifest";

const UNKNOWN_MASTERS: &str = "has a part of the keys of a Redis Cluster, and the user may not ask for \
    the other masters. Give it +cluster|slots, or import each master with --one-node";

const SLOTS_HAVE_MOVED: &str = "the slots of the Redis Cluster have moved meanwhile, so keys may be \
    missing. Repeat the command with --force when no slot moves";

/// Writes the keys of an RDB file or of append-only files into a cluster, and their functions.
///
/// # Errors
/// Why it stopped. Nothing is written if a file is damaged, or has keys that are not to be left
/// out.
pub fn import_files(
    clerk: &BlockingClerk,
    path: &Path,
    assumed: Limits,
    policy: Policy,
) -> Result<Loaded, String> {
    let name = files::name(path)?;
    let named = |problem: &dyn std::fmt::Display| format!("{name}: {problem}");
    let import = |file: &File| import_rdb(clerk, file, assumed, policy.clone()).map_err(|it| named(&it));
    let files = match append_only::find(path)? {
        Some(files) => append_only::open(&files)?,
        None => {
            let file = files::open(path).map_err(|error| named(&error))?;
            match import(&file)? {
                Some(loaded) => return Ok(loaded),
                None => vec![(path.to_owned(), file)],
            }
        }
    };
    let keys = files::temporary().map_err(|error| named(&error))?;
    let warnings =
        append_only::replay(files, Rules { skips_others: policy.skips_others, ..Rules::default() }, &keys)?;
    let mut loaded = import(&keys)?.expect("a replay writes no commands");
    loaded.warnings.extend(warnings);
    Ok(loaded)
}

/// As [`import_files`], for an RDB file. Writes nothing and returns `None` if it has commands.
pub fn import_rdb(
    clerk: &BlockingClerk,
    file: &File,
    assumed: Limits,
    policy: Policy,
) -> Result<Option<Loaded>, String> {
    let file = file.try_clone().map_err(|error| error.to_string())?;
    clerk.run(move |clerk| {
        let mut preflight = Preflight::begin(clerk, assumed)?;
        let Some(_) = read_until_commands(&file, |part| check_part(&mut preflight, part))? else {
            return Ok(None);
        };
        let mut loader = preflight.admit(clerk, policy)?;
        read(&file, |part| load_part(&mut loader, part))?;
        loader.finish().map(Some)
    })
}

pub(crate) fn check_part(preflight: &mut Preflight, part: Part) -> Result<(), String> {
    match part {
        Part::Key { database, key, value, deadline } => {
            let size = value.map(|value| Size::of(&value));
            preflight.key(database, &key, size, deadline.map_or(Expiry::Never, Expiry::At));
        }
        Part::Library(code) => preflight.library(code.into()),
        Part::Slot => preflight.warn(ONE_SHARD.to_owned()),
        Part::AofBase => {
            return Err(format!(
                "it is the base of an append-only file, and lacks all changes since the last rewrite. {ALL_FILES}"
            ));
        }
    }
    Ok(())
}

pub(crate) fn load_part(loader: &mut Loader<'_>, part: Part) -> Result<(), String> {
    let Part::Key { database, key, value, deadline } = part else { return Ok(()) };
    loader.key(database, key.into(), value, deadline.map_or(Expiry::Never, Expiry::At))
}

/// Gives `take` all parts of a file. Returns the database in which the stream of a master goes on.
pub(crate) fn read(file: &File, take: impl FnMut(Part) -> Result<(), String>) -> Result<u64, String> {
    read_until_commands(file, take)?.ok_or_else(|| RdbError::Commands.to_string())
}

/// As [`read`]. Returns `None` for an append-only file.
fn read_until_commands(
    mut file: &File,
    mut take: impl FnMut(Part) -> Result<(), String>,
) -> Result<Option<u64>, String> {
    let length = file.rewind().and_then(|()| file.metadata()).map_err(|error| error.to_string())?.len();
    let explain = |error: RdbError| match error {
        RdbError::Commands if matches!(Totals::of_file(file), Ok(Some(_))) => {
            Err("it is a backup of kvctl, which `kvctl restore` reads".to_owned())
        }
        RdbError::Commands => Ok(None),
        RdbError::Unknown { .. } => {
            Err(format!("{error}. Import from the running server (redis://HOST:PORT)"))
        }
        _ => Err(error.to_string()),
    };
    let mut reader = match Reader::new(BufReader::with_capacity(READ_BYTES, file)) {
        Ok(reader) => reader,
        Err(error) => return explain(error),
    };
    let mut progress = Progress::new();
    loop {
        match reader.next() {
            Ok(Some(part)) => take(part)?,
            Ok(None) => return Ok(Some(reader.stream_database)),
            Err(error) => return explain(error),
        }
        progress.bytes(reader.position(), Some(length));
        fiber_runtime::yield_now();
    }
}

/// Writes the keys of a running Redis server into a cluster, and its functions. Keys that are
/// changed meanwhile may have their old value or the new one. A node of a Redis Cluster stands for
/// all masters, unless it is to be the `only_source`.
///
/// # Errors
/// Why it stopped.
pub fn import_server(
    clerk: &BlockingClerk,
    address: ServerAddress,
    only_source: bool,
    assumed: Limits,
    policy: Policy,
) -> Result<Loaded, String> {
    clerk.run(move |clerk| {
        let clerk = clerk.clone();
        let copy = move || copy_servers(&clerk, &address, only_source, assumed, policy);
        FiberBuilder::new().stack_size(STACK_BYTES).spawn(copy).join().unwrap_or_else(|error| error.resume())
    })
}

fn copy_servers(
    clerk: &Clerk,
    address: &ServerAddress,
    only_source: bool,
    assumed: Limits,
    policy: Policy,
) -> Result<Loaded, String> {
    let layout = if only_source { None } else { Layout::ask(address)? };
    let addresses = layout.as_ref().map_or_else(|| vec![address.clone()], Layout::masters);
    let in_cluster = |problem| match layout {
        Some(_) => format!("{problem}. With --one-node, only {address} of this Redis Cluster is read"),
        None => problem,
    };
    let mut preflight = Preflight::begin(clerk, assumed)?;
    if layout.as_ref().is_some_and(|layout| !layout.is_complete()) {
        preflight.lack("some slots of the Redis Cluster have no master".to_owned());
    }
    // Each pass has a connection of its own, which a server would close while the others are read.
    let mut databases = Vec::new();
    for address in &addresses {
        let mut redis = Connection::open(address).map_err(in_cluster)?;
        let info = Info::ask(&mut redis)?;
        if layout.is_some()
            && let Ok(Some(slot)) = crate::servers::moving_slot(&mut redis)
        {
            preflight.lack(format!("{address} is moving slot {slot}"));
        }
        for warning in info.warnings().map_err(|problem| format!("{address} {problem}"))? {
            match warning {
                ONE_SHARD if layout.is_some() => {}
                ONE_SHARD if only_source => preflight.warn(warning.to_owned()),
                ONE_SHARD => return Err(format!("{address} {UNKNOWN_MASTERS}")),
                _ => preflight.lack(warning.to_owned()),
            }
        }
        databases.push(check_server(&mut redis, address, &info, &mut preflight, policy.skips_others)?);
    }
    if let Some(database) = address.database.filter(|_| databases.iter().all(Vec::is_empty)) {
        return Err(format!(
            "nothing is written, because database {database} of {address} has no keys. A URL without a \
             database stands for all of them"
        ));
    }
    let accepts_partial = policy.flags.partial;
    let mut loader = preflight.admit(clerk, policy)?;
    for (address, databases) in addresses.iter().zip(databases) {
        copy_server(&mut Connection::open(address)?, &databases, &mut loader)?;
    }
    let mut loaded = loader.finish()?;
    if layout.is_some() && Layout::ask(address).ok().flatten() != layout {
        let problems = if accepts_partial { &mut loaded.warnings } else { &mut loaded.shortfalls };
        problems.push(SLOTS_HAVE_MOVED.to_owned());
    }
    Ok(loaded)
}

/// The first pass over a server. Returns its databases with the numbers of their keys.
fn check_server(
    redis: &mut Connection,
    address: &ServerAddress,
    info: &Info,
    preflight: &mut Preflight,
    skips_others: bool,
) -> Result<Vec<(u64, u64)>, String> {
    if info.field("number_of_libraries") != Some("0") {
        read_libraries(redis, preflight, skips_others)?;
    }
    let mut databases = info.databases();
    databases.retain(|(database, _)| address.database.is_none_or(|only| only == *database));
    let mut collections = Vec::new();
    each_key(redis, &databases, ["TYPE", "STRLEN"], |database, key, kind, length| {
        let kind: String = typed(kind)?;
        let size = match (kind.as_str(), length) {
            ("none", _) => return Ok(()),
            // Its type has changed since.
            ("string", length) if is_error(&length, "WRONGTYPE") => return Ok(()),
            ("string", length) => {
                let bytes = usize::try_from(typed::<i64>(length)?).unwrap_or(0);
                Ok(Size::of_string(bytes))
            }
            ("hash" | "list" | "set" | "zset" | "stream", _) => {
                collections.push((database, key));
                return Ok(());
            }
            (kind, _) => Err(kind),
        };
        preflight.key(database, &key, size, Expiry::Never);
        Ok(())
    })?;
    each_dump(redis, &collections, |database, key, value, _| {
        preflight.key(database, &key, value.map(|value| Size::of(&value)), Expiry::Never);
        Ok(())
    })?;
    Ok(databases)
}

/// The second pass.
fn copy_server(
    redis: &mut Connection,
    databases: &[(u64, u64)],
    loader: &mut Loader<'_>,
) -> Result<(), String> {
    let mut collections = Vec::new();
    each_key(redis, databases, ["GET", "PTTL"], |database, key, value, ttl| match value {
        Reply::Nil => Ok(()),
        value if is_error(&value, "WRONGTYPE") => {
            collections.push((database, key));
            Ok(())
        }
        value => copy_key(loader, database, key, Ok(Value::String(typed::<Vec<u8>>(value)?.into())), ttl),
    })?;
    each_dump(redis, &collections, |database, key, value, ttl| copy_key(loader, database, key, value, ttl))
}

/// Calls `take` with the value and the TTL of each of these keys that still exists.
fn each_dump(
    redis: &mut Connection,
    keys: &[(u64, Bytes)],
    mut take: impl FnMut(u64, Bytes, Result<Value, &'static str>, Reply) -> Result<(), String>,
) -> Result<(), String> {
    let mut progress = Progress::new();
    let mut seen = 0;
    for page in keys.chunk_by(|one, next| one.0 == next.0).flat_map(|keys| keys.chunks(PAGE)) {
        redis.select(page[0].0)?;
        send(redis, page.iter().map(|(_, key)| &key[..]), ["DUMP", "PTTL"])?;
        for (database, key) in page {
            if let (Some(dump), ttl) = (typed::<Option<Vec<u8>>>(redis.reply()?)?, redis.reply()?) {
                let value = payload::read(&dump, usize::MAX, &|_| true);
                take(*database, key.clone(), value.map_err(|_| "with an unknown encoding"), ttl)?;
            }
        }
        seen += page.len() as u64;
        progress.keys(seen, keys.len() as u64);
    }
    Ok(())
}

/// Sends two commands for each key.
fn send<'a>(
    redis: &mut Connection,
    keys: impl Iterator<Item = &'a [u8]>,
    commands: [&str; 2],
) -> Result<(), String> {
    let mut pipeline = redis::pipe();
    for (key, command) in keys.flat_map(|key| commands.map(|command| (key, command))) {
        pipeline.cmd(command).arg(key);
    }
    redis.send(&pipeline.get_packed_pipeline())
}

fn copy_key(
    loader: &mut Loader<'_>,
    database: u64,
    key: Bytes,
    value: Found,
    ttl: Reply,
) -> Result<(), String> {
    match typed::<i64>(ttl)? {
        -1 => loader.key(database, key, value, Expiry::Never),
        ttl @ 1.. => loader.key(database, key, value, Expiry::After(ttl as u64)),
        // The key has expired since, or was removed.
        _ => Ok(()),
    }
}

/// Sends two commands for each key of the databases, and gives `take` the database, the key and
/// both replies.
fn each_key(
    redis: &mut Connection,
    databases: &[(u64, u64)],
    commands: [&str; 2],
    mut take: impl FnMut(u64, Bytes, Reply, Reply) -> Result<(), String>,
) -> Result<(), String> {
    let total = databases.iter().map(|(_, keys)| keys).sum();
    let mut seen = 0;
    let mut progress = Progress::new();
    for (database, _) in databases {
        redis.select(*database)?;
        let mut cursor = "0".to_owned();
        loop {
            let page = redis.ask(cmd("SCAN").arg(&cursor).arg("COUNT").arg(PAGE))?;
            let keys: Vec<Vec<u8>>;
            (cursor, keys) = typed(page)?;
            send(redis, keys.iter().map(Vec::as_slice), commands)?;
            seen += keys.len() as u64;
            for key in keys {
                take(*database, key.into(), redis.reply()?, redis.reply()?)?;
            }
            progress.keys(seen, total);
            if cursor == "0" {
                break;
            }
        }
    }
    Ok(())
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
                return Err(format!("nothing is written, because {problem}; --skip-others leaves them out"));
            }
            preflight.warn(format!("functions are left out, because {problem}"));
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
