//! The commands with which `kvctl import --follow` changes the [`Source`], and applies what the
//! source sends. Commands and the position after them are one entry, so each is applied once.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::stop::Stop;
use kv_protocol::slots::{self, FIRST_SHARD};
use kv_protocol::source::{FOLLOW, FOLLOW_LOAD, Link, Phase, Source, Step, WayBack, WayBackStep};
use kv_values::rdb::payload::foreign_type;
use kv_values::replication::stream::take_unit;

use super::missing::lack;
use super::shards::require_no_keys;
use super::skipped::{self, NEEDS_SKIPPED};
use super::spec::*;
use super::{ErrorReply, Reply, Result, Route, Words, WriteBatch, execute, find, optional, parse_integer};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let own = |row: Spec| row.flags(INTERNAL | NOSCRIPT | ADMIN);
    family("server", "", [
        own(write("follow step [key [stream]]", follow)).key(2, RW),
        own(write("followload copy command [arg...]", load)).executes(2),
    ])
}

/// The refusal of a first copy into a cluster that has keys.
const NOT_EMPTY: &str = "ERR the cluster has keys, and only an empty one can follow. Remove its keys with \
    FLUSHALL, or import once with --force, without --follow";

/// The advice after an `OOM` error, whose text ends with a full stop.
const RAISE_MEMORY: &str = " Raise the limit of the cluster with CONFIG SET maxmemory";

/// An entry ends after the command with which its effects reach `ENTRY_BYTES`, or its work reaches
/// [`ENTRY_WORK`].
pub(super) const ENTRY_BYTES: usize = 512 << 10;
pub(super) const ENTRY_WORK: usize = 16 << 20;

const ENDED: &str = "ERR the store does not follow this copy any more";

/// Whether a request is one of these commands. Its words are within the limits of frames, and not
/// of clients.
pub fn is_from_source(words: &[Bytes]) -> bool {
    words
        .first()
        .is_some_and(|own| [FOLLOW, FOLLOW_LOAD].iter().any(|it| own.eq_ignore_ascii_case(it.as_bytes())))
}

fn failure(problem: impl std::fmt::Display) -> ErrorReply {
    format!("ERR {problem}").into()
}

/// Takes a [`Step`], and returns the record after it.
fn follow(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let step = slots::decode(words.get(1)).map_err(failure)?;
    let replica = match &step {
        Step::WayBack(step) => return Ok(change_way_back(batch, step)),
        Step::TakeOver { replica, .. } => replica.clone(),
        _ => None,
    };
    let before = batch.source_record().map_err(failure)?;
    let after = take(batch, step, before.clone(), words.tail(3).first().copied().unwrap_or_default())?;
    if after != before {
        batch.set_source(after.as_ref());
        if replica.is_some()
            && let Some(way_back) = batch.way_back()
        {
            batch.set_way_back(Some(&WayBack { replica, ..way_back }));
        }
    }
    Ok(optional(after.as_ref().map(slots::encode)))
}

fn change_way_back(batch: &mut WriteBatch<'_>, step: &WayBackStep) -> Reply {
    match step {
        WayBackStep::Look => {}
        WayBackStep::Keep(way_back) => batch.set_way_back(Some(way_back)),
        WayBackStep::Forget => batch.set_way_back(None),
    }
    optional(batch.way_back().as_ref().map(slots::encode))
}

fn take(
    batch: &mut WriteBatch<'_>,
    step: Step,
    current: Option<Source>,
    stream: &[u8],
) -> Result<Option<Source>> {
    let number = current.as_ref().map(|source| source.copy);
    let of_copy = |copy| current.clone().filter(|source| source.copy == copy).ok_or(ENDED);
    let streaming = |copy| of_copy(copy).and_then(|it| if it.is_streaming() { Ok(it) } else { Err(ENDED) });
    let first = |copy, address, phase, batch: &WriteBatch<'_>| Source {
        copy,
        address,
        phase,
        links: Vec::new(),
        frozen_ms: batch.time(),
    };
    Ok(Some(match step {
        Step::Look | Step::WayBack(_) => return Ok(current),
        Step::Mark => {
            batch.claim_revision();
            return Ok(current);
        }
        Step::Begin { copy, .. } if number == Some(copy) => return Ok(current),
        Step::Begin { former, .. } if number != former => return Err("ERR another import has begun".into()),
        Step::Begin { copy, former, address } => {
            if batch.ownership().is_some_and(|own| own.is_moving()) {
                return Err("ERR slots are being moved".into());
            }
            match former {
                None => require_no_keys(batch).map_err(|_| NOT_EMPTY)?,
                Some(_) => (0..DATABASES).for_each(|database| batch.apply(Effect::Flush { database })),
            }
            first(copy, address, Phase::Copying, batch)
        }
        Step::FailBack { copy, address } => match current {
            Some(source) if source.copy == copy => source,
            Some(source) if source.phase != Phase::FailingBack => return Err(failure(source)),
            _ => first(copy, address, Phase::FailingBack, batch),
        },
        Step::Stream { copy, links } => match of_copy(copy)? {
            source if !source.is_streaming() => Source { phase: Phase::Streaming, links, ..source },
            source => source,
        },
        Step::Apply { copy, link, id, offset, is_same_history } => {
            let mut source = streaming(copy)?;
            let link = source.links.get_mut(link).ok_or(ENDED)?;
            if is_same_history && (link.id != id || link.offset < offset) {
                return Ok(current);
            }
            let applied = link.offset.checked_sub(offset).ok_or("ERR a part of the stream is missing")?;
            if let Some(rest) = stream.get(applied as usize..) {
                apply(batch, link, rest)?;
                link.id = id;
            }
            source
        }
        Step::Fork { copy, link, fork } => {
            let mut source = streaming(copy)?;
            let link = source.links.get_mut(link).ok_or(ENDED)?;
            if let Some(offset) = link.offset_after(&fork) {
                link.idle_bytes -= link.offset - offset;
                link.offset = offset;
                link.id = fork.id;
            }
            source
        }
        Step::Permit { copy, at, id } => {
            let is_due = |source: Source| match at {
                Some((link, offset)) => source
                    .links
                    .get(link)
                    .is_some_and(|link| link.offset == offset && id.is_none_or(|id| id == link.id)),
                None => source.phase == Phase::Copying,
            };
            match of_copy(copy).is_ok_and(is_due) {
                true => batch.obey_source(),
                false => batch.stop(Stop::ReadOnly),
            }
            return Ok(current);
        }
        Step::Offer { copy } => Source { phase: Phase::Offered, ..streaming(copy)? },
        Step::Withdraw { .. } | Step::TakeOver { .. } | Step::End { .. } if current.is_none() => {
            return Ok(None);
        }
        Step::Withdraw { copy } => Source { phase: Phase::Streaming, ..streaming(copy)? },
        Step::TakeOver { id, offset, .. } => {
            let is_there =
                |it: &Source| matches!(&it.links[..], [link] if link.id == id && link.offset == offset);
            return Ok(current.filter(|source| source.phase != Phase::Offered || !is_there(source)));
        }
        Step::End { copy } => return of_copy(copy).map(|_| None).map_err(ErrorReply::from),
    }))
}

/// Executes a command of the first copy.
fn load(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let copy = words.integer(1)? as u64;
    let source = batch.source_record().map_err(failure)?;
    source.filter(|source| source.copy == copy && source.phase == Phase::Copying).ok_or(ENDED)?;
    batch.obey_source();
    Ok(execute(batch, words.tail(2)))
}

/// Applies the first commands of a stream. One that fails is an error only if it is the first, so
/// that the position comes to rest right before it.
fn apply(batch: &mut WriteBatch<'_>, link: &mut Link, stream: &[u8]) -> Result<()> {
    let before = link.clone();
    let Err(problem) = apply_units(batch, link, stream) else { return Ok(()) };
    let good = &stream[..(link.offset - before.offset) as usize];
    *link = before;
    batch.undo();
    if good.is_empty() || matches!(batch.stopped(), Some(Stop::Redirect(_))) {
        return Err(failure(format!("at offset {}, {problem}", link.offset)));
    }
    batch.restart_meter();
    apply_units(batch, link, good).map_err(failure).inspect_err(|_| batch.undo())
}

/// After an error, the offset is that of the command or transaction that has failed.
fn apply_units(batch: &mut WriteBatch<'_>, link: &mut Link, mut stream: &[u8]) -> Result<(), String> {
    batch.obey_source();
    // The source has acknowledged these writes.
    batch.allow_effects();
    while !stream.is_empty() && batch.effect_bytes() < ENTRY_BYTES && batch.work() < ENTRY_WORK {
        let length = stream.len();
        let unit = take_unit(&mut stream)?.ok_or("the stream ends inside a command")?;
        for words in &unit {
            apply_command(batch, link, words).map_err(|problem| {
                let advice = if problem.starts_with("OOM ") { RAISE_MEMORY } else { "" };
                format!("`{}` fails: {problem}{advice}", shown(words))
            })?;
        }
        let bytes = (length - stream.len()) as u64;
        link.offset += bytes;
        link.idle_bytes = if unit.iter().all(|words| is_idle(words)) { link.idle_bytes + bytes } else { 0 };
    }
    Ok(())
}

/// Returns the name and the first argument of a command, for an error.
pub(super) fn shown(words: &[&[u8]]) -> String {
    let shown = |word: &&[u8]| word[..word.len().min(64)].escape_ascii().to_string();
    Vec::from_iter(words.iter().take(2).map(shown)).join(" ")
}

/// Whether a command of the stream leaves keys and functions as they are.
pub(super) fn is_idle(words: &[&[u8]]) -> bool {
    let names = ["ping", "replconf", "select", "publish", "spublish", "multi", "exec"];
    names.iter().any(|name| Words(words).is(0, name))
}

pub(super) fn apply_command(
    batch: &mut WriteBatch<'_>,
    link: &mut Link,
    words: &[&[u8]],
) -> Result<(), String> {
    let is_one_of = |names: &[&str]| names.iter().any(|name| Words(words).is(0, name));
    // Changes of functions come with `Step::Permit`, because they need Lua and concern all shards.
    // `PFDEBUG` changes only the encoding of a value.
    if is_one_of(&["multi", "exec", "ping", "replconf", "function", "script", "pfdebug"]) {
        return Ok(());
    } else if is_one_of(&["select"]) {
        link.database =
            words.get(1).and_then(|word| parse_integer(word)).ok_or("it names no database")? as u64;
        return Ok(());
    } else if link.slots.is_some() && is_one_of(&["restore-asking", "trimslots", "cluster"]) {
        return Err("slots of the Redis Cluster move, and its streams have no common order".to_owned());
    } else if is_one_of(&["restore-asking"]) {
        return apply_command(batch, link, &[&[&b"restore"[..]], &words[1..]].concat());
    }
    let database = u8::try_from(link.database).ok().filter(|database| *database < DATABASES);
    let database = database.ok_or_else(|| format!("there is no database {}", link.database))?;
    let spec = find(&words).filter(|spec| !spec.has(INTERNAL | LUA | LOCAL));
    let spec = spec.ok_or_else(|| format!("unknown command: {}", lack(words[0])))?;
    if !skipped::admit(link, spec, database, words)? {
        return Ok(());
    }
    spec.check_reserved(database, &words)?;
    let own = batch.ownership();
    let is_own = match spec.route(database, &words) {
        _ if link.slots.is_none() => true,
        Route::Slot(slot) => own.is_none_or(|own| own.slots.contains(slot)),
        Route::Any => own.is_none_or(|own| own.shard == FIRST_SHARD),
        _ => return Err("it concerns only the slots of one master of the Redis Cluster".to_owned()),
    };
    let reply = if is_own { batch.within(database, |batch| execute(batch, words)) } else { Reply::OK };
    batch.set_held(0);
    match (batch.stopped(), reply) {
        (Some(Stop::Redirect(redirect)), _) => Err(redirect.to_string()),
        (Some(stop), _) => {
            batch.take_stop();
            Err(stop.error("command"))
        }
        (None, Reply::Error(error)) => {
            let payload = words.get(3).filter(|_| spec.name == "restore");
            Err(payload
                .and_then(|it| foreign_type(it))
                .map_or(error.into_owned(), |it| format!("Moon has no {it}")))
        }
        // A master sends only a `COPY` that has succeeded. Its key has a type that the store lacks.
        (None, Reply::Integer(0)) if spec.name == "copy" && link.left_out > Some(0) => {
            Err(NEEDS_SKIPPED.to_owned())
        }
        (None, _) => Ok(()),
    }
}
