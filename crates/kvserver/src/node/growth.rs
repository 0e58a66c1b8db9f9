//! Keeps values within `max_value_bytes` though several writes that make them longer are under way.
//!
//! The state machine has only the bound that all releases share ([`MAX_VALUE_BYTES`]): a configured
//! one would make nodes diverge. So the leader decides before it appends a command. What the value
//! will be then is not known exactly: writes that are under way may come before it in the log. Each
//! write therefore announces its bytes first, and looks at the announcements of others and at the
//! stored value afterwards:
//!
//! ```text
//!   announce own bytes ──► others' announcements ──► stored length ──► sum within the limit: append to the log
//!                                                                      else: decide alone, see `Exact`
//! ```
//!
//! Of two writes that are under way at least one sees the other. So no order of them in the log
//! makes a value too long.
//!
//! [`MAX_VALUE_BYTES`]: crate::command::write::MAX_VALUE_BYTES

use std::hash::Hasher;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, MutexGuard, Notify, Spin};
use rustc_hash::FxHasher;

use crate::command::Write;
use crate::keyspace::View;

/// Announcements are summed up by the hash of the key. Keys that share a sum are checked too
/// strictly, never too laxly.
const SUMS: usize = 4096;

/// Longest value of an increment: a 64-bit integer with its sign.
const INTEGER_BYTES: usize = 20;

/// Added to a sum to send all other writes of its keys to [`Growth::exact`].
const CLOSED: usize = usize::MAX / 4;

/// The announcements of one node.
pub(super) struct Growth {
    limit: usize,
    sums: Box<[Sum]>,
    exact: Mutex<()>,
    /// Of writes whose proposal ended without a result: they may still be applied.
    undecided: Spin<Vec<Announced>>,
    /// The term in which the local state had every entry of earlier terms.
    complete_term: AtomicU64,
    settled: Notify,
}

#[derive(Default)]
struct Sum {
    /// Bytes of values that replace the one before.
    set: AtomicUsize,
    /// Bytes that are added to values.
    added: AtomicUsize,
}

#[derive(Clone, Copy, Debug)]
struct Announced {
    sum: usize,
    set: usize,
    added: usize,
}

/// The announcements of one proposal. Dropping it withdraws them.
pub(super) struct Claim<'a> {
    growth: &'a Growth,
    announced: Vec<Announced>,
}

/// The right to decide about some keys alone: other writes of them wait for it, and earlier ones
/// are over.
pub(super) struct Exact<'a> {
    claim: Claim<'a>,
    /// How many undecided writes there were.
    undecided: usize,
    _turn: MutexGuard<'a, ()>,
}

impl Growth {
    /// No value becomes longer than `limit` bytes.
    pub(super) fn new(limit: usize) -> Growth {
        Growth {
            limit,
            sums: (0..SUMS).map(|_| Sum::default()).collect(),
            exact: Mutex::new(()),
            undecided: Spin::new(Vec::new()),
            complete_term: AtomicU64::new(0),
            settled: Notify::new(),
        }
    }

    /// Announces the first of `writes` that are certain to keep every value within the limit, and
    /// says how many that are. `term` is the current one.
    pub(super) fn claim<'a>(
        &self,
        writes: impl Iterator<Item = &'a Write>,
        view: &View,
        term: u64,
    ) -> (usize, Claim<'_>) {
        let mut claim = Claim { growth: self, announced: Vec::with_capacity(writes.size_hint().0) };
        let mut count = 0;
        for write in writes {
            let before = claim.announced.len();
            if !each_value(write, |key, value| claim.add(key, value, view, term)) {
                claim.withdraw_from(before);
                break;
            }
            count += 1;
        }
        (count, claim)
    }

    /// Waits until all other writes of `write`'s keys are over, and keeps new ones away. `None` at
    /// the deadline.
    pub(super) fn exact(&self, write: &Write, deadline: Instant) -> Option<Exact<'_>> {
        let turn = self.exact.lock_until(deadline)?;
        let mut claim = Claim { growth: self, announced: Vec::new() };
        each_value(write, |key, _| {
            let sum = sum_of(key);
            if claim.announced.iter().all(|announced| announced.sum != sum) {
                claim.announce(Announced { sum, set: 0, added: CLOSED });
            }
            true
        });
        loop {
            let undecided = self.undecided.lock(|undecided| undecided.clone());
            if claim.announced.iter().all(|announced| self.is_alone(announced.sum, &undecided)) {
                return Some(Exact { claim, undecided: undecided.len(), _turn: turn });
            }
            if !self.settled.wait_until(deadline) {
                return None;
            }
        }
    }

    /// Whether a closed sum has no other announcements than undecided ones. These end when the next
    /// entry is applied.
    fn is_alone(&self, sum: usize, undecided: &[Announced]) -> bool {
        let (mut set, mut added) = (0, CLOSED);
        for other in undecided.iter().filter(|other| other.sum == sum) {
            set += other.set;
            added += other.added;
        }
        self.sums[sum].set.load(SeqCst) == set && self.sums[sum].added.load(SeqCst) == added
    }
}

impl Claim<'_> {
    /// The proposal ended without a result: its writes count until it is known that they are over.
    pub(super) fn leave_undecided(mut self) {
        let announced = std::mem::take(&mut self.announced);
        self.growth.undecided.lock(|undecided| undecided.extend(announced));
        self.growth.settled.notify_one();
    }

    /// Announces one value of a write. False if it might become too long.
    fn add(&mut self, key: &Bytes, value: Value, view: &View, term: u64) -> bool {
        let (set, added) = value.bytes();
        let sum = sum_of(key);
        self.announce(Announced { sum, set, added });
        let Growth { limit, sums, complete_term, .. } = self.growth;
        // The announcements first: a write that is over by now has changed the stored value before.
        let (all_set, all_added) = (sums[sum].set.load(SeqCst), sums[sum].added.load(SeqCst));
        if added == 0 {
            return set.saturating_add(all_added) <= *limit;
        }
        complete_term.load(SeqCst) == term
            && all_set.max(view.length(key)).saturating_add(all_added) <= *limit
    }

    fn announce(&mut self, announced: Announced) {
        let sum = &self.growth.sums[announced.sum];
        // One of both is 0.
        if announced.set > 0 {
            sum.set.fetch_add(announced.set, SeqCst);
        } else {
            sum.added.fetch_add(announced.added, SeqCst);
        }
        self.announced.push(announced);
    }

    fn withdraw_from(&mut self, first: usize) {
        for announced in self.announced.drain(first..) {
            let sum = &self.growth.sums[announced.sum];
            if announced.set > 0 {
                sum.set.fetch_sub(announced.set, SeqCst);
            } else {
                sum.added.fetch_sub(announced.added, SeqCst);
            }
            if sum.added.load(SeqCst) >= CLOSED {
                self.growth.settled.notify_one();
            }
        }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.withdraw_from(0);
    }
}

impl Exact<'_> {
    /// An entry that was appended in `term` after this was taken is applied: whatever was undecided
    /// before is over, and the local state has it.
    pub(super) fn decided(&self, term: u64) {
        let growth = self.claim.growth;
        // Those that were added since stand behind them.
        let announced = growth.undecided.lock(|undecided| undecided.drain(..self.undecided).collect());
        drop(Claim { growth, announced });
        growth.complete_term.store(term, SeqCst);
    }

    /// The proposal of `write` ended without a result; see [`Claim::leave_undecided`].
    pub(super) fn leave_undecided(self, write: &Write) {
        let mut claim = Claim { growth: self.claim.growth, announced: Vec::new() };
        each_value(write, |key, value| {
            let (set, added) = value.bytes();
            claim.announce(Announced { sum: sum_of(key), set, added });
            true
        });
        claim.leave_undecided();
    }

    /// Whether `write` makes a value longer than allowed, given the current state.
    pub(super) fn is_too_long(&self, write: &Write, view: &View) -> bool {
        let limit = self.claim.growth.limit;
        match write {
            Write::Append { value, .. } if value.is_empty() => false,
            Write::Append { key, value } => view.length(key) + value.len() > limit,
            Write::Increment { key, delta } if limit < INTEGER_BYTES => {
                let current = view.get(key).unwrap_or_else(|| Bytes::from_static(b"0"));
                let sum = std::str::from_utf8(&current).ok().and_then(|text| text.parse::<i64>().ok());
                let sum = sum.and_then(|current| current.checked_add(*delta));
                sum.is_some_and(|sum| sum.to_string().len() > limit)
            }
            _ => false,
        }
    }
}

/// What a write does to the length of one value.
enum Value {
    Set(usize),
    Added(usize),
}

impl Value {
    /// Bytes that are set, and bytes that are added.
    fn bytes(&self) -> (usize, usize) {
        match self {
            Value::Set(bytes) => (*bytes, 0),
            Value::Added(bytes) => (0, *bytes),
        }
    }
}

/// Calls `visit` for each value that a write may make, until it gives false; gives whether it never
/// did.
fn each_value(write: &Write, mut visit: impl FnMut(&Bytes, Value) -> bool) -> bool {
    match write {
        Write::Put { key, value }
        | Write::PutIf { key, value, .. }
        | Write::CompareAndSwap { key, value, .. } => visit(key, Value::Set(value.len())),
        Write::PutMany { pairs, .. } => pairs.iter().all(|(key, value)| visit(key, Value::Set(value.len()))),
        Write::Append { key, value } => visit(key, Value::Added(value.len())),
        Write::Increment { key, .. } => visit(key, Value::Set(INTEGER_BYTES)),
        // The state machine checks the values of a transaction.
        Write::Delete { .. } | Write::Take { .. } | Write::OpenSession | Write::Choose(_) => true,
    }
}

fn sum_of(key: &Bytes) -> usize {
    let mut hasher = FxHasher::default();
    hasher.write(key);
    (hasher.finish() >> 32) as usize % SUMS
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::command::Command;
    use crate::machine::KvMachine;

    const TERM: u64 = 3;

    fn put(key: &'static str, bytes: usize) -> Write {
        Write::Put { key: Bytes::from(key), value: Bytes::from(vec![b'v'; bytes]) }
    }

    fn append(key: &'static str, bytes: usize) -> Write {
        Write::Append { key: Bytes::from(key), value: Bytes::from(vec![b'v'; bytes]) }
    }

    /// A store whose key `k` has 40 bytes, and announcements that know that its state is complete.
    fn bench() -> (KvMachine, Growth) {
        let mut machine = KvMachine::new();
        machine.apply_command(1, Command::from(put("k", 40)).encode());
        machine.publish(1);
        let growth = Growth::new(100);
        growth.exact(&append("k", 1), soon()).unwrap().decided(TERM);
        (machine, growth)
    }

    fn soon() -> Instant {
        fiber_runtime::time::now() + Duration::from_millis(20)
    }

    #[test]
    fn writes_under_way_count_whatever_their_order_will_be() {
        let (machine, growth) = bench();
        let view = machine.store().view();
        let claim = |writes: &[Write]| growth.claim(writes.iter(), &view, TERM);
        let (count, first) = claim(&[append("k", 30), append("k", 30), append("k", 1)]);
        assert_eq!(count, 2, "40 + 30 + 30 is the limit");
        assert_eq!(claim(&[append("k", 1)]).0, 0);
        assert_eq!(claim(&[put("k", 41)]).0, 0, "the appends may come behind it");
        assert_eq!(claim(&[put("k", 40), append("other", 100)]).0, 2);
        drop(first);
        let (count, large) = claim(&[put("k", 90)]);
        assert_eq!(count, 1);
        assert_eq!(claim(&[append("k", 11)]).0, 0, "it may come behind the put");
        assert_eq!(claim(&[append("k", 10)]).0, 1);
        drop(large);
        assert_eq!(claim(&[append("k", 60)]).0, 1);
        assert_eq!(
            growth.claim([append("k", 1)].iter(), &view, TERM + 1).0,
            0,
            "a new leader may lack entries"
        );
    }

    #[test]
    fn one_write_decides_alone_after_the_others() {
        let (machine, growth) = bench();
        let view = machine.store().view();
        let (_, other) = growth.claim([append("k", 50)].iter(), &view, TERM);
        assert!(growth.exact(&append("k", 20), soon()).is_none(), "the other is under way");
        // Its result is lost, so it counts until a later entry is applied.
        other.leave_undecided();
        assert_eq!(growth.claim([append("k", 20)].iter(), &view, TERM).0, 0);
        let exact = growth.exact(&append("k", 20), soon()).unwrap();
        assert_eq!(growth.claim([put("k", 1)].iter(), &view, TERM).0, 0, "new writes wait");
        exact.decided(TERM);
        assert!(!exact.is_too_long(&append("k", 60), &view) && exact.is_too_long(&append("k", 61), &view));
        drop(exact);
        assert_eq!(growth.claim([append("k", 60)].iter(), &view, TERM).0, 1);
        assert!(growth.sums.iter().all(|sum| sum.added.load(SeqCst) + sum.set.load(SeqCst) == 0));
    }

    #[test]
    fn integers_grow_as_well() {
        let growth = Growth::new(2);
        let mut machine = KvMachine::new();
        let increment = |delta| Write::Increment { key: Bytes::from("n"), delta };
        machine.apply_command(1, Command::from(increment(98)).encode());
        machine.publish(1);
        let view = machine.store().view();
        assert_eq!(growth.claim([increment(1)].iter(), &view, TERM).0, 0);
        let exact = growth.exact(&increment(1), soon()).unwrap();
        assert!(!exact.is_too_long(&increment(1), &view) && exact.is_too_long(&increment(2), &view));
    }
}
