//! `XREAD` and `XREADGROUP`. Their functions do not wait, see [`blocking`](crate::redis::blocking).

use bytes::Bytes;
use kv_values::value::Kind;
use kv_values::value::stream::{Group, Id, Pending, Stream};

use super::groups::meet;
use super::{edit, entry, id, stream, text};
use crate::hash::HashSet;
use crate::redis::collections::{change, open, replies};
use crate::redis::wanted::{Needed, Wanted};
use crate::redis::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count, parse_integer};

/// The words of either command.
pub(in crate::redis) struct Request<'a> {
    /// `BLOCK`, in milliseconds.
    pub(in crate::redis) timeout: Option<u64>,
    /// `CLAIM`, in milliseconds.
    pub(in crate::redis) least_idle: Option<u64>,
    /// The group and the consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    most: usize,
    needs_ack: bool,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) ids: &'a [&'a [u8]],
}

impl<'a> Request<'a> {
    pub(in crate::redis) fn parse(words: Words<'a>) -> Result<Request<'a>> {
        let name = if words.is(0, "xread") { "xread" } else { "xreadgroup" };
        let mut own = Request {
            timeout: None,
            least_idle: None,
            group: None,
            most: usize::MAX,
            needs_ack: true,
            keys: &[],
            ids: &[],
        };
        let mut options = Options::new(words, 1);
        while own.keys.is_empty() {
            let option = options.next().ok_or(SYNTAX)?;
            match (option.as_str(), options.left()) {
                ("block", 1..) => {
                    let time = parse_integer(words.get(options.value()?))
                        .ok_or("ERR timeout is not an integer or out of range")?;
                    own.timeout = Some(u64::try_from(time).map_err(|_| "ERR timeout is negative")?);
                }
                ("count", 1..) => {
                    own.most = usize::try_from(words.integer(options.value()?)?)
                        .ok()
                        .filter(|it| *it > 0)
                        .unwrap_or(usize::MAX)
                }
                ("streams", left @ 1..) if left % 2 == 0 => {
                    (own.keys, own.ids) = words.tail(words.len() - left).split_at(left / 2)
                }
                ("streams", 1..) => {
                    let mark = if name == "xread" { '$' } else { '>' };
                    let problem = format!("for each stream key an ID or '{mark}' must be specified.");
                    return Err(format!("ERR Unbalanced '{name}' list of streams: {problem}").into());
                }
                ("group", 2..) | ("noack", _) | ("claim", 1..) if name == "xread" => {
                    let option = option.as_str().to_ascii_uppercase();
                    return Err(format!(
                        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
                    )
                    .into());
                }
                ("group", 2..) => {
                    own.group = Some((words.get(options.value()?), words.get(options.value()?)))
                }
                ("claim", 1..) => {
                    let time = parse_integer(words.get(options.value()?))
                        .ok_or("ERR min-idle-time is not an integer or out of range")?;
                    let time =
                        u64::try_from(time).map_err(|_| "ERR min-idle-time must be a positive integer")?;
                    own.least_idle = Some(time);
                }
                ("noack", _) => own.needs_ack = false,
                _ => return Err(SYNTAX),
            }
        }
        if name == "xreadgroup" && own.group.is_none() {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }
        Ok(own)
    }

    /// What it waits for, once it is [`pinned`]. `None` if it has a reply in any state.
    pub(in crate::redis) fn needs(&self) -> Option<Needed> {
        let mut needed = Needed::new();
        for (key, word) in self.keys.iter().zip(self.ids) {
            let (wanted, after) = match self.group {
                None => (Wanted::Entries, id(word, 0).ok()?),
                Some((group, _)) if word == b">" => (Wanted::Group(Bytes::copy_from_slice(group)), Id::ZERO),
                Some(_) => return None,
            };
            needed.push((Bytes::copy_from_slice(key), wanted, after));
        }
        Some(needed)
    }
}

/// Returns the words of `XREAD` with the IDs that `$` stands for now.
pub(in crate::redis) fn pinned(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Vec<Bytes>> {
    let Request { keys, ids, .. } = Request::parse(words)?;
    let mut pinned = words.to_vec();
    for (key, id) in keys.iter().zip(&mut pinned[words.len() - ids.len()..]) {
        if id == "$" || id == "+" {
            *id = Stream(&stream(batch, key)?).facts().last.to_string().into();
        }
    }
    Ok(pinned)
}

/// `Portion` ends a delivery of `XREADGROUP` well before any limit would refuse all of it. So a
/// consumer that is far behind catches up in several calls. Each stream gets an equal portion, and
/// at least one entry: an empty reply would mean that the consumer has caught up.
struct Portion {
    is_empty: bool,
    entries_left: usize,
    /// The bytes that are left for the reply and the effects together.
    bytes_left: usize,
}

impl Portion {
    /// The most entries of one delivery, for all streams together. Other writes wait while they are
    /// delivered.
    const ENTRIES: usize = 50_000;

    fn new(batch: &WriteBatch<'_>, streams: usize) -> Portion {
        // A blocked client's reply is an effect, too.
        let effects = batch.bounds().effect_bytes.saturating_sub(batch.effect_bytes()) / 2;
        let memory = batch.budget().map_or(usize::MAX, |budget| budget.share());
        let bytes = effects.min(memory).min(batch.bounds().reply_bytes);
        Portion { is_empty: true, entries_left: Portion::ENTRIES / streams, bytes_left: bytes / streams }
    }

    /// Counts an entry whose delivery has about `effect_bytes`. Returns whether it fits.
    fn take(&mut self, batch: &WriteBatch<'_>, entry: &Reply, effect_bytes: usize) -> bool {
        let bytes = entry.memory_bytes() + effect_bytes;
        if !self.is_empty && (self.entries_left == 0 || bytes > self.bytes_left) {
            return false;
        }
        self.is_empty = false;
        self.entries_left = self.entries_left.saturating_sub(1);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        batch.hold(bytes) && change(batch)
    }
}

fn table(found: Vec<(Reply, Reply)>) -> Reply {
    if found.is_empty() { Reply::NullArray } else { Reply::Table(found) }
}

pub(super) fn read(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let Request { most, keys, ids, .. } = Request::parse(words)?;
    let mut found = Vec::new();
    for (key, word) in keys.iter().zip(ids).take_while(|_| change(batch)) {
        let collection = stream(batch, key)?;
        let stream = Stream(&collection);
        let first = match &word[..] {
            b"$" => None,
            b"+" => stream.entries(Id::ZERO, Id::MAX, true).next().map(|(id, _)| id),
            b">" => return Err("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.".into()),
            _ => id(word, 0)?.next(),
        };
        let entries = first.into_iter().flat_map(|first| stream.entries(first, Id::MAX, false));
        let entries = replies(batch, entries.take(most).map(entry));
        if !entries.is_empty() {
            found.push((Reply::text(key), Reply::Array(entries)));
        }
    }
    Ok(table(found))
}

pub(super) fn read_group(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let request = Request::parse(words)?;
    let (group, consumer) = request.group.ok_or(SYNTAX)?;
    let mut starts = Vec::new();
    for (key, word) in request.keys.iter().zip(request.ids).take_while(|_| change(batch)) {
        batch.count_work(group.len());
        if Stream(&stream(batch, key)?).group(group).is_none() {
            let [key, group] = [key, group].map(|name| String::from_utf8_lossy(name));
            return Err(format!(
                "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
            )
            .into());
        }
        batch.check(key, group.len() + consumer.len())?;
        starts.push(match &word[..] {
            b">" => None,
            [mark @ (b'$' | b'+')] => {
                let mark = char::from(*mark);
                return Err(format!("ERR The {mark} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The {mark} ID would just return an empty result set.").into());
            }
            _ => Some(id(word, 0)?),
        });
    }
    // A pending entry is recorded for its group, and for its consumer.
    let effect_bytes = 2 * (group.len() + consumer.len() + 64);
    let mut found = Vec::new();
    for (key, after) in request.keys.iter().zip(starts) {
        // Each further stream would copy an entry, which may be long, before it sees the stop.
        let goes_on = change(batch);
        if !goes_on {
            break;
        }
        let mut portion = Portion::new(batch, request.keys.len());
        let mut opened = open(batch, key, Kind::Stream)?;
        let before = opened.collection.clone();
        let now = batch.now();
        let stream = Stream(&before);
        let mut editor = edit(&mut opened);
        let mut entries = Vec::new();
        let pending = |deliveries| Pending { consumer: consumer.to_vec(), delivered: now, deliveries };
        if let Some(after) = after {
            let ranks = after
                .next()
                .map_or(0..0, |first| stream.pending_ranks(group, Some(consumer), first, Id::MAX));
            for id in stream.ids(ranks).take(request.most) {
                let stored = stream.entry(id).map(|pairs| entry((id, pairs)));
                let is_deleted = stored.is_none();
                let reply = stored.unwrap_or_else(|| Reply::Array(vec![text(id), Reply::NullArray]));
                let fits = portion.take(batch, &reply, effect_bytes);
                if !fits {
                    break;
                }
                entries.push(reply);
                if is_deleted {
                    continue;
                }
                editor.assign(
                    group,
                    id,
                    &pending(stream.pending(group, id).map_or(1, |it| it.deliveries.saturating_add(1))),
                );
            }
        } else {
            // With `CLAIM`, each entry has its idle time and its earlier deliveries.
            let described = |reply: Reply, idle: u64, deliveries: u64| match reply {
                Reply::Array(mut parts) if request.least_idle.is_some() => {
                    parts.extend([idle, deliveries].map(|number| count(number as usize)));
                    Reply::Array(parts)
                }
                reply => reply,
            };
            let idle = request.least_idle.map(|least| stream.idle(group, now, least));
            let mut trimmed_before = Id::ZERO;
            for id in idle.into_iter().flatten() {
                // As in Redis, a deleted entry stays pending. Trimmed ones may be millions.
                if id < trimmed_before {
                    batch.pass_key();
                    continue;
                }
                if !change(batch) {
                    break;
                }
                let Some((pairs, before)) = stream.entry(id).zip(stream.pending(group, id)) else {
                    if trimmed_before == Id::ZERO {
                        trimmed_before = if stream.len() == 0 { Id::MAX } else { stream.first() };
                    }
                    continue;
                };
                if request.least_idle.is_some_and(|least| !before.is_idle(now, least)) {
                    continue;
                }
                let reply =
                    described(entry((id, pairs)), now.saturating_sub(before.delivered), before.deliveries);
                let fits = entries.len() < request.most && portion.take(batch, &reply, effect_bytes);
                if !fits {
                    break;
                }
                editor.assign(group, id, &pending(before.deliveries.saturating_add(1)));
                entries.push(reply);
            }
            let mut state = stream.group(group).expect("it was found before");
            let new = state
                .last_delivered
                .next()
                .into_iter()
                .flat_map(|first| stream.entries(first, Id::MAX, false));
            let facts = stream.facts();
            // Once the group is past all gaps, no further entry needs the check.
            let mut has_gaps = true;
            for (id, pairs) in new.take(request.most - entries.len()) {
                let reply = described(entry((id, pairs)), 0, 0);
                let fits = portion.take(batch, &reply, effect_bytes);
                if !fits {
                    break;
                }
                has_gaps = has_gaps && id != facts.last && stream.has_gaps(&facts, state.last_delivered);
                state.read = match state.read {
                    // 0.4.0 may have stored a count that is too low. The last entry corrects it.
                    _ if id == facts.last => Some(facts.added),
                    Some(read) if !has_gaps => Some(read.saturating_add(1)),
                    _ => stream.added_until(id),
                };
                state.last_delivered = id;
                if request.needs_ack {
                    editor.assign(group, id, &pending(1));
                }
                entries.push(reply);
            }
            if !entries.is_empty() {
                editor.set_group(group, state);
            }
        }
        let events = meet(&mut editor, group, consumer, now, after.is_none() && !entries.is_empty());
        opened.save(batch, events)?;
        if after.is_some() || !entries.is_empty() {
            found.push((Reply::text(key), Reply::Array(entries)));
        }
    }
    Ok(table(found))
}

/// Makes the entries that `XREADGROUP` has `found` new again for its group.
///
/// # Errors
/// The group has read further, or another consumer has claimed or acknowledged one of them.
pub(in crate::redis) fn unread(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    found: &[(Reply, Reply)],
) -> Result {
    const TOO_LATE: &str = "ERR the consumer group has changed since";
    let request = Request::parse(words)?;
    let (group, consumer) = request.group.ok_or(SYNTAX)?;
    if request.least_idle.is_some() {
        return Err("ERR the entries stay pending until they are claimed again".into());
    }
    let streams = request.keys.iter().zip(request.ids);
    let advanced: HashSet<&[u8]> =
        streams.filter(|(_, word)| *word == b">").map(|(key, _)| &key[..]).collect();
    // A stream that the request names twice was read twice.
    for pair in found.iter().rev() {
        let (Reply::Bulk(key), Reply::Array(entries)) = pair else { return Err(SYNTAX) };
        if !advanced.contains(&key[..]) {
            continue;
        }
        let ids = entries.iter().map(id_of).collect::<Option<Vec<Id>>>().ok_or(SYNTAX)?;
        let mut opened = open(batch, key, Kind::Stream)?;
        let mut editor = edit(&mut opened);
        let state = editor.read().group(group).ok_or(TOO_LATE)?;
        let is_own = |id: &Id| {
            editor
                .read()
                .pending(group, *id)
                .is_some_and(|it| it.consumer == consumer[..] && it.deliveries == 1)
        };
        if ids.last() != Some(&state.last_delivered) || (request.needs_ack && !ids.iter().all(is_own)) {
            return Err(TOO_LATE.into());
        }
        for id in &ids {
            editor.release(group, *id);
        }
        let before = Id(ids[0].0.saturating_sub(1));
        let last_delivered =
            editor.read().entries(Id::ZERO, before, true).next().map_or(Id::ZERO, |(id, _)| id);
        let read = state.read.and_then(|read| read.checked_sub(ids.len() as u64));
        editor.set_group(group, Group { last_delivered, read });
        opened.save(batch, &[])?;
    }
    Ok(Reply::OK)
}

/// The ID of an entry in a reply.
fn id_of(entry: &Reply) -> Option<Id> {
    let Reply::Array(parts) = entry else { return None };
    let Reply::Bulk(word) = parts.first()? else { return None };
    id(word, 0).ok()
}
