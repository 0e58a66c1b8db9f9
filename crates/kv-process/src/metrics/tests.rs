//! The text that a scrape sees.

use std::time::Duration;

use super::*;

#[test]
fn families_are_grouped_with_help_and_type() {
    let registry = Registry::new();
    registry.counter("kv_a_total", "First.", &[("command", "get")]).add(2);
    registry.gauge("kv_b", "Second.", &[]).set(-3);
    registry.counter("kv_a_total", "First.", &[("command", "set")]).increment();
    let mut out = String::new();
    registry.encode(&mut out);
    assert_eq!((registry.sum("kv_a_total"), registry.sum("kv_c")), (3, 0));
    assert_eq!(
        out,
        "# HELP kv_a_total First.\n# TYPE kv_a_total counter\n\
         kv_a_total{command=\"get\"} 2\nkv_a_total{command=\"set\"} 1\n\
         # HELP kv_b Second.\n# TYPE kv_b gauge\nkv_b -3\n"
    );
}

#[test]
fn asking_twice_gives_the_same_metric() {
    let registry = Registry::new();
    let first = registry.counter("kv_a_total", "A.", &[("x", "1")]);
    let second = registry.clone().counter("kv_a_total", "A.", &[("x", "1")]);
    first.increment();
    assert_eq!(second.get(), 1);
    assert_eq!(registry.counter("kv_a_total", "A.", &[("x", "2")]).get(), 0);
}

#[test]
#[should_panic(expected = "metric kv_a_total is not a gauge")]
fn one_name_has_one_kind() {
    let registry = Registry::new();
    registry.counter("kv_a_total", "A.", &[]);
    registry.gauge("kv_a_total", "A.", &[]);
}

#[test]
fn histogram_buckets_are_cumulative() {
    let registry = Registry::new();
    let histogram = registry.histogram("kv_request_duration_seconds", "Time.", &[]);
    histogram.observe(Duration::from_micros(10));
    histogram.observe_many(Duration::from_micros(11), 2);
    histogram.observe(Duration::from_secs(3600));
    let mut out = String::new();
    registry.encode(&mut out);
    let line = |line: &str| assert!(out.lines().any(|found| found == line), "no {line:?} in\n{out}");
    line("kv_request_duration_seconds_bucket{le=\"0.00001\"} 1");
    line("kv_request_duration_seconds_bucket{le=\"0.000025\"} 3");
    line("kv_request_duration_seconds_bucket{le=\"10\"} 3");
    line("kv_request_duration_seconds_bucket{le=\"+Inf\"} 4");
    line("kv_request_duration_seconds_count 4");
    line("kv_request_duration_seconds_sum 3600.000032");
    assert_eq!(histogram.count(), 4);
    assert_eq!(registry.durations("kv_request_duration_seconds"), (4, 3_600_000_032));
}

#[test]
fn prometheus_gets_the_released_bounds_and_close_ones_between_them() {
    let registry = Registry::new();
    let mut out = String::new();
    registry.histogram("kv_a_seconds", "Time.", &[]);
    registry.encode(&mut out);
    let bounds: Vec<&str> = out.lines().filter_map(|line| line.split('"').nth(1)).collect();
    let released =
        "0.00001 0.000025 0.00005 0.0001 0.00025 0.0005 0.001 0.0025 0.005 0.01 0.05 0.25 1 10 +Inf";
    assert!(released.split(' ').all(|bound| bounds.contains(&bound)), "{bounds:?}");
    let finite: Vec<f64> = bounds[..bounds.len() - 1].iter().map(|bound| bound.parse().unwrap()).collect();
    assert!(finite.windows(2).all(|pair| pair[1] / pair[0] < 1.3), "{finite:?}");
}

#[test]
fn a_percentile_is_within_seven_percent() {
    let durations = std::iter::successors(Some(1e-6), |seconds| Some(seconds * 1.003));
    for seconds in durations.take_while(|seconds| *seconds < 100.0) {
        let histogram = Histogram::default();
        histogram.observe(Duration::from_secs_f64(seconds));
        let found = histogram.distribution().percentile(50.0).unwrap().as_secs_f64();
        assert!((found / seconds - 1.0).abs() < 0.07, "{found} for {seconds}");
    }
}

#[test]
fn percentiles_are_those_of_all_parts_since_an_earlier_moment() {
    let [first, second] = [(); 2].map(|()| Histogram::default());
    first.observe_many(Duration::from_secs(5), 1000);
    let earlier = first.distribution();
    first.observe_many(Duration::from_millis(14), 990);
    second.observe_many(Duration::from_millis(200), 9);
    second.observe(Duration::from_secs(1000));
    let all = Distribution::sum([&first.distribution().since(&earlier), &second.distribution()]);
    let found = [0.0, 50.0, 99.0, 99.9, 100.0].map(|percent| all.percentile(percent).unwrap().as_millis());
    assert_eq!(found, [13, 13, 13, 189, 100_000]);
    assert_eq!(all.by_doubling_bounds(), [(16_000, 990), (250_000, 999), (100_000_000, 1000)]);
    assert_eq!(Distribution::default().percentile(50.0), None);
}

#[test]
fn a_difference_has_the_old_and_the_new_buckets_that_have_grown() {
    let of = |millis: &[u64]| {
        let histogram = Histogram::default();
        millis.iter().for_each(|it| histogram.observe(Duration::from_millis(*it)));
        histogram.distribution()
    };
    assert_eq!(of(&[1, 2, 4, 4, 8, 16, 32]).since(&of(&[2, 4, 16])), of(&[1, 4, 8, 32]));
}

#[test]
fn label_values_are_escaped() {
    assert_eq!(text::labels(&[("a", "x\"y\\z\n"), ("b", "")]), "a=\"x\\\"y\\\\z\\n\",b=\"\"");
}

#[test]
fn the_process_has_memory_and_threads() {
    let usage = process::usage();
    assert!(usage.resident_bytes > 0 && usage.threads > 0, "{usage:?}");
    assert!(
        usage.virtual_bytes > usage.resident_bytes && usage.virtual_bytes.is_multiple_of(4096),
        "{usage:?}"
    );
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs_f64();
    assert!(usage.started > 0.0 && usage.started < now + 2.0, "{usage:?} at {now}");
    let mut out = String::new();
    process::encode(&mut out);
    assert!(out.contains("process_resident_memory_bytes "));
}

#[test]
fn a_duration_is_in_the_first_bucket_whose_bound_it_does_not_pass() {
    use super::distribution::{BOUNDS_NS, bucket_of};
    let cells = (0..59).flat_map(|shift| (1..32).map(move |digits: u64| digits << shift));
    for nanos in BOUNDS_NS.into_iter().chain(cells).chain([u64::MAX - 1]).flat_map(|edge| edge - 1..=edge + 1)
    {
        assert_eq!(bucket_of(nanos), BOUNDS_NS.partition_point(|bound| *bound < nanos), "{nanos} ns");
    }
}
