//! What the kernel knows about this process, under the names every Prometheus client library uses.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fiber_runtime::sim::is_simulated;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::cgroup;
use super::text::Text;

/// Linux reports times in ticks of this length on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

/// How often `INFO` reads the figures of the process again.
const SAMPLE_PERIOD: Duration = Duration::from_millis(100);

/// How often the limit of the container is read again.
const LIMIT_PERIOD: Duration = Duration::from_secs(60);

/// Memory and processor use of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Address space in bytes.
    pub virtual_bytes: u64,
    /// User and system time in seconds.
    pub cpu_seconds: f64,
    /// The system's part of it.
    pub system_seconds: f64,
    /// Threads.
    pub threads: u64,
    /// When the process was started, in seconds since 1970.
    pub started: f64,
}

/// The resident memory of this process.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    pub bytes: u64,
    pub peak_bytes: u64,
    /// Without the pages of files, which the kernel drops before it ends a process.
    pub anonymous_bytes: u64,
}

/// See [`recent`].
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub usage: Usage,
    pub resident: Resident,
    pub machine_bytes: u64,
}

/// Reads a file of the kernel. A simulated host has none: their figures would differ in each run.
fn read(path: impl AsRef<Path>) -> std::io::Result<String> {
    if is_simulated() {
        return Err(std::io::ErrorKind::NotFound.into());
    }
    // These files have the size 0, so `fs::read_to_string` would read them in many small steps.
    let mut text = String::with_capacity(4 << 10);
    fs::File::open(path)?.take(u64::MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// The ID of this process; 1 on a simulated host.
pub fn id() -> u32 {
    if is_simulated() { 1 } else { std::process::id() }
}

/// Reads the kernel's figures; zeros where `/proc` is not there.
pub fn usage() -> Usage {
    usage_with(resident())
}

/// The resident memory in `stat` is less exact.
fn usage_with(resident: Resident) -> Usage {
    let mut usage = Usage { resident_bytes: resident.bytes, ..Usage::default() };
    if let Ok(stat) = read("/proc/self/stat") {
        // The program's name stands in parentheses and may hold blanks; fields are counted behind
        // it.
        let mut rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace();
        let fields: [&str; 21] = std::array::from_fn(|_| rest.next().unwrap_or_default());
        let number = |index: usize| fields[index].parse::<u64>().unwrap_or(0);
        let ticks = |index| number(index) as f64;
        usage.threads = number(17);
        usage.virtual_bytes = number(20);
        usage.cpu_seconds = (ticks(11) + ticks(12)) / TICKS_PER_SECOND;
        usage.system_seconds = ticks(12) / TICKS_PER_SECOND;
        usage.started = boot_time() + ticks(19) / TICKS_PER_SECOND;
    }
    usage
}

/// Reads the kernel's figures; zeros where `/proc` is not there.
pub fn resident() -> Resident {
    let status = read("/proc/self/status").unwrap_or_default();
    let [bytes, peak_bytes, anonymous_bytes] =
        ["\nVmRSS:", "VmHWM:", "RssAnon:"].map(|name| figure(&status, name) * 1024);
    Resident { bytes, peak_bytes: peak_bytes.max(bytes), anonymous_bytes }
}

/// Returns figures that are at most [`SAMPLE_PERIOD`] old. Reading them takes longer than the rest
/// of `INFO`.
pub fn recent() -> Sample {
    static LAST: Spin<Option<(Instant, Sample)>> = Spin::new(None);
    sampled(&LAST, SAMPLE_PERIOD, || {
        let resident = resident();
        Sample { usage: usage_with(resident), resident, machine_bytes: machine_memory_bytes() }
    })
}

/// Returns what `read` has returned within `period`, or calls it.
fn sampled<T: Copy>(last: &Spin<Option<(Instant, T)>>, period: Duration, read: fn() -> T) -> T {
    // A simulation has its own time.
    if is_simulated() {
        return read();
    }
    let now = time::now();
    if let Some((_, figure)) = last.lock(|last| *last).filter(|(read_at, _)| now < *read_at + period) {
        return figure;
    }
    let figure = read();
    last.lock(|last| *last = Some((now, figure)));
    figure
}

/// The number after `name` in a file of the kernel; 0 if it is not there.
fn figure(text: &str, name: &str) -> u64 {
    let number = text.split_once(name).and_then(|(_, rest)| rest.split_ascii_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// The memory that this process may take: that of its container, or of the machine.
pub fn usable_memory_bytes() -> u64 {
    /// The status asks every few seconds, and the answer takes a dozen files.
    static LAST: Spin<Option<(Instant, u64)>> = Spin::new(None);
    sampled(&LAST, LIMIT_PERIOD, || container_memory_bytes().unwrap_or_else(machine_memory_bytes))
}

/// The limit of its control group, if that is within the memory of the machine.
pub fn container_memory_bytes() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    // Some containers show their limit as the memory of the machine.
    cgroup::memory_limit(Path::new("/")).filter(|limit| *limit <= machine_memory_bytes())
}

fn machine_memory_bytes() -> u64 {
    figure(&read("/proc/meminfo").unwrap_or_default(), "MemTotal:") * 1024
}

/// When the machine was started, in seconds since 1970.
fn boot_time() -> f64 {
    /// The file has a line for each CPU, and `INFO` may ask very often.
    static KNOWN: AtomicU64 = AtomicU64::new(0);
    if KNOWN.load(Relaxed) == 0 {
        KNOWN.store(figure(&read("/proc/stat").unwrap_or_default(), "\nbtime "), Relaxed);
    }
    KNOWN.load(Relaxed) as f64
}

/// Appends the process metrics.
pub fn encode(out: &mut String) {
    let usage = usage();
    let mut text = Text::new(out);
    text.gauge("process_resident_memory_bytes", "Resident memory size in bytes.", usage.resident_bytes);
    text.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", usage.virtual_bytes);
    text.counter(
        "process_cpu_seconds_total",
        "User and system CPU time spent in seconds.",
        usage.cpu_seconds,
    );
    text.gauge(
        "process_start_time_seconds",
        "Start time of the process since 1970 in seconds.",
        usage.started,
    );
    text.gauge("process_threads", "Threads of the process.", usage.threads);
    if !is_simulated()
        && let Ok(descriptors) = fs::read_dir("/proc/self/fd")
    {
        text.gauge("process_open_fds", "Open file descriptors.", descriptors.count());
    }
}
