//! Drives a [`Shedder`] with models of services, on virtual time and from seeds.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use super::*;

const MILLI: u64 = 1_000_000;
const SEEDS: Range<u64> = 0..10;
/// The servers of a resource that is never short.
const PLENTY: usize = usize::MAX;

struct Random(u64);

impl Random {
    /// Returns a number from 0 to 1, by a linear congruential generator.
    fn share(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn exponential(&mut self, mean: u64) -> u64 {
        (-(1.0 - self.share()).ln() * mean as f64) as u64
    }

    fn between(&mut self, low: u64, high: u64) -> u64 {
        low + (self.share() * (high - low) as f64) as u64
    }
}

#[derive(Clone, Copy)]
struct Call {
    arrival: u64,
    budget: u64,
    /// How long the call needs a server. A call without work passes the queue.
    work: u64,
    method: usize,
    /// Whether the work needs no server.
    only_waits: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    InTime,
    Late,
    Refused,
}

/// The calls of one run, in the order of their arrival.
struct Load {
    random: Random,
    calls: Vec<Call>,
    now: u64,
    budget: u64,
    /// Each new call has one of this many methods.
    methods: u64,
    /// The share of the calls that pass all waiting ones.
    passing: f64,
}

impl Load {
    fn new(seed: u64) -> Load {
        let mut random = Random(seed);
        random.share();
        Load { random, calls: Vec::new(), now: 0, budget: SECOND, methods: 1, passing: 0.0 }
    }

    /// Adds calls that arrive at random, `rate` in a second.
    fn steady(&mut self, millis: u64, rate: u64, work: impl Fn(&mut Random) -> u64) -> &mut Load {
        let end = self.now + millis * MILLI;
        while self.now < end {
            self.burst(1, &work);
            self.now += self.random.exponential(SECOND / rate);
        }
        self.now = end;
        self
    }

    fn burst(&mut self, calls: usize, work: impl Fn(&mut Random) -> u64) -> &mut Load {
        for _ in 0..calls {
            let method = if self.methods > 1 { self.random.between(0, self.methods) as usize } else { 0 };
            let work = work(&mut self.random);
            self.calls.push(Call { arrival: self.now, budget: self.budget, work, method, only_waits: false });
        }
        self
    }

    fn of_methods(&mut self, methods: u64) -> &mut Load {
        self.methods = methods;
        self
    }

    /// Adds the calls of `other` as a further method, which needs no server.
    fn beside(&mut self, other: &Load) -> &mut Load {
        let method = self.methods as usize;
        self.calls.extend(other.calls.iter().map(|call| Call { method, only_waits: true, ..*call }));
        self.calls.sort_by_key(|call| call.arrival);
        self
    }

    fn within(&mut self, millis: u64) -> &mut Load {
        self.budget = millis * MILLI;
        self
    }

    fn pause(&mut self, millis: u64) -> &mut Load {
        self.now += millis * MILLI;
        self
    }

    /// Serves the calls in the order of their arrival.
    fn serve(&mut self, servers: usize) -> Fates {
        self.serve_by(servers, |_, _| 0)
    }

    /// Serves the calls. `next` chooses among those that wait, given their number.
    fn serve_by(&mut self, servers: usize, next: fn(&mut Random, usize) -> usize) -> Fates {
        let calls = &self.calls;
        let mut shedders: Vec<_> = (0..=self.methods).map(|_| Shedder::default()).collect();
        let common = Spin::default();
        let mut busy = 0;
        let mut fates: Vec<_> = calls.iter().map(|call| (call.arrival, Fate::Refused)).collect();
        let mut entries = Vec::new();
        let mut waiting = VecDeque::new();
        let mut working = BinaryHeap::<Reverse<(u64, usize)>>::new();
        for index in 0..=calls.len() {
            let now = calls.get(index).map_or(u64::MAX, |call| call.arrival);
            while let Some(&Reverse((end, ended))) = working.peek().filter(|first| first.0.0 <= now) {
                working.pop();
                let entry = Option::expect(entries[ended], "it was admitted");
                shedders[calls[ended].method].end(&common, entry, End::Served(end));
                let is_late = end - calls[ended].arrival > calls[ended].budget;
                fates[ended].1 = if is_late { Fate::Late } else { Fate::InTime };
                if calls[ended].only_waits {
                    continue;
                }
                let chosen: Option<usize> = waiting.remove(next(&mut self.random, waiting.len()));
                busy -= usize::from(chosen.is_none());
                working.extend(chosen.map(|chosen| Reverse((end + calls[chosen].work, chosen))));
            }
            let Some(call) = calls.get(index) else { break };
            let shedder = &mut shedders[call.method];
            entries.push(shedder.admit(&common, now, call.budget));
            match entries[index] {
                None => {}
                Some(entry) if call.work == 0 => {
                    shedder.end(&common, entry, End::Served(now + 1000));
                    fates[index].1 = Fate::InTime;
                }
                Some(_) if call.only_waits || busy < servers => {
                    busy += usize::from(!call.only_waits);
                    working.push(Reverse((now + call.work, index)));
                }
                Some(_) if self.passing > 0.0 && self.random.share() < self.passing => {
                    waiting.push_front(index)
                }
                Some(_) => waiting.push_back(index),
            }
        }
        assert!(shedders.iter().all(|shedder| shedder.gate.in_flight == 0));
        Fates(fates)
    }
}

/// The arrival and the fate of each call.
struct Fates(Vec<(u64, Fate)>);

impl Fates {
    fn count(&self, seconds: Range<u64>, fate: Fate) -> u64 {
        self.0.iter().filter(|call| seconds.contains(&(call.0 / SECOND)) && call.1 == fate).count() as u64
    }

    /// Asserts that 80 % of `capacity` are answered in time, and nearly all others are refused.
    #[track_caller]
    fn assert_gentle(&self, seconds: Range<u64>, capacity: u64, case: &str) {
        let possible = capacity * (seconds.end - seconds.start);
        let [in_time, late] = [Fate::InTime, Fate::Late].map(|fate| self.count(seconds.clone(), fate));
        let by_second: Vec<_> = (0..seconds.end).map(|at| self.count(at..at + 1, Fate::InTime)).collect();
        assert!(10 * in_time >= 8 * possible && 10 * late <= possible, "{case}: {late} late, {by_second:?}");
    }

    #[track_caller]
    fn assert_no_refusal(&self, from_second: u64, case: &str) {
        assert_eq!(self.count(from_second..u64::MAX, Fate::Refused), 0, "{case}");
    }
}

fn fixed(millis: u64) -> impl Fn(&mut Random) -> u64 {
    move |_| millis * MILLI
}

#[test]
fn an_overloaded_method_answers_its_capacity_in_time_and_refuses_the_rest() {
    // The servers, the milliseconds of a call, and the seconds until the first backlog is gone.
    for (servers, millis, settled) in [(1, 20, 3), (2, 40, 3), (4, 5, 2), (10, 50, 3), (10, 200, 4)] {
        let capacity = servers as u64 * 1000 / millis;
        for (factor, seed) in [2, 10].into_iter().flat_map(|factor| SEEDS.map(move |seed| (factor, seed))) {
            let case = format!("{servers} servers, {millis} ms, {factor} times, seed {seed}");
            let fates = Load::new(seed).steady(12_000, factor * capacity, fixed(millis)).serve(servers);
            fates.assert_gentle(settled..12, capacity, &case);
        }
    }
}

#[test]
fn calls_of_very_different_lengths_are_shed_as_well() {
    for (servers, millis) in [(1, 10), (2, 40), (20, 100)] {
        let capacity = servers as u64 * 1000 / millis;
        for (factor, seed) in [2, 10].into_iter().flat_map(|factor| SEEDS.map(move |seed| (factor, seed))) {
            let case = format!("{servers} servers, {millis} ms, {factor} times, seed {seed}");
            let work = |random: &mut Random| random.exponential(millis * MILLI);
            let fates = Load::new(seed).steady(20_000, factor * capacity, work).serve(servers);
            fates.assert_gentle(6..20, capacity, &case);
        }
    }
}

#[test]
fn a_slight_overload_is_shed() {
    for seed in SEEDS {
        let fates = Load::new(seed).steady(40_000, 120, fixed(20)).serve(2);
        fates.assert_gentle(2..40, 100, &format!("seed {seed}"));
    }
}

#[test]
fn a_queue_without_order_is_shed() {
    for seed in SEEDS {
        let any = |random: &mut Random, waiting| random.between(0, waiting as u64) as usize;
        let fates = Load::new(seed).steady(30_000, 100, fixed(40)).serve_by(2, any);
        assert!(fates.count(10..30, Fate::InTime) >= 20 * 40, "seed {seed}");
    }
}

#[test]
fn calls_that_pass_the_queue_do_not_hide_it() {
    for seed in SEEDS {
        let work = |random: &mut Random| if random.share() < 0.5 { 0 } else { 40 * MILLI };
        let fates = Load::new(seed).steady(12_000, 1000, work).serve(2);
        fates.assert_gentle(4..12, 100, &format!("seed {seed}"));
    }
}

#[test]
fn a_resource_that_slows_down_is_shed_and_used_in_full_when_it_recovers() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.steady(5000, 200, fixed(4)).steady(10_000, 200, fixed(40)).steady(5000, 200, fixed(4));
        let fates = load.serve(2);
        fates.assert_gentle(8..15, 50, &format!("seed {seed}"));
        fates.assert_no_refusal(17, &format!("seed {seed}"));
    }
}

#[test]
fn calls_that_slow_down_to_most_of_their_deadline_keep_their_throughput() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        let fates = load.steady(5000, 4000, fixed(50)).steady(25_000, 300, fixed(700)).serve(100);
        fates.assert_gentle(14..30, 142, &format!("seed {seed}"));
    }
}

#[test]
fn long_calls_that_arrive_in_batches_use_the_whole_capacity() {
    let mut load = Load::new(0);
    for _ in 0..150 {
        load.burst(40, fixed(500)).pause(100);
    }
    load.serve(100).assert_gentle(5..15, 200, "batches");
}

#[test]
fn nothing_is_refused_a_second_after_an_overload() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.steady(6000, 500, fixed(40)).steady(3000, 25, fixed(40)).pause(500).burst(45, fixed(40));
        let fates = load.serve(2);
        fates.assert_no_refusal(7, &format!("seed {seed}"));
        assert_eq!(fates.count(7..11, Fate::Late), 0, "seed {seed}");
    }
}

#[test]
fn calls_that_hang_for_ever_do_not_close_the_method() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.steady(4000, 5000, fixed(50)).steady(1000, 5000, fixed(1_000_000)).steady(9000, 50, fixed(5));
        let mut hanging = 0;
        // Some servers stay free, so that the later calls can be served.
        load.calls.retain(|call| {
            hanging += u64::from(call.work > SECOND);
            call.work < SECOND || hanging < 99
        });
        load.serve(100).assert_no_refusal(9, &format!("seed {seed}"));
    }
}

#[test]
fn a_burst_that_fits_its_deadlines_is_served() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.within(5000).steady(2000, 10, fixed(40));
        for millis in [1, 500, 2000] {
            // These calls keep two servers busy for 4.4 s, and arrive within `millis`.
            for _ in 0..220 {
                load.burst(1, fixed(40)).now += millis * MILLI / 220;
            }
            load.pause(5000);
        }
        let fates = load.serve(2);
        assert_eq!(fates.count(0..30, Fate::InTime), load.calls.len() as u64, "seed {seed}");
    }
}

#[test]
fn refusals_of_short_deadlines_do_not_refuse_long_ones() {
    let mut load = Load::new(0);
    for _ in 0..400 {
        load.within(10_000).burst(1, fixed(20)).within(100).burst(1, fixed(20)).pause(2);
    }
    let fates = load.serve(1);
    assert!(fates.0.iter().step_by(2).all(|call| call.1 == Fate::InTime));
    assert!(fates.count(0..1, Fate::Refused) > 200);
}

/// How long the calls of methods wait that need no server.
const WAITS: [fn(&mut Random) -> u64; 6] = [
    |_| 2500 * MILLI,
    |random| random.between(0, 2900 * MILLI),
    |random| random.between(1000 * MILLI, 2900 * MILLI),
    |random| random.between(2000 * MILLI, 2200 * MILLI),
    |random| random.exponential(500 * MILLI),
    |random| if random.share() < 0.5 { MILLI } else { 3001 * MILLI },
];

#[test]
fn calls_that_only_wait_long_are_not_refused() {
    for (kind, wait) in WAITS.into_iter().enumerate() {
        for seed in SEEDS {
            let mut load = Load::new(seed);
            load.within(3000).steady(1000, 200, fixed(10)).steady(6000, 500, wait).burst(2000, wait);
            load.steady(4000, 500, wait).pause(5000).burst(2000, wait).steady(4000, 50, wait);
            load.serve(PLENTY).assert_no_refusal(0, &format!("kind {kind}, seed {seed}"));
        }
    }
}

#[test]
fn calls_without_a_deadline_are_not_refused() {
    let mut load = Load::new(0);
    load.budget = UNLIMITED;
    load.steady(10_000, 500, fixed(40)).serve(2).assert_no_refusal(0, "no deadline");
}

#[test]
fn methods_that_wait_for_one_thing_answer_its_capacity_from_a_cold_start() {
    for (methods, servers, millis) in [(2, 1, 20), (5, 1, 20), (5, 2, 40), (5, 10, 50)] {
        let capacity = servers as u64 * 1000 / millis;
        for (factor, seed) in [2, 10].into_iter().flat_map(|factor| SEEDS.map(move |seed| (factor, seed))) {
            let case = format!("{methods} methods, {servers} servers, {factor} times, seed {seed}");
            let mut load = Load::new(seed);
            let fates =
                load.of_methods(methods).steady(10_000, factor * capacity, fixed(millis)).serve(servers);
            assert!(fates.count(0..10, Fate::InTime) >= 8 * capacity, "{case}");
            fates.assert_gentle(4..10, capacity, &case);
        }
    }
}

#[test]
fn methods_behind_an_unfair_lock_answer_its_capacity_from_a_cold_start() {
    let mut in_time = 0;
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.passing = 0.02;
        let fates = load.of_methods(5).steady(15_000, 500, fixed(20)).serve(1);
        fates.assert_gentle(7..15, 50, &format!("seed {seed}"));
        in_time += fates.count(0..15, Fate::InTime);
    }
    assert!(in_time >= SEEDS.end * 15 * 40, "{in_time}");
}

#[test]
fn several_methods_recover_and_are_shed_as_quickly_in_their_next_overload() {
    for seed in SEEDS {
        let mut load = Load::new(seed);
        load.of_methods(5).steady(6000, 500, fixed(20)).steady(4000, 100, fixed(1));
        let fates = load.steady(10_000, 500, fixed(20)).serve(1);
        assert_eq!(fates.count(8..10, Fate::Refused), 0, "seed {seed}");
        assert!(fates.count(10..20, Fate::InTime) >= 400, "seed {seed}");
    }
}

#[test]
fn a_burst_of_several_methods_that_fits_its_deadlines_is_served() {
    for (methods, seed) in [2, 5, 20].into_iter().flat_map(|methods| SEEDS.map(move |seed| (methods, seed))) {
        let mut load = Load::new(seed);
        load.of_methods(methods).within(5000);
        for _ in 0..2 {
            for _ in 0..220 {
                load.burst(1, fixed(40)).pause(2);
            }
            load.pause(5000);
        }
        assert_eq!(load.serve(2).count(0..10, Fate::InTime), 440, "{methods} methods, seed {seed}");
    }
}

#[test]
fn several_methods_that_only_wait_long_are_not_refused() {
    for (kind, wait) in WAITS.into_iter().enumerate() {
        for seed in 0..20 {
            let mut load = Load::new(seed);
            load.of_methods(5).within(3000).steady(1000, 200, fixed(10)).steady(4000, 500, wait);
            load.serve(PLENTY).assert_no_refusal(0, &format!("kind {kind}, seed {seed}"));
        }
    }
}

#[test]
fn a_constant_wait_is_not_refused_beside_a_queue_of_the_same_latency() {
    for (millis, seed) in [100, 500, 900].into_iter().flat_map(|it| SEEDS.map(move |seed| (it, seed))) {
        let mut load = Load::new(seed);
        load.of_methods(5).steady(6000, 500, fixed(20));
        let fates = load.beside(Load::new(seed + 100).steady(6000, 20, fixed(millis))).serve(1);
        let mut waits = load.calls.iter().zip(fates.0).filter(|(call, _)| call.only_waits);
        assert!(waits.all(|(_, fate)| fate.1 == Fate::InTime), "{millis} ms, seed {seed}");
    }
}
