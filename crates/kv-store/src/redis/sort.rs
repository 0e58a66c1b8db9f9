//! `SORT`: the elements of a list, set or sorted set, in the order of themselves or of other keys.

use bytes::Bytes;
use kv_protocol::table::keys::sort_values;
use kv_values::value::record::{ordinal, split_deadline};
use kv_values::value::{Collection, Kind, Value};

use super::collections::{change, metered, replies, sorted, sorted_as_source, store};
use super::cross_slot::has_foreign_pattern;
use super::extent::{Extent, Output};
use super::number::parse_bound;
use super::spec::*;
use super::{
    AsWords, Options, Reply, Result, SYNTAX, Words, WriteBatch, count, optional, parse_integer, wrong_type,
};
use crate::keyspace::is_hidden;
use crate::keyspace::write_batch::CHANGE_WORK;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let any = |row: Spec| row.key(1, RO | ACCESS).found_keys(("", 0), KeySearch::Nothing, RO | ACCESS).flags(PATTERNS);
    family("generic", "set sortedset list dangerous", [
        any(write("sort key [BY pattern] [LIMIT offset count] [GET pattern...] [ASC|DESC] [ALPHA] [STORE destination]", sort))
            .found_keys(("", 0), KeySearch::SortDestination, OW | UPDATE).flags(DENYOOM).doc("Sorts the elements of a collection, and optionally stores them.")
            .differs("`ALPHA` compares bytes, whatever the locale. Patterns need permission for all keys."),
        any(read("sort_ro key [BY pattern] [LIMIT offset count] [GET pattern...] [ASC|DESC] [ALPHA]", sort_only))
            .doc("Sorts the elements of a collection."),
    ])
}

/// The index of a pattern that may name any key.
pub(crate) fn first_pattern(words: &dyn AsWords) -> Option<usize> {
    sort_values(words, &["by", "get"]).find(|index| words.word(*index).contains(&b'*'))
}

/// The pattern that stands for the element itself.
const ITSELF: &[u8] = b"#";

/// What a pattern such as `weight_*` or `user_*->name` stands for.
fn look_up(batch: &WriteBatch<'_>, pattern: &[u8], element: &[u8]) -> Option<Bytes> {
    if pattern == ITSELF {
        return Some(Bytes::copy_from_slice(element));
    }
    let found = match named(batch, pattern, element)? {
        (value, Some(name)) => field(&value, name).map(Bytes::copy_from_slice),
        (value, None) => value.into_string(),
    };
    found.inspect(|value| batch.count_work(value.len()))
}

/// The length of that, without a copy. Not for [`ITSELF`].
fn look_up_length(batch: &WriteBatch<'_>, pattern: &[u8], element: &[u8]) -> Option<usize> {
    match named(batch, pattern, element)? {
        (value, Some(name)) => field(&value, name).map(<[u8]>::len),
        (value, None) => value.string_len(),
    }
}

/// Returns the value of the key that a pattern names, and the name of the field if it has one.
fn named<'a>(batch: &WriteBatch<'_>, pattern: &'a [u8], element: &[u8]) -> Option<(Value, Option<&'a [u8]>)> {
    batch.count_work(pattern.len());
    let star = pattern.iter().position(|byte| *byte == b'*').filter(|_| change(batch))?;
    let after = &pattern[star + 1..];
    let arrow = after.windows(2).position(|pair| pair == b"->").filter(|arrow| arrow + 2 < after.len());
    let key = [&pattern[..star], element, &after[..arrow.unwrap_or(after.len())]].concat();
    let value = batch.get(&key).filter(|_| !is_hidden(batch.database(), &key))?.value;
    batch.count_work(key.len());
    Some((value, arrow.map(|arrow| &after[arrow + 2..])))
}

fn field<'a>(value: &'a Value, name: &[u8]) -> Option<&'a [u8]> {
    match value {
        Value::Collection(hash) if hash.kind() == Kind::Hash => {
            hash.get(name).map(|own| split_deadline(own).1)
        }
        _ => None,
    }
}

/// An element after the number or the text by which it is sorted. With neither, it is sorted by its
/// own bytes.
type Weighed<'a> = (u64, Option<Bytes>, &'a [u8]);

/// Returns no elements if they or their weights are too large.
fn weigh<'a>(
    batch: &WriteBatch<'_>,
    all: &'a Collection,
    by: Option<&[u8]>,
    is_text: bool,
) -> Result<Vec<Weighed<'a>>> {
    let elements = || metered(batch, all.iter()).map(|(element, _)| element);
    let mut weighed = Vec::new();
    if !batch.affords(all.len() * 5 * CHANGE_WORK) || !batch.hold(all.len() * 2 * size_of::<Weighed<'_>>()) {
        return Ok(weighed);
    }
    if is_text && let Some(by) = by {
        let text_bytes = elements().filter_map(|element| look_up_length(batch, by, element)).sum();
        if !batch.affords(text_bytes) || !batch.hold(text_bytes) {
            return Ok(weighed);
        }
    }
    weighed.reserve_exact(all.len());
    for element in elements() {
        let text = by.and_then(|by| look_up(batch, by, element));
        if is_text {
            weighed.push((0, text, element));
        } else {
            let text = if by.is_some() { text.as_deref() } else { Some(element) };
            let number = text.map_or(Some(0.0), parse_bound);
            let number = number.ok_or("ERR One or more scores can't be converted into double")?;
            weighed.push((ordinal(number), None, element));
        }
        if !change(batch) {
            break;
        }
    }
    Ok(weighed)
}

/// Whether all Redis servers that hold a collection have its elements in the same order. With `BY`
/// and `ALPHA`, elements of equal weight keep that order.
fn has_order_in_redis(collection: &Collection) -> bool {
    /// The default of `set-max-intset-entries`.
    const MAX_ORDERED_MEMBERS: usize = 512;
    collection.kind() == Kind::List
        || (collection.kind() == Kind::Set && collection.len() <= MAX_ORDERED_MEMBERS)
}

/// Redis has a small set of integers in ascending order.
fn in_order_of_redis<'a>(collection: &Collection, mut weighed: Vec<Weighed<'a>>) -> Vec<Weighed<'a>> {
    let number = |(.., element): &Weighed<'_>| parse_integer(element);
    if collection.kind() == Kind::Set && weighed.iter().all(|it| number(it).is_some()) {
        weighed.sort_unstable_by_key(number);
    }
    weighed
}

/// Returns the values of the result, and where they are to be stored.
fn result<'a>(
    batch: &WriteBatch<'_>,
    words: Words<'a>,
    may_store: bool,
) -> Result<(Vec<Reply>, Option<&'a [u8]>)> {
    let mut descends = false;
    let mut is_text = false;
    let mut limit = (0, -1);
    let mut by = None;
    let mut shown = Vec::new();
    let mut destination = None;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        match option.as_str() {
            "asc" | "desc" => descends = option.as_str() == "desc",
            "alpha" => is_text = true,
            "limit" if options.left() >= 2 => {
                limit = (words.integer(options.value()?)?, words.integer(options.value()?)?)
            }
            "by" => by = Some(words.get(options.value()?)),
            "get" => shown.push(words.get(options.value()?)),
            "store" if may_store => destination = Some(words.get(options.value()?)),
            _ => return Err(SYNTAX),
        }
    }
    if batch.ownership().is_some() && has_foreign_pattern(&words.0) {
        return Err("ERR with shards, a pattern of SORT needs the hash tag of the key before its *".into());
    }
    let collection = match batch.get(words.get(1)).map(|item| item.value) {
        None => Collection::new(Kind::List),
        Some(Value::Collection(own)) if matches!(own.kind(), Kind::List | Kind::Set | Kind::SortedSet) => own,
        Some(_) => return Err(wrong_type()),
    };
    let mut sorts = by.is_none_or(|pattern| pattern.contains(&b'*'));
    if !sorts
        && collection.kind() == Kind::Set
        && (destination.is_some() || super::session::session().is_ok())
    {
        // As in Redis, which needs the same order on its replicas.
        sorts = true;
        is_text = true;
        by = None;
    }
    let length = collection.len();
    let first = (limit.0.max(0) as usize).min(length);
    let chosen = first..usize::try_from(limit.1).map_or(length, |count| length.min(first + count));
    shown.extend(shown.is_empty().then_some(ITSELF));
    let copies = shown.iter().filter(|pattern| **pattern == ITSELF).count();
    let extent = Extent {
        elements: chosen.len().saturating_mul(shown.len()),
        bytes: Extent::of_some(&collection, chosen.len()).bytes.saturating_mul(copies),
    };
    let fits = match destination {
        Some(_) => extent.fits(batch, Output::Key(Kind::List), extent.reply_bytes()),
        None => extent.fits(batch, Output::Reply, 0),
    };
    if !fits {
        return Ok((Vec::new(), None));
    }
    let elements: Vec<&[u8]> = if sorts {
        let weighed = weigh(batch, &collection, by, is_text)?;
        let keeps_ties = is_text && by.is_some() && has_order_in_redis(&collection);
        let weighed = if keeps_ties { in_order_of_redis(&collection, weighed) } else { weighed };
        let order = |one: &Weighed<'_>, other: &Weighed<'_>| {
            let ascending = if keeps_ties { one.1.cmp(&other.1) } else { one.cmp(other) };
            if descends { ascending.reverse() } else { ascending }
        };
        let weighed = match keeps_ties && batch.has_source() && destination.is_some() {
            true => sorted_as_source(batch, weighed, &chosen, order),
            false => sorted(batch, weighed, order),
        };
        weighed.into_iter().take(chosen.end).skip(first).map(|(.., element)| element).collect()
    } else {
        let descends = descends && collection.kind() != Kind::Set;
        let ranks = if descends { length - chosen.end..length - first } else { chosen };
        batch.hold(ranks.len() * size_of::<&[u8]>());
        metered(batch, collection.walk(ranks, descends)).map(|(element, _)| element).collect()
    };
    // If the copies of the elements cannot fit, this stops the command before it makes them.
    batch.could_hold(copies.saturating_mul(elements.iter().map(|element| element.len()).sum()));
    let values = elements
        .into_iter()
        .flat_map(|element| shown.iter().map(move |pattern| optional(look_up(batch, pattern, element))));
    Ok((replies(batch, values), destination))
}

fn sort_only(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    result(batch, words, false).map(|(values, _)| Reply::Array(values))
}

fn sort(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (values, destination) = result(batch, words, true)?;
    let Some(key) = destination else { return Ok(Reply::Array(values)) };
    let elements = values
        .into_iter()
        .map(|value| (if let Reply::Bulk(value) = value { value } else { Bytes::new() }, []));
    store(batch, (key, Kind::List), elements, "sortstore").map(count)
}
