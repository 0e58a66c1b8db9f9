//! `HotKeys`: the small collections of integers that were written last.
//!
//! A write to a [dense](kv_values::value::dense) collection decodes and encodes all of it. So a key
//! that is written again soon stays packed, and becomes dense when another key takes its slot. The
//! form is no part of the state, so each node has its own table.

use kv_values::tunable::Tunable;

use super::KvMachine;
use super::share::{condense, share};
use crate::keyspace::key::HashedKey;
use crate::keyspace::page::HeldValue;

/// The packed forms of this number of keys take a few megabytes at most.
const SLOTS: Tunable = Tunable::new(1024, &[2, 1024]);

/// A longer key gets no slot.
const MAX_KEY_BYTES: usize = 256;

/// The hash of a key chooses its slot. There are none until a collection is dense.
#[derive(Debug, Default)]
pub(super) struct HotKeys(Vec<Option<HotKey>>);

#[derive(Debug)]
struct HotKey {
    database: u8,
    key: Box<[u8]>,
    is_packed: bool,
}

impl KvMachine {
    /// As [`condense`], unless the key is hot.
    #[inline(never)]
    pub(super) fn condense_if_cold<'a>(
        &mut self,
        (database, key): (u8, HashedKey<'_>),
        revision: u64,
        value: &mut HeldValue<'a>,
        buffer: &'a mut Option<Vec<u8>>,
    ) {
        let slots = &mut self.hot_keys.0;
        let index = key.hash as usize % SLOTS.get();
        if let Some(Some(hot)) = slots.get_mut(index)
            && (hot.database, &*hot.key) == (database, key.bytes)
        {
            hot.is_packed = true;
            return;
        }
        condense(database, key.bytes, revision, value, buffer);
        if value.is_dense() && key.bytes.len() <= MAX_KEY_BYTES {
            slots.resize_with(SLOTS.get(), || None);
            let former = slots[index].replace(HotKey { database, key: key.bytes.into(), is_packed: false });
            if let Some(former) = former.filter(|former| former.is_packed) {
                self.condense_stored(former.database, &former.key);
            }
        }
    }

    fn condense_stored(&mut self, database: u8, key: &[u8]) {
        let Some((revision, datum)) = self.contents.database(database).get(key, u64::MAX) else { return };
        let old = HeldValue::of(&datum);
        let mut buffer = None;
        let mut new = old;
        condense(database, key, revision, &mut new, &mut buffer);
        if new.is_dense() && !old.is_dense() {
            self.contents.database(database).exchange(key.into(), revision, new);
            self.discount(database, key, &share(database, key, revision, old));
            self.count(database, key, &share(database, key, revision, new));
        }
    }
}
