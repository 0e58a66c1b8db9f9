//! `Pages`: consecutive keys of a snapshot, which any thread packs without a lock.
//!
//! A snapshot has its keys in the order of their hashes, so the table takes these pages as they
//! are. The keys of older formats are out of that order, and are inserted one by one.

use std::sync::atomic::Ordering;

use kv_values::value::Shared;

use super::{Shard, Table, own, shard_index, sort_key};
use crate::keyspace::deadlines::Deadlines;
use crate::keyspace::page::{Held, Page, insert_tightly};

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Pages {
    /// Each with the hash of its first key.
    full: Vec<(u64, Shared<Page>)>,
    /// The page that is being filled. Its buffers are reused, so a full page is allocated once and
    /// with its exact size.
    open: Page,
    first_hash: u64,
    /// Whether one of the keys is due at any time.
    has_deadlines: bool,
}

impl Pages {
    pub(crate) fn push(&mut self, hash: u64, key: &[u8], held: &Held<'_>) {
        let follows = shard_index(hash) == shard_index(self.first_hash)
            && self.open.last_sort_key().is_some_and(|last| last < sort_key(hash));
        if !follows || self.open.is_loaded() {
            self.end_page();
            self.first_hash = hash;
        }
        self.has_deadlines |= held.string.is_some_and(|value| value.due() != 0);
        self.open.push(sort_key(hash), key, held);
    }

    fn end_page(&mut self) {
        if self.open.records() > 0 {
            self.full.push((self.first_hash, Shared::new(self.open.take_records())));
        }
    }
}

impl Table {
    /// Adds keys to a table from which none was removed. Returns false if one comes twice.
    pub(in crate::keyspace) fn load(&self, mut pages: Pages) -> bool {
        pages.end_page();
        let deadlines = pages.has_deadlines.then_some(&self.deadlines);
        pages.full.into_iter().all(|(first_hash, page)| {
            let records = page.records();
            let Err(page) =
                self.shard(first_hash).lock(|shard| append(shard, sort_key(first_hash), page, deadlines))
            else {
                self.records.fetch_add(records, Ordering::Relaxed);
                self.pages.fetch_add(1, Ordering::Relaxed);
                return true;
            };
            page.visit(0, |sort_key, key, held| {
                let hash = super::hash_of(shard_index(first_hash) as u64, sort_key);
                self.put(hash, key, &held, |_| ()).is_none()
            })
        })
    }
}

/// Makes a page the last one of a shard. Returns it if its `first` sort key is too low for that.
fn append(
    shard: &mut Shard,
    first: u64,
    mut page: Shared<Page>,
    deadlines: Option<&Deadlines>,
) -> Result<(), Shared<Page>> {
    let from = match shard.last() {
        None => 0,
        Some((_, last)) if last.last_sort_key() < Some(first) => first,
        Some(_) => return Err(page),
    };
    if let Some(deadlines) = deadlines {
        deadlines.refile(own(&mut page));
    }
    let index = shard.len();
    insert_tightly(shard, index, (from, page));
    Ok(())
}
