//! Eviction: the leader samples keys and logs their removal before a write that needs the room. So
//! all nodes lose the same keys.

use bytes::Bytes;

use crate::command::effect::Effect;
use crate::command::position::POSITION_BITS;
use crate::command::random;
use crate::keyspace::Draft;
use crate::keyspace::reserved::RESERVED_DATABASE;

/// The name of the policy among the settings that the store keeps. Its value is a place in
/// [`POLICIES`].
pub(crate) const POLICY_SETTING: &str = "maxmemory-policy";

#[rustfmt::skip]
pub(crate) const POLICIES: [(&str, Option<Policy>); 8] = [
    ("noeviction", None),
    ("allkeys-lru", Some(Policy { needs_ttl: false, order: Order::Idle })),
    ("allkeys-lfu", Some(Policy { needs_ttl: false, order: Order::Rare })),
    ("allkeys-random", Some(Policy { needs_ttl: false, order: Order::Random })),
    ("volatile-lru", Some(Policy { needs_ttl: true, order: Order::Idle })),
    ("volatile-lfu", Some(Policy { needs_ttl: true, order: Order::Rare })),
    ("volatile-random", Some(Policy { needs_ttl: true, order: Order::Random })),
    ("volatile-ttl", Some(Policy { needs_ttl: true, order: Order::Deadline })),
];

/// Keys of which the best one is evicted: Redis' default.
const SAMPLES: u32 = 5;

/// The search gives up after so many samples in a row without a key that may be evicted.
const MAX_MISSES: usize = 2048;

/// Most keys that one entry evicts.
const MAX_KEYS: usize = 16 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    needs_ttl: bool,
    order: Order,
}

/// Which keys go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Idle,
    Rare,
    Random,
    Deadline,
}

impl Policy {
    pub(super) fn needs_usage(self) -> bool {
        matches!(self.order, Order::Idle | Order::Rare)
    }

    /// Removes keys of about `bytes`, as far as there are any. Returns how many.
    pub(super) fn evict(self, draft: &mut Draft<'_>, bytes: u64) -> usize {
        let (mut freed, mut keys, mut misses) = (0, 0, 0);
        while freed < bytes && keys < MAX_KEYS && misses < MAX_MISSES {
            // The reserved keys may be most of all, and none of them is evicted.
            let skips_reserved = misses % 2 == 1;
            let Some(database) = self.database(draft, skips_reserved).or_else(|| self.database(draft, false))
            else {
                break;
            };
            draft.within(database, |draft| {
                let Some((key, bytes)) = self.choose(draft) else { return misses += 1 };
                draft.apply(Effect::Remove { database, key: key.clone() });
                draft.notify(b'e', "evicted", &key);
                (freed, keys, misses) = (freed + bytes, keys + 1, 0);
            });
        }
        keys
    }

    /// Chooses a database by its share of the keys.
    fn database(self, draft: &Draft<'_>, skips_reserved: bool) -> Option<u8> {
        let mut counts =
            draft.stored_counts().map(|it| if self.needs_ttl { it.ending } else { it.keys } as usize);
        if skips_reserved {
            counts[usize::from(RESERVED_DATABASE)] = 0;
        }
        let mut chosen = random::below(counts.iter().sum::<usize>().max(1));
        (0..).zip(counts).find_map(|(database, count)| match chosen.checked_sub(count) {
            Some(rest) => {
                chosen = rest;
                None
            }
            None => Some(database),
        })
    }

    /// Returns the best key of a sample, and the memory that it takes.
    fn choose(self, draft: &Draft<'_>) -> Option<(Bytes, u64)> {
        let mut page = draft.scan(random::any() >> (64 - POSITION_BITS), SAMPLES);
        if page.next.is_none() {
            page.keys.extend(draft.scan(0, SAMPLES).keys);
        }
        let rated = page.keys.into_iter().filter_map(|key| {
            let item = draft.get(&key).filter(|item| item.deadline != 0 || !self.needs_ttl)?;
            let (idle, count) = draft.usage_of(&key).unwrap_or_default();
            let rating = match self.order {
                Order::Idle => (0, idle),
                Order::Rare => (!count, idle),
                Order::Random => (0, random::any()),
                Order::Deadline => (0, !item.deadline),
            };
            Some((rating, item.memory_bytes(draft.database(), &key), key))
        });
        rated.max_by_key(|(rating, ..)| *rating).map(|(_, bytes, key)| (key, bytes))
    }
}
