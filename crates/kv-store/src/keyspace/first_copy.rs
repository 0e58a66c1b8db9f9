//! `FirstCopy`: the keys of one revision, as changes that make them. A large key comes in parts.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_protocol::command::glob::Matcher;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::reserved::is_hidden;
use kv_protocol::slots::{Slots, slot};
use kv_values::feed::commands::Commands;
use kv_values::feed::{Happening, KeyChange, Listing, Selection};

use crate::keyspace::item::Item;
use crate::keyspace::pin::Pin;

/// The bytes of keys and values that are gathered at a time, and the most that one page gathers.
const GATHERED_BYTES: usize = 64 << 10;
const MAX_GATHERS: usize = 16;

/// See the module's documentation. Values that are replaced stay in memory until it is dropped.
pub struct FirstCopy {
    pin: Pin,
    slots: Slots,
    database: u8,
    /// The next hash in the database; `None` at its end.
    from: Option<u64>,
    /// The next keys, and the next rank of the first one.
    gathered: VecDeque<(Bytes, u64, Item)>,
    rank: usize,
    has_begun: bool,
}

impl FirstCopy {
    pub fn new(pin: Pin, slots: Slots) -> FirstCopy {
        FirstCopy {
            pin,
            slots,
            database: 0,
            from: Some(0),
            gathered: VecDeque::new(),
            rank: 0,
            has_begun: false,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.database == DATABASES
    }

    /// Returns about `count` further keys or `bytes`, and none if it has only passed others. The
    /// first page begins with a flush of each database, so that a copy needs no other reset.
    pub fn page(&mut self, selection: Selection<'_>, count: usize, bytes: usize) -> Listing {
        let mut listing = Listing::default();
        let mut matcher = Matcher::default();
        let mut commands = Commands::default();
        let revision = self.pin.revision();
        let push = |listing: &mut Listing, database, happening, key: &[u8], commands: &mut Commands| {
            let own = selection.values.then(|| commands.as_bytes());
            listing.push(KeyChange { revision, database, happening, key, commands: own });
            commands.clear();
        };
        if !std::mem::replace(&mut self.has_begun, true) {
            for database in (0..DATABASES).filter(|it| selection.has(&mut matcher, *it, None)) {
                commands.flush(&self.slots);
                push(
                    &mut listing,
                    database,
                    Happening::Flushed,
                    self.slots.to_string().as_bytes(),
                    &mut commands,
                );
            }
        }
        let time = self.pin.time();
        let mut gathers = 0;
        while !self.is_complete() && listing.len() < count && listing.as_bytes().len() < bytes {
            let Some((key, written, item)) = self.gathered.pop_front() else {
                match self.from.filter(|_| selection.has(&mut matcher, self.database, None)) {
                    Some(_) if gathers == MAX_GATHERS => break,
                    Some(from) => {
                        let (keys, next) = self.pin.data_from(self.database, from, GATHERED_BYTES);
                        gathers += usize::from(next.is_some());
                        self.gathered = keys.into();
                        self.from = next;
                        fiber_runtime::yield_now();
                    }
                    None => {
                        self.database += 1;
                        self.from = Some(0);
                    }
                }
                continue;
            };
            let is_wanted = !is_hidden(self.database, &key)
                && self.slots.contains(slot(&key))
                && selection.has(&mut matcher, self.database, Some(&key));
            let Some(item) = item.at(time).filter(|_| is_wanted) else { continue };
            let rest = selection
                .values
                .then(|| commands.value(&key, (&item.value, item.deadline), self.rank, bytes))
                .flatten();
            push(&mut listing, self.database, Happening::Copied, &key, &mut commands);
            self.rank = rest.unwrap_or(0);
            if rest.is_some() {
                self.gathered.push_front((key, written, item));
            }
        }
        listing
    }
}
