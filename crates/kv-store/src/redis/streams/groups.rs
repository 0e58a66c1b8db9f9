//! Consumer groups: `XGROUP`, and the commands on pending entries.

use kv_values::value::stream::{Consumer, Facts, Group, Id, Pending, Stream, StreamEditor};
use kv_values::value::{Collection, Kind};

use super::{at_least_zero, bound, edit, entry, id, stream, text};
use crate::redis::collections::{Opened, at_least, change, open, remove_ranks, replies, within};
use crate::redis::{
    ErrorReply, Options, Reply, Result, SYNTAX, Words, WriteBatch, count, flag, too_many_arguments,
};

const NO_STREAM: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.";

/// The error for the key and the group after a subcommand.
pub(super) fn no_group(words: Words<'_>) -> ErrorReply {
    format!("NOGROUP No such consumer group '{}' for key name '{}'", words.text(3), words.text(2)).into()
}

/// Returns the group in the second argument.
pub(super) fn group(stream: &Collection, words: Words<'_>) -> Result<Group> {
    let error =
        || format!("NOGROUP No such key '{}' or consumer group '{}'", words.text(1), words.text(2)).into();
    Stream(stream).group(words.get(2)).ok_or_else(error)
}

/// Notes that a consumer was seen, and makes it if it is new. Returns the events for that.
pub(super) fn meet(
    editor: &mut StreamEditor<'_>,
    group: &[u8],
    name: &[u8],
    now: u64,
    is_active: bool,
) -> &'static [&'static str] {
    let before = editor.read().consumer(group, name);
    let active = if is_active { now } else { before.map_or(0, |before| before.active) };
    editor.set_consumer(group, name, Consumer { seen: now, active });
    if before.is_none() { &["xgroup-createconsumer"] } else { &[] }
}

/// Opens the stream of a subcommand of `XGROUP`.
fn existing<'a>(batch: &mut WriteBatch<'_>, words: Words<'a>, needs_group: bool) -> Result<Opened<'a>> {
    match open(batch, words.get(2), Kind::Stream)? {
        opened if opened.is_empty() => Err(NO_STREAM.into()),
        opened if needs_group && Stream(&opened).group(words.get(3)).is_none() => Err(no_group(words)),
        opened => Ok(opened),
    }
}

/// `XGROUP CREATE` and `XGROUP SETID`.
pub(super) fn set(batch: &mut WriteBatch<'_>, words: Words<'_>, creates: bool) -> Result {
    let mut makes_stream = false;
    let mut read = None;
    let mut options = Options::new(words, 5);
    while let Some(option) = options.next() {
        match option.as_str() {
            "mkstream" if creates => makes_stream = true,
            "entriesread" if options.left() > 0 => match words.integer(options.value()?)? {
                ..-1 => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                number => read = u64::try_from(number).ok(),
            },
            _ => return Err(too_many_arguments(&words.0)),
        }
    }
    let mut opened = if makes_stream {
        open(batch, words.get(2), Kind::Stream)?
    } else {
        existing(batch, words, !creates)?
    };
    let last_delivered = match words.get(4) {
        b"$" => Stream(&opened).facts().last,
        word @ (b"-" | b"+") if !creates => bound(word, false)?,
        word => id(word, 0)?,
    };
    if creates && Stream(&opened).group(words.get(3)).is_some() {
        return Err("BUSYGROUP Consumer Group name already exists".into());
    }
    if opened.is_empty() {
        edit(&mut opened).set_facts(Facts::default());
    }
    let read = read.map(|read| read.min(Stream(&opened).facts().added));
    edit(&mut opened).set_group(words.get(3), Group { last_delivered, read });
    opened.save(batch, &[if creates { "xgroup-create" } else { "xgroup-setid" }]).map(|()| Reply::OK)
}

pub(super) fn destroy(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = existing(batch, words, false)?;
    let existed = edit(&mut opened).delete_group(words.get(3));
    opened.save(batch, &["xgroup-destroy"]).map(|()| flag(existed))
}

pub(super) fn create_consumer(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = existing(batch, words, true)?;
    if Stream(&opened).consumer(words.get(3), words.get(4)).is_some() {
        return Ok(flag(false));
    }
    let events = meet(&mut edit(&mut opened), words.get(3), words.get(4), batch.now(), false);
    opened.save(batch, events).map(|()| flag(true))
}

pub(super) fn delete_consumer(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = existing(batch, words, true)?;
    let group = words.get(3);
    let consumer = words.get(4);
    let released = batch.clean_up(|| release_consumer(batch, &mut opened, group, consumer));
    edit(&mut opened).delete_consumer(group, consumer);
    opened.save(batch, &["xgroup-delconsumer"]).map(|()| count(released))
}

/// Removes the pending entries of a consumer, and counts them.
fn release_consumer(batch: &WriteBatch<'_>, opened: &mut Opened<'_>, group: &[u8], consumer: &[u8]) -> usize {
    let before = opened.collection.clone();
    let stream = Stream(&before);
    let own = stream.pending_ranks(group, Some(consumer), Id::ZERO, Id::MAX);
    let mut ids = stream.ids(own.clone()).peekable();
    // The ranks are those before the first removal. Adjacent entries of the group go together.
    let mut removed = 0;
    while let Some(&first) = ids.peek()
        && change(batch)
    {
        let ranks = stream.pending_ranks(group, None, first, Id::MAX);
        let start = ranks.start - removed;
        let mut count = 0;
        for id in stream.ids(ranks) {
            batch.pass_key();
            let Some(_) = ids.next_if_eq(&id) else { break };
            count += 1;
        }
        if count == 0 {
            // A stream that is imported in parts may still lack the group's record.
            ids.next();
        }
        remove_ranks(batch, opened, start..start + count);
        removed += count;
    }
    remove_ranks(batch, opened, own);
    removed
}

pub(super) fn ack(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    let group = words.get(2);
    if Stream(&opened).group(group).is_none() {
        return Ok(count(0));
    }
    let mut ids = words.tail(3).iter().map(|word| id(word, 0)).collect::<Result<Vec<Id>>>()?;
    ids.retain(|id| change(batch) && edit(&mut opened).release(group, *id));
    opened.save(batch, &[]).map(|()| count(ids.len()))
}

pub(super) fn pending(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let (least_idle, options) = match words.tail(3) {
        [] => return summary(batch, words),
        [name, _, options @ ..] if name.eq_ignore_ascii_case(b"idle") && words.len() > 5 => {
            (words.integer(4)?.max(0) as u64, options)
        }
        options => (0, options),
    };
    let [first, last, _, consumer @ ..] = options else { return Err(SYNTAX) };
    if words.len() > 9 {
        return Err(SYNTAX);
    }
    let most = Words(options).integer(2)?.max(0) as usize;
    let first = bound(first, false)?;
    let last = bound(last, true)?;
    let collection = stream(batch, words.get(1))?;
    let stream = Stream(&collection);
    let name = words.get(2);
    group(&collection, words)?;
    let ids = stream.ids(stream.pending_ranks(name, consumer.first().map(|name| &name[..]), first, last));
    let described = ids.take_while(|_| change(batch)).filter_map(|id| {
        let own = stream.pending(name, id)?;
        let idle = batch.now().saturating_sub(own.delivered);
        let shown = if own.is_released() { Reply::Integer(-1) } else { count(idle as usize) };
        (idle >= least_idle || own.is_released()).then(|| {
            Reply::Array(vec![text(id), Reply::text(&own.consumer), shown, count(own.deliveries as usize)])
        })
    });
    Ok(Reply::Array(replies(batch, described.take(most))))
}

fn summary(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let collection = stream(batch, words.get(1))?;
    let stream = Stream(&collection);
    let name = words.get(2);
    group(&collection, words)?;
    let all = stream.pending_ranks(name, None, Id::ZERO, Id::MAX);
    if all.is_empty() {
        return Ok(Reply::Array(vec![count(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let consumers = stream.consumers(name).take_while(|_| change(batch)).filter_map(|(consumer, _)| {
        let own = stream.pending_ranks(name, Some(consumer), Id::ZERO, Id::MAX).len();
        (own > 0).then(|| Reply::Array(vec![Reply::text(consumer), Reply::text(own.to_string())]))
    });
    let ends = [all.start, all.end - 1].into_iter().flat_map(|rank| stream.ids(rank..rank + 1)).map(text);
    Ok(Reply::Array(
        [count(all.len())].into_iter().chain(ends).chain([Reply::Array(replies(batch, consumers))]).collect(),
    ))
}

/// How pending entries change their consumer.
struct Claim<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    least_idle: u64,
    now: u64,
    delivered: u64,
    deliveries: Option<u64>,
    /// An entry that is not pending becomes so.
    forces: bool,
    only_ids: bool,
}

impl<'a> Claim<'a> {
    fn new(batch: &WriteBatch<'_>, words: Words<'a>, least_idle: u64) -> Claim<'a> {
        let group = words.get(2);
        let consumer = words.get(3);
        let now = batch.now();
        Claim {
            group,
            consumer,
            least_idle,
            now,
            delivered: now,
            deliveries: None,
            forces: false,
            only_ids: false,
        }
    }

    /// Returns the reply for an entry that it has claimed. One that was deleted is released, and is
    /// the error.
    fn take(&self, editor: &mut StreamEditor<'_>, id: Id) -> Result<Option<Reply>, Id> {
        if !editor.read().has_entry(id) {
            return if editor.release(self.group, id) { Err(id) } else { Ok(None) };
        }
        let before = match editor.read().pending(self.group, id) {
            Some(pending) if pending.is_idle(self.now, self.least_idle) => pending.deliveries,
            None if self.forces => 1,
            _ => return Ok(None),
        };
        // The editor keeps a decoded entry until its next edit.
        let pairs = if self.only_ids { None } else { editor.read().entry(id) };
        let reply = pairs.map_or_else(|| text(id), |pairs| entry((id, pairs)));
        let deliveries = self.deliveries.unwrap_or(before.saturating_add(u64::from(!self.only_ids)));
        editor.assign(
            self.group,
            id,
            &Pending { consumer: self.consumer.to_vec(), delivered: self.delivered, deliveries },
        );
        Ok(Some(reply))
    }
}

pub(super) fn claim(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    let state = group(&opened, words)?;
    let mut claim = Claim::new(
        batch,
        words,
        at_least_zero(words.get(4), "ERR Invalid min-idle-time argument for XCLAIM")?,
    );
    let ids: Vec<Id> = words.tail(5).iter().map_while(|word| id(word, 0).ok()).collect();
    let mut last = Id::ZERO;
    let mut options = Options::new(words, 5 + ids.len());
    while let Some(option) = options.next() {
        let index = words.len() - options.left() - 1;
        let has_value = options.left() > 0;
        let mut number = |error| {
            Ok::<_, ErrorReply>(
                u64::try_from(at_least(words.get(options.value()?), i64::MIN, error)? as i64).ok(),
            )
        };
        let time = |time: Option<u64>| time.filter(|time| *time <= claim.now).unwrap_or(claim.now);
        match option.as_str() {
            "force" => claim.forces = true,
            "justid" => claim.only_ids = true,
            "idle" if has_value => {
                claim.delivered = time(
                    number("ERR Invalid IDLE option argument for XCLAIM")?
                        .and_then(|idle| claim.now.checked_sub(idle)),
                );
            }
            "time" if has_value => {
                claim.delivered = time(number("ERR Invalid TIME option argument for XCLAIM")?)
            }
            "retrycount" if has_value => {
                claim.deliveries = number("ERR Invalid RETRYCOUNT option argument for XCLAIM")?
            }
            "lastid" if has_value => last = id(words.get(options.value()?), 0)?,
            _ => return Err(format!("ERR Unrecognized XCLAIM option '{}'", words.text(index)).into()),
        }
    }
    let mut editor = edit(&mut opened);
    if last > state.last_delivered {
        editor.set_group(claim.group, Group { last_delivered: last, ..state });
    }
    let claimed = ids
        .into_iter()
        .map_while(|id| within(batch, editor.0.edits.len(), 0).then(|| claim.take(&mut editor, id).ok()?))
        .flatten();
    let claimed = replies(batch, claimed);
    let events = meet(&mut editor, claim.group, claim.consumer, claim.now, !claimed.is_empty());
    opened.save(batch, events).map(|()| Reply::Array(claimed))
}

pub(super) fn autoclaim(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    /// Entries that are looked at for each that is wanted.
    const ATTEMPTS: usize = 10;
    let mut claim = Claim::new(
        batch,
        words,
        at_least_zero(words.get(4), "ERR Invalid min-idle-time argument for XAUTOCLAIM")?,
    );
    let first = bound(words.get(5), false)?;
    let mut most = 100;
    let mut options = Options::new(words, 6);
    while let Some(option) = options.next() {
        match option.as_str() {
            "count" => {
                let error = "ERR COUNT must be > 0";
                most = Some(at_least(words.get(options.value()?), 1, error)?)
                    .filter(|most| *most < 1 << 59)
                    .ok_or(error)?;
            }
            "justid" => claim.only_ids = true,
            _ => return Err(SYNTAX),
        }
    }
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    group(&opened, words)?;
    let before = opened.collection.clone();
    let mut ids = Stream(&before).ids(Stream(&before).pending_ranks(claim.group, None, first, Id::MAX));
    let mut editor = edit(&mut opened);
    let mut claimed = Vec::new();
    let mut deleted = Vec::new();
    let mut bytes = 0;
    for id in ids.by_ref().take(most * ATTEMPTS) {
        match claim.take(&mut editor, id) {
            Ok(reply) => claimed.extend(reply.inspect(|reply| bytes += reply.bytes())),
            Err(id) => deleted.push(text(id)),
        }
        if claimed.len() + deleted.len() == most || !within(batch, editor.0.edits.len(), bytes) {
            break;
        }
    }
    let events = meet(&mut editor, claim.group, claim.consumer, claim.now, !claimed.is_empty());
    opened.save(batch, events)?;
    Ok(Reply::Array(vec![text(ids.next().unwrap_or(Id::ZERO)), Reply::Array(claimed), Reply::Array(deleted)]))
}
