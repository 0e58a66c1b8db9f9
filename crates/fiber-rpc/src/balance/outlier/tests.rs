//! Which peers are ejected, for how long, and how they return.

use super::*;

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn serve(record: &mut Record, successes: u32, failures: u32, latency: Duration) {
    let config = OutlierConfig::never();
    for _ in 0..failures {
        record.ended(false, latency, &config);
    }
    for _ in 0..successes {
        record.ended(true, latency, &config);
    }
}

fn found(peers: &[(u32, u32, u64)], config: &OutlierConfig) -> Vec<usize> {
    let interval = |&(successes, failures, latency): &(u32, u32, u64)| {
        let mut record = Record::new();
        serve(&mut record, successes, failures, millis(latency));
        record.end_interval()
    };
    outliers(&peers.iter().map(interval).collect::<Vec<_>>(), config)
}

#[test]
fn failures_in_a_row_eject_and_a_success_between_them_does_not() {
    let config = OutlierConfig { consecutive_failures: 3, ..OutlierConfig::default() };
    let mut record = Record::new();
    let mut calls = |outcomes: &[bool]| -> Vec<bool> {
        outcomes.iter().map(|&success| record.ended(success, millis(1), &config)).collect()
    };
    assert_eq!(calls(&[false, false, true, false, false]), [false; 5]);
    assert_eq!(calls(&[false]), [true]);
    let never = OutlierConfig::never();
    let mut record = Record::new();
    assert!((0..100).all(|_| !record.ended(false, millis(1), &never)));
}

#[test]
fn peer_that_fails_more_often_than_the_median_is_an_outlier() {
    let config = OutlierConfig::default();
    let good = (100, 0, 1);
    assert_eq!(found(&[good, good, (70, 30, 1), good, good], &config), [2]);
    assert_eq!(found(&[good, good, (90, 10, 1), good, good], &config), [] as [usize; 0]);
    assert_eq!(found(&[good, good, (70, 30, 1), good, (10, 90, 1)], &config), [4, 2], "worst first");
    // When all peers fail equally often, none is an outlier.
    assert_eq!(found(&[(10, 90, 1); 5], &config), [] as [usize; 0]);
}

#[test]
fn peer_that_is_slower_than_the_median_is_an_outlier_if_that_is_asked_for() {
    let config = OutlierConfig { latency_factor: 3.0, ..OutlierConfig::default() };
    let good = (100, 0, 10);
    assert_eq!(found(&[good, good, (100, 0, 60), good], &config), [2]);
    assert_eq!(found(&[good, good, (100, 0, 25), good], &config), [] as [usize; 0]);
    assert_eq!(found(&[good, good, (100, 0, 60), good], &OutlierConfig::default()), [] as [usize; 0]);
    // Four times as slow, but the difference is below the limit.
    let good = (100, 0, 1);
    assert_eq!(found(&[good, good, (100, 0, 4), good], &config), [] as [usize; 0]);
}

#[test]
fn few_calls_or_few_peers_prove_nothing() {
    let config = OutlierConfig::default();
    let (good, bad) = ((100, 0, 1), (50, 50, 1));
    assert_eq!(found(&[good, bad], &config), [] as [usize; 0]);
    assert_eq!(found(&[good, good, bad], &config), [2]);
    assert_eq!(found(&[good, good, good, (0, 19, 1)], &config), [] as [usize; 0]);
    assert_eq!(found(&[good, good, (19, 0, 1), bad], &config), [3]);
    assert_eq!(found(&[good, (19, 0, 1), (19, 0, 1), bad], &config), [] as [usize; 0]);
}

#[test]
fn each_ejection_takes_twice_as_long_until_good_intervals_are_served() {
    let config = OutlierConfig { slow_start: Duration::ZERO, ..OutlierConfig::default() };
    let mut now = Instant::now();
    let mut record = Record::new();
    let mut ejection = |record: &mut Record| {
        record.eject(now, &config);
        let began = now;
        while !record.turn(now) {
            assert!(record.is_ejected());
            now += millis(500);
        }
        assert!(!record.is_ejected());
        (now - began).as_secs()
    };
    let times: Vec<_> = (0..7).map(|_| ejection(&mut record)).collect();
    assert_eq!(times, [10, 20, 40, 80, 160, 300, 300]);
    let interval = |record: &mut Record, calls| {
        serve(record, calls, 0, millis(1));
        let interval = record.end_interval().unwrap();
        record.forget_one(&interval, Instant::now(), &config);
    };
    (0..6).for_each(|_| interval(&mut record, 100));
    assert_eq!(ejection(&mut record), 20, "six good intervals forget six of seven");
    interval(&mut record, 0);
    assert_eq!(ejection(&mut record), 40, "an interval without calls proves nothing");
}

#[test]
fn peer_that_returns_gets_its_share_gradually() {
    let config = OutlierConfig::default();
    let now = Instant::now();
    let mut record = Record::new();
    assert_eq!(record.weight(now, &config), 1.0);
    record.eject(now, &config);
    let back = now + Duration::from_secs(10);
    assert!(!record.turn(back - millis(1)));
    assert!(record.turn(back));
    assert!(!record.turn(back), "it comes back once");
    assert_eq!(record.weight(back, &config), 0.1);
    let half = record.weight(back + Duration::from_secs(5), &config);
    assert!((half - 0.55).abs() < 1e-9, "{half}");
    assert_eq!(record.weight(back + Duration::from_secs(10), &config), 1.0);
    assert_eq!(Record::starting(now).weight(now, &config), 0.1);
}

#[test]
fn calls_in_flight_at_an_ejection_cause_no_second_one() {
    let config = OutlierConfig { consecutive_failures: 2, ..OutlierConfig::default() };
    let now = Instant::now();
    let mut record = Record::new();
    record.eject(now, &config);
    assert!((0..10).all(|_| !record.ended(false, millis(1), &config)));
    assert_eq!(record.end_interval().map(|interval| interval.calls), None);
    assert!(record.turn(now + Duration::from_secs(10)));
    assert!(!record.ended(false, millis(1), &config), "it begins anew");
    assert!(record.ended(false, millis(1), &config));
}

#[test]
fn share_of_the_peers_that_may_be_ejected_leaves_one_at_least() {
    let config = |max_ejected_share| OutlierConfig { max_ejected_share, ..OutlierConfig::default() };
    let most = |share, peers| config(share).most_ejected(peers);
    assert_eq!([0, 1, 2, 3, 4, 5, 10].map(|peers| most(0.5, peers)), [0, 0, 1, 1, 2, 2, 5]);
    assert_eq!([1, 2, 5].map(|peers| most(0.0, peers)), [0, 1, 1]);
    assert_eq!([1, 2, 5].map(|peers| most(1.0, peers)), [0, 1, 4]);
}
