//! The commands that give a replica a stream, or its changes.
//!
//! Their order matters. Redis makes an entry pending only while the entry exists. So entries are
//! added first and removed last, and one that is pending and already removed is added empty.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use kv_values::value::stream::{Id, Pending, Stream, Subject};
use kv_values::value::{Collection, Kind};

use super::commands::{Commands, text};

/// Releases entries that a replica has got for the consumer with the empty name, and removes that
/// consumer if it only stood in. A replica does not report whether it has `XNACK`, and one without
/// it would count the command as a lost write. So a script tries it.
///
/// The arguments are the group, whether the consumer stays, and IDs with their deliveries.
const RELEASE: &[u8] = b"\
for i = 3, #ARGV, 2 do \
  redis.pcall('XNACK', KEYS[1], ARGV[1], 'FAIL', 'IDS', 1, ARGV[i], 'RETRYCOUNT', ARGV[i + 1]) \
end \
if ARGV[2] == '0' and #redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1, '') == 0 then \
  redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], '') \
end";

/// The records of a stream that may have changed.
#[derive(Default)]
struct Touched<'a> {
    entries: BTreeSet<Id>,
    groups: Vec<&'a [u8]>,
    consumers: Vec<(&'a [u8], &'a [u8])>,
    pending: Vec<(&'a [u8], Id)>,
}

impl<'a> Touched<'a> {
    fn of(fields: impl Iterator<Item = &'a [u8]>) -> Touched<'a> {
        let mut own = Touched::default();
        for subject in fields.filter_map(Subject::of) {
            match subject {
                Subject::Entry(id) => drop(own.entries.insert(id)),
                Subject::Group(name) => own.groups.push(name),
                Subject::Consumer { group, name } => own.consumers.push((group, name)),
                Subject::Pending { group, id } => own.pending.push((group, id)),
            }
        }
        own
    }

    /// The entries that the replica needs and does not have.
    fn additions(&self, old: Stream<'_>, new: Stream<'_>) -> BTreeSet<Id> {
        let present = self.entries.iter().copied().filter(|id| new.has_entry(*id));
        let pending = self.pending.iter().filter(|(group, id)| new.pending(group, *id).is_some());
        present.chain(pending.map(|(_, id)| *id).filter(|id| !old.has_entry(*id))).collect()
    }
}

/// Whether a replica that has `old` needs no entry before its last one. Only `fields` differ.
pub(super) fn only_appends(old: Stream<'_>, new: Stream<'_>, fields: &BTreeSet<Vec<u8>>) -> bool {
    let touched = Touched::of(fields.iter().map(Vec::as_slice));
    touched.additions(old, new).first().is_none_or(|first| *first > old.facts().last)
}

/// Makes a key that holds `old` hold `new`, which [only appends](only_appends).
pub(super) fn write_touched(
    commands: &mut Commands<impl Write>,
    key: &[u8],
    old: Stream<'_>,
    new: Stream<'_>,
    fields: &BTreeSet<Vec<u8>>,
) -> io::Result<()> {
    write_changes(commands, key, old, new, &Touched::of(fields.iter().map(Vec::as_slice)))
}

/// Makes a key that does not exist hold `new`.
pub(super) fn write(commands: &mut Commands<impl Write>, key: &[u8], new: Stream<'_>) -> io::Result<()> {
    // No other command makes a stream without an entry.
    commands.put(&[b"XGROUP", b"CREATE", key, b"", b"0", b"MKSTREAM"])?;
    commands.put(&[b"XGROUP", b"DESTROY", key, b""])?;
    let entries = new.ranks(Id::ZERO, Id::MAX);
    let others = new.0.range(0..entries.start).chain(new.0.range(entries.end..usize::MAX));
    let mut touched = Touched::of(others.map(|(field, _)| field));
    new.in_steps(100, |step| touched.entries.extend(step.iter().map(|(id, _)| *id)));
    write_changes(commands, key, Stream(&Collection::new(Kind::Stream)), new, &touched)
}

fn write_changes(
    commands: &mut Commands<impl Write>,
    key: &[u8],
    old: Stream<'_>,
    new: Stream<'_>,
    touched: &Touched<'_>,
) -> io::Result<()> {
    let additions = touched.additions(old, new);
    for id in &additions {
        // The clone frees the entry that it decodes.
        let clone = new.0.clone();
        let texts = Stream(&clone)
            .entry(*id)
            .map_or(vec![&b""[..]; 2], |pairs| pairs.flat_map(<[&[u8]; 2]>::from).collect());
        commands.put(&[&[b"XADD", key, &text(id)], &texts[..]].concat())?;
    }
    write_groups(commands, key, old, new, touched)?;
    let had = touched.entries.iter().filter(|id| old.has_entry(**id));
    let gone: BTreeSet<Id> = had.chain(&additions).copied().filter(|id| !new.has_entry(*id)).collect();
    let first = if new.len() == 0 { Id::MAX } else { new.first() };
    if new.len() == 0 && !gone.is_empty() {
        commands.put(&[b"XTRIM", key, b"MAXLEN", b"0"])?;
    } else if gone.first().is_some_and(|id| *id < first) {
        commands.put(&[b"XTRIM", key, b"MINID", &text(first)])?;
    }
    commands.put_all(&[b"XDEL", key], gone.iter().filter(|id| **id > first).map(|id| [text(id)]))?;
    let facts = new.facts();
    // Redis refuses an ID below one that it has deleted, as an entry that was added empty.
    let last = facts.last.max(gone.last().copied().filter(|id| *id > first).unwrap_or_default());
    if facts != old.facts() || !additions.is_empty() || !gone.is_empty() {
        let [last, deleted] = [last, facts.last_deleted].map(text);
        commands.put(&[
            b"XSETID",
            key,
            &last,
            b"ENTRIESADDED",
            &text(facts.added),
            b"MAXDELETEDID",
            &deleted,
        ])?;
    }
    Ok(())
}

fn write_groups(
    commands: &mut Commands<impl Write>,
    key: &[u8],
    old: Stream<'_>,
    new: Stream<'_>,
    touched: &Touched<'_>,
) -> io::Result<()> {
    for name in &touched.groups {
        match (old.group(name), new.group(name)) {
            (None, None) => {}
            (Some(_), None) => commands.put(&[b"XGROUP", b"DESTROY", key, name])?,
            (before, Some(group)) => {
                let verb: &[u8] = if before.is_some() { b"SETID" } else { b"CREATE" };
                let read = text(group.read.map_or(-1, |read| read.min(i64::MAX as u64) as i64));
                commands.put(&[
                    b"XGROUP",
                    verb,
                    key,
                    name,
                    &text(group.last_delivered),
                    b"ENTRIESREAD",
                    &read,
                ])?;
            }
        }
    }
    // Before the claims, because a consumer takes its pending entries with it.
    for (group, name) in touched.consumers.iter().filter(|(group, _)| new.group(group).is_some()) {
        match (old.consumer(group, name), new.consumer(group, name)) {
            (None, Some(_)) => commands.put(&[b"XGROUP", b"CREATECONSUMER", key, group, name])?,
            (Some(_), None) => commands.put(&[b"XGROUP", b"DELCONSUMER", key, group, name])?,
            _ => {}
        }
    }
    for (group, id) in touched.pending.iter().filter(|(group, _)| new.group(group).is_some()) {
        let word = text(id);
        if let Some(own) = new.pending(group, *id) {
            let [time, count] = [own.delivered, own.deliveries.min(i64::MAX as u64)].map(text);
            let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
            commands.put(&[[b"XCLAIM", key, group, &own.consumer, b"0", &word], options].concat())?;
        } else if old.pending(group, *id).is_some() {
            commands.put(&[b"XACK", key, group, &word])?;
        }
    }
    Ok(())
}

/// Returns for each group the entries that `XNACK` has released, with their deliveries. With
/// `fields`, it looks only at those records.
pub(super) fn released<'a>(
    stream: Stream<'a>,
    fields: Option<&'a BTreeSet<Vec<u8>>>,
) -> BTreeMap<&'a [u8], Vec<(Id, u64)>> {
    let ownerless = |(group, _)| {
        stream.ids(stream.pending_ranks(group, Some(b""), Id::ZERO, Id::MAX)).map(move |id| (group, id))
    };
    let candidates = match fields {
        Some(fields) => Touched::of(fields.iter().map(Vec::as_slice)).pending,
        None => stream.groups().flat_map(ownerless).collect(),
    };
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (group, id) in candidates {
        if let Some(own) = stream.pending(group, id).filter(Pending::is_released) {
            groups.entry(group).or_default().push((id, own.deliveries.min(i64::MAX as u64)));
        }
    }
    groups
}

/// Writes the [`released`] entries.
pub(super) fn write_releases(
    commands: &mut Commands<impl Write>,
    key: &[u8],
    stream: Stream<'_>,
    fields: Option<&BTreeSet<Vec<u8>>>,
) -> io::Result<()> {
    for (group, entries) in released(stream, fields) {
        let stays = text(u8::from(stream.consumer(group, b"").is_some()));
        let entries = entries.into_iter().map(|(id, deliveries)| [text(id), text(deliveries)]);
        commands.put_all(&[b"EVAL", RELEASE, b"1", key, group, &stays], entries)?;
    }
    Ok(())
}
