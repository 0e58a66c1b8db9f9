//! The commands that give a key of a replica its new value. Their size follows the change, not the
//! value: edits are replayed on the old value to find what they have touched. If that does not give
//! the new value, as after an expiry in between, the key is sent whole.

use std::collections::BTreeSet;
use std::io::{self, Write};

use bytes::Bytes;
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;
use kv_values::value::record::{Record, score, split_deadline};
use kv_values::value::stream::Stream;
use kv_values::value::{Collection, Kind, Value};

use super::commands::{Commands, text};
use super::streams;
use kv_store::keyspace::Item;

/// The length up to which a string is always sent whole.
const SHORT_BYTES: usize = 256;

/// The touched fields that are handled between two yields.
const TURN_FIELDS: usize = 4096;

pub(super) struct Key {
    pub(super) database: u8,
    pub(super) name: Bytes,
}

/// What a replica gets after the transaction with a value, because not every server has the
/// commands: the deadlines of a hash's fields, and the entries that a stream has released.
pub(super) struct Postponed {
    key: Key,
    value: Collection,
    /// `None` stands for all of them.
    fields: Option<BTreeSet<Vec<u8>>>,
}

impl Postponed {
    /// `None` if these fields of the value need nothing.
    pub(super) fn of(key: Key, value: Value, fields: Option<BTreeSet<Vec<u8>>>) -> Option<Postponed> {
        let Value::Collection(value) = value else { return None };
        let is_needed = match value.kind() {
            Kind::Stream => !streams::released(Stream(&value), fields.as_ref()).is_empty(),
            _ => value.next_expiry() != 0,
        };
        is_needed.then_some(Postponed { key, value, fields })
    }

    pub(super) fn write(&self, commands: &mut Commands<impl Write>) -> io::Result<()> {
        if self.value.kind() == Kind::Stream {
            commands.select(self.key.database)?;
            return streams::write_releases(
                commands,
                &self.key.name,
                Stream(&self.value),
                self.fields.as_ref(),
            );
        }
        for (field, value) in records(&self.value, self.fields.as_ref()) {
            if let (deadline @ 1.., _) = split_deadline(value) {
                commands.select(self.key.database)?;
                commands.put(&[b"HPEXPIREAT", &self.key.name, &text(deadline), b"FIELDS", b"1", field])?;
            }
        }
        Ok(())
    }
}

/// The records of some fields that exist, or all records.
fn records<'a>(
    own: &'a Collection,
    fields: Option<&'a BTreeSet<Vec<u8>>>,
) -> impl Iterator<Item = Record<'a>> {
    let some = fields.into_iter().flatten().filter_map(|field| Some((&field[..], own.get(field)?)));
    some.chain(fields.is_none().then(|| own.iter()).into_iter().flatten())
}

/// Makes a key hold `new`. `old` is what the replica has, if that is known, with the effects since.
/// `time` is that of the log at `new`.
pub(super) fn write(
    commands: &mut Commands<impl Write>,
    key: Key,
    old: Option<(Item, &[Effect])>,
    new: Option<Item>,
    time: u64,
) -> io::Result<Option<Postponed>> {
    commands.select(key.database)?;
    let name = &key.name[..];
    let Some(Item { value, deadline }) = new else { return commands.put(&[b"UNLINK", name]).map(|()| None) };
    let is_short = value.string_len().is_some_and(|length| length <= SHORT_BYTES);
    let replayed = old.filter(|_| !is_short).and_then(|(old, effects)| {
        let (result, touched) = replay(old.value.clone(), effects, time)?;
        let can_follow = match (&old.value, &value) {
            (Value::Collection(old), Value::Collection(new))
                if new.kind() == Kind::Stream && old.kind() == Kind::Stream =>
            {
                streams::only_appends(Stream(old), Stream(new), &touched)
            }
            _ => true,
        };
        (is_same(&result, &value) && can_follow).then_some((old, effects, touched))
    });
    match (&value, &replayed) {
        (Value::Collection(new), Some((Item { value: Value::Collection(old), .. }, effects, touched)))
            if new.kind() != Kind::Pieces =>
        {
            match new.kind() {
                Kind::List => write_list(commands, name, old.clone(), effects)?,
                Kind::Stream => streams::write_touched(commands, name, Stream(old), Stream(new), touched)?,
                _ => write_members(commands, name, new, Some(touched))?,
            }
        }
        (Value::Collection(new), _) if new.kind() != Kind::Pieces => {
            commands.put(&[b"UNLINK", name])?;
            match new.kind() {
                Kind::List => {
                    commands.put_all(&[b"RPUSH", name], new.iter().map(|(element, _)| [element]))?
                }
                Kind::Stream => streams::write(commands, name, Stream(new))?,
                _ => write_members(commands, name, new, None)?,
            }
        }
        (_, Some((_, effects, _))) => {
            effects.iter().try_for_each(|effect| write_patch(commands, name, effect))?
        }
        (_, None) => commands.put(&[b"SET", name, &value.string().unwrap_or_default()])?,
    }
    if deadline != 0 {
        commands.put(&[b"PEXPIREAT", name, &text(deadline)])?;
    } else if replayed.as_ref().is_some_and(|(old, ..)| old.deadline != 0) {
        commands.put(&[b"PERSIST", name])?;
    }
    let fields = replayed.map(|(.., touched)| touched);
    Ok(Postponed::of(key, value, fields))
}

/// Returns what effects and the time make of a value, and the fields that they touch. `None` if
/// one of them replaces the value.
fn replay(mut value: Value, effects: &[Effect], time: u64) -> Option<(Value, BTreeSet<Vec<u8>>)> {
    let mut touched = BTreeSet::new();
    for effect in effects {
        match (effect, &mut value) {
            (Effect::Edit { kind, edits, .. }, Value::Collection(own)) if own.kind() == *kind => {
                for (_, edit) in Edit::with_offsets(edits) {
                    match &edit {
                        _ if *kind == Kind::List => {}
                        Edit::Put { field, .. } | Edit::Delete { field } => {
                            touched.insert(field.to_vec());
                        }
                        Edit::Remove { ranks } => {
                            touch(&mut touched, own.range(ranks.clone()).map(|it| it.0))
                        }
                        Edit::Insert { .. } => {}
                    }
                    own.apply(&edit);
                }
            }
            (Effect::Patch { offset, bytes, .. }, own)
                if own.string_len().is_some() && (!bytes.is_empty() || *offset == 0) =>
            {
                value = value.patched(*offset, bytes, false);
            }
            _ => return None,
        }
    }
    if let Value::Collection(hash) = &mut value
        && (1..=time).contains(&hash.next_expiry())
    {
        touch(&mut touched, hash.expired(time));
        hash.expire(time);
    }
    Some((value, touched))
}

/// Adds the fields of a cleanup, which may be millions. It may yield.
fn touch<'a>(touched: &mut BTreeSet<Vec<u8>>, fields: impl Iterator<Item = &'a [u8]>) {
    for (count, field) in (1_usize..).zip(fields) {
        touched.insert(field.to_vec());
        if count.is_multiple_of(TURN_FIELDS) {
            fiber_runtime::yield_now();
        }
    }
}

/// Large collections are compared by their hashes.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Collection(one), Value::Collection(other)) if one.sum() != 0 && other.sum() != 0 => {
            one.kind() == other.kind() && one.sum() == other.sum()
        }
        _ => one == other,
    }
}

fn write_patch(commands: &mut Commands<impl Write>, name: &[u8], effect: &Effect) -> io::Result<()> {
    let Effect::Patch { offset, bytes, .. } = effect else {
        unreachable!("{effect:?} was replayed on a string")
    };
    commands.put(&[b"SETRANGE", name, &text(offset), bytes])
}

/// Writes the `touched` members of a hash, a set or a sorted set, or all of them.
fn write_members(
    commands: &mut Commands<impl Write>,
    name: &[u8],
    new: &Collection,
    touched: Option<&BTreeSet<Vec<u8>>>,
) -> io::Result<()> {
    let present = records(new, touched);
    let remove: &[u8] = match new.kind() {
        Kind::Hash => {
            commands
                .put_all(&[b"HSET", name], present.map(|(field, value)| [field, split_deadline(value).1]))?;
            b"HDEL"
        }
        Kind::SortedSet => {
            let scored =
                present.map(|(member, value)| [format!("{:e}", score(value)).into(), member.to_vec()]);
            commands.put_all(&[b"ZADD", name], scored)?;
            b"ZREM"
        }
        _ => {
            commands.put_all(&[b"SADD", name], present.map(|(member, _)| [member]))?;
            b"SREM"
        }
    };
    let gone = touched.into_iter().flatten().filter(|field| new.get(field).is_none());
    commands.put_all(&[remove, name], gone.map(|field| [field]))
}

/// Writes the edits of a list. Redis finds an element inside a list only by its value, so the
/// element is first replaced by a mark.
fn write_list(
    commands: &mut Commands<impl Write>,
    name: &[u8],
    mut list: Collection,
    effects: &[Effect],
) -> io::Result<()> {
    let mark = commands.mark.clone();
    let edits =
        effects.iter().filter_map(|it| if let Effect::Edit { edits, .. } = it { Some(edits) } else { None });
    let mut edits = edits.flat_map(|edits| Edit::with_offsets(edits)).map(|(_, edit)| edit).peekable();
    while let Some(edit) = edits.next() {
        let length = list.len();
        match &edit {
            Edit::Insert { rank: 0, element } => commands.put(&[b"LPUSH", name, element])?,
            Edit::Insert { rank, element } => match list.at(*rank) {
                None => commands.put(&[b"RPUSH", name, element])?,
                Some((next, _)) => {
                    commands.put(&[b"LSET", name, &text(rank), &mark])?;
                    commands.put(&[b"LINSERT", name, b"AFTER", &mark, next])?;
                    commands.put(&[b"LSET", name, &text(rank), element])?;
                }
            },
            Edit::Remove { ranks } if ranks.start < length => {
                let replaces = |next: &Edit<'_>| matches!(next, Edit::Insert { rank, .. } if *ranks == (*rank..rank + 1));
                if let Some(next @ Edit::Insert { element, .. }) = edits.next_if(replaces) {
                    commands.put(&[b"LSET", name, &text(ranks.start), element])?;
                    list.apply(&edit);
                    list.apply(&next);
                    continue;
                } else if ranks.start == 0 {
                    commands.put(&[b"LTRIM", name, &text(ranks.end.min(length)), b"-1"])?;
                } else if ranks.end >= length {
                    commands.put(&[b"LTRIM", name, b"0", &text(ranks.start - 1)])?;
                } else {
                    ranks.clone().try_for_each(|rank| commands.put(&[b"LSET", name, &text(rank), &mark]))?;
                    commands.put(&[b"LREM", name, &text(ranks.len()), &mark])?;
                }
            }
            _ => {}
        }
        list.apply(&edit);
    }
    Ok(())
}
