//! Commands on streams: entries here, then `reads`, `groups`, `references`, `producers` and
//! `information`.

pub mod checkpoints;
mod groups;
mod information;
mod producers;
mod reads;
mod references;

use kv_protocol::decimal::put_before;
use kv_values::value::record::Records;
use kv_values::value::stream::{Facts, Id, Stream, StreamEditor};
use kv_values::value::{Collection, Kind};

use super::collections::{Opened, at_least, change, find, open, remove_ranks, replies};
use super::spec::*;
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count, wrong_arguments};
use producers::Message;
pub(super) use reads::{Request, pinned, unread};
use references::References;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("stream", "stream", [
        write("xadd key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer|IDMP producer message] [(MAXLEN|MINID) [=|~] threshold [LIMIT count]] entry-id (field value)...", add)
            .key(1, RW | UPDATE).flags(DENYOOM | FAST).doc("Appends an entry, and optionally trims the stream.")
            .differs("An entry has at most `max_value_bytes`. `~` removes entries in steps of 100. `ACKED` and `IDMP` as in Redis 8.6."),
        write("xdel key entry-id...", del).key(1, RW | DELETE).flags(FAST).doc("Removes entries and counts those that were there."),
        write("xdelex key [KEEPREF|DELREF|ACKED] IDS numids entry-id...", references::delete).key(1, RW | DELETE).flags(FAST)
            .doc("Removes entries, with regard to the groups that need them.").differs("As in Redis 8.2."),
        write("xtrim key (MAXLEN|MINID) [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]", trim).key(1, RW | DELETE).doc("Removes the oldest entries."),
        write("xcfgset key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]", producers::configure).key(1, RW | UPDATE).flags(FAST)
            .doc("Sets for how long XADD recognises a message that is sent again.")
            .differs("As in Redis 8.6, but all messages of that time are remembered: `IDMP-MAXSIZE` has no effect."),
        write("xidmprecord key producer message entry-id", producers::record).key(1, RW | UPDATE).flags(DENYOOM | FAST)
            .doc("Records that an entry was added for a message of a producer.").differs("As in Redis 8.8."),
        write("xsetid key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]", setid)
            .key(1, RW | UPDATE).flags(DENYOOM | FAST).doc("Sets the last ID of a stream."),
        read("xlen key", |batch, words| Ok(count(Stream(&stream(batch, words.get(1))?).len()))).key(1, RO).flags(FAST)
            .doc("Counts the entries."),
        read("xrange key first last [COUNT count]", |batch, words| range(batch, words, false)).key(1, RO | ACCESS)
            .doc("Returns a range of entries."),
        read("xrevrange key last first [COUNT count]", |batch, words| range(batch, words, true)).key(1, RO | ACCESS)
            .doc("Returns a range of entries, the newest first."),
        read("xread [COUNT count] [BLOCK milliseconds] STREAMS key... entry-id...", reads::read)
            .found_keys(("STREAMS", 1), KeySearch::Streams, RO | ACCESS).flags(BLOCKING).doc("Returns the entries after an ID, or waits for some."),
        write("xreadgroup GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key... entry-id...", reads::read_group)
            .found_keys(("STREAMS", 4), KeySearch::Streams, RO | ACCESS).flags(BLOCKING)
            .doc("Delivers new entries to a consumer, or waits for some, or returns its pending ones.")
            .differs("A consumer far behind gets fewer entries than it asks for: at most 50,000, and what fits into one write. A blocked client with `CLAIM` looks for idle entries at least once a second."),

        write("xack key group entry-id...", groups::ack).key(1, RW | UPDATE).flags(FAST).doc("Acknowledges pending entries."),
        write("xackdel key group [KEEPREF|DELREF|ACKED] IDS numids entry-id...", references::ack_and_delete).key(1, RW | UPDATE | DELETE).flags(FAST)
            .doc("Acknowledges pending entries and removes them.").differs("As in Redis 8.2."),
        write("xnack key group (SILENT|FAIL|FATAL) IDS numids entry-id... [RETRYCOUNT count] [FORCE]", references::release).key(1, RW | UPDATE).flags(FAST)
            .doc("Releases pending entries, so that any consumer can claim them at once.").differs("As in Redis 8.8."),
        read("xpending key group [[IDLE min-idle-time] first last count [consumer]]", groups::pending).key(1, RO | ACCESS)
            .doc("Describes the pending entries of a group."),
        write("xclaim key group consumer min-idle-time entry-id... [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID last-id]", groups::claim)
            .key(1, RW | UPDATE).flags(FAST).doc("Gives pending entries to another consumer."),
        write("xautoclaim key group consumer min-idle-time first [COUNT count] [JUSTID]", groups::autoclaim)
            .key(1, RW | DELETE).flags(FAST).doc("Gives idle pending entries to another consumer."),

        container("xgroup").doc("Manages consumer groups."),
        write("xgroup|create key group entry-id [MKSTREAM] [ENTRIESREAD entries-read]", |batch, words| groups::set(batch, words, true))
            .key(2, RW | INSERT).flags(DENYOOM).doc("Creates a consumer group."),
        write("xgroup|setid key group entry-id [ENTRIESREAD entries-read]", |batch, words| groups::set(batch, words, false))
            .key(2, RW | UPDATE).doc("Sets the last entry that a group was given."),
        write("xgroup|destroy key group", groups::destroy).key(2, RW | DELETE).doc("Removes a group."),
        write("xgroup|createconsumer key group consumer", groups::create_consumer).key(2, RW | INSERT).flags(DENYOOM)
            .doc("Adds a consumer to a group."),
        write("xgroup|delconsumer key group consumer", groups::delete_consumer).key(2, RW | DELETE)
            .doc("Removes a consumer with its pending entries."),

        container("xinfo").doc("Describes streams."),
        read("xinfo|stream key [FULL [COUNT count]]", information::stream).key(2, RO | ACCESS).doc("Describes a stream.")
            .differs("There is no radix tree: its figures are estimates."),
        read("xinfo|groups key", information::groups).key(2, RO | ACCESS).doc("Describes the groups of a stream."),
        read("xinfo|consumers key group", information::consumers).key(2, RO | ACCESS).doc("Describes the consumers of a group."),
    ])
}

const BAD_ID: &str = "ERR Invalid stream ID specified as stream command argument";

/// The number of entries that Redis keeps in a node. `~` removes whole nodes.
const NODE_ENTRIES: usize = 100;

fn stream(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Collection> {
    find(batch, key, Kind::Stream)
}

fn edit<'a>(opened: &'a mut Opened<'_>) -> StreamEditor<'a> {
    StreamEditor(opened)
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

/// Reads `MS-SEQUENCE`, or `MS` with this `sequence`.
fn id(word: &[u8], sequence: u64) -> Result<Id> {
    let text = str::from_utf8(word).map_err(|_| BAD_ID)?;
    let parts = match text.split_once('-') {
        Some((milliseconds, sequence)) => number(milliseconds).zip(number(sequence)),
        None => number(text).zip(Some(sequence)),
    };
    parts.map(|(milliseconds, sequence)| Id::new(milliseconds, sequence)).ok_or(BAD_ID.into())
}

/// Reads an end of a range: also `-`, `+`, and an ID after `(`, which is left out.
fn bound(word: &[u8], is_last: bool) -> Result<Id> {
    let sequence = if is_last { u64::MAX } else { 0 };
    match word {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] if is_last => {
            id(rest, sequence)?.0.checked_sub(1).map(Id).ok_or("ERR invalid end ID for the interval".into())
        }
        [b'(', rest @ ..] => id(rest, sequence)?.next().ok_or("ERR invalid start ID for the interval".into()),
        _ => id(word, sequence),
    }
}

fn text(id: Id) -> Reply {
    let mut buffer = [b'-'; 41];
    let dash = put_before(&mut buffer, id.sequence()) - 1;
    let first = put_before(&mut buffer[..dash], id.milliseconds());
    Reply::text(&buffer[first..])
}

fn entry((id, pairs): (Id, Records<'_>)) -> Reply {
    Reply::Array(vec![text(id), Reply::Array(pairs.flat_map(<[&[u8]; 2]>::from).map(Reply::text).collect())])
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Trimming<'a> {
    /// The entries to keep: their number (`MAXLEN`), or the lowest ID (`MINID`).
    kept: Option<Result<usize, Id>>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
    references: Option<References>,
    message: Option<Message<'a>>,
}

impl<'a> Trimming<'a> {
    /// Parses the options of `XADD` or `XTRIM`. Also returns the index of the first word that is no
    /// option.
    fn parse(batch: &WriteBatch<'_>, words: Words<'a>, is_add: bool) -> Result<(Trimming<'a>, usize)> {
        let mut own = Trimming::default();
        let mut index = 2;
        while index < words.len() {
            let has_value = index + 1 < words.len();
            if has_value && (words.is(index, "maxlen") || words.is(index, "minid")) {
                if own.kept.is_some() {
                    return Err(
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                            .into(),
                    );
                }
                let has_sign =
                    index + 2 < words.len() && (words.is(index + 1, "~") || words.is(index + 1, "="));
                let value = index + 1 + usize::from(has_sign);
                own.is_approximate = has_sign && words.is(index + 1, "~");
                own.kept = Some(match words.is(index, "maxlen") {
                    true => Ok(usize::try_from(words.integer(value)?)
                        .map_err(|_| "ERR The MAXLEN argument must be >= 0.")?),
                    false => Err(id(words.get(value), 0)?),
                });
                index = value;
            } else if has_value && words.is(index, "limit") {
                index += 1;
                own.limit = Some(
                    usize::try_from(words.integer(index)?)
                        .map_err(|_| "ERR The LIMIT argument must be >= 0.")?,
                );
            } else if let (None, Some(references)) = (own.references, References::of(words.get(index))) {
                own.references = Some(references);
            } else if !is_add {
                return Err(SYNTAX);
            } else if words.is(index, "nomkstream") {
                own.needs_stream = true;
            } else if let Some((message, length)) = Message::parse(words.tail(index))? {
                if own.message.is_some() {
                    return Err("ERR syntax error, IDMP/IDMPAUTO specified multiple times".into());
                }
                own.message = Some(message);
                index += length - 1;
            } else {
                break;
            }
            index += 1;
        }
        match own {
            Trimming { kept: None, limit: Some(1..), .. } => {
                Err("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy".into())
            }
            Trimming { kept: None, .. } if !is_add => {
                Err("ERR syntax error, XTRIM must be called with a trimming strategy".into())
            }
            // A master replaces `~` by `=` for its replicas, and leaves the limit.
            Trimming { is_approximate: false, limit: Some(_), .. } if !batch.has_source() => {
                Err("ERR syntax error, LIMIT cannot be used without the special ~ option".into())
            }
            _ => Ok((own, index)),
        }
    }

    /// Returns how many entries it has removed.
    fn apply(&self, batch: &WriteBatch<'_>, opened: &mut Opened<'_>) -> usize {
        let Some(kept) = self.kept else { return 0 };
        let all = Stream(opened).ranks(Id::ZERO, Id::MAX);
        let mut removed = match kept {
            Ok(length) => all.len().saturating_sub(length),
            Err(first) => Stream(opened).ranks(first, Id::MAX).start - all.start,
        };
        if self.is_approximate {
            let limit =
                self.limit.map_or(100 * NODE_ENTRIES, |limit| if limit == 0 { usize::MAX } else { limit });
            removed = removed.min(limit);
            removed -= if removed == all.len() { 0 } else { removed % NODE_ENTRIES };
        }
        batch.clean_up(|| {
            match self.references {
                Some(References::Acknowledged) => {
                    return references::trim_acknowledged(batch, opened, removed, kept.err());
                }
                Some(References::Deleted) => references::release_first(batch, opened, removed),
                Some(References::Kept) | None => {}
            }
            remove_ranks(batch, opened, all.start..all.start + removed);
            removed
        })
    }
}

fn add(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (trimming, index) = Trimming::parse(batch, words, true)?;
    let [word, pairs @ ..] = words.tail(index) else { return Err(wrong_arguments("xadd")) };
    // The milliseconds and the sequence number, as far as they are given.
    let given = match word.strip_suffix(b"-*") {
        _ if word == b"*" => None,
        Some(milliseconds) if !milliseconds.contains(&b'-') => Some((id(milliseconds, 0)?, false)),
        _ => Some((id(word, 0)?, true)),
    };
    let (pairs @ [_, ..], []) = pairs.as_chunks() else { return Err(wrong_arguments("xadd")) };
    if given == Some((Id::ZERO, true)) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    // A master sends its replicas the ID that it has chosen.
    if trimming.message.is_some() && given.is_some() && !batch.has_source() {
        return Err("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs".into());
    }
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    if opened.is_empty() && trimming.needs_stream {
        return Ok(Reply::Null);
    }
    let message = trimming.message.map(|message| message.identify(pairs));
    if let Some(id) =
        message.as_ref().filter(|_| given.is_none()).and_then(|it| it.entry(batch, Stream(&opened)))
    {
        return opened.save(batch, &[]).map(|()| text(id));
    }
    let facts = Stream(&opened).facts();
    let next = facts
        .last
        .next()
        .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
    let id = match given {
        None => next.max(Id::new(batch.now(), 0)),
        Some((id, false)) if id.milliseconds() == next.milliseconds() => next,
        Some((id, _)) if id >= next => id,
        Some(_) => {
            return Err(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item".into()
            );
        }
    };
    edit(&mut opened).add(id, pairs.iter().map(|[field, value]| (&field[..], &value[..])));
    edit(&mut opened).set_facts(Facts { last: id, added: facts.added.saturating_add(1), ..facts });
    message.into_iter().for_each(|message| message.remember(batch, &mut edit(&mut opened), id));
    let has_trimmed = trimming.apply(batch, &mut opened) > 0;
    opened.save(batch, &["xadd", "xtrim"][..1 + usize::from(has_trimmed)]).map(|()| text(id))
}

fn trim(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (trimming, _) = Trimming::parse(batch, words, false)?;
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    let removed = trimming.apply(batch, &mut opened);
    opened.save(batch, &["xtrim"]).map(|()| count(removed))
}

fn del(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    if opened.is_empty() {
        return Ok(count(0));
    }
    let mut ids = words.tail(2).iter().map(|word| id(word, 0)).collect::<Result<Vec<Id>>>()?;
    ids.retain(|id| change(batch) && edit(&mut opened).delete(*id));
    save_deletion(batch, opened, ids.iter().copied().max()).map(|()| count(ids.len()))
}

/// Saves a stream from which entries up to `last` were deleted, if any.
fn save_deletion(batch: &mut WriteBatch<'_>, mut opened: Opened<'_>, last: Option<Id>) -> Result<()> {
    let Some(last) = last else { return opened.save(batch, &[]) };
    let facts = Stream(&opened).facts();
    edit(&mut opened).set_facts(Facts { last_deleted: facts.last_deleted.max(last), ..facts });
    opened.save(batch, &["xdel"])
}

fn setid(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let last = id(words.get(2), 0)?;
    let mut added = None;
    let mut deleted = Id::ZERO;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        let index = options.value()?;
        match option.as_str() {
            "entriesadded" => {
                added = Some(
                    u64::try_from(words.integer(index)?).map_err(|_| "ERR entries_added must be positive")?,
                )
            }
            "maxdeletedid" => deleted = id(words.get(index), 0)?,
            _ => return Err(SYNTAX),
        }
        if last < deleted {
            return Err(
                "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id".into()
            );
        }
    }
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    let stream = Stream(&opened);
    let facts = Stream(&opened).facts();
    if opened.is_empty() {
        return Err("ERR no such key".into());
    } else if last < facts.last_deleted {
        return Err("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into());
    } else if last.next().is_some_and(|next| !stream.ranks(next, Id::MAX).is_empty()) {
        return Err("ERR The ID specified in XSETID is smaller than the target stream top item".into());
    } else if added.is_some_and(|added| added < stream.len() as u64) {
        return Err(
            "ERR The entries_added specified in XSETID is smaller than the target stream length".into()
        );
    }
    let last_deleted = if deleted == Id::ZERO { facts.last_deleted } else { deleted };
    edit(&mut opened).set_facts(Facts { last, last_deleted, added: added.unwrap_or(facts.added) });
    opened.save(batch, &["xsetid"]).map(|()| Reply::OK)
}

fn range(batch: &WriteBatch<'_>, words: Words<'_>, descends: bool) -> Result {
    let swaps = usize::from(descends);
    let first = bound(words.get(2 + swaps), false)?;
    let last = bound(words.get(3 - swaps), true)?;
    let mut most = usize::MAX;
    let mut options = Options::new(words, 4);
    while let Some(option) = options.next() {
        let index = options.value().ok().filter(|_| option.as_str() == "count").ok_or(SYNTAX)?;
        most = words.integer(index)?.max(0) as usize;
    }
    let stream = stream(batch, words.get(1))?;
    if most == 0 && !stream.is_empty() {
        return Ok(Reply::NullArray);
    }
    Ok(Reply::Array(replies(batch, Stream(&stream).entries(first, last, descends).take(most).map(entry))))
}

fn at_least_zero(word: &[u8], error: &'static str) -> Result<u64> {
    at_least(word, i64::MIN, error).map(|number| (number as i64).max(0) as u64)
}
