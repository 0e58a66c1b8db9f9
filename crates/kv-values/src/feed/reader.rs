//! `EntryReader`: turns the entries of the log into the changes that a reader wants.

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::glob::Matcher;
use kv_protocol::command::program::{Body, Entry};
use kv_protocol::command::reserved::is_hidden;
use kv_protocol::slots::{self, SlotEpoch};

use super::commands::{Commands, UNKNOWN, text};
use super::detail::Detail;
use super::listing::{Happening, KeyChange, Listing, Selection};

const NO_DETAILS: &str = "the cluster had no reader, or a node of 0.6.0, when the next changes were written";
const TOO_MANY_DETAILS: &str = "one command has changed more keys than the log can name";

/// The steps of a [`Matcher`] that one effect counts as.
const EFFECT_STEPS: usize = 32;

/// See the module's documentation.
pub struct EntryReader<'a> {
    selection: Selection<'a>,
    pub listing: Listing,
    matcher: Matcher,
    /// The commands of the open change.
    commands: Commands,
}

/// The change that the next effects of its key may continue.
type Open<'e> = Option<KeyChange<'e>>;

impl<'a> EntryReader<'a> {
    pub fn new(selection: Selection<'a>) -> EntryReader<'a> {
        let listing = Listing::default();
        EntryReader { selection, listing, matcher: Matcher::default(), commands: Commands::default() }
    }

    /// Adds the changes of the command at `revision`. Returns the slots of the shard if the entry
    /// changes them; it then changes no key. It may yield.
    ///
    /// # Errors
    /// Why the changes are not known. None of them was added.
    pub fn add(&mut self, revision: u64, entry: &Bytes) -> Result<Option<SlotEpoch>, &'static str> {
        let read = effect::read_entry(entry).ok().flatten().filter(|(_, effects)| effects.is_detailed);
        let Some((time, mut reader)) = read else {
            let changes_nothing = |entry: Entry| entry.body == Body::SetBack { removes: false };
            return if Entry::decode(entry.clone()).is_ok_and(changes_nothing) {
                Ok(None)
            } else {
                Err(NO_DETAILS)
            };
        };
        let mut effects = smallvec::SmallVec::<Effect<&[u8]>, 4>::new();
        while !reader.is_empty() {
            match reader.take().map_err(|_| NO_DETAILS)? {
                Effect::Detail(bytes) => match Detail::of(bytes) {
                    Detail::Skip => drop(effects.pop()),
                    Detail::Epoch(epoch) => return slots::decode(epoch).map(Some).map_err(|_| NO_DETAILS),
                    Detail::Gap => return Err(TOO_MANY_DETAILS),
                    Detail::Length(_) | Detail::Change { .. } => effects.push(Effect::Detail(bytes)),
                },
                effect @ (Effect::Swap { .. } | Effect::Evictions) => effects.push(effect),
                effect => effects.extend(effect.key().is_some().then_some(effect)),
            }
        }
        let removal = match effects.last() {
            Some(Effect::Evictions) => Happening::Evicted,
            _ => Happening::Deleted,
        };
        let mut open = None;
        for (rank, effect) in effects.iter().enumerate() {
            self.matcher.count(EFFECT_STEPS);
            let mut change =
                KeyChange { revision, database: 0, happening: Happening::Written, key: &[], commands: None };
            match (effect, effect.key()) {
                (Effect::Detail(bytes), _) => {
                    let Detail::Change { database, key, happening, commands } = Detail::of(bytes) else {
                        continue;
                    };
                    change = KeyChange { database, key, happening, commands: Some(commands), ..change };
                }
                // The keys of the other database are not known to this reader.
                (&Effect::Swap { one, other }, _) if self.selection.values => {
                    let Some(database) = self.selection.database.filter(|it| [one, other].contains(it))
                    else {
                        continue;
                    };
                    change = KeyChange {
                        database,
                        happening: Happening::Flushed,
                        commands: Some(UNKNOWN),
                        ..change
                    };
                }
                (_, Some((database, key))) if !is_hidden(database, key) => {
                    let happening =
                        if matches!(effect, Effect::Remove { .. }) { removal } else { change.happening };
                    change = KeyChange { database, key, happening, ..change };
                }
                _ => continue,
            }
            if self.begin(&mut open, change) && self.selection.values {
                self.repeat(change, effect, effects.get(rank + 1), time.unwrap_or(0));
            }
        }
        self.end(&mut open);
        Ok(None)
    }

    /// Makes `change` the open one, if the reader wants it. Consecutive changes of one key become
    /// one, as `SUNIONSTORE` is a removal and an edit. An expiry stays a change of its own.
    #[inline]
    fn begin<'e>(&mut self, open: &mut Open<'e>, change: KeyChange<'e>) -> bool {
        let stands_alone =
            |it: &KeyChange<'_>| matches!(it.happening, Happening::Expired | Happening::Flushed);
        let name = (change.happening != Happening::Flushed).then_some(change.key);
        if !self.selection.has(&mut self.matcher, change.database, name) {
            return false;
        }
        let continues = |former: &KeyChange<'_>| {
            (former.database, former.key) == (change.database, change.key) && !stands_alone(former)
        };
        if stands_alone(&change) || !open.as_ref().is_some_and(continues) {
            self.end(open);
        }
        *open = Some(change);
        true
    }

    #[inline]
    fn end(&mut self, open: &mut Open<'_>) {
        if let Some(change) = open.take() {
            let commands = self.selection.values.then(|| self.commands.as_bytes());
            self.listing.push(KeyChange { commands, ..change });
            self.commands.clear();
        }
    }

    /// Adds the commands for a change. `next` is the effect after its own.
    fn repeat(
        &mut self,
        change: KeyChange<'_>,
        effect: &Effect<&[u8]>,
        next: Option<&Effect<&[u8]>>,
        time: u64,
    ) {
        let KeyChange { database, key, happening, .. } = change;
        let commands = &mut self.commands;
        match *effect {
            _ if !matches!(happening, Happening::Written | Happening::Flushed) => {
                commands.put(&[b"DEL", key])
            }
            Effect::Set { value, deadline, .. } => commands.set(key, value, deadline),
            Effect::Patch { bytes: [], .. } => {}
            Effect::Patch { offset, bytes, .. } => commands.put(&[b"SETRANGE", key, &text(offset), bytes]),
            Effect::Expire { deadline, .. } => commands.expire(key, deadline),
            Effect::Copy { from_database, from, .. } if is_hidden(from_database, from) => {
                commands.extend(UNKNOWN)
            }
            Effect::Copy { from_database, from, .. } if from_database == database => {
                commands.put(&[b"COPY", from, key, b"REPLACE"]);
            }
            Effect::Copy { from_database, from, .. } => {
                commands.put(&[b"SELECT", &text(from_database)]);
                commands.put(&[b"COPY", from, key, b"DB", &text(database), b"REPLACE"]);
                commands.put(&[b"SELECT", &text(database)]);
            }
            Effect::Edit { kind, edits, .. } => {
                let detail =
                    if let Some(Effect::Detail(bytes)) = next { Some(Detail::of(bytes)) } else { None };
                let length = if let Some(Detail::Length(length)) = detail { Some(length) } else { None };
                commands.edits(key, kind, edits, length, time);
            }
            _ => commands.extend(change.commands.unwrap_or(UNKNOWN)),
        }
    }
}
