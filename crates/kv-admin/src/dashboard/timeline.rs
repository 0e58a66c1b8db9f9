//! `Timeline`: the samples of all shards as the points of the dashboard's plots.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_process::metrics::Distribution;
use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::ShardId;
use serde::Serialize;

use super::history::{PERIOD_MS, Sample};

/// The figures of some nodes together, for one period or several.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Point {
    time_ms: u64,
    /// Per second.
    pub(super) requests: f32,
    failed: f32,
    errors: f32,
    /// `None` without requests.
    p50_us: Option<u64>,
    p99_us: Option<u64>,
    p999_us: Option<u64>,
    /// Some shard had no leader at some moment.
    lacked_leader: bool,
}

impl Point {
    /// `samples` are in the order of their times.
    fn new(samples: &[&Sample]) -> Point {
        let latencies = Distribution::sum(samples.iter().map(|sample| &sample.latencies));
        let [p50_us, p99_us, p999_us] =
            [50.0, 99.0, 99.9].map(|percent| Some(latencies.percentile(percent)?.as_micros() as u64));
        Point {
            time_ms: samples.last().map_or(0, |sample| sample.time_ms),
            requests: rate(samples, |sample| sample.requests),
            failed: rate(samples, |sample| sample.failed),
            errors: rate(samples, |sample| sample.errors),
            p50_us,
            p99_us,
            p999_us,
            lacked_leader: false,
        }
    }
}

/// The figures of one node: the time, requests per second, the p99 latency, busy CPUs and resident
/// bytes. They have no names, because there are many of them.
#[derive(Debug, PartialEq, Serialize)]
struct NodePoint(u64, f32, Option<u64>, f32, u64);

impl NodePoint {
    fn new(samples: &[&Sample]) -> NodePoint {
        let Point { time_ms, requests, p99_us, .. } = Point::new(samples);
        let cpus = rate(samples, |it| it.usage.cpu_ms) / 1000.0;
        NodePoint(time_ms, requests, p99_us, cpus, samples.last().map_or(0, |it| it.usage.memory_bytes))
    }
}

#[derive(Debug, Serialize)]
struct NodeLine {
    shard: ShardId,
    node: u64,
    /// `None` if the node has no sample in it.
    last_minute: Option<NodePoint>,
    points: Vec<NodePoint>,
}

/// The JSON of `/history`.
#[derive(Debug, Serialize)]
pub(super) struct Timeline {
    period_ms: u64,
    last_minute: Point,
    pub(super) points: Vec<Point>,
    nodes: Vec<NodeLine>,
}

impl Timeline {
    /// The samples of each shard are in the order of their times.
    pub(super) fn new(shards: &[(ShardId, Vec<Arc<Sample>>)]) -> Timeline {
        let mut all: Vec<&Sample> = shards.iter().flat_map(|(_, samples)| samples).map(Arc::as_ref).collect();
        all.shared_sort_by_key(|sample| sample.time_ms);
        let newest_ms = all.last().map_or(0, |sample| sample.time_ms);
        let older = |samples: &[&Sample]| samples.partition_point(|it| it.time_ms + 60_000 <= newest_ms);
        let point = |samples: &[&Sample]| {
            let point = Point::new(samples);
            let lacked_leader = shards.iter().any(|(_, own)| lacked_leader(own, point.time_ms, newest_ms));
            Point { lacked_leader, ..point }
        };
        let mut by_node = BTreeMap::<(ShardId, u64), Vec<&Sample>>::new();
        for (shard, samples) in shards {
            samples.iter().for_each(|sample| by_node.entry((*shard, sample.node)).or_default().push(sample));
        }
        let line = |((shard, node), samples): ((ShardId, u64), Vec<&Sample>)| NodeLine {
            shard,
            node,
            last_minute: Some(&samples[older(&samples)..]).filter(|it| !it.is_empty()).map(NodePoint::new),
            points: samples.chunks(1).map(NodePoint::new).collect(),
        };
        Timeline {
            period_ms: PERIOD_MS,
            last_minute: Point::new(&all[older(&all)..]),
            points: all.chunk_by(|a, b| a.time_ms == b.time_ms).map(point).collect(),
            nodes: by_node.into_iter().map(line).collect(),
        }
    }
}

/// Returns the mean of a count per second, summed over the nodes.
fn rate(samples: &[&Sample], count: fn(&Sample) -> u64) -> f32 {
    let periods = samples.chunk_by(|a, b| a.time_ms == b.time_ms).count().max(1);
    let rates = samples.iter().map(|it| count(it) as f64 * 1000.0 / it.span_ms.max(1) as f64);
    (rates.fold(0.0, |sum, rate| sum + rate) / periods as f64) as f32
}

/// Whether no node of a shard knew a leader during a whole period. A shard without samples was
/// down, unless it had not begun, or its samples of the newest period have yet to arrive.
fn lacked_leader(samples: &[Arc<Sample>], time_ms: u64, newest_ms: u64) -> bool {
    let [start, end] = [time_ms, time_ms + 1].map(|limit| samples.partition_point(|it| it.time_ms < limit));
    match &samples[start..end] {
        [] => start > 0 && time_ms < newest_ms,
        period => period.iter().all(|sample| sample.lacked_leader),
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::Usage;
    use super::super::history::tests::sample;
    use super::*;

    fn shard<const N: usize>(id: ShardId, samples: [Sample; N]) -> (ShardId, Vec<Arc<Sample>>) {
        (id, samples.map(Arc::new).into())
    }

    #[test]
    fn a_point_has_the_requests_of_all_nodes_of_all_shards() {
        let late =
            Sample { span_ms: 2 * PERIOD_MS, failed: 20, lacked_leader: true, ..sample(1, 2, 20, 300) };
        let first = shard(0, [sample(1, 0, 0, 1), late, sample(2, 0, 0, 1)]);
        let Timeline { points, last_minute, .. } = Timeline::new(&[first, shard(1, [sample(1, 0, 980, 15)])]);
        assert_eq!((points[0].requests, points[0].failed, points[0].lacked_leader), (198.0, 2.0, false));
        assert_eq!((points[0].p50_us, points[0].p99_us), (Some(14_966), Some(299_332)));
        assert_eq!((points[1].requests, points[1].p50_us, points.len()), (0.0, None, 2));
        assert_eq!((last_minute.requests, last_minute.p50_us), (99.0, points[0].p50_us));
    }

    #[test]
    fn one_shard_without_a_leader_or_without_nodes_is_an_outage() {
        let first = shard(0, [1, 2, 3, 4, 5].map(|period| sample(period, 0, 1, 1)));
        let second = shard(1, [sample(2, 0, 1, 1), Sample { lacked_leader: true, ..sample(3, 0, 1, 1) }]);
        let outages =
            Vec::from_iter(Timeline::new(&[first, second]).points.iter().map(|it| it.lacked_leader));
        assert_eq!(outages, [false, false, true, true, false]);
    }

    #[test]
    fn nodes_with_one_id_in_two_shards_have_a_line_each() {
        let busy = Sample { usage: Usage { cpu_ms: 2500, memory_bytes: 7 }, ..sample(20, 0, 0, 1) };
        let nodes = Timeline::new(&[shard(0, [sample(1, 0, 0, 1)]), shard(1, [busy])]).nodes;
        assert_eq!(nodes[0].points, [NodePoint(PERIOD_MS, 0.0, None, 0.0, 0)]);
        assert_eq!(nodes[0].last_minute, None);
        assert_eq!(nodes[1].last_minute, Some(NodePoint(20 * PERIOD_MS, 0.0, None, 0.5, 7)));
    }
}
