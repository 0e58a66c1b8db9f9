//! `Sketch`: finds the heaviest keys among any number of others, in a fixed amount of memory.
//!
//! The hash of a key chooses a set of four counters. A key without a counter wears down the lowest
//! one of its set, and takes it over at zero, as in the majority vote of Boyer and Moore. So a key
//! with more weight than the rest of its set keeps its counter. A total is never too high: it is
//! the weight since the key got its counter.

const SETS: usize = 256;
const WAYS: usize = 4;

/// Longer names are cut, and end in three dots.
const MAX_NAME_BYTES: usize = 256;

#[derive(Clone, Copy, Default)]
struct Counter {
    hash: u64,
    /// The total, less the weight of the keys that have tried to take the counter.
    score: u64,
    total: u64,
    database: u8,
    has_name: bool,
}

pub(super) struct Sketch {
    sets: Vec<[Counter; WAYS]>,
    names: Vec<[Vec<u8>; WAYS]>,
}

impl Sketch {
    pub(super) fn new() -> Sketch {
        Sketch { sets: vec![Default::default(); SETS], names: vec![Default::default(); SETS] }
    }

    #[inline]
    pub(super) fn add(&mut self, hash: u64, database: u8, key: &[u8], weight: u64) {
        let index = (hash >> 32) as usize % SETS;
        let set = &mut self.sets[index];
        let Some(way) = set.iter().position(|counter| counter.hash == hash) else {
            let way = (0..WAYS).min_by_key(|way| set[*way].score).expect("a set has counters");
            let lowest = &mut set[way];
            if lowest.score > weight {
                lowest.score -= weight;
                return;
            }
            // Among many keys most come once, so a name is copied only when its key comes again,
            // or is much heavier than the last one.
            let has_name = weight > 8 * lowest.total;
            *lowest = Counter { hash, score: weight, total: weight, database, has_name };
            if has_name {
                self.name(index, way, key);
            }
            return;
        };
        let counter = &mut set[way];
        counter.score += weight;
        counter.total += weight;
        if !std::mem::replace(&mut counter.has_name, true) {
            self.name(index, way, key);
        }
    }

    #[cold]
    fn name(&mut self, index: usize, way: usize, key: &[u8]) {
        let dots: &[u8] = if key.len() > MAX_NAME_BYTES { b"..." } else { b"" };
        self.names[index][way] = [&key[..key.len().min(MAX_NAME_BYTES)], dots].concat();
    }

    /// The keys that have a counter, each with its database and its total.
    pub(super) fn keys(&self) -> impl Iterator<Item = (u8, &[u8], u64)> {
        let all = self.sets.iter().flatten().zip(self.names.iter().flatten());
        all.filter(|(counter, _)| counter.has_name)
            .map(|(counter, name)| (counter.database, &name[..], counter.total))
    }
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    #[test]
    fn keys_with_a_small_share_are_found_among_a_million_others() {
        let mut random = SplitMix64::new(1);
        let mut sketch = Sketch::new();
        let mut exact = [0; 2];
        for request in 0..2_000_000 {
            // Key 0 has 5 % of the requests. Key 1 has 1 %, and begins when the sketch is full.
            let key = match random.below(100) {
                ..5 => 0,
                5 if request > 1_000_000 => 1,
                _ => 2 + random.below(1_000_000),
            };
            exact.get_mut(key as usize).into_iter().for_each(|count| *count += 1);
            sketch.add(SplitMix64::mix(key + 1), 0, &key.to_le_bytes(), 1);
        }
        let mut found: Vec<(&[u8], u64)> = sketch.keys().map(|(_, key, total)| (key, total)).collect();
        found.sort_unstable_by_key(|(_, total)| std::cmp::Reverse(*total));
        for (key, exact) in (0_u64..).zip(exact) {
            let (name, total) = found[key as usize];
            assert_eq!(name, key.to_le_bytes());
            assert!((exact * 99 / 100..=exact).contains(&total), "{total} of {exact}");
        }
        assert!(found[2].1 < 10, "a cold key has {}", found[2].1);
    }

    #[test]
    fn a_long_name_is_cut() {
        let mut sketch = Sketch::new();
        sketch.add(7, 2, &[b'k'; 10_000], 3);
        let cut = [&[b'k'; MAX_NAME_BYTES][..], b"..."].concat();
        assert_eq!(Vec::from_iter(sketch.keys()), [(2, &cut[..], 3)]);
    }
}
