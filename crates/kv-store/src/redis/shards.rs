//! The commands with which shards change their [`Ownership`], the map, and their copies of the
//! shared keys. Only nodes send them: see `shards/`.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::since::{DATABASE_RULES_SINCE, SHARED_CHECKSUM_SINCE};
use kv_protocol::command::stop::Stop;
use kv_protocol::slots::limits::{MAX_SKEW_MS, Vitals, check_clocks};
use kv_protocol::slots::{self, FIRST_SHARD, Map, Ownership, Phase, SLOTS, Slots, Standing, Step, slot};
use xxhash_rust::xxh3::xxh3_64;

use super::reserved_keys::kept;
use super::spec::*;
use super::{Reply, Result, SYNTAX, Words, WriteBatch, count, evaluated, flag, keep_scripts, optional};
use crate::keyspace::reserved::{self, MAP, RESERVED, RESERVED_DATABASE, SCRIPT, is_hidden, is_shared};

/// A command that does nothing. It succeeds only if all members of all shards can read users with
/// rules for databases. It is a write, because a follower would answer a read by itself.
pub const DATABASE_RULES: &str = "databaserules";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let own = |row: Spec| row.flags(INTERNAL | NOSCRIPT | ADMIN);
    family("server", "", [
        own(write("shardjoin cluster shard", join)),
        own(write("shardstep step [effects...]", step)),
        own(write("shardmap [map]", map)),
        own(read("shardslots [REVISION]", served_slots)),
        own(read("shardkeys slot count", keys_in_slot)),
        own(read("shardsizes slots", sizes)),
        own(write("shardvitals", vitals)),
        own(read("shardlist", list)),
        own(read("sharddiff [key digest...]", difference)),
        own(write("shardcopy former revision [effects...]", copy)),
        own(write("shardscript digest [text]", script)),
        own(write("shardreplace cluster shard incarnation", replace)),
        own(write("shardcorrect cluster shard incarnation correction", correct)),
        own(read("shardsum", checksum)).since(SHARED_CHECKSUM_SINCE),
        own(read("shardsince checksum", changes_since)).since(SHARED_CHECKSUM_SINCE),
        own(write(DATABASE_RULES, |_, _| Ok(Reply::OK))).flags(ALL_SHARDS).since(DATABASE_RULES_SINCE),
    ])
}

/// Whether a request is one of these commands. Its words are within the limits of frames, and not
/// of clients.
pub fn is_between_shards(words: &[Bytes]) -> bool {
    words.first().and_then(|name| name.get(..5)).is_some_and(|start| start.eq_ignore_ascii_case(b"shard"))
}

/// About the most bytes of shared keys in one `SHARDDIFF`.
const COPY_BYTES: usize = 256 << 10;

/// The number of effects of a move whose keys are prefetched together.
const PREFETCHED_EFFECTS: usize = 32;

/// How long after the freeze `Own` may arrive. It carries the time of the freeze.
const OWN_TRANSIT_MS: u64 = 3000;

/// Each shard has its own position in the stream of a source.
const FOLLOWS: &str = "ERR the store follows Redis: shards cannot change before kvctl import --take-over";

fn ownership(batch: &WriteBatch<'_>) -> Result<Ownership> {
    Ok(Ownership::clone(batch.ownership().ok_or("ERR this cluster is no shard")?))
}

fn failure(problem: impl std::fmt::Display) -> super::ErrorReply {
    format!("ERR {problem}").into()
}

/// Returns the slots that the shard serves. With `REVISION`, a blank and its revision follow.
fn served_slots(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let slots = ownership(batch)?.served();
    let has_revision = !words.tail(1).is_empty();
    Ok(Reply::text(if has_revision {
        format!("{slots} {}", batch.seen_revision())
    } else {
        slots.to_string()
    }))
}

/// Makes a cluster shard 0 with all slots, or an empty one another shard without any.
fn join(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (cluster, shard) = named_shard(words)?;
    match batch.ownership() {
        Some(own) if (own.cluster, own.shard) == (cluster, shard) => return Ok(Reply::OK),
        _ if batch.has_source() => return Err(FOLLOWS.into()),
        // Another cluster has taken the id before this one was in the map.
        Some(own) if own.cluster == cluster && (1..shard).contains(&own.shard) && own.copied == 0 => {}
        Some(own) if own.cluster == cluster => {
            return Err(failure(format!("it is or was shard {}", own.shard)));
        }
        Some(_) => return Err("ERR it is a shard of another cluster".into()),
        None => {}
    }
    if shard != FIRST_SHARD {
        require_no_keys(batch)?;
    }
    let slots = if shard == FIRST_SHARD { Slots::all() } else { Slots::default() };
    batch.set_ownership(Ownership { cluster, shard, slots, ..Ownership::default() });
    Ok(Reply::OK)
}

/// The cluster and the shard in the first two arguments.
fn named_shard(words: Words<'_>) -> Result<(u64, slots::ShardId)> {
    Ok((words.integer(1)? as u64, u16::try_from(words.integer(2)?).map_err(|_| SYNTAX)?))
}

pub(super) fn require_no_keys(batch: &mut WriteBatch<'_>) -> Result<()> {
    let keys: u64 = (0..DATABASES).map(|database| batch.within(database, |batch| batch.len())).sum();
    if keys > 0 { Err(failure(format!("it is not empty: it has {keys} keys"))) } else { Ok(()) }
}

/// Makes an empty cluster the replacement of a lost shard.
fn replace(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (cluster, shard) = named_shard(words)?;
    match batch.ownership() {
        Some(own) if (own.cluster, own.shard) == (cluster, shard) => return Ok(Reply::OK),
        Some(own) => return Err(failure(format!("it is or was shard {}", own.shard))),
        None => require_no_keys(batch)?,
    }
    let incarnation = words.integer(3)? as u64;
    let standing = Standing::Replacement;
    batch.set_ownership(Ownership { cluster, shard, incarnation, standing, ..Ownership::default() });
    Ok(Reply::OK)
}

/// Takes a [`Correction`](slots::Correction), and returns the ownership after it.
fn correct(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    batch.allow_effects();
    let own = ownership(batch)?;
    if named_shard(words)? != (own.cluster, own.shard) || words.integer(3)? as u64 != own.incarnation {
        return Err("ERR a correction is meant for another shard or incarnation".into());
    }
    let correction = slots::decode(words.get(4)).map_err(failure)?;
    let next = own.corrected(&correction, batch.seen_revision()).map_err(failure)?;
    let record = slots::encode(&next);
    if next != own {
        batch.set_ownership(next);
    }
    Ok(Reply::Bulk(record))
}

/// Takes a [`Step`], and returns the ownership after it.
fn step(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    batch.allow_effects();
    let step = slots::decode(words.get(1)).map_err(failure)?;
    let own = ownership(batch)?;
    let mut next = own.after(&step).map_err(failure)?;
    let part = Bytes::from(words.tail(2).concat());
    let effects = &effect::borrow_all(&part).map_err(failure)?;
    match step {
        Step::Offer(_) | Step::Begin(_) if batch.has_source() => return Err(FOLLOWS.into()),
        Step::Own { time, .. } if next != own => {
            check_own(batch, &own, time).map_err(failure)?;
            batch.advance_time(time);
            next.handover = batch.time();
        }
        Step::Part { checksum, .. } if next != own => {
            if crc32c::crc32c_append(own.checksum, &part) != checksum {
                return Err("ERR a part of a move has a wrong checksum".into());
            }
            let arriving = &own.moving(Phase::Importing).expect("it has taken the part").slots;
            change_foreign(batch, &mut next, effects, |slot| arriving.contains(slot))?;
            // It is no `OOM` of the executor, which would evict keys for it.
            if next.imported_bytes > own.imported_bytes
                && let Err(problem) = batch.memory().check_import(own.shard)
            {
                batch.note_no_room();
                batch.undo();
                return Err(failure(problem));
            }
        }
        Step::Handover { time, .. } if next != own && batch.adds_details() => {
            if let Some(frozen) = own.moving(Phase::Frozen) {
                batch.report_due(&Vec::from_iter(0..DATABASES), &frozen.slots, time);
            }
        }
        Step::Clean { .. } => change_foreign(batch, &mut next, effects, |slot| !own.slots.contains(slot))?,
        _ => {}
    }
    let record = slots::encode(&next);
    if next != own {
        batch.set_ownership(next);
    }
    Ok(Reply::Bulk(record))
}

/// Checks that the import still fits, and that no clock has jumped since the move was admitted.
fn check_own(batch: &WriteBatch<'_>, own: &Ownership, frozen_at: u64) -> std::result::Result<(), String> {
    let open = own.moving(Phase::Importing).expect("it has taken the step");
    let ahead_ms = batch.time().cast_signed() - frozen_at.cast_signed();
    if ahead_ms < 0 {
        check_clocks(&format!("shard {}", open.to), open.from, ahead_ms)?;
    } else if ahead_ms.unsigned_abs() > MAX_SKEW_MS + OWN_TRANSIT_MS {
        return Err(format!("the last step of a move is late, or the clock of shard {} is ahead", open.to));
    }
    if batch.was_set_back_in(open.number) {
        return Err(format!("the clock of shard {} was ahead during a move", open.to));
    }
    if own.imported_bytes > 0 { batch.memory().check_import(own.shard) } else { Ok(()) }
}

/// Returns the [`Vitals`]. It changes nothing, but only the executor has the limit on memory.
fn vitals(batch: &mut WriteBatch<'_>, _: Words<'_>) -> Result {
    let own = ownership(batch)?;
    let tried = own.moving(Phase::Thawed).or(own.moving(Phase::Released));
    let lowest_tried = tried.and_then(|last| last.slots.iter().next());
    let aborted = own.moving(Phase::Thawed).map(|last| last.slots.clone());
    let vitals = Vitals { memory: batch.memory(), clock: batch.now(), aborted, lowest_tried };
    Ok(Reply::Bulk(slots::encode(&vitals)))
}

/// Returns the [`Sizes`](slots::Sizes) of some slots.
fn sizes(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let shard = ownership(batch)?.shard;
    let sizes = batch.census().sizes(&words.text(1).parse::<Slots>().map_err(failure)?);
    let sizes =
        sizes.ok_or_else(|| failure(format!("shard {shard} is still counting the keys of its slots")))?;
    Ok(Reply::Bulk(slots::encode(&sizes)))
}

/// Applies effects to keys of other shards, and counts these keys.
fn change_foreign(
    batch: &mut WriteBatch<'_>,
    own: &mut Ownership,
    effects: &[Effect<&[u8]>],
    is_foreign: impl Fn(u16) -> bool,
) -> Result<()> {
    let fits = |effect: &Effect<&[u8]>| {
        effect.key().is_some_and(|(database, key)| !is_hidden(database, key) && is_foreign(slot(key)))
    };
    if !effects.iter().all(fits) {
        return Err("ERR a step of a move has a key of another slot".into());
    }
    for some in effects.chunks(PREFETCHED_EFFECTS) {
        batch.prefetch_effects(some);
        for effect in some {
            let (database, key) = effect.key().expect("it fits");
            let added = batch.within(database, |batch| apply_counting(batch, key, effect));
            if let Some(keys) = own.foreign.as_mut().map(|keys| &mut keys[usize::from(database)]) {
                *keys = keys.saturating_add_signed(added);
            }
            batch.pass_key();
        }
    }
    own.imported_bytes = own.imported_bytes.saturating_add_signed(batch.growth_bytes());
    Ok(())
}

/// Applies an effect to `key`. Returns by how many keys the database grows.
fn apply_counting(batch: &mut WriteBatch<'_>, key: &[u8], effect: &Effect<&[u8]>) -> i64 {
    batch.with_first_key(key, None, |batch| {
        let was_there = batch.has(key);
        batch.apply(effect.borrowed());
        let is_there = match effect {
            Effect::Remove { .. } => false,
            Effect::Set { deadline: 0, .. } => true,
            _ => batch.has(key),
        };
        i64::from(is_there) - i64::from(was_there)
    })
}

/// Aborts an import before a database is emptied: the rest of its keys would come back.
pub(super) fn prepare_flush(batch: &mut WriteBatch<'_>, databases: std::ops::Range<u8>) {
    let Some(own) = batch.ownership().filter(|own| own.foreign.is_some()) else { return };
    let aborted = own.moving(Phase::Importing).and_then(|it| own.after(&Step::Abort(it.clone())).ok());
    let mut next = aborted.unwrap_or_else(|| Ownership::clone(own));
    next.foreign.iter_mut().for_each(|keys| databases.clone().for_each(|it| keys[usize::from(it)] = 0));
    batch.set_ownership(next);
}

/// Returns the map. With an argument, sets it if it has the version before, and returns whether it
/// has.
fn map(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if !ownership(batch)?.keeps_map() {
        return Err("ERR only shard 0 has the original of the map".into());
    }
    let [_, value] = words.0 else { return Ok(Reply::Bulk(slots::encode(&*batch.map()))) };
    let is_next = slots::decode::<Map>(value).map_err(failure)?.version == batch.map().version + 1;
    if is_next {
        batch.apply(Effect::Set { database: RESERVED_DATABASE, key: MAP, value, deadline: 0 });
    }
    Ok(flag(is_next))
}

/// Returns how many keys a slot has, and the first `count` of them. For these, and in a
/// cluster without shards, it looks at all keys.
fn keys_in_slot(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let wanted = u16::try_from(words.integer(1)?).ok().filter(|slot| *slot < SLOTS).ok_or(SYNTAX)?;
    let most = words.integer(2)? as usize;
    if let Some(redirect) = batch.redirect(wanted) {
        batch.stop(Stop::Redirect(redirect));
        return Ok(Reply::Null);
    }
    if let Some(keys) = batch.census().keys(batch.database(), wanted).filter(|keys| most == 0 || *keys == 0) {
        return Ok(Reply::Array(vec![count(keys as usize), Reply::Array(Vec::new())]));
    }
    let keys = batch.keys(b"", |key| slot(key) == wanted);
    let keys = keys.ok_or("ERR the shard has too many keys to look at, use SCAN")?;
    Ok(Reply::Array(vec![
        count(keys.len()),
        Reply::Array(keys.into_iter().take(most).map(Reply::Bulk).collect()),
    ]))
}

/// The shared keys with their values. The selected database is that of the reserved keys.
fn shared(batch: &WriteBatch<'_>) -> impl Iterator<Item = (Bytes, Bytes)> {
    let mut keys = batch.keys(RESERVED, is_shared).unwrap_or_default();
    // A new shard admits clients from the first part of its copy on.
    keys.sort_by_key(|key| key != reserved::USERS && reserved::name(reserved::SETTING, key).is_none());
    keys.into_iter().filter_map(|key| kept(batch, &key).map(|value| (key, value)))
}

fn digest(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&xxh3_64(value).to_be_bytes())
}

/// Returns the revision of this shard's copy, and then the words of `SHARDDIFF`.
fn list(batch: &WriteBatch<'_>, _: Words<'_>) -> Result {
    let pairs = shared(batch).flat_map(|(key, value)| [key, digest(&value)]).map(Reply::Bulk);
    Ok(Reply::Array([Reply::Integer(ownership(batch)?.copied as i64)].into_iter().chain(pairs).collect()))
}

/// Returns the revision of this shard's copy, and the checksum for `SHARDSINCE`.
fn checksum(batch: &WriteBatch<'_>, _: Words<'_>) -> Result {
    let numbers = [ownership(batch)?.copied, batch.shared_changes().checksum()];
    Ok(Reply::Array(numbers.map(|number| Reply::Integer(number.cast_signed())).into()))
}

/// Returns what `SHARDDIFF` would return for a copy with a checksum, or null if only a comparison
/// of all keys can find the changes.
fn changes_since(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let revision = shared_revision(batch)?;
    let Some(keys) = batch.shared_changes().since(words.integer(1)?.cast_unsigned()) else {
        return Ok(Reply::Null);
    };
    let database = RESERVED_DATABASE;
    let mut effects = Vec::new();
    for key in keys {
        match kept(batch, &key) {
            _ if effects.len() >= COPY_BYTES => return Ok(Reply::Null),
            Some(value) => Effect::Set { database, key, value, deadline: 0 }.put(&mut effects),
            None => Effect::Remove { database, key }.put(&mut effects),
        }
    }
    Ok(Reply::Array(vec![Reply::Integer(revision as i64), Reply::Bulk(effects.into()), flag(true)]))
}

/// The revision of shard 0 that this shard's shared keys have.
fn shared_revision(batch: &WriteBatch<'_>) -> Result<u64> {
    let own = ownership(batch)?;
    match own.shard {
        FIRST_SHARD if batch.map().recognises(&own) => Ok(batch.seen_revision()),
        FIRST_SHARD => Err("ERR shard 0 waits for a repair, or is fenced".into()),
        _ => Ok(own.copied),
    }
}

/// Returns a revision, effects that bring a copy nearer to it, and whether they reach it.
fn difference(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let revision = shared_revision(batch)?;
    let mut copy: BTreeMap<_, _> =
        words.tail(1).as_chunks::<2>().0.iter().map(|pair| (pair[0], pair[1])).collect();
    let mut effects = Vec::new();
    let mut is_all = true;
    let database = RESERVED_DATABASE;
    for (key, value) in shared(batch).filter(|(key, value)| copy.remove(&key[..]) != Some(&digest(value)[..]))
    {
        is_all = is_all && effects.len() < COPY_BYTES;
        if is_all {
            Effect::Set { database, key, value, deadline: 0 }.put(&mut effects);
        }
    }
    copy.into_keys().for_each(|key| Effect::Remove { database, key }.put(&mut effects));
    Ok(Reply::Array(vec![Reply::Integer(revision as i64), Reply::Bulk(effects.into()), flag(is_all)]))
}

/// Applies the effects of `SHARDDIFF` or `SHARDSINCE` if the copy is still the one that they were
/// made for. Returns whether it is.
fn copy(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    batch.allow_effects();
    let own = ownership(batch)?;
    let effects = effect::take_all(words.tail(3).concat().into()).map_err(failure)?;
    let former = words.integer(1)? as u64;
    let revision = words.integer(2)? as u64;
    let fits =
        |effect: &Effect| effect.key().is_some_and(|(it, key)| it == RESERVED_DATABASE && is_shared(key));
    if (own.shard == FIRST_SHARD && !own.is_suspended()) || !effects.iter().all(fits) {
        return Err(SYNTAX);
    }
    let is_same = own.copied == former;
    let is_older_map = |effect: &Effect| {
        matches!(effect, Effect::Set { key, value, .. }
            if key == MAP && slots::decode::<Map>(value).is_ok_and(|new| new.rank() < batch.map().rank()))
    };
    if is_same && effects.iter().any(is_older_map) {
        return Err(failure(format!("shard {} has a newer map", own.shard)));
    }
    if is_same {
        effects.into_iter().for_each(|effect| batch.apply(effect.borrowed()));
        batch.set_ownership(Ownership { copied: revision, ..own });
    }
    Ok(flag(is_same))
}

/// Returns the text of a script, or keeps it as `EVAL` does.
fn script(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let digest = words.text(1).into_owned();
    if let [_, _, text] = words.0 {
        keep_scripts(batch, &[(digest, Bytes::copy_from_slice(text))]);
        return Ok(Reply::OK);
    }
    let loaded = kept(batch, &reserved::key(SCRIPT, digest.as_bytes()));
    Ok(optional(loaded.or_else(|| Some(evaluated::find(batch, &digest)?.0))))
}
