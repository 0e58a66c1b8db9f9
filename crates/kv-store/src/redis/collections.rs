//! What the commands on collections share: typed access, ranges, long replies, random choices and
//! cursors.

use std::cmp::Ordering;
use std::ops::{Deref, DerefMut, Range};

use kv_protocol::command::random;
use kv_protocol::command::stop::Stop;
use kv_protocol::turn;
use kv_values::quicksort::sort_part;
use kv_values::value::record::{RECORD_BYTES, Record};
use kv_values::value::{Builder, Collection, Editor, Kind, Pace, Value};

use super::keys::matches;
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, parse_integer, remove, wrong_type};
use crate::keyspace::key::HashedKey;
use crate::keyspace::pending::Origin;
use crate::keyspace::write_batch::{CHANGE_WORK, ELEMENT_WORK, KEY_WORK};

/// Returns the collection of a key; an empty one if the key does not exist.
///
/// # Errors
/// It has another type.
pub(super) fn find(batch: &WriteBatch<'_>, key: &[u8], kind: Kind) -> Result<Collection> {
    match batch.get(key).map(|item| item.value) {
        None => Ok(Collection::new(kind)),
        Some(Value::Collection(own)) if own.kind() == kind => Ok(own.for_reading()),
        Some(_) => Err(wrong_type()),
    }
}

/// Opens the collection of a key for a command that changes it; an empty one if the key does not
/// exist. Fails if the key has another type.
#[inline]
pub(super) fn open<'a>(batch: &mut WriteBatch<'_>, key: &'a [u8], kind: Kind) -> Result<Opened<'a>> {
    let key = batch.hashed(key);
    let (collection, deadline, origin) = match batch.open(batch.database(), key, kind) {
        Ok(found) => found,
        Err(false) => (Collection::new(kind), 0, Origin::Other),
        Err(true) => return Err(wrong_type()),
    };
    Ok(Opened { key, is_new: collection.is_empty(), editor: batch.editor(collection), deadline, origin })
}

/// As [`open`], for a command that only removes. `None` if the key does not exist.
#[inline]
pub(super) fn open_existing<'a>(
    batch: &mut WriteBatch<'_>,
    key: &'a [u8],
    kind: Kind,
) -> Result<Option<Opened<'a>>> {
    let key = batch.hashed(key);
    match batch.open(batch.database(), key, kind) {
        Ok((own, deadline, origin)) => {
            Ok(Some(Opened { key, is_new: false, editor: batch.editor(own), deadline, origin }))
        }
        Err(false) => {
            // A pop may name any number of keys.
            batch.pass_key();
            Ok(None)
        }
        Err(true) => Err(wrong_type()),
    }
}

/// A collection that a command is changing. Its key changes with [`Opened::save`].
pub(super) struct Opened<'a> {
    key: HashedKey<'a>,
    editor: Editor,
    deadline: u64,
    is_new: bool,
    origin: Origin,
}

impl Opened<'_> {
    /// Checks the lengths of the key and of what was added.
    pub(super) fn check(&self, batch: &WriteBatch<'_>) -> Result<()> {
        Ok(batch.check(self.key.bytes, self.editor.longest.saturating_sub(RECORD_BYTES))?)
    }

    /// Makes the changes, if there are any, and publishes `events` for them.
    #[inline(always)]
    pub(super) fn save(self, batch: &mut WriteBatch<'_>, events: &[&'static str]) -> Result<()> {
        if self.has_changed() {
            return self.save_changes(batch, events);
        }
        batch.give_back(self.editor, self.origin);
        Ok(())
    }

    fn save_changes(self, batch: &mut WriteBatch<'_>, events: &[&'static str]) -> Result<()> {
        self.check(batch)?;
        let kind = self.kind();
        let is_gone = self.is_empty();
        batch.save(self.key, self.editor, self.deadline, self.origin);
        if !batch.notifies_any() {
            return Ok(());
        }
        let key = self.key.bytes;
        let class = match kind {
            Kind::Hash => b'h',
            Kind::List => b'l',
            Kind::Set => b's',
            Kind::SortedSet => b'z',
            Kind::Stream => b't',
            Kind::Pieces => b'$',
        };
        if self.is_new {
            batch.notify(b'n', "new", key);
        }
        events.iter().filter(|event| !event.is_empty()).for_each(|event| batch.notify(class, event, key));
        if is_gone {
            batch.notify(b'g', "del", key);
        }
        Ok(())
    }
}

impl Deref for Opened<'_> {
    type Target = Editor;

    fn deref(&self) -> &Editor {
        &self.editor
    }
}

impl DerefMut for Opened<'_> {
    fn deref_mut(&mut self) -> &mut Editor {
        &mut self.editor
    }
}

/// Sets a key to a new collection of these records, whatever it held. Returns their number. An
/// empty `event` is none.
pub(super) fn store<F: AsRef<[u8]>, V: AsRef<[u8]>>(
    batch: &mut WriteBatch<'_>,
    (key, kind): (&[u8], Kind),
    records: impl IntoIterator<Item = (F, V)>,
    event: &'static str,
) -> Result<usize> {
    let mut builder = Builder::new(kind);
    for (field, value) in records {
        builder.add((field.as_ref(), value.as_ref()));
        if !within(batch, builder.edit_bytes(), 0) {
            return Ok(0);
        }
    }
    if !batch.hold(builder.memory_bytes()) {
        return Ok(0);
    }
    let Some(editor) = builder.finish(&Pace::new(&|| change(batch))) else { return Ok(0) };
    let length = editor.len();
    let mut opened =
        Opened { key: batch.hashed(key), editor, deadline: 0, is_new: false, origin: Origin::Other };
    opened.check(batch)?;
    opened.is_new = !remove(batch, key);
    if length == 0 && !opened.is_new {
        batch.notify(b'g', "del", key);
    }
    opened.save(batch, &[event]).map(|()| length)
}

/// Counts the change or the lookup of one element. Returns whether the command may go on.
#[inline]
pub(super) fn change(batch: &WriteBatch<'_>) -> bool {
    batch.take_turn(3 * KEY_WORK);
    batch.count_work(ELEMENT_WORK);
    batch.affords(0)
}

/// Counts the change of one element, for a command that has `edits` bytes of edits and `reply`
/// bytes of reply by now. Returns whether the command may go on.
pub(super) fn within(batch: &WriteBatch<'_>, edits: usize, reply: usize) -> bool {
    if edits > batch.effect_limit() {
        batch.stop(Stop::Effects);
    }
    batch.set_held(batch.held().max(2 * reply));
    change(batch)
}

/// Counts the work of a walk, lets other fibers go on meanwhile, and ends if the write batch is
/// stopped.
pub(super) fn metered<'a>(
    batch: &WriteBatch<'_>,
    records: impl Iterator<Item = Record<'a>>,
) -> impl Iterator<Item = Record<'a>> {
    records.take_while(move |(field, value)| {
        batch.count_work(CHANGE_WORK + field.len() + value.len());
        batch.affords(0)
    })
}

/// Collects the parts of a reply, counts their work, and lets the write batch
/// [hold](WriteBatch::hold) their memory. If their number shows that they cannot fit, it ends after
/// the first one. `bytes` is the memory of a part.
pub(super) fn gather<T>(
    batch: &WriteBatch<'_>,
    parts: impl Iterator<Item = T>,
    bytes: impl Fn(&T) -> usize,
) -> Vec<T> {
    let known = parts.size_hint().0;
    let fits = batch.hold(known.saturating_mul(size_of::<T>()));
    let mut gathered = Vec::with_capacity(if fits { known } else { 0 });
    for part in parts {
        let bytes = bytes(&part).max(size_of::<T>());
        // A vector that grows has spare places.
        batch.hold(if gathered.len() < known { bytes - size_of::<T>() } else { bytes + size_of::<T>() });
        batch.count_work(2 * CHANGE_WORK + bytes / 2);
        turn::push(&mut gathered, part);
        if !batch.affords(0) {
            break;
        }
    }
    gathered
}

pub(super) fn replies(batch: &WriteBatch<'_>, parts: impl Iterator<Item = Reply>) -> Vec<Reply> {
    gather(batch, parts, Reply::memory_bytes)
}

pub(super) fn pairs(
    batch: &WriteBatch<'_>,
    parts: impl Iterator<Item = (Reply, Reply)>,
) -> Vec<(Reply, Reply)> {
    gather(batch, parts, |(first, second)| first.memory_bytes() + second.memory_bytes())
}

/// The fields of records.
pub(super) fn fields<'a>(batch: &WriteBatch<'_>, records: impl Iterator<Item = Record<'a>>) -> Vec<Reply> {
    replies(batch, records.map(|(field, _)| Reply::text(field)))
}

/// Ranks as Redis reads them: both ends count, negative ones from the end, beyond is cut.
pub(super) fn ranks(length: usize, start: i64, stop: i64) -> Range<usize> {
    let absolute = |rank: i64| if rank < 0 { rank.saturating_add(length as i64) } else { rank };
    let first = absolute(start).max(0);
    let last = absolute(stop).min(length as i64 - 1);
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}

/// The first or the last `count` ranks.
pub(super) fn end(length: usize, count: usize, is_last: bool) -> Range<usize> {
    if is_last { length.saturating_sub(count)..length } else { 0..count.min(length) }
}

/// Reads a number of at least `least`.
pub(super) fn at_least(word: &[u8], least: i64, error: &'static str) -> Result<usize> {
    parse_integer(word).filter(|number| *number >= least).map(|number| number as usize).ok_or(error.into())
}

pub(super) fn positive(word: &[u8]) -> Result<usize> {
    at_least(word, 0, "ERR value is out of range, must be positive")
}

/// Reads a number that has an absolute value.
pub(super) fn signed(words: Words<'_>, index: usize) -> Result<i64> {
    let error = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    Some(words.integer(index)?).filter(|number| *number != i64::MIN).ok_or(error.into())
}

/// Reads `numkeys key... END [COUNT count]` from `index` on. Returns the keys, whether `END` is the
/// second of `ends`, and the count.
pub(super) fn several<'a>(
    words: Words<'a>,
    index: usize,
    ends: [&str; 2],
) -> Result<(&'a [&'a [u8]], bool, usize)> {
    let keys = at_least(words.get(index), 1, "ERR numkeys should be greater than 0")?;
    let Some((keys, [end, options @ ..])) = words.tail(index + 1).split_at_checked(keys) else {
        return Err(SYNTAX);
    };
    let is_last = side(end, ends)?;
    let count = match options {
        [name, count, rest @ ..] if name.eq_ignore_ascii_case(b"count") => {
            rest.is_empty().then_some(at_least(count, 1, "ERR count should be greater than 0")?)
        }
        _ => options.is_empty().then_some(1),
    };
    Ok((keys, is_last, count.ok_or(SYNTAX)?))
}

/// Returns whether a word is the second of two.
pub(super) fn side(word: &[u8], both: [&str; 2]) -> Result<bool> {
    both.iter()
        .position(|own| own.as_bytes().eq_ignore_ascii_case(word))
        .map(|index| index == 1)
        .ok_or(SYNTAX)
}

/// Chooses records at random: `count` different ones, or `-count` that may repeat.
pub(super) fn sample(collection: &Collection, count: i64) -> impl Iterator<Item = Record<'_>> {
    let length = collection.len();
    let wanted = count.unsigned_abs() as usize;
    let wanted = if count < 0 && length > 0 { wanted } else { wanted.min(length) };
    // A shuffle that only notes the places that it has changed.
    let mut moved = crate::hash::SplitMap::for_at_most(wanted);
    let ranks = (0..wanted).map(move |drawn| {
        if count < 0 || wanted == length {
            return if count < 0 { random::below(length) } else { drawn };
        }
        let index = drawn + random::below(length - drawn);
        let first = moved.part(&drawn).remove(&drawn).unwrap_or(drawn);
        if index == drawn { first } else { moved.part(&index).insert(index, first).unwrap_or(index) }
    });
    ranks.map(|rank| collection.at(rank).expect("the rank is below the length"))
}

/// `HRANDFIELD` and `ZRANDMEMBER`. `value` makes the reply for that of a record.
pub(super) fn random_fields(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    (kind, option): (Kind, &str),
    value: fn(&[u8]) -> Reply,
) -> Result {
    let count = (words.len() > 2).then(|| signed(words, 2)).transpose()?;
    if words.len() > 4 || (words.len() == 4 && !words.is(3, option)) {
        return Err(SYNTAX);
    }
    if words.len() == 4 && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err("ERR value is out of range".into());
    }
    let collection = find(batch, words.get(1), kind)?;
    if collection.masked_fields() > 0 {
        // A draw passes all fields then, so the time limit must see it.
        batch.take_turn(collection.len() * KEY_WORK);
    }
    let mut chosen = sample(&collection, count.unwrap_or(1));
    Ok(match words.len() {
        2 => chosen.next().map_or(Reply::Null, |(field, _)| Reply::text(field)),
        3 => Reply::Array(fields(batch, chosen)),
        _ => Reply::Pairs(pairs(batch, chosen.map(|(field, own)| (Reply::text(field), value(own))))),
    })
}

/// `HSCAN`, `SSCAN` and `ZSCAN`. `value` makes the reply for that of a record, if it has one.
pub(super) fn scan(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    kind: Kind,
    mut value: Option<fn(&[u8]) -> Reply>,
) -> Result {
    let cursor = words.text(2).parse::<u64>().map_err(|_| "ERR invalid cursor")?;
    let collection = find(batch, words.get(1), kind)?;
    let mut count = 10;
    let mut pattern = None;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next().filter(|_| !collection.is_empty()) {
        match option.as_str() {
            "match" => pattern = Some(words.get(options.value()?)),
            "count" => {
                count = usize::try_from(words.integer(options.value()?)?)
                    .ok()
                    .filter(|it| *it > 0)
                    .ok_or(SYNTAX)?
            }
            "novalues" if kind == Kind::Hash => value = None,
            "novalues" => return Err("ERR NOVALUES option can only be used in HSCAN".into()),
            _ => return Err(SYNTAX),
        }
    }
    let (page, next) = collection.page(u32::try_from(cursor).unwrap_or(u32::MAX), count.min(64 << 10));
    let chosen =
        page.into_iter().filter(|(field, _)| pattern.is_none_or(|pattern| matches(batch, pattern, field)));
    let parts =
        chosen.flat_map(|(field, own)| [Reply::text(field)].into_iter().chain(value.map(|value| value(own))));
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(replies(batch, parts))]))
}

/// Removes fields, and counts those that were there. It ends early if the write batch is stopped.
pub(super) fn delete_fields(batch: &WriteBatch<'_>, editor: &mut Editor, fields: &[&[u8]]) -> usize {
    let mut removed = 0;
    for field in fields.iter().take_while(|_| change(batch)) {
        removed += usize::from(editor.delete(field));
    }
    removed
}

/// The most members of a sorted set that the log names in place of their ranks, and their bytes.
const NAMED_MEMBERS: usize = 1024;
const NAMED_BYTES: usize = 64 << 10;

/// Removes a range of ranks, unless the write batch is stopped.
pub(super) fn remove_ranks(batch: &WriteBatch<'_>, editor: &mut Editor, ranks: Range<usize>) {
    if editor.kind() == Kind::SortedSet {
        batch.take_turn(ranks.len() * 4 * KEY_WORK);
    }
    batch.count_work(ranks.len() * CHANGE_WORK);
    if !batch.affords(0) {
        return;
    }
    // Readers of changes get the names of a few members of a sorted set.
    let is_short = |(member, _): (&[u8], &[u8])| member.len() <= NAMED_BYTES / ranks.len();
    let names_members =
        batch.adds_details() && editor.kind() == Kind::SortedSet && ranks.len() <= NAMED_MEMBERS;
    if names_members && editor.range(ranks.clone()).all(is_short) {
        let members = Vec::from_iter(editor.range(ranks).map(|(member, _)| member.to_vec()));
        for member in &members {
            editor.delete(member);
        }
    } else {
        editor.remove(ranks);
    }
}

/// Sorts, and lets other fibers of the worker go on meanwhile. Equal items keep their order.
/// Returns none if the write batch is stopped.
pub(super) fn sorted<T>(
    batch: &WriteBatch<'_>,
    mut items: Vec<T>,
    order: impl Fn(&T, &T) -> Ordering,
) -> Vec<T> {
    Pace::new(&|| change(batch)).sort(&mut items, order).map_or_else(Vec::new, |()| items)
}

/// Returns `items` with the `wanted` ranks as Redis sorts them. Returns none if the write batch is
/// stopped.
pub(super) fn sorted_as_source<T>(
    batch: &WriteBatch<'_>,
    mut items: Vec<T>,
    wanted: &Range<usize>,
    order: impl Fn(&T, &T) -> Ordering,
) -> Vec<T> {
    if wanted.start == 0 && wanted.end >= items.len() {
        return sorted(batch, items, order);
    }
    let metered = |one: &T, other: &T| if change(batch) { order(one, other) } else { Ordering::Equal };
    sort_part(&mut items, wanted, &metered);
    if batch.affords(0) { items } else { Vec::new() }
}
