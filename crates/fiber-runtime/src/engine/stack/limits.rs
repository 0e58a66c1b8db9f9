//! The kernel's limits that stacks count against, read from `/proc`.
//!
//! A limit whose file cannot be read is unknown. No function here parks a fiber.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};

use crate::engine::fiber::plain_calls::disabled;

/// Returns `vm.max_map_count`, the most mappings that a process may have.
pub(super) fn max_mappings() -> Option<usize> {
    read("/proc/sys/vm/max_map_count")?.trim().parse().ok()
}

/// Counts the mappings of the process. It takes about a millisecond for each 3,000.
pub(super) fn count_mappings() -> Option<usize> {
    disabled(|| {
        let mut lines = BufReader::new(File::open("/proc/self/maps").ok()?);
        let mut count = 0;
        while lines.skip_until(b'\n').ok()? > 0 {
            count += 1;
        }
        Some(count)
    })
}

/// Returns the bytes that the process may still reserve, and the name of the limit that says so.
/// Most processes have no such limit.
pub(super) fn free_address_space() -> Option<(usize, &'static str)> {
    let below = |resource, used| {
        let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: 0 };
        // SAFETY: the structure lives through the call.
        unsafe { libc::getrlimit(resource, &raw mut limit) };
        let limit = (limit.rlim_cur != libc::RLIM_INFINITY).then_some(limit.rlim_cur as usize)?;
        Some(limit.saturating_sub(bytes_of(&read("/proc/self/status")?, used)?))
    };
    let is_strict = read("/proc/sys/vm/overcommit_memory").is_some_and(|mode| mode.trim() == "2");
    let limits = [
        (below(libc::RLIMIT_AS, "VmSize:"), "the limit of address space (ulimit -v)"),
        (below(libc::RLIMIT_DATA, "VmData:"), "the limit of data (ulimit -d)"),
        (is_strict.then(uncommitted).flatten(), "the commit limit (vm.overcommit_memory=2)"),
    ];
    limits.into_iter().filter_map(|(free, name)| Some((free?, name))).min()
}

/// Whether this thread has no seccomp filter. A filter may kill the process for a rare system call.
pub(super) fn is_unfiltered() -> bool {
    read("/proc/thread-self/status").is_some_and(|status| status.contains("\nSeccomp:\t0\n"))
}

/// Returns the bytes that the machine can still promise without overcommit.
fn uncommitted() -> Option<usize> {
    let memory = read("/proc/meminfo")?;
    Some(bytes_of(&memory, "CommitLimit:")?.saturating_sub(bytes_of(&memory, "Committed_AS:")?))
}

/// Returns the value of a line such as `VmSize:   1024 kB`.
fn bytes_of(text: &str, name: &str) -> Option<usize> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<usize>().ok()? << 10)
}

fn read(path: &str) -> Option<String> {
    // The name of a process in its status need not be UTF-8.
    disabled(|| fs::read(path)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}
