//! An ordered set of byte strings that takes little memory.
//!
//! Keys lie in blocks of some dozens. A block writes each key as its difference from the one
//! before:
//!
//! ```text
//!   lower bound     block: count, then for each key what it shares with the one before, and the rest
//!   ""         ──►  3 | 0 "apple" | 4 "y" | 2 "ricot"           apple, apply, apricot
//!   "b"        ──►  2 | 0 "banana" | 1 "erry"                   banana, berry
//! ```
//!
//! One writer changes the set. Readers hold the lock only while they copy a block, and read the
//! copy afterwards.

mod blocks;
mod sorter;

use std::cmp::Ordering;
use std::ops::Bound;

use fiber_runtime::sync::Spin;
use kv_protocol::command::codec::put_varint;
use kv_protocol::command::random;
use smallvec::SmallVec;

use crate::value::Mover;
use blocks::Blocks;
pub use sorter::Sorter;

/// Most keys in a block. Its first byte holds their number.
const MAX_KEYS: usize = 64;

/// A block with more bytes is divided, unless it holds a single key.
const MAX_BYTES: usize = 2048;

/// A block with fewer keys is joined with a neighbour if the two leave room for more.
const MIN_KEYS: usize = MAX_KEYS / 4;

/// The two numbers before the rest of a key take at most this many bytes.
const MAX_HEAD_BYTES: usize = 8;

/// A block that grows gets at least this much spare room.
const MIN_GROWTH_BYTES: usize = 32;

/// The set.
///
/// # Invariants
/// - The first lower bound is the empty string, so that every key has a block.
/// - Keys of a block are not below its lower bound, and below the next one.
/// - Only the first block may be empty.
pub struct KeySet {
    blocks: Spin<Blocks>,
}

/// A number of keys, and the keys.
type Block = Vec<u8>;

/// A lower bound. A short one lies in the tree itself, so a search follows no pointer to it.
type Lower = SmallVec<u8, 24>;

impl std::fmt::Debug for KeySet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeySet").field("blocks", &self.blocks.lock(|blocks| blocks.len())).finish()
    }
}

impl Default for KeySet {
    fn default() -> KeySet {
        KeySet::new()
    }
}

impl KeySet {
    pub fn new() -> KeySet {
        KeySet { blocks: Spin::new(Blocks::empty()) }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.blocks.lock(|blocks| blocks.keys())
    }

    /// Adds a key. False if it was there.
    pub fn insert(&self, key: &[u8]) -> bool {
        self.blocks.lock(|blocks| {
            let mut divided = None;
            let is_new = blocks.change(key, |_, block| {
                let Err(position) = find(block, key) else { return false };
                divided = add_or_divide(block, &position, key);
                true
            });
            if let Some((lower, block)) = divided {
                blocks.insert(lower, block);
            }
            is_new
        })
    }

    /// Sets the keys of a set that has none.
    pub fn fill(&self, keys: Keys) {
        assert_eq!(self.len(), 0, "a set is filled once");
        let filled = Blocks::from_iter(keys.finish());
        self.blocks.lock(|blocks| *blocks = filled);
    }

    /// Removes a key. False if it was not there.
    pub fn remove(&self, key: &[u8]) -> bool {
        self.blocks.lock(|blocks| {
            if blocks.keys() == 0 {
                return false;
            }
            // Deadlines mostly leave in their order. The first key of a block is written whole.
            let was_first = blocks.change_first(|block| {
                let is_first = block[0] > 1 && entry(block, 1).is_some_and(|first| first.rest == key);
                if is_first {
                    take(block, &Position { at: 1, shared: 0, following: key.len() });
                }
                is_first
            });
            if was_first {
                return true;
            }
            let mut small = None;
            let was_there = blocks.change(key, |lower, block| {
                let Ok(position) = find(block, key) else { return false };
                take(block, &position);
                // Expiry empties the first block key by key.
                let min_keys = if lower.is_empty() { 1 } else { MIN_KEYS };
                small = (usize::from(block[0]) < min_keys).then(|| (lower.clone(), block[0]));
                true
            });
            match small {
                Some((lower, 0)) if lower.is_empty() => blocks.remove_first(),
                Some((lower, 0)) => drop(blocks.remove(&lower)),
                Some((lower, _)) => join_neighbour(blocks, &lower),
                None => {}
            }
            was_there
        })
    }

    /// Calls `read` with the smallest key, under the lock.
    pub fn first<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.blocks.lock(|blocks| Some(read(blocks.iter().find_map(|(_, block)| entry(block, 1))?.rest)))
    }

    /// Returns a key at random, each about as likely as the others. It may fail to find one.
    pub fn sample(&self) -> Option<Vec<u8>> {
        /// A block is taken with the probability of how full it is, and the last one in any case.
        const DRAWS: usize = 8;
        self.blocks.lock(|blocks| {
            let most = (2 * blocks.keys() / blocks.len()).clamp(1, MAX_KEYS);
            let is_taken = |block: &&Block| random::below(most) < usize::from(block[0]);
            let block = (1..DRAWS).map(|_| blocks.random()).find(is_taken).unwrap_or_else(|| blocks.random());
            let rank = random::below(usize::from(block[0]).max(1));
            let mut keys = Walk::new(block);
            (0..=rank).all(|_| keys.advance()).then_some(keys.key)
        })
    }

    /// Moves the chosen ones of some blocks from a lower bound on, and advances `from`. Returns
    /// whether the set has more.
    pub fn relocate(&self, from: &mut Vec<u8>, mover: &mut Mover<'_>) -> bool {
        self.blocks.lock(|blocks| blocks.relocate(from, mover))
    }

    pub fn clear(&self) {
        let empty = Blocks::empty();
        drop(self.blocks.lock(|blocks| std::mem::replace(blocks, empty)));
    }

    /// Calls `visit` for each key from `from` on, in ascending order, until it returns false. A key
    /// that is added or removed meanwhile may be visited or not; every other one is visited once.
    pub fn visit(&self, from: Bound<&[u8]>, mut visit: impl FnMut(&[u8]) -> bool) {
        let (mut from, mut is_after) = match from {
            Bound::Unbounded => (Lower::new(), false),
            Bound::Included(key) => (Lower::from(key), false),
            Bound::Excluded(key) => (Lower::from(key), true),
        };
        let mut block = Block::new();
        loop {
            let next = self.blocks.lock(|blocks| {
                block.clone_from(blocks.of(&from));
                blocks.next_bound(&from)
            });
            let mut keys = Walk::new(&block);
            let mut is_inside = false;
            while keys.advance() {
                is_inside = is_inside || *keys.key > *from || (*keys.key == *from && !is_after);
                if is_inside && !visit(&keys.key) {
                    return;
                }
            }
            match next {
                Some(lower) => {
                    from = lower;
                    is_after = false;
                }
                None => return,
            }
        }
    }
}

/// Ascending keys for [`KeySet::fill`].
#[derive(Default)]
pub struct Keys {
    blocks: Vec<(Lower, Block)>,
    /// The lower bound of the block that is being written.
    lower: Lower,
    last: Builder,
}

impl Keys {
    fn push(&mut self, key: &[u8]) {
        let shared = common(&self.last.last, key);
        let is_full = |bytes: usize| usize::from(self.last.keys) == MAX_KEYS || bytes > MAX_BYTES;
        if self.last.keys > 0 && is_full(self.last.entries.len() + key.len() - shared) {
            let lower = std::mem::replace(&mut self.lower, key[..=shared].into());
            self.blocks.push((lower, std::mem::take(&mut self.last).finish()));
        }
        self.last.push(key);
    }

    fn finish(mut self) -> Vec<(Lower, Block)> {
        self.blocks.push((self.lower, self.last.finish()));
        self.blocks
    }
}

/// Adds `key` at its position. If the block is full, it returns a further one with its lower bound.
fn add_or_divide(block: &mut Block, position: &Position, key: &[u8]) -> Option<(Lower, Block)> {
    let keys = usize::from(block[0]);
    let is_full = |bytes: usize| keys > 0 && (keys == MAX_KEYS || bytes > MAX_BYTES);
    if position.at == block.len() && is_full(block.len() + key.len() - position.shared) {
        // Ascending keys fill one block after the other.
        block.shrink_to_fit();
        return Some((key[..=position.shared].into(), Builder::of([key]).finish()));
    }
    add(block, position, key);
    if !is_full(block.len()) {
        return None;
    }
    let (left, lower, right) = halves(block);
    *block = left;
    Some((lower, right))
}

/// Joins a small block with the next one, or else with the one before, if they fit together.
fn join_neighbour(blocks: &mut Blocks, lower: &[u8]) {
    if let Some(next) = blocks.next_bound(lower) {
        let is_joined = join(blocks, lower, &next);
        if is_joined {
            return;
        }
    }
    if let Some(previous) = blocks.previous_bound(lower) {
        join(blocks, &previous, lower);
    }
}

/// Joins two neighbouring blocks if that leaves room for more keys.
fn join(blocks: &mut Blocks, left: &[u8], right: &[u8]) -> bool {
    let pair = [blocks.of(left), blocks.of(right)];
    let keys: usize = pair.iter().map(|block| usize::from(block[0])).sum();
    let bytes: usize = pair.iter().map(|block| block.len()).sum();
    if keys > MAX_KEYS - MIN_KEYS || bytes > MAX_BYTES / 2 {
        return false;
    }
    let mut joined = Builder::default();
    for block in pair {
        let mut keys = Walk::new(block);
        while keys.advance() {
            joined.push(&keys.key);
        }
    }
    blocks.remove(right);
    blocks.change(left, |_, block| *block = joined.finish());
    true
}

/// Where a key is in a block, or would be.
struct Position {
    /// Offset of the first key that is not smaller, or the end.
    at: usize,
    /// Bytes that the key shares with the one before it.
    shared: usize,
    /// Bytes that it shares with the one at `at`.
    following: usize,
}

/// One key of a block, as it is written.
struct Entry<'a> {
    shared: usize,
    rest: &'a [u8],
    /// Offset behind it.
    end: usize,
}

#[inline(always)]
fn entry(block: &[u8], at: usize) -> Option<Entry<'_>> {
    if at == block.len() {
        return None;
    }
    let (shared, at) = varint(block, at);
    let (length, at) = varint(block, at);
    Some(Entry { shared, rest: &block[at..at + length], end: at + length })
}

/// Reads a number that [`put_varint`] has written at `at`. Gives the offset behind it, too.
#[inline]
fn varint(bytes: &[u8], mut at: usize) -> (usize, usize) {
    if bytes[at] < 0x80 {
        return (usize::from(bytes[at]), at + 1);
    }
    let mut value = 0;
    let mut shift = 0;
    loop {
        let byte = bytes[at];
        value |= usize::from(byte & 0x7f) << shift;
        at += 1;
        if byte < 0x80 {
            return (value, at);
        }
        shift += 7;
    }
}

/// How many bytes two strings share at their beginning.
fn common(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(a, b)| a == b).count();
    whole + a[whole..].iter().zip(&b[whole..]).take_while(|(a, b)| a == b).count()
}

/// Looks for a key without putting the others together. While `shared` is what `key` has in common
/// with the smaller key before, the next one is smaller, too, if it shares more with that than
/// `key` does, and larger if it shares less.
fn find(block: &[u8], key: &[u8]) -> Result<Position, Position> {
    let mut at = 1;
    let mut shared = 0;
    while let Some(next) = entry(block, at) {
        match next.shared.cmp(&shared) {
            Ordering::Greater => {}
            Ordering::Less => return Err(Position { at, shared, following: next.shared }),
            Ordering::Equal => {
                let more = common(next.rest, &key[shared..]);
                match next.rest[more..].first().cmp(&key[shared + more..].first()) {
                    Ordering::Less => shared += more,
                    Ordering::Equal => return Ok(Position { at, shared, following: key.len() }),
                    Ordering::Greater => return Err(Position { at, shared, following: shared + more }),
                }
            }
        }
        at = skip_smaller(block, next.end, shared, key.get(shared).copied().unwrap_or(0));
    }
    Err(Position { at, shared, following: 0 })
}

/// Returns the offset after the keys from `at` on whose first three bytes show that they are
/// smaller than the wanted key. That has the byte `wanted` after its `shared` ones.
#[inline]
fn skip_smaller(block: &[u8], mut at: usize, shared: usize, wanted: u8) -> usize {
    // Both varints have one byte. Only the first key of a block can have no rest.
    while let [own @ ..0x80, length @ ..0x80, first, ..] = block[at..]
        && (usize::from(own) > shared || (usize::from(own) == shared && first < wanted))
    {
        at += 2 + usize::from(length);
    }
    at
}

fn put(out: &mut Vec<u8>, shared: usize, rest: [&[u8]; 2]) {
    put_varint(out, shared as u64);
    put_varint(out, (rest[0].len() + rest[1].len()) as u64);
    out.extend_from_slice(rest[0]);
    out.extend_from_slice(rest[1]);
}

/// Adds `key` to a block, at its position.
fn add(block: &mut Block, position: &Position, key: &[u8]) {
    block[0] += 1;
    if position.at == block.len() {
        let rest = &key[position.shared..];
        reserve(block, block.len() + rest.len() + MAX_HEAD_BYTES);
        return put(block, position.shared, [rest, &[]]);
    }
    let mut new = Vec::with_capacity(key.len() + 8);
    put(&mut new, position.shared, [&key[position.shared..], &[]]);
    let next = entry(block, position.at).expect("the key is not the last one");
    // The rest of the next key stays, without the bytes that it shares with the new one.
    let kept = next.rest.len() - (position.following - next.shared);
    put_varint(&mut new, position.following as u64);
    put_varint(&mut new, kept as u64);
    let end = next.end - kept;
    replace(block, position.at..end, &new);
}

/// Removes the key at `position` from a block.
fn take(block: &mut Block, position: &Position) {
    let removed = entry(block, position.at).expect("the key was found there");
    match entry(block, removed.end).filter(|next| next.shared > removed.shared) {
        None => cut(block, position.at..removed.end),
        // The next key has the same length, so it can take over the head and the shared bytes.
        Some(next) if next.shared + next.rest.len() == removed.shared + removed.rest.len() => {
            cut(block, removed.end - next.rest.len()..next.end - next.rest.len())
        }
        Some(next) => {
            // What it shared with the removed key alone is written out.
            let mut new = Vec::with_capacity(next.end - position.at);
            put(&mut new, removed.shared, [&removed.rest[..next.shared - removed.shared], next.rest]);
            replace(block, position.at..next.end, &new);
        }
    }
    block[0] -= 1;
}

/// Lets a block grow to `bytes`.
fn reserve(block: &mut Block, bytes: usize) {
    if bytes > block.capacity() {
        block.reserve_exact(bytes - block.len() + (bytes / 8).max(MIN_GROWTH_BYTES));
    }
}

/// Replaces a part of a block. The block keeps little unused memory.
fn replace(block: &mut Block, old: std::ops::Range<usize>, new: &[u8]) {
    let before = block.len();
    let after = block.len() - old.len() + new.len();
    reserve(block, after);
    block.resize(before.max(after), 0);
    block.copy_within(old.end..before, old.start + new.len());
    block[old.start..][..new.len()].copy_from_slice(new);
    truncate(block, after);
}

/// Removes a part of a block.
fn cut(block: &mut Block, old: std::ops::Range<usize>) {
    block.copy_within(old.end.., old.start);
    truncate(block, block.len() - old.len());
}

fn truncate(block: &mut Block, bytes: usize) {
    block.truncate(bytes);
    if bytes < block.capacity() / 2 {
        block.shrink_to(bytes + bytes / 8);
    }
}

/// Two blocks of about the same size in bytes, and a lower bound of the second.
fn halves(block: &[u8]) -> (Block, Lower, Block) {
    let mut keys = Walk::new(block);
    let mut count = 0;
    let middle = loop {
        let next = entry(block, keys.at).expect("a block that is divided holds at least two keys");
        if count > 0 && next.end > block.len() / 2 {
            break next;
        }
        keys.advance();
        count += 1;
    };
    let left = [&[count], &block[1..keys.at]].concat();
    // Only the first key of the second half is written anew, because it has no key before it.
    keys.advance();
    let mut first = vec![block[0] - count];
    put(&mut first, 0, [&keys.key, &[]]);
    (left, keys.key[..=middle.shared].into(), [&first, &block[middle.end..]].concat())
}

/// Puts the keys of a block together, one after the other.
struct Walk<'a> {
    block: &'a [u8],
    at: usize,
    key: Vec<u8>,
}

impl<'a> Walk<'a> {
    #[inline]
    fn new(block: &'a [u8]) -> Walk<'a> {
        Walk { block, at: 1, key: Vec::new() }
    }

    /// Goes on to the next key. False at the end.
    #[inline]
    fn advance(&mut self) -> bool {
        let Some(next) = entry(self.block, self.at) else { return false };
        self.key.truncate(next.shared);
        self.key.extend_from_slice(next.rest);
        self.at = next.end;
        true
    }
}

/// Writes ascending keys into a block.
#[derive(Default)]
struct Builder {
    entries: Vec<u8>,
    last: Vec<u8>,
    keys: u8,
}

impl Builder {
    fn of<const N: usize>(keys: [&[u8]; N]) -> Builder {
        let mut builder = Builder::default();
        keys.into_iter().for_each(|key| builder.push(key));
        builder
    }

    fn push(&mut self, key: &[u8]) {
        let shared = common(&self.last, key);
        put(&mut self.entries, shared, [&key[shared..], &[]]);
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
        self.keys += 1;
    }

    fn finish(self) -> Block {
        [&[self.keys], &self.entries[..]].concat()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use fiber_runtime::sim::SplitMix64;
    use moon_testkit::effort::few_or_all;

    use super::*;

    /// All keys, after checking the invariants.
    fn content(set: &KeySet) -> Vec<Vec<u8>> {
        set.blocks.lock(|blocks| {
            let bounds: Vec<&[u8]> =
                blocks.iter().map(|(lower, _)| &**lower).chain([&[0xff; 300][..]]).collect();
            assert!(bounds[0].is_empty());
            for ((_, block), bounds) in blocks.iter().zip(bounds.windows(2)) {
                let mut keys = Walk::new(block);
                let mut count = 0;
                while keys.advance() {
                    assert!(
                        &*keys.key >= bounds[0] && &*keys.key < bounds[1],
                        "{:?} in {bounds:?}",
                        keys.key
                    );
                    count += 1;
                }
                assert_eq!(count, block[0]);
                assert!(count > 0 || bounds[0].is_empty(), "an empty block stays at {bounds:?}");
            }
        });
        let mut found = Vec::new();
        set.visit(Bound::Unbounded, |key| {
            found.push(key.to_vec());
            true
        });
        assert_eq!(set.len(), found.len());
        found
    }

    /// Keys that share beginnings, are beginnings of others, or are long.
    fn random_key(random: &mut SplitMix64) -> Vec<u8> {
        let length = match random.below(20) {
            0 => random.below(3000),
            1 => 0,
            _ => random.below(9),
        };
        let letters = 1 + random.below(3);
        let mut key = if random.below(3) == 0 { b"user:".to_vec() } else { Vec::new() };
        key.extend((0..length).map(|_| [0, b'a', 0xfe][random.below(letters) as usize]));
        key
    }

    #[test]
    fn a_set_agrees_with_a_model() {
        crate::tunable::use_small_limits();
        for seed in 1..=few_or_all(2, 10) {
            let mut random = SplitMix64::new(seed);
            let set = KeySet::new();
            let mut model = BTreeSet::new();
            if seed % 2 == 0 {
                model.extend((0..seed * 100).map(|_| random_key(&mut random)));
                let mut keys = Sorter::default();
                let mut shuffled = Vec::from_iter(&model);
                shuffled.sort_by_cached_key(|_| random.below(1000));
                shuffled.into_iter().for_each(|key| keys.push(key));
                set.fill(keys.finish());
                assert!(content(&set).iter().eq(&model), "seed {seed}");
            }
            for step in 0..6000 {
                let key = random_key(&mut random);
                assert_eq!(set.first(<[u8]>::to_vec).as_ref(), model.first(), "seed {seed}, step {step}");
                // It grows in the first half and shrinks in the second.
                if random.below(10) < if step < 3000 { 7 } else { 2 } {
                    assert_eq!(
                        set.insert(&key),
                        model.insert(key.clone()),
                        "seed {seed}, step {step}: {key:?}"
                    );
                } else {
                    let key = model.range(key.clone()..).next().cloned().unwrap_or(key);
                    assert_eq!(set.remove(&key), model.remove(&key), "seed {seed}, step {step}: {key:?}");
                }
                if step % 500 == 0 {
                    assert!(content(&set).iter().eq(&model), "seed {seed}, step {step}");
                    let from = random_key(&mut random);
                    for bound in [Bound::Included(&*from), Bound::Excluded(&*from)] {
                        let mut first = None;
                        set.visit(bound, |key| {
                            first = Some(key.to_vec());
                            false
                        });
                        let expected = model.range::<[u8], _>((bound, Bound::Unbounded)).next();
                        assert_eq!(first.as_ref(), expected, "seed {seed}, from {bound:?}");
                    }
                }
            }
            assert!(content(&set).iter().eq(&model), "seed {seed}");
            for key in &model {
                assert!(set.remove(key));
            }
            assert!(content(&set).is_empty());
            assert_eq!(set.blocks.lock(|blocks| blocks.len()), 1, "seed {seed}");
        }
    }

    #[test]
    fn similar_keys_take_few_bytes_however_they_came() {
        let bytes = |set: &KeySet| {
            set.blocks.lock(|blocks| {
                // What the allocator and the tree add to a block, about.
                blocks.iter().map(|(lower, block)| lower.len() + block.capacity() + 100).sum::<usize>()
            })
        };
        let key = |number: u64| format!("user:{number:08}:name").into_bytes();
        let ascending = KeySet::new();
        let scattered = KeySet::new();
        let filled = KeySet::new();
        let mut keys = Keys::default();
        (0..20_000).for_each(|number| keys.push(&key(number)));
        filled.fill(keys);
        assert!(bytes(&filled) < 12 * 20_000, "{}", bytes(&filled));
        for number in 0..20_000 {
            ascending.insert(&key(number));
            scattered.insert(&key(number * 7919 % 20_000));
        }
        assert!(bytes(&ascending) < 12 * 20_000, "{}", bytes(&ascending));
        assert!(bytes(&scattered) < 15 * 20_000, "{}", bytes(&scattered));
        // What is left of many keys does not keep their blocks.
        for number in (0..20_000).filter(|number| number % 50 > 0) {
            scattered.remove(&key(number));
        }
        assert_eq!(content(&scattered).len(), 400);
        assert!(bytes(&scattered) < 30 * 400, "{}", bytes(&scattered));
    }

    #[test]
    fn visitors_beside_the_writer_see_every_lasting_key_once() {
        let set = KeySet::new();
        let key = |number: u64| format!("{number:05}").into_bytes();
        let lasting: Vec<_> = (0..1000).map(|number| key(number * 10)).collect();
        for key in &lasting {
            set.insert(key);
        }
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let mut walks = 0;
                while !stop.load(Relaxed) || walks == 0 {
                    let mut seen = Vec::new();
                    set.visit(Bound::Unbounded, |key| {
                        if key.ends_with(b"0") {
                            seen.push(key.to_vec());
                        }
                        true
                    });
                    assert_eq!(seen, lasting);
                    walks += 1;
                }
            });
            let mut random = SplitMix64::new(5);
            for _ in 0..100_000 {
                let passing = key(random.below(1000) * 10 + 1 + random.below(9));
                if random.below(2) == 0 {
                    set.insert(&passing)
                } else {
                    set.remove(&passing)
                };
            }
            stop.store(true, Relaxed);
            reader.join().unwrap();
        });
    }
}
