//! Metrics: each counts what it says, and the texts have all of them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crate::common::{TIMEOUT, exact, runtime, simulation, sleep_of_this_thread, wait_for};
use fiber_runtime::{Runtime, WorkerMetrics, park, spawn, spawn_local, time, yield_now};

fn first(runtime: &Runtime) -> WorkerMetrics {
    runtime.metrics().workers[0]
}

#[test]
fn fibers_are_counted_from_spawn_to_end() {
    let runtime = runtime(2);
    runtime.block_on(|| {
        let fibers: Vec<_> = (0..100).map(|_| spawn(yield_now)).collect();
        for fiber in fibers {
            fiber.join().unwrap();
        }
    });
    wait_for("all to be counted out", || runtime.metrics().total().ended == 101);
    let metrics = runtime.metrics();
    let total = metrics.total();
    assert_eq!((total.spawned, metrics.spawned_outside), (100, 1));
    assert_eq!((total.started, total.alive, metrics.alive()), (101, 0, 0));
    assert!(total.switches >= 201, "{metrics}");
}

#[test]
fn parked_and_ready_fibers_are_distinguished() {
    let runtime = runtime(1);
    let parked: Vec<_> = (0..10).map(|_| runtime.spawn(park)).collect();
    wait_for("ten to park", || first(&runtime).parked == 10);
    let now = first(&runtime);
    assert_eq!((now.alive, now.ready), (10, 0));
    runtime.block_on(|| {
        let handle = fiber_runtime::Handle::current();
        // The worker publishes its gauges several times in `TURNS` turns of six fibers.
        const TURNS: usize = 100;
        let fibers: Vec<_> = (0..5).map(|_| spawn_local(|| (0..TURNS).for_each(|_| yield_now()))).collect();
        let mut most = 0;
        for _ in 0..TURNS {
            yield_now();
            most = most.max(handle.metrics().workers[0].ready);
        }
        assert!((4..=6).contains(&most), "{most} ready");
        for fiber in fibers {
            fiber.join().unwrap();
        }
    });
    // The gauge is from the worker's last look at its timers and events, which can precede the end
    // of that fiber.
    wait_for("only the ten to be parked", || first(&runtime).parked == 10);
    for fiber in parked {
        fiber.fiber().unpark();
        fiber.join().unwrap();
    }
    wait_for("no fiber to be parked", || first(&runtime).parked == 0);
}

#[test]
fn timers_are_armed_fire_and_are_cancelled() {
    let now = simulation(1).run(|| {
        let lost = spawn(|| fiber_runtime::park_until(Some(time::now() + TIMEOUT)));
        for _ in 0..10 {
            time::sleep(Duration::from_micros(100));
        }
        lost.fiber().unpark();
        lost.join().unwrap();
        // The worker publishes the gauge of pending timers within 200 turns.
        (0..200).for_each(|_| yield_now());
        fiber_runtime::Handle::current().metrics().workers[0]
    });
    assert_eq!(now.timers_pending, 0);
    assert_eq!((now.timers_armed, now.timers, now.timers_cancelled()), (11, 10, 1));
}

#[test]
fn a_wake_from_a_thread_is_a_post_and_a_signal() {
    const CHILD: &str = "FIBER_RUNTIME_METRICS_CHILD";
    if std::env::var_os(CHILD).is_none() {
        // Alone in a process: a worker also wakes up to trim the stacks that other tests have used.
        let test = exact(module_path!(), "a_wake_from_a_thread_is_a_post_and_a_signal");
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", &test]).env(CHILD, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("1 passed"), "{text}");
        return;
    }
    let runtime = runtime(1);
    let (report_sender, report_receiver) = std::sync::mpsc::channel();
    let fiber = runtime.spawn(move || {
        let sleeps = fiber_runtime::Handle::current().metrics().workers[0].sleeps;
        report_sender.send((sleeps, sleep_of_this_thread())).unwrap();
        park();
    });
    let (sleeps, until_asleep) = report_receiver.recv().unwrap();
    wait_for("the worker to poll", || first(&runtime).sleeps > sleeps);
    // The signal of the spawn can end the first poll.
    until_asleep();
    let before = first(&runtime);
    // A worker that sleeps is woken by a system call, once.
    fiber.fiber().unpark();
    fiber.join().unwrap();
    let after = first(&runtime);
    assert_eq!((after.wakes - before.wakes, after.posts - before.posts), (1, 1));
    assert_eq!(after.signals - before.signals, 1);
}

#[test]
fn a_wake_by_a_neighbour_is_no_post() {
    let runtime = runtime(1);
    runtime.block_on(|| {
        let neighbour = spawn_local(park);
        yield_now();
        let metrics = || fiber_runtime::Handle::current().metrics().workers[0];
        let before = metrics();
        neighbour.fiber().unpark();
        neighbour.join().unwrap();
        let after = metrics();
        // One for the neighbour, one for this fiber, which waited for its end.
        assert_eq!((after.wakes - before.wakes, after.posts - before.posts), (2, 0));
    });
}

#[test]
fn stolen_fibers_and_kept_stacks_are_counted() {
    let runtime = runtime(2);
    runtime.block_on(|| {
        let handle = fiber_runtime::Handle::current();
        wait_for("a theft", || {
            let fibers: Vec<_> = (0..100)
                .map(|_| {
                    spawn(|| {
                        let began = Instant::now();
                        while began.elapsed() < Duration::from_micros(100) {
                            std::hint::spin_loop();
                        }
                    })
                })
                .collect();
            for fiber in fibers {
                fiber.join().unwrap();
            }
            handle.metrics().total().stolen > 0
        });
    });
    wait_for("kept stacks to be published", || {
        runtime.block_on(|| spawn(yield_now).join().unwrap());
        runtime.metrics().total().stacks_cached > 0
    });
}

#[test]
fn run_times_are_sampled_on_a_busy_worker() {
    let runtime = runtime(1);
    runtime.block_on(|| {
        let handle = fiber_runtime::Handle::current();
        let runs = || handle.metrics().workers[0].runs;
        // The worker never sleeps, so all samples follow its looks at timers and events.
        let start = Instant::now();
        let deadline = start + TIMEOUT;
        while runs().count() < 20 {
            assert!(Instant::now() < deadline, "{:?}", runs());
            let began = Instant::now();
            while began.elapsed() < Duration::from_millis(1) {
                std::hint::spin_loop();
            }
            yield_now();
        }
        // A run takes a millisecond or a little more; the machine may be busy, so nothing is said
        // of the slowest.
        assert!(runs().quantile(0.5) >= Duration::from_micros(500), "{:?}", runs());
        assert!(runs().quantile(0.1) <= start.elapsed(), "a run is longer than all together: {:?}", runs());
    });
}

#[test]
fn run_times_are_sampled_on_a_worker_that_sleeps_between_runs() {
    let runtime = runtime(1);
    runtime.block_on(|| {
        let handle = fiber_runtime::Handle::current();
        let before = handle.metrics().workers[0].runs.count();
        wait_for("five samples", || {
            time::sleep(Duration::from_micros(200));
            handle.metrics().workers[0].runs.count() >= before + 5
        });
    });
}

#[test]
fn quantiles_are_ordered() {
    let runtime = runtime(1);
    runtime.block_on(|| {
        for turn in 0..50_000 {
            if turn % 1000 == 0 {
                std::thread::yield_now();
            }
            yield_now();
        }
    });
    let runs = first(&runtime).runs;
    assert!(runs.count() > 0);
    let marks = [0.0, 0.5, 0.9, 0.99, 1.0].map(|share| runs.quantile(share));
    assert!(marks.is_sorted(), "{marks:?}");
    assert_eq!(runs.buckets().map(|(_, count)| count).sum::<u64>(), runs.count());
}

#[test]
fn the_text_for_prometheus_is_well_formed() {
    let runtime = runtime(2);
    runtime.block_on(|| (0..1000).for_each(|_| yield_now()));
    let text = runtime.metrics().prometheus("moon");
    let mut described = HashSet::new();
    let mut lines = 0;
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# ") {
            let mut words = rest.split(' ');
            assert!(matches!(words.next(), Some("HELP" | "TYPE")), "{line}");
            described.insert(words.next().unwrap().to_owned());
            continue;
        }
        let (name, value) = line.rsplit_once(' ').unwrap();
        let base = name.split('{').next().unwrap();
        let family =
            ["_bucket", "_sum", "_count"].iter().find_map(|end| base.strip_suffix(end)).unwrap_or(base);
        assert!(described.contains(base) || described.contains(family), "{line} comes without a description");
        assert!(base.starts_with("moon_"), "{line}");
        assert!(value.parse::<f64>().is_ok_and(f64::is_finite), "{line}");
        lines += 1;
    }
    assert!(lines > 100, "{text}");
    // Buckets of a histogram count up to its count.
    let value = |name: &str| -> f64 {
        let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("no {name}"));
        line.rsplit(' ').next().unwrap().parse().unwrap()
    };
    assert_eq!(
        value("moon_run_seconds_bucket{worker=\"0\",le=\"+Inf\"}"),
        value("moon_run_seconds_count{worker=\"0\"}")
    );
}

#[test]
fn the_table_for_people_has_a_column_for_each_worker() {
    let runtime = runtime(3);
    let table = runtime.metrics().to_string();
    let head = table.lines().next().unwrap();
    assert!(head.contains("total") && head.contains("worker 2") && !head.contains("worker 3"), "{table}");
    for name in ["fibers_alive", "switches", "timers_cancelled", "run time p99", "blocking pool"] {
        assert!(table.contains(name), "{name} is missing:\n{table}");
    }
}
