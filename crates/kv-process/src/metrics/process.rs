//! What the kernel knows about this process, under the names every Prometheus client library uses.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use fiber_runtime::sim::is_simulated;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::cgroup;
use super::text::Text;

/// Linux reports times in ticks of this length on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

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

/// Reads a file of the kernel. A simulated host has none: their figures would differ in each run.
fn read(path: impl AsRef<Path>) -> std::io::Result<String> {
    if is_simulated() { Err(std::io::ErrorKind::NotFound.into()) } else { fs::read_to_string(path) }
}

/// The ID of this process; 1 on a simulated host.
#[doc(hidden)]
pub fn id() -> u32 {
    if is_simulated() { 1 } else { std::process::id() }
}

/// Reads the kernel's figures; zeros where `/proc` is not there.
pub fn usage() -> Usage {
    let mut usage = Usage::default();
    if let Ok(status) = read("/proc/self/status") {
        for line in status.lines() {
            let Some((key, value)) = line.split_once(':') else { continue };
            let number = || value.split_whitespace().next().and_then(|number| number.parse::<u64>().ok());
            match key {
                "VmRSS" => usage.resident_bytes = number().unwrap_or(0) * 1024,
                "VmSize" => usage.virtual_bytes = number().unwrap_or(0) * 1024,
                "Threads" => usage.threads = number().unwrap_or(0),
                _ => {}
            }
        }
    }
    if let Ok(stat) = read("/proc/self/stat") {
        // The program's name stands in parentheses and may hold blanks; fields are counted behind
        // it.
        let fields: Vec<&str> =
            stat.rsplit_once(')').map_or(Vec::new(), |(_, rest)| rest.split_whitespace().collect());
        let ticks =
            |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok()).unwrap_or(0.0);
        usage.cpu_seconds = (ticks(11) + ticks(12)) / TICKS_PER_SECOND;
        usage.system_seconds = ticks(12) / TICKS_PER_SECOND;
        usage.started = boot_time() + ticks(19) / TICKS_PER_SECOND;
    }
    usage
}

/// A figure of the kernel that it gives in KiB; 0 if it is not there.
#[doc(hidden)]
pub fn kernel_bytes(file: &str, name: &str) -> u64 {
    let text = read(file).unwrap_or_default();
    let number = text.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    number.unwrap_or(0_u64) * 1024
}

/// The memory that this process may take: that of its container, or of the machine.
#[doc(hidden)]
pub fn usable_memory_bytes() -> u64 {
    /// The status asks every few seconds, and the answer takes a dozen files.
    static LAST: Spin<Option<(Instant, u64)>> = Spin::new(None);
    if is_simulated() {
        return 0;
    }
    let now = time::now();
    if let Some((_, bytes)) = LAST.lock(|last| *last).filter(|(read_at, _)| now < *read_at + LIMIT_PERIOD) {
        return bytes;
    }
    let bytes = container_memory_bytes().unwrap_or_else(machine_memory_bytes);
    LAST.lock(|last| *last = Some((now, bytes)));
    bytes
}

/// The limit of its control group, if that is within the memory of the machine.
#[doc(hidden)]
pub fn container_memory_bytes() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    // Some containers show their limit as the memory of the machine.
    cgroup::memory_limit(Path::new("/")).filter(|limit| *limit <= machine_memory_bytes())
}

fn machine_memory_bytes() -> u64 {
    kernel_bytes("/proc/meminfo", "MemTotal:")
}

/// When the machine was started, in seconds since 1970.
fn boot_time() -> f64 {
    let text = read("/proc/stat").unwrap_or_default();
    let time = text.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok());
    time.unwrap_or(0.0)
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
