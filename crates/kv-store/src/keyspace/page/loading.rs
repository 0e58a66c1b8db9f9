//! Fills a page with records that come in their order.

use super::{Head, Held, Large, MAX_BYTES, MAX_RECORDS, Page, body};
use crate::keyspace::item::Datum;

impl Page {
    pub(crate) fn records(&self) -> usize {
        self.heads.len()
    }

    pub(crate) fn last_sort_key(&self) -> Option<u64> {
        self.heads.last().map(|head| head.sort_key())
    }

    /// Whether the page is as full as an average one. The next insertions then do not divide it.
    pub(crate) fn is_loaded(&self) -> bool {
        self.heads.len() >= MAX_RECORDS * 2 / 3 || self.bytes() >= MAX_BYTES * 2 / 3
    }

    /// Adds a record after all others, to a page that is not [loaded](Page::is_loaded).
    pub(crate) fn push(&mut self, sort_key: u64, key: &[u8], new: &Held<'_>) {
        if let Some(length) = body::length(key, new) {
            let start = self.bodies.len();
            self.bodies.resize(start + length, 0);
            body::write_key(&mut self.bodies[start..], key);
            body::write(&mut self.bodies[start..], key, new);
        } else {
            let datum = new.string.map(|value| Datum { hash: value.hash, ..value.datum() });
            self.large.push(Large { key: key.into(), revision: new.revision, datum });
        }
        self.heads.push(Head::new(sort_key, self.bodies.len()));
    }

    /// Moves all records to a page without spare capacity.
    pub(crate) fn take_records(&mut self) -> Page {
        fn take<T>(list: &mut Vec<T>) -> Vec<T> {
            let mut exact = Vec::with_capacity(list.len());
            exact.append(list);
            exact
        }
        Page {
            heads: take(&mut self.heads),
            bodies: take(&mut self.bodies),
            large: take(&mut self.large),
            ..Page::default()
        }
    }
}
