//! One run: the seed draws a cluster, its limits, its workloads and its faults.
//!
//! ```text
//!   start ──► faults, while clients work ──► calm: clients go on ──► each voter leads ──► final checks
//! ```

use std::time::Duration;

use fiber_runtime::sim::{network, random_u64};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kvserver::daemon::sim::shrink_limits;

use crate::archive::{await_moment, date_ms};
use crate::cluster::{Cluster, Layout};
use crate::draw::{below, one_in, pick};
use crate::faults::Victims;
use crate::pace::Size;
use crate::simulate::{SETTLE_TIME, concurrently, simulate, within};
use crate::trace::{self, Trace};
use crate::workloads::{WORKLOADS, histories, libraries, logins, migration, moments};
use crate::{faults, idle, invariants, maintenance, mishaps, progress, traffic, turns};

/// All keys have one of these hash tags, so workloads share slots, and each move concerns several.
pub(crate) const TAGS: [&str; 4] = ["{a}", "{b}", "{c}", "{d}"];

/// How long clients go on when the cluster is healthy again.
const CALM_TIME: Duration = Duration::from_secs(2);

/// What a reply may take beyond `request_timeout_ms`: 24 round trips for the deadline, and 500 ms
/// and two more for a forwarded write. The rest of the second is for the timers of a node.
const SLACK: Duration = Duration::from_secs(1);
const SLACK_ROUND_TRIPS: u32 = 26;

/// Timeouts follow round trips of up to 400 ms.
const LONGEST_SLACK: Duration = Duration::from_secs(10);

/// The period, in seeds, with which each workload of migration runs if the cluster has one shard.
/// Two other seeds of a period have passwords.
const MIGRATION_PERIOD: u64 = 8;

/// The period, in seeds, of runs that write an archive and restore moments from it.
const ARCHIVE_PERIOD: u64 = 4;

/// The period, in seeds, of runs that have only the [`mishaps`] of an archive.
const MISHAP_PERIOD: u64 = 12;

/// The period, in seeds, of runs whose shards have a witness.
const WITNESS_PERIOD: u64 = 3;

/// One of this many seeds has `split_requests=on`.
const SPLIT_PERIOD: u64 = 3;

/// Whether the ports have one identity each, for one seed after the other.
const STRICT_PORTS: [bool; 5] = [true, false, true, true, false];

/// How long a load takes at most, in seconds, for one seed after the other. Long loads make long
/// runs, so they are rare.
const LOAD_SECONDS: [u64; 17] = [0, 0, 2, 20, 0, 0, 20, 0, 2, 0, 20, 0, 120, 0, 2, 20, 0];

pub(crate) struct Run {
    pub(crate) cluster: Cluster,
    /// The setting `request_timeout_ms`.
    pub(crate) request_timeout: Duration,
    /// Whether keys with a TTL may be evicted.
    pub(crate) evicts: bool,
    /// The setting `strict_ports`.
    pub(crate) has_strict_ports: bool,
    pub(crate) victims: Victims,
    is_silent: Spin<bool>,
    ended: Spin<Option<Duration>>,
}

impl Run {
    /// Whether clients are to go on. After that the cluster is healthy, and stays so.
    pub(crate) fn is_on(&self) -> bool {
        self.ended().is_none()
    }

    /// The deadline of a request, as the manual states it.
    pub(crate) fn longest_request(&self) -> Duration {
        self.request_timeout + LONGEST_SLACK.min(SLACK + self.cluster.round_trip() * SLACK_ROUND_TRIPS)
    }

    /// Whether sessions send nothing now.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_on() && self.is_silent.lock(|is_silent| *is_silent)
    }

    pub(crate) fn set_silent(&self, new: bool) {
        self.is_silent.lock(|is_silent| *is_silent = new);
    }

    pub(crate) fn ended(&self) -> Option<Duration> {
        self.ended.lock(|ended| *ended)
    }

    fn end_after_calm(&self) {
        self.cluster.await_health();
        self.cluster.await_catch_up();
        self.cluster.await_moves();
        time::sleep(CALM_TIME);
        self.ended.lock(|ended| *ended = Some(trace::now()));
    }
}

/// Whether the user `default` gets a password in the run of `seed`.
fn has_password(seed: u64) -> bool {
    matches!(seed % MIGRATION_PERIOD, 0 | 6)
}

/// Panics if an invariant is violated.
pub(crate) fn run(seed: u64) -> Trace {
    if seed % MISHAP_PERIOD == 4 {
        return simulate(seed, mishaps::run);
    }
    simulate(seed, || {
        let longest_load = Duration::from_secs(LOAD_SECONDS[seed as usize % LOAD_SECONDS.len()]);
        let run = start(seed, seed % ARCHIVE_PERIOD == 3, Size::loading_in(longest_load));
        let certain = below(WORKLOADS.len());
        let is_chosen = |index: &usize| *index == certain || one_in(2);
        let mut chosen: Vec<_> =
            (0..WORKLOADS.len()).filter(is_chosen).map(|index| WORKLOADS[index]).collect();
        match (run.cluster.layout.shards, seed % MIGRATION_PERIOD) {
            (1, 1) => chosen = vec![("follower", migration::follow_master)],
            (1, 5) => chosen = vec![("histories", histories::run)],
            (1, 2) => chosen.push(("replica", migration::serve_replica)),
            _ if has_password(seed) => {
                run.cluster.lock();
                chosen.push(("logins", logins::run));
            }
            _ => {}
        }
        if run.cluster.layout.archives {
            chosen.push(("moments", moments::run));
        }
        concurrently(4 + chosen.len(), |part| match part {
            0 => {
                faults::inject(&run);
                tracing::info!("the faults have ended");
                run.end_after_calm();
            }
            1 => invariants::observe(&run),
            2 => progress::demand(&run),
            3 => traffic::impose_silences(&run),
            _ => {
                let (name, workload) = chosen[part - 4];
                tracing::info!("workload {name}");
                workload(&run);
            }
        });
        turns::take_turns(&run.cluster, &TAGS);
        idle::check_idle(&run.cluster);
    })
}

/// Runs client [`libraries`]: through maintenance with an even seed, and otherwise through faults.
pub(crate) fn run_libraries(seed: u64) -> Trace {
    simulate(seed, || {
        // A short pipeline arrives in one segment. The libraries cut the long ones themselves.
        network::set_splits(false);
        let run = start(seed, false, Size::default());
        let is_planned = seed.is_multiple_of(2);
        concurrently(3, |part| match part {
            0 => {
                if is_planned {
                    maintenance::perform(&run)
                } else {
                    faults::inject(&run)
                }
                run.end_after_calm();
            }
            1 => progress::demand(&run),
            _ => libraries::run(&run, is_planned),
        });
        idle::check_sentinel_mark(&run.cluster);
    })
}

fn start(seed: u64, archives: bool, size: Size) -> Run {
    shrink_limits(random_u64());
    network::set_buffer_bytes(pick(&[4 << 10, 64 << 10, 1 << 20]));
    let request_timeout = Duration::from_millis(pick(&[1500, 5000]));
    let (shards, nodes) = pick(&[(1, 3), (1, 3), (1, 3), (1, 5), (2, 3), (2, 3), (3, 3)]);
    let longest = Duration::from_millis(pick(&[1, 1, 5, 20]));
    let history = pick(&["4KiB", "1MiB", "16MiB", "16MiB"]);
    let mut settings = vec![
        format!("request_timeout_ms={}", request_timeout.as_millis()),
        format!("tick_ms={}", pick(&[25, 50])),
        format!("read_mode={}", pick(&["quorum", "lease"])),
        format!("snapshot_log_bytes={}", pick(&["64KiB", "64KiB", "1MiB"])),
        format!("trailing_entries={}", pick(&[0, 16, 10_000])),
        format!("watch_history_bytes={history}"),
        format!("max_pipeline={}", pick(&[3, 1024])),
        "max_client_backlog_bytes=1MiB".to_owned(),
    ];
    let has_strict_ports = STRICT_PORTS[seed as usize % STRICT_PORTS.len()];
    if has_strict_ports {
        settings.push("strict_ports=on sentinel_port_offset=100 replica_port_offset=200".to_owned());
    }
    if seed.is_multiple_of(SPLIT_PERIOD) {
        settings.push("split_requests=on".to_owned());
    }
    if has_password(seed) {
        settings.push("cluster_secret=a-secret-of-the-nodes".to_owned());
    }
    let preferred = one_in(3).then(|| below(3) as u64);
    // The preferred zone needs a data node.
    let witness = (preferred.unwrap_or(below(3) as u64) + 1 + below(2) as u64) % 3;
    let layout = Layout {
        shards,
        nodes: if one_in(12) { 5 } else { nodes },
        latency: longest / 5..=longest,
        uses_names: one_in(4),
        archives,
        size,
        preferred,
        witness: (seed % WITNESS_PERIOD == 2).then_some(witness),
        settings: settings.join(" "),
    };
    tracing::info!(?layout, "a run starts");
    layout.witness.inspect(|_| tracing::info!("a run has a witness"));
    let cluster = Cluster::start(layout);
    for (index, tag) in TAGS.iter().enumerate().filter(|(index, _)| index % shards > 0) {
        within(SETTLE_TIME, || cluster.move_slot(tag, index % shards));
    }
    if archives {
        await_moment(&cluster, date_ms());
    }
    let evicts = shards == 1 && one_in(4);
    Run {
        cluster,
        request_timeout,
        evicts,
        has_strict_ports,
        victims: Victims::default(),
        is_silent: Spin::default(),
        ended: Spin::default(),
    }
}
