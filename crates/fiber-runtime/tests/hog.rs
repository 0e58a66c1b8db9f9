//! Fibers that hold their worker: which are reported, with what, and what happens to the others.

#![allow(clippy::unwrap_used, reason = "a test unwraps what it has arranged")]

mod common;

use std::cell::RefCell;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use common::{TIMEOUT, wait_for};
use fiber_runtime::diagnostics::HogReport;
use fiber_runtime::{Builder, FiberBuilder, Runtime, spawn, yield_now};

type Reports = Arc<Mutex<Vec<HogReport>>>;

thread_local! {
    /// Held until the thread of a test ends.
    static ALONE: RefCell<Option<MutexGuard<'static, ()>>> = const { RefCell::new(None) };
}

/// A runtime whose hogs are collected. Tests with such a runtime run one after the other: a fiber
/// that gets too little of a processor is not reported.
fn watched(workers: usize, limit: Duration) -> (Runtime, Reports) {
    static TURN: Mutex<()> = Mutex::new(());
    ALONE.with_borrow_mut(|alone| {
        alone.get_or_insert_with(|| TURN.lock().unwrap_or_else(PoisonError::into_inner));
    });
    let reports = Reports::default();
    let collected = reports.clone();
    let runtime = common::start(
        Runtime::builder()
            .workers(workers)
            .hog_limit(limit)
            .on_hog(move |report| collected.lock().unwrap().push(report.clone())),
    )
    .unwrap();
    (runtime, reports)
}

fn report_of(reports: &Reports, name: &str) -> Option<HogReport> {
    reports.lock().unwrap().iter().find(|report| report.name.as_deref() == Some(name)).cloned()
}

fn functions(report: &HogReport) -> String {
    report.backtrace.frames().map(|frame| format!("{frame}\n")).collect()
}

/// Waits for a state without yielding.
#[inline(never)]
fn spins_until(state: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !state() && Instant::now() < deadline {
        std::hint::spin_loop();
    }
}

#[test]
fn a_fiber_that_computes_is_named_with_its_backtrace() {
    let (runtime, reports) = watched(1, Duration::from_millis(10));
    let seen = reports.clone();
    let hog = runtime.handle().spawn_with(FiberBuilder::new().name("hog"), move || {
        spins_until(|| report_of(&seen, "hog").is_some());
    });
    let id = hog.fiber().id();
    hog.join().unwrap();
    let report = report_of(&reports, "hog").expect("the hog is reported while it holds its worker");
    assert_eq!((report.fiber, report.worker), (id, 0));
    assert!(report.held >= Duration::from_millis(10), "{report}");
    assert!(report.processor.is_some_and(|processor| processor > Duration::ZERO), "{report}");
    assert!(functions(&report).contains("spins_until"), "{report}");
    assert!(runtime.metrics().workers[0].hogs >= 1);
}

#[test]
fn a_fiber_that_blocks_in_the_kernel_is_named_and_its_call_goes_on() {
    #[inline(never)]
    fn reads_for_real(stream: &mut UnixStream) -> usize {
        let read = fiber_runtime::hook::disabled(|| stream.read(&mut [0; 8])).unwrap();
        std::hint::black_box(read)
    }
    let (runtime, reports) = watched(1, Duration::from_millis(10));
    let (mut ours, mut theirs) = UnixStream::pair().unwrap();
    let reader =
        runtime.handle().spawn_with(FiberBuilder::new().name("reader"), move || reads_for_real(&mut ours));
    wait_for("the reader to be reported", || report_of(&reports, "reader").is_some());
    theirs.write_all(b"abcd").unwrap();
    assert_eq!(reader.join().unwrap(), 4, "the signal restarted the call");
    let report = report_of(&reports, "reader").unwrap();
    assert!(functions(&report).contains("reads_for_real"), "{report}");
    assert!(report.processor.is_some_and(|processor| processor < report.held / 2), "{report}");
    assert!(report.blocked_in.is_some_and(|call| ["read", "recv"].contains(&&*call)));
}

#[test]
fn fibers_that_yield_are_not_reported() {
    // A wide limit: the machine may be busy with other things.
    let (runtime, reports) = watched(2, Duration::from_millis(400));
    runtime.block_on(|| {
        let began = Instant::now();
        let fibers: Vec<_> = (0..4)
            .map(|_| {
                spawn(move || {
                    while began.elapsed() < Duration::from_millis(1500) {
                        yield_now();
                    }
                })
            })
            .collect();
        for fiber in fibers {
            fiber.join().unwrap();
        }
    });
    let reports = reports.lock().unwrap();
    assert!(reports.is_empty(), "{reports:?}");
}

#[test]
fn a_fiber_that_goes_on_is_reported_again_but_not_at_every_look() {
    let (runtime, reports) = watched(1, Duration::from_millis(2));
    let seen = reports.clone();
    runtime.block_on(move || {
        let count = || seen.lock().unwrap().len();
        spins_until(|| count() >= 1);
        // The first report is late if the monitor is busy, and the second is due ten times as late.
        let due = Instant::now() + seen.lock().unwrap()[0].held * 9;
        while count() < 2 && Instant::now() < due {
            std::hint::spin_loop();
        }
        spins_until(|| count() >= 2);
    });
    let reports = reports.lock().unwrap();
    // A third one is due if the worker waits for a CPU before it sees the second.
    let held: Vec<Duration> = reports.iter().map(|report| report.held).collect();
    assert!(held.len() >= 2 && held.windows(2).all(|pair| pair[1] >= pair[0] * 10), "{held:?}");
}

#[test]
fn without_a_limit_no_fiber_is_reported() {
    let (runtime, reports) = watched(1, Duration::ZERO);
    runtime.block_on(|| {
        let began = Instant::now();
        spins_until(|| began.elapsed() > Duration::from_millis(200));
    });
    assert!(reports.lock().unwrap().is_empty());
    assert_eq!(runtime.metrics().workers[0].hogs, 0);
}

#[test]
fn fibers_behind_a_hog_that_have_not_started_run_elsewhere() {
    let (runtime, _) = watched(2, Duration::from_millis(10));
    let done = Arc::new(AtomicU32::new(0));
    let count = done.clone();
    runtime.block_on(move || {
        for _ in 0..100 {
            let done = done.clone();
            spawn(move || done.fetch_add(1, Ordering::Relaxed)).detach();
        }
        // This fiber holds the worker they were put on.
        spins_until(|| done.load(Ordering::Relaxed) == 100);
    });
    assert_eq!(count.load(Ordering::Relaxed), 100);
}

#[test]
fn a_callback_that_panics_does_not_end_the_monitor() {
    let calls = Arc::new(AtomicU32::new(0));
    let called = calls.clone();
    let runtime =
        common::start(Runtime::builder().workers(1).hog_limit(Duration::from_millis(2)).on_hog(move |_| {
            called.fetch_add(1, Ordering::Relaxed);
            // Without the panic hook: a backtrace would hold up the monitor of all tests.
            std::panic::resume_unwind(Box::new("the callback's own"));
        }))
        .unwrap();
    for wanted in 1..=2 {
        runtime.block_on(|| spins_until(|| calls.load(Ordering::Relaxed) >= wanted));
    }
    assert!(calls.load(Ordering::Relaxed) >= 2);
}

/// Set in the child process of the tests below.
const CHILD: &str = "FIBER_RUNTIME_HOG_CHILD";

/// Runs the named test again, alone in a process. Returns what it has printed.
fn in_child(test: &str) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture", "--test-threads=1"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

/// How often the monitor's thread has given up or lost its processor. `None`: it has not got its
/// name yet.
fn monitor_switches() -> Option<u64> {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    let status = tasks
        .filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok())
        .find(|status| status.contains("moon-monitor"))?;
    let counts = status.lines().filter(|line| line.contains("ctxt_switches"));
    Some(counts.map(|line| line.split_whitespace().last().unwrap().parse::<u64>().unwrap()).sum())
}

#[test]
fn an_idle_process_is_not_woken_by_the_monitor() {
    if std::env::var_os(CHILD).is_none() {
        in_child("an_idle_process_is_not_woken_by_the_monitor");
        return;
    }
    let (runtime, reports) = watched(2, Duration::from_millis(10));
    runtime.block_on(|| spawn(|| ()).join().unwrap());
    // Two equal readings half a second apart, where the monitor would have looked a hundred times.
    let mut before = monitor_switches();
    wait_for("the monitor to sleep", || {
        std::thread::sleep(Duration::from_millis(500));
        let now = monitor_switches();
        std::mem::replace(&mut before, now) == now && now.is_some()
    });
    // The monitor wakes again when a fiber holds a worker.
    let seen = reports.clone();
    runtime.block_on(|| spins_until(move || !seen.lock().unwrap().is_empty()));
    assert!(report_of(&reports, "block_on").is_some());
}

/// Keeps the text of every event up to a level.
struct Recorder(Arc<Mutex<Vec<String>>>, tracing::Level);

impl tracing::Subscriber for Recorder {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.level() <= &self.1
    }
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        struct Text(String);
        impl tracing::field::Visit for Text {
            fn record_debug(&mut self, field: &tracing::field::Field, value: &dyn std::fmt::Debug) {
                self.0.push_str(&format!("{field}={value:?} "));
            }
        }
        let mut text = Text(event.metadata().level().to_string() + " ");
        event.record(&mut text);
        self.0.lock().unwrap().push(text.0);
    }
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

#[test]
fn hogs_are_warned_of_through_tracing_at_most_once_a_second() {
    if std::env::var_os(CHILD).is_none() {
        in_child("hogs_are_warned_of_through_tracing_at_most_once_a_second");
        return;
    }
    let lines = Arc::new(Mutex::new(Vec::new()));
    tracing::subscriber::set_global_default(Recorder(lines.clone(), tracing::Level::DEBUG)).unwrap();
    let builder: Builder = Runtime::builder();
    let runtime = common::start(builder.workers(1).hog_limit(Duration::from_millis(5))).unwrap();
    let handle = runtime.handle();
    let began = Instant::now();
    let done = AtomicBool::new(false);
    runtime.block_on(|| {
        // Each turn is a hog of its own.
        while !done.load(Ordering::Relaxed) {
            let before = handle.metrics().workers[0].hogs;
            spins_until(|| handle.metrics().workers[0].hogs > before);
            yield_now();
            done.store(handle.metrics().workers[0].hogs >= 10, Ordering::Relaxed);
        }
    });
    let seconds = began.elapsed().as_secs() as usize;
    let lines = lines.lock().unwrap();
    let warnings: Vec<&String> = lines.iter().filter(|line| line.starts_with("WARN")).collect();
    assert!((1..=seconds + 1).contains(&warnings.len()), "{} warnings in {seconds} s", warnings.len());
    for warning in warnings {
        assert!(warning.contains("holds its worker") && warning.contains("block_on"), "{warning}");
        assert_eq!(warning.lines().count(), 1, "{warning}");
    }
    let stack =
        lines.iter().find(|line| line.starts_with("DEBUG")).expect("stacks come at the level of debug");
    assert!(stack.contains("spins_until"), "{stack}");
}

#[test]
fn a_hog_is_not_interrupted_when_no_stack_is_wanted() {
    if std::env::var_os(CHILD).is_none() {
        in_child("a_hog_is_not_interrupted_when_no_stack_is_wanted");
        return;
    }
    let lines = Arc::new(Mutex::new(Vec::new()));
    tracing::subscriber::set_global_default(Recorder(lines.clone(), tracing::Level::WARN)).unwrap();
    let runtime = common::start(Runtime::builder().workers(1).hog_limit(Duration::from_millis(5))).unwrap();
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    // A signal would end this call with an error.
    let poll = move || {
        let mut wanted = libc::pollfd { fd: ours.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: one pollfd, alive through the call.
        fiber_runtime::hook::disabled(|| unsafe { libc::poll(&mut wanted, 1, -1) })
    };
    let poller = runtime.handle().spawn_with(FiberBuilder::new().name("poller"), poll);
    wait_for("the warning", || !lines.lock().unwrap().is_empty());
    theirs.write_all(b"!").unwrap();
    assert_eq!(poller.join().unwrap(), 1);
    let warning = lines.lock().unwrap()[0].clone();
    assert!(warning.contains("poller") && warning.contains("offload"), "{warning}");
}

#[test]
fn without_a_subscriber_a_blocked_worker_is_reported_on_standard_error_once() {
    const TEST: &str = "without_a_subscriber_a_blocked_worker_is_reported_on_standard_error_once";
    if std::env::var_os(CHILD).is_none() {
        let text = in_child(TEST);
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("fiber-runtime: ")).collect();
        let [line] = lines[..] else { panic!("one line is expected:\n{text}") };
        assert!(line.contains("'reader'") && line.contains("fiber_runtime::offload"), "{line}");
        return;
    }
    let runtime = common::start(Runtime::builder().workers(1).hog_limit(Duration::from_millis(100))).unwrap();
    let hogs = || runtime.metrics().total().hogs;
    for _ in 0..3 {
        let before = hogs();
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        let read = move || fiber_runtime::hook::disabled(|| ours.read(&mut [0; 8])).unwrap();
        let reader = runtime.handle().spawn_with(FiberBuilder::new().name("reader"), read);
        wait_for("the reader to be counted", || hogs() > before);
        drop(theirs);
        assert_eq!(reader.join().unwrap(), 0);
    }
}

#[test]
fn without_a_subscriber_a_long_computation_is_reported_on_standard_error() {
    const TEST: &str = "without_a_subscriber_a_long_computation_is_reported_on_standard_error";
    if std::env::var_os(CHILD).is_none() {
        let text = in_child(TEST);
        let line = text.lines().find(|line| line.starts_with("fiber-runtime: ")).expect(&text);
        assert!(line.contains("with a computation") && line.contains("yield_now"), "{line}");
        return;
    }
    let runtime = common::start(Runtime::builder().workers(1).hog_limit(Duration::from_millis(250))).unwrap();
    let handle = runtime.handle();
    runtime.block_on(|| while handle.metrics().total().hogs == 0 {});
    // The monitor counts before it writes, and makes its next report only after that.
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    runtime.spawn(move || fiber_runtime::hook::disabled(|| ours.read(&mut [0; 8])).unwrap()).detach();
    wait_for("the next report", || runtime.metrics().total().hogs > 1);
    drop(theirs);
}

#[test]
fn a_fiber_whose_thread_gets_no_processor_is_not_reported() {
    const LIMIT: Duration = Duration::from_millis(5);
    let (runtime, reports) = watched(1, LIMIT);
    let processor = one_processor();
    let stop = Arc::new(AtomicBool::new(false));
    // This thread takes the processor, and the worker gets what it leaves: next to nothing.
    let busy = std::thread::spawn({
        let stop = stop.clone();
        move || {
            run_on(processor);
            while !stop.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        }
    });
    runtime.block_on(|| {
        run_on(processor);
        set_scheduling(libc::SCHED_IDLE);
        let began = Instant::now();
        while began.elapsed() < 40 * LIMIT {
            std::hint::spin_loop();
        }
        set_scheduling(libc::SCHED_OTHER);
    });
    stop.store(true, Ordering::Relaxed);
    busy.join().unwrap();
    for report in &*reports.lock().unwrap() {
        assert!(report.processor >= Some(LIMIT), "the machine was busy, not the fiber: {report}");
    }
}

/// The number of a processor that this process may use.
fn one_processor() -> usize {
    // SAFETY: a set of zeros is valid and empty, and the kernel fills it in.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        assert_eq!(libc::sched_getaffinity(0, size_of_val(&set), &mut set), 0);
        (0..libc::CPU_SETSIZE as usize).find(|&processor| libc::CPU_ISSET(processor, &set)).unwrap()
    }
}

/// Binds the calling thread to a processor.
fn run_on(processor: usize) {
    // SAFETY: a set of zeros is valid and empty; the kernel reads it.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(processor, &mut set);
        assert_eq!(libc::sched_setaffinity(0, size_of_val(&set), &set), 0);
    }
}

/// With `SCHED_IDLE`, every other thread of the processor runs before the calling one.
fn set_scheduling(policy: i32) {
    let parameter = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel reads the parameter.
    assert_eq!(unsafe { libc::sched_setscheduler(0, policy, &parameter) }, 0);
}
