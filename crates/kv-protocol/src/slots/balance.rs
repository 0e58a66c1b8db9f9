//! Plans the goals of the shards: equally many slots, or equally many bytes.
//!
//! Slots go only from a shard that has too much to one that has too little. Among these transfers
//! the one is made first that leaves the fewest ranges: the map and `CLUSTER SLOTS` grow with them.

use std::cmp::Reverse;
use std::ops::Range;

use super::{Map, SLOTS, Shard, Sizes, Slots};

/// Shards whose bytes differ from the mean by no more than this part of it count as equal.
const TOLERANCE: i64 = 50;

impl Map {
    /// Gives all shards that stay equally many slots, and moves as few as possible.
    pub fn rebalance(&mut self) {
        let mut plan = Plan::new(self, &Slots::default(), |_| 1);
        let count = self.staying().count();
        let mut largest_first: Vec<usize> = (0..count).collect();
        largest_first.sort_by_key(|shard| Reverse(plan.surplus[*shard]));
        for (rank, shard) in largest_first.into_iter().enumerate() {
            plan.surplus[shard] -= (usize::from(SLOTS) - rank).div_ceil(count) as i64;
        }
        self.adopt(plan);
    }

    /// Gives them about equally many bytes, as far as whole slots allow that.
    pub fn rebalance_by_size(&mut self, sizes: &Sizes) {
        if sizes.is_empty() {
            return self.rebalance();
        }
        let mut plan = Plan::new(self, &Slots::default(), |slot| sizes.get(&slot).map_or(0, |it| *it as i64));
        let count = self.staying().count();
        let mean = plan.surplus.iter().sum::<i64>() / count as i64;
        plan.surplus[..count].iter_mut().for_each(|bytes| *bytes -= mean);
        plan.tolerance = mean / TOLERANCE;
        self.adopt(plan);
    }

    /// Adds slots to the smallest goals.
    pub(super) fn distribute(&mut self, free: Slots) {
        let mut plan = Plan::new(self, &free, |_| 1);
        let mut counts = plan.surplus.clone();
        let unassigned = counts.pop().expect("the free slots come last");
        for _ in 0..unassigned {
            *counts.iter_mut().min().expect("a shard stays") += 1;
        }
        plan.surplus.iter_mut().zip(counts).for_each(|(own, wanted)| *own -= wanted);
        self.adopt(plan);
    }

    fn staying(&mut self) -> impl Iterator<Item = &mut Shard> {
        self.shards.values_mut().filter(|shard| !shard.is_leaving)
    }

    fn adopt(&mut self, mut plan: Plan) {
        plan.level();
        let ranges = plan.ranges();
        for (index, shard) in self.staying().enumerate() {
            let own = ranges.iter().filter(|range| plan.owners[range.start] == index);
            shard.goal = own.cloned().flatten().map(|slot| slot as u16).collect();
        }
    }
}

/// A shard is known by its index among those that stay. The index after them has the free slots.
struct Plan {
    /// The shard of each slot.
    owners: Vec<usize>,
    /// For each slot, and for the end: the weight of all slots before it.
    before: Vec<i64>,
    /// The weight that each shard has too much; negative if it has too little.
    surplus: Vec<i64>,
    /// A transfer needs a shard whose surplus is further from 0 than this.
    tolerance: i64,
}

struct Transfer {
    slots: Range<usize>,
    to: usize,
}

#[derive(Clone, Copy)]
enum Side {
    Low,
    High,
}

impl Plan {
    /// Begins with the goals of a map. All that a shard has is its surplus.
    fn new(map: &mut Map, free: &Slots, weight: impl Fn(u16) -> i64) -> Plan {
        let count = map.staying().count();
        let mut owners = vec![count; usize::from(SLOTS)];
        for (index, shard) in map.staying().enumerate() {
            for slot in shard.goal.without(free).ranges().into_iter().flatten() {
                owners[usize::from(slot)] = index;
            }
        }
        let mut before = vec![0];
        let mut surplus = vec![0; count + 1];
        for (slot, owner) in (0..SLOTS).zip(&owners) {
            before.push(before[usize::from(slot)] + weight(slot));
            surplus[*owner] += weight(slot);
        }
        Plan { owners, before, surplus, tolerance: 0 }
    }

    /// Makes transfers until none helps. It ends because each brings two surpluses nearer to 0.
    fn level(&mut self) {
        while let Some(Transfer { slots, to }) = self.best_at_an_end().or_else(|| self.best_single_slot()) {
            let weight = self.weight(&slots);
            self.surplus[self.owners[slots.start]] -= weight;
            self.surplus[to] += weight;
            self.owners[slots].fill(to);
        }
    }

    fn ranges(&self) -> Vec<Range<usize>> {
        let mut start = 0;
        let index = |run: &[usize]| {
            start += run.len();
            start - run.len()..start
        };
        self.owners.chunk_by(|one, next| one == next).map(index).collect()
    }

    fn weight(&self, slots: &Range<usize>) -> i64 {
        self.before[slots.end] - self.before[slots.start]
    }

    fn neighbour(&self, slots: &Range<usize>, side: Side) -> Option<usize> {
        match side {
            Side::Low => self.owners[..slots.start].last().copied(),
            Side::High => self.owners.get(slots.end).copied(),
        }
    }

    /// The weight that one shard should give to another, if any.
    fn amount(&self, from: usize, to: usize) -> Option<i64> {
        let spare = self.surplus[from];
        let lacking = -self.surplus[to];
        Some(spare.min(lacking)).filter(|amount| *amount > 0 && spare.max(lacking) > self.tolerance)
    }

    fn neediest(&self) -> Option<usize> {
        (0..self.surplus.len()).min_by_key(|shard| self.surplus[*shard])
    }

    /// The best transfer from an end of a range. Of equal ones it is the highest, and the last
    /// shard is served first. So new shards get ascending ranges.
    fn best_at_an_end(&self) -> Option<Transfer> {
        let last = self.surplus.iter().rposition(|it| *it < -self.tolerance).or_else(|| self.neediest());
        let mut transfers = Vec::new();
        for range in self.ranges() {
            for side in [Side::Low, Side::High] {
                let targets = last.into_iter().chain(self.neighbour(&range, side));
                transfers.extend(targets.filter_map(|to| self.cut(&range, side, to)));
            }
        }
        transfers.into_iter().max_by_key(|transfer| self.merit(transfer))
    }

    /// The slots at one side of a range whose weight is nearest to what `to` should get.
    fn cut(&self, range: &Range<usize>, side: Side, to: usize) -> Option<Transfer> {
        let amount = self.amount(self.owners[range.start], to)?;
        let edges = &self.before[range.start..=range.end];
        let ideal = match side {
            Side::Low => self.before[range.start] + amount,
            Side::High => self.before[range.end] - amount,
        };
        let after = range.start + edges.partition_point(|edge| *edge < ideal).clamp(1, range.len());
        let choices = [after - 1, after].map(|edge| match side {
            Side::Low => range.start..edge,
            Side::High => edge..range.end,
        });
        let slots = choices.into_iter().min_by_key(|slots| self.weight(slots).abs_diff(amount))?;
        (1..2 * amount).contains(&self.weight(&slots)).then_some(Transfer { slots, to })
    }

    /// Rates a transfer by the ranges that it saves, and then by the neighbours that can add to it.
    fn merit(&self, Transfer { slots, to }: &Transfer) -> (isize, isize) {
        let from = self.owners[slots.start];
        let neighbours = [Side::Low, Side::High].map(|side| self.neighbour(slots, side));
        let count = |is_meant: &dyn Fn(usize) -> bool| {
            neighbours.into_iter().flatten().filter(|shard| is_meant(*shard)).count().cast_signed()
        };
        let saved = count(&|shard| shard == *to) - count(&|shard| shard == from);
        (saved, count(&|shard| shard != from && self.surplus[shard] > 0))
    }

    /// The heaviest slot that helps. It may lie between two that are too heavy.
    fn best_single_slot(&self) -> Option<Transfer> {
        let to = self.neediest()?;
        let helps = |slots: &Range<usize>| {
            let amount = self.amount(self.owners[slots.start], to);
            amount.is_some_and(|amount| (1..2 * amount).contains(&self.weight(slots)))
        };
        let singles = (0..self.owners.len()).map(|slot| slot..slot + 1);
        singles.filter(helps).max_by_key(|slots| self.weight(slots)).map(|slots| Transfer { slots, to })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_goals(goals: &[&str]) -> Map {
        let shard = |goal: &&str| Shard { goal: goal.parse().unwrap(), ..Shard::default() };
        Map { shards: (0..).zip(goals.iter().map(shard)).collect(), ..Map::default() }
    }

    fn goals(map: &Map) -> Vec<String> {
        map.shards.values().map(|shard| shard.goal.to_string()).collect()
    }

    #[test]
    fn a_rebalance_prefers_neighbouring_slots() {
        let mut map = with_goals(&["100-16383", "0-99"]);
        map.rebalance();
        assert_eq!(goals(&map), ["8192-16383", "0-8191"]);
        map.shards.insert(2, Shard::default());
        map.rebalance();
        assert_eq!(goals(&map), ["10922-16383", "0-5460", "5461-10921"]);
        map.remove(2).unwrap();
        assert_eq!(goals(&map), ["8192-16383", "0-8191", ""]);
    }

    #[test]
    fn shards_that_come_together_get_ascending_ranges() {
        let mut map = with_goals(&["0-16383", "", ""]);
        map.rebalance();
        assert_eq!(goals(&map), ["0-5461", "5462-10922", "10923-16383"]);
    }

    /// A new range from each shard at each step would make 497.
    #[test]
    fn shards_that_come_one_by_one_have_few_ranges() {
        let mut map = with_goals(&["0-16383"]);
        for id in 1..32 {
            map.shards.insert(id, Shard::default());
            map.rebalance();
        }
        assert!(map.shards.values().all(|shard| shard.goal.len() == 512));
        let ranges: usize = map.shards.values().map(|shard| shard.goal.ranges().len()).sum();
        assert!(ranges <= 300, "{ranges}");
    }

    #[test]
    fn a_rebalance_by_size_evens_the_bytes_out_and_then_rests() {
        let crowded: Sizes = (0..300).map(|slot| (slot, 10)).collect();
        let enclosed: Sizes = [(1, 9000), (5, 500), (6, 500), (9, 9000)].into();
        for (sizes, expected) in [(crowded, [1000, 1000, 1000]), (enclosed, [1000, 9000, 9000])] {
            let mut map = with_goals(&["0-8191", "8192-16383", ""]);
            map.rebalance_by_size(&sizes);
            let bytes = |shard: &Shard| shard.goal.iter().filter_map(|slot| sizes.get(&slot)).sum::<u64>();
            let mut bytes: Vec<u64> = map.shards.values().map(bytes).collect();
            bytes.sort_unstable();
            assert_eq!(bytes, expected);
            let planned = map.clone();
            map.rebalance_by_size(&sizes);
            assert_eq!(map, planned);
        }
    }
}
