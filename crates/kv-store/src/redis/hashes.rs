//! Commands on hashes, and the expiry of their fields.

use kv_protocol::command::CommandError;
use kv_values::value::record::{Record, split_deadline, with_deadline};
use kv_values::value::{Collection, Kind};

use super::collections::{self, at_least, change, find, open, replies, within};
use super::extent::Extent;
use super::listed::listed;
use super::spec::*;
use super::{
    Options, Reply, Result, Shape, Words, WriteBatch, count, flag, number, parse_integer, wrong_arguments,
};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let gets = |line, run| read(line, run).key(1, RO | ACCESS);
    let sets = |line, run| write(line, run).key(1, RW | UPDATE).flags(DENYOOM | FAST);
    let expires = |line, run| write(line, run).key(1, RW | UPDATE).flags(FAST);
    family("hash", "hash", [
        sets("hset key (field value)...", |batch, words| set(batch, words, "hset").map(count))
            .doc("Sets fields, and counts the new ones."),
        sets("hmset key (field value)...", |batch, words| set(batch, words, "hmset").map(|_| Reply::OK)).doc("Sets fields."),
        write("hsetnx key field value", setnx).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Sets a field that does not exist."),
        write("hincrby key field increment", incrby).key(1, RW | ACCESS | UPDATE).flags(DENYOOM | FAST)
            .doc("Adds to the integer in a field."),
        write("hincrbyfloat key field increment", incrbyfloat).key(1, RW | ACCESS | UPDATE).flags(DENYOOM | FAST)
            .doc("Adds to the number in a field."),
        write("hdel key field...", del).key(1, RW | DELETE).flags(FAST).doc("Removes fields and counts those that were there."),
        gets("hget key field", |batch, words| Ok(hash(batch, words)?.get(words.get(2)).map_or(Reply::Null, value)))
            .flags(FAST | LOOKUP).doc("Returns the value of a field."),
        gets("hmget key field...", mget).flags(FAST).doc("Returns the values of several fields."),
        gets("hgetall key", getall).doc("Returns all fields with their values."),
        gets("hkeys key", |batch, words| column(batch, words, |(field, _)| field)).doc("Returns all fields."),
        gets("hvals key", |batch, words| column(batch, words, |(_, own)| split_deadline(own).1)).doc("Returns all values."),
        read("hlen key", |batch, words| Ok(count(hash(batch, words)?.len()))).key(1, RO).flags(FAST).doc("Counts the fields."),
        read("hexists key field", |batch, words| Ok(flag(hash(batch, words)?.get(words.get(2)).is_some())))
            .key(1, RO).flags(FAST).doc("Returns whether a field exists."),
        read("hstrlen key field", |batch, words| Ok(count(field(&hash(batch, words)?, words.get(2)).map_or(0, |it| it.1.len()))))
            .key(1, RO).flags(FAST).doc("Returns the length of a field's value."),
        gets("hrandfield key [count [WITHVALUES]]", |batch, words| collections::random_fields(batch, words, (Kind::Hash, "withvalues"), value))
            .doc("Returns random fields."),
        gets("hscan key cursor [MATCH pattern] [COUNT count] [NOVALUES]", |batch, words| collections::scan(batch, words, Kind::Hash, Some(value)))
            .doc("Iterates over the fields page by page."),

        expires("hexpire key seconds [NX|XX|GT|LT] FIELDS numfields field...", |batch, words| expire(batch, words, 1000, false))
            .doc("Sets the TTL of fields."),
        expires("hpexpire key milliseconds [NX|XX|GT|LT] FIELDS numfields field...", |batch, words| expire(batch, words, 1, false))
            .doc("Sets the TTL of fields."),
        expires("hexpireat key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field...", |batch, words| expire(batch, words, 1000, true))
            .doc("Sets the expiry of fields, as a Unix time."),
        expires("hpexpireat key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field...", |batch, words| expire(batch, words, 1, true))
            .doc("Sets the expiry of fields, as a Unix time."),
        write("hpersist key FIELDS numfields field...", persist).key(1, RW | UPDATE).flags(FAST).doc("Removes the expiry of fields."),
        gets("httl key FIELDS numfields field...", |batch, words| ttl(batch, words, 1000, batch.now()))
            .flags(FAST).doc("Returns the TTL of fields in seconds."),
        gets("hpttl key FIELDS numfields field...", |batch, words| ttl(batch, words, 1, batch.now()))
            .flags(FAST).doc("Returns the TTL of fields in milliseconds."),
        gets("hexpiretime key FIELDS numfields field...", |batch, words| ttl(batch, words, 1000, 0))
            .flags(FAST).doc("Returns the expiry of fields, as a Unix time in seconds."),
        gets("hpexpiretime key FIELDS numfields field...", |batch, words| ttl(batch, words, 1, 0))
            .flags(FAST).doc("Returns the expiry of fields, as a Unix time in milliseconds."),
        sets("hsetex key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL] FIELDS numfields (field value)...", setex)
            .doc("Sets fields and their TTL, with optional conditions.").differs("As in Redis 8. `NX` and `XX` as in Valkey 9."),
        write("hgetex key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] FIELDS numfields field...", getex)
            .key(1, RW | ACCESS | UPDATE).flags(FAST).doc("Returns the values of fields and sets their expiry.").differs("As in Redis 8."),
        write("hgetdel key FIELDS numfields field...", getdel).key(1, RW | ACCESS | DELETE).flags(FAST)
            .doc("Removes fields and returns their values.").differs("As in Redis 8."),
    ])
}

/// The latest deadline of a field, as in Redis.
const MAX_DEADLINE: u64 = (1 << 46) - 1;

fn hash(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Collection> {
    find(batch, words.get(1), Kind::Hash)
}

/// The deadline and the value of a field.
fn field<'a>(hash: &'a Collection, name: &[u8]) -> Option<(u64, &'a [u8])> {
    hash.get(name).map(split_deadline)
}

fn value(record: &[u8]) -> Reply {
    Reply::text(split_deadline(record).1)
}

/// Returns how many fields are new.
fn set(batch: &mut WriteBatch<'_>, words: Words<'_>, name: &str) -> Result<usize> {
    let (pairs, []) = words.tail(2).as_chunks() else { return Err(wrong_arguments(name)) };
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let before = hash.len();
    for [field, value] in pairs.iter().take_while(|_| change(batch)) {
        hash.put(field, &with_deadline(0, value));
    }
    let added = hash.len() - before;
    hash.save(batch, &["hset"]).map(|()| added)
}

fn setnx(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let is_new = hash.add(words.get(2), &with_deadline(0, words.get(3)));
    hash.save(batch, &["hset"]).map(|()| flag(is_new))
}

/// Replaces the value of a field, which is 0 if it does not exist. Its deadline stays.
fn update(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    event: &'static str,
    new: impl FnOnce(&[u8]) -> Result<(String, Reply)>,
) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let field = hash.field(words.get(2));
    let (deadline, old) = field.value().map(split_deadline).unwrap_or((0, b"0"));
    let (text, reply) = new(old)?;
    field.put(&with_deadline(deadline, text.as_bytes()));
    hash.save(batch, &[event]).map(|()| reply)
}

fn incrby(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let delta = words.integer(3)?;
    update(batch, words, "hincrby", |old| {
        let old = parse_integer(old).ok_or("ERR hash value is not an integer")?;
        let sum = old.checked_add(delta).ok_or(CommandError::Overflow)?;
        Ok((sum.to_string(), Reply::Integer(sum)))
    })
}

fn incrbyfloat(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let increment = number::increment(words.get(3));
    if !number::is_finite(&increment).ok_or(number::NOT_A_FLOAT)? {
        return Err("ERR value is NaN or Infinity".into());
    }
    update(batch, words, "hincrbyfloat", |old| {
        number::is_finite(old).ok_or("ERR hash value is not a float")?;
        number::add(old, &increment).map(|sum| (sum.clone(), Reply::Bulk(sum.into())))
    })
}

fn del(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let removed = collections::delete_fields(batch, &mut hash, words.tail(2));
    hash.save(batch, &["hdel"]).map(|()| count(removed))
}

fn mget(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let hash = hash(batch, words)?;
    Ok(Reply::Array(replies(
        batch,
        words.tail(2).iter().map(|field| hash.get(field).map_or(Reply::Null, value)),
    )))
}

fn getall(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let hash = hash(batch, words)?;
    let ranks = Extent { elements: 2 * hash.len(), ..Extent::of(&hash) }.admit(batch, 0..hash.len());
    let records = || hash.range(ranks.clone()).map(|(field, own)| (field, split_deadline(own).1));
    Ok(listed(batch, Shape::Map, records))
}

/// `HKEYS` and `HVALS`. The size of the hash does not show which of the two has its bytes.
fn column(batch: &WriteBatch<'_>, words: Words<'_>, part: impl Fn(Record<'_>) -> &[u8]) -> Result {
    let hash = hash(batch, words)?;
    let ranks = Extent { elements: hash.len(), bytes: 0 }.admit(batch, 0..hash.len());
    Ok(listed(batch, Shape::Array, || hash.range(ranks.clone()).map(|record| (part(record), &[][..]))))
}

/// Reads `FIELDS numfields field...` from `index` on.
fn named<'a>(words: Words<'a>, index: usize) -> Result<&'a [&'a [u8]]> {
    if !words.is(index, "fields") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let none = if index == 2 {
        "ERR Number of fields must be a positive integer"
    } else {
        "ERR Parameter `numFields` should be greater than 0"
    };
    let differs = "ERR The `numfields` parameter must match the number of arguments";
    let count = at_least(words.get(index + 1), 1, none)?;
    Some(words.tail(index + 2)).filter(|fields| fields.len() == count).ok_or(differs.into())
}

/// Reads the deadline of fields at `index`, in units of `unit` milliseconds.
fn deadline(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    index: usize,
    unit: u64,
    is_absolute: bool,
) -> Result<u64> {
    let time = u64::try_from(words.integer(index)?).map_err(|_| "ERR invalid expire time, must be >= 0")?;
    let when = time.saturating_mul(unit).saturating_add(if is_absolute { 0 } else { batch.now() });
    // Valkey has no such limit.
    if when > if batch.has_source() { i64::MAX as u64 } else { MAX_DEADLINE } {
        let name = words.text(0).to_ascii_lowercase();
        return Err(format!("ERR invalid expire time in '{name}' command").into());
    }
    Ok(when)
}

/// Reads the words of `HEXPIRE` after its time. Redis 8 takes the condition before or after the
/// fields, and Valkey takes `XX` together with `GT` or `LT`.
fn conditions_and_fields(words: Words<'_>) -> Result<(Vec<&'static str>, &[&[u8]])> {
    const CONDITIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];
    let is_condition = |index: &usize| CONDITIONS.iter().any(|name| words.is(*index, name));
    let first = (3..words.len() - 2).find(|index| !is_condition(index)).unwrap_or(words.len() - 2);
    let count = parse_integer(words.get(first + 1)).and_then(|count| usize::try_from(count).ok());
    let end = (first + 2).saturating_add(count.unwrap_or(0)).min(words.len());
    let end = if (end..words.len()).all(|index| is_condition(&index)) { end } else { words.len() };
    let is_given = |name: &&str| (3..first).chain(end..words.len()).any(|index| words.is(index, name));
    let conditions = Vec::from_iter(CONDITIONS.into_iter().filter(is_given));
    if !matches!(conditions[..], [] | [_] | ["xx", _]) {
        return Err("ERR Multiple condition flags specified".into());
    }
    Ok((conditions, named(Words(&words.0[..end]), first)?))
}

/// For each field: -2 if there is none, 0 if the condition fails, 1 if it is set, 2 if it is
/// removed.
fn expire(batch: &mut WriteBatch<'_>, words: Words<'_>, unit: u64, is_absolute: bool) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let when = deadline(batch, words, 2, unit, is_absolute)?;
    let (conditions, names) = conditions_and_fields(words)?;
    let mut replies = Vec::new();
    for name in names {
        // The edit has the value of the field, which may be far longer than its name.
        if !within(batch, hash.edits.len(), 0) {
            break;
        }
        let holds = |deadline| {
            conditions.iter().all(|condition| match *condition {
                "nx" => deadline == 0,
                "xx" => deadline != 0,
                "gt" => deadline != 0 && when > deadline,
                _ => deadline == 0 || when < deadline,
            })
        };
        let field = hash.field(name);
        replies.push(Reply::Integer(match field.value().map(split_deadline) {
            None => -2,
            Some((deadline, _)) if !holds(deadline) => 0,
            Some(_) if when <= batch.time() => {
                field.delete();
                2
            }
            Some((_, value)) => {
                let record = with_deadline(when, value);
                field.put(&record);
                1
            }
        }));
    }
    let event = if when <= batch.time() { "hdel" } else { "hexpire" };
    hash.save(batch, &[event]).map(|()| Reply::Array(replies))
}

fn persist(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let mut replies = Vec::new();
    for name in named(words, 2)? {
        if !within(batch, hash.edits.len(), 0) {
            break;
        }
        let field = hash.field(name);
        replies.push(Reply::Integer(match field.value().map(split_deadline) {
            None => -2,
            Some((0, _)) => -1,
            Some((_, value)) => {
                let record = with_deadline(0, value);
                field.put(&record);
                1
            }
        }));
    }
    hash.save(batch, &["hpersist"]).map(|()| Reply::Array(replies))
}

/// The time from `base` to the deadline of each field, in units of `unit` milliseconds.
fn ttl(batch: &WriteBatch<'_>, words: Words<'_>, unit: u64, base: u64) -> Result {
    let hash = hash(batch, words)?;
    let time = |name: &&[u8]| match field(&hash, name) {
        None => -2,
        Some((0, _)) => -1,
        Some((deadline, _)) => deadline.saturating_sub(base).div_ceil(unit) as i64,
    };
    Ok(Reply::Array(replies(batch, named(words, 2)?.iter().map(time).map(Reply::Integer))))
}

/// What `HSETEX` and `HGETEX` do to the deadline of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Kept,
    Never,
    At(u64),
}

/// The words of `HSETEX` or `HGETEX` after the key. Options may precede or follow the fields.
#[derive(Default)]
struct FieldOptions<'a> {
    fields: &'a [&'a [u8]],
    expiry: Option<Expiry>,
    /// Whether the key must exist, and whether all fields must or none may.
    needs_key: Option<bool>,
    needs_fields: Option<bool>,
}

impl<'a> FieldOptions<'a> {
    fn read(batch: &WriteBatch<'_>, words: Words<'a>, sets: bool) -> Result<FieldOptions<'a>> {
        let mut own = FieldOptions::default();
        let mut options = Options::new(words, 2);
        while let Some(option) = options.next() {
            let index = words.len() - options.left() - 1;
            let mut at = |unit, is_absolute| deadline(batch, words, options.value()?, unit, is_absolute);
            let expiry = match option.as_str() {
                "ex" => Expiry::At(at(1000, false)?),
                "px" => Expiry::At(at(1, false)?),
                "exat" => Expiry::At(at(1000, true)?),
                "pxat" => Expiry::At(at(1, true)?),
                "keepttl" if sets => Expiry::Kept,
                "persist" if !sets => Expiry::Never,
                "fields" if !own.fields.is_empty() => {
                    return Err("ERR FIELDS keyword specified multiple times".into());
                }
                "fields" => {
                    let count = at_least(words.get(options.value()?), 1, "ERR invalid number of fields")?;
                    let fields = options.values(count.saturating_mul(1 + usize::from(sets)));
                    own.fields = fields.ok_or("ERR wrong number of arguments")?;
                    continue;
                }
                "nx" | "xx" if sets && own.needs_key != Some(option.as_str() == "nx") => {
                    own.needs_key = Some(option.as_str() == "xx");
                    continue;
                }
                "fnx" | "fxx" if sets && (own.needs_fields.is_none() || batch.has_source()) => {
                    own.needs_fields = Some(option.as_str() == "fxx");
                    continue;
                }
                "fnx" | "fxx" if sets => {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
                _ => return Err(format!("ERR unknown argument: {:.128}", words.text(index)).into()),
            };
            // Valkey takes an option twice, and sends both to its replicas.
            if own.expiry.is_some() && !batch.has_source() {
                let last = if sets { "KEEPTTL" } else { "PERSIST" };
                return Err(format!(
                    "ERR Only one of EX, PX, EXAT, PXAT or {last} arguments can be specified"
                )
                .into());
            }
            own.expiry = Some(expiry);
        }
        if own.fields.is_empty() { Err("ERR missing FIELDS argument".into()) } else { Ok(own) }
    }
}

impl Expiry {
    /// The deadline of a field that has had `current`. `None` if the field is to be removed.
    fn resolve(self, batch: &WriteBatch<'_>, current: u64) -> Option<u64> {
        match self {
            Expiry::Kept => Some(current),
            Expiry::Never => Some(0),
            Expiry::At(when) => (when > batch.time()).then_some(when),
        }
    }

    /// The event for a field that gets this deadline. An empty one is none.
    fn event(self, batch: &WriteBatch<'_>) -> &'static str {
        match self {
            Expiry::At(when) if when <= batch.time() => "hdel",
            Expiry::At(_) => "hexpire",
            Expiry::Kept | Expiry::Never => "",
        }
    }
}

fn setex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let FieldOptions { fields, expiry, needs_key, needs_fields } = FieldOptions::read(batch, words, true)?;
    let expiry = expiry.unwrap_or(Expiry::Never);
    let (pairs, _) = fields.as_chunks();
    let has_fields =
        |exists| pairs.iter().all(|[name, _]| change(batch) && hash.get(name).is_some() == exists);
    let is_set =
        needs_key.is_none_or(|exists| exists != hash.is_empty()) && needs_fields.is_none_or(has_fields);
    for [name, value] in pairs.iter().take_while(|_| is_set && change(batch)) {
        match expiry.resolve(batch, field(&hash, name).map_or(0, |(deadline, _)| deadline)) {
            Some(deadline) => hash.put(name, &with_deadline(deadline, value)),
            None => drop(hash.delete(name)),
        }
    }
    let events = ["hset", expiry.event(batch)];
    hash.save(batch, &events).map(|()| flag(is_set))
}

fn getex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    hash(batch, words)?;
    let FieldOptions { fields, expiry, .. } = FieldOptions::read(batch, words, false)?;
    read_and_expire(batch, words, fields, expiry.unwrap_or(Expiry::Kept))
}

fn getdel(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    hash(batch, words)?;
    read_and_expire(batch, words, named(words, 2)?, Expiry::At(0))
}

/// Returns the values of fields, and gives each a deadline.
fn read_and_expire(batch: &mut WriteBatch<'_>, words: Words<'_>, names: &[&[u8]], expiry: Expiry) -> Result {
    let mut hash = open(batch, words.get(1), Kind::Hash)?;
    let read = |name: &&[u8]| {
        let goes_on = within(batch, hash.edits.len(), 0);
        let field = hash.field(name);
        let Some((current, value)) = field.value().map(split_deadline) else {
            return goes_on.then_some(Reply::Null);
        };
        let reply = Reply::text(value);
        match expiry.resolve(batch, current) {
            Some(deadline) if deadline == current && !matches!(expiry, Expiry::At(_)) => {}
            Some(deadline) => {
                let record = with_deadline(deadline, value);
                field.put(&record);
            }
            None => field.delete(),
        }
        goes_on.then_some(reply)
    };
    let values = replies(batch, names.iter().map_while(read));
    let event = if expiry == Expiry::Never { "hpersist" } else { expiry.event(batch) };
    hash.save(batch, &[event]).map(|()| Reply::Array(values))
}
