//! The guards below stacks, and the mappings that they cost before Linux 6.13.
//!
//! A guard is a marker in the page table (`MADV_GUARD_INSTALL`), which does not split its mapping.
//! Older kernels get `mprotect`, so there each stack is two mappings, and `vm.max_map_count` limits
//! those. A process without a free mapping cannot allocate memory or start a thread, so stacks
//! leave a reserve:
//!
//! ```text
//!   vm.max_map_count = the other mappings of the process + reserve + 2 * capacity
//! ```
//!
//! No stack goes without a guard. Beyond the capacity there is no stack.

use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use super::limits;
use crate::engine::fiber::plain_calls::disabled;
use crate::spin::Spin;
use crate::sys;

/// `MADV_GUARD_INSTALL`, Linux 6.13; not yet in libc.
const MADV_GUARD_INSTALL: i32 = 102;

/// The kernel's default for `vm.max_map_count`.
const DEFAULT_LIMIT: usize = 65_530;
/// The lowest value that a report recommends. Several distributions set it.
const RECOMMENDED_LIMIT: usize = 1 << 20;
/// The reserve is one in `RESERVE_SHARE` of the mappings that stacks could have.
const RESERVE_SHARE: usize = 16;
/// The smallest reserve, unless that is more than half of those mappings.
const MIN_RESERVE: usize = 1024;
/// The fewest new guards between two counts of the mappings.
const COUNT_STEP: usize = 1024;
/// While stacks are refused, the pause after a count is `COUNT_PAUSE` times as long as the count.
const COUNT_PAUSE: u32 = 200;

/// Whether guards are markers. Relaxed: each thread that finds it unknown finds out for itself.
static KIND: AtomicU8 = AtomicU8::new(UNKNOWN);
const UNKNOWN: u8 = 0;
const MARKER: u8 = 1;
const MPROTECT: u8 = 2;

/// Held during a count, so that no guard is added meanwhile.
static BUDGET: Spin<Budget> =
    Spin::new(Budget { limit: DEFAULT_LIMIT, others: 0, guards: 0, next_count: 0, pause_end: None });

/// The percentage of the capacity that has no guard yet. Relaxed: it only saves taking the lock.
static UNUSED_PERCENT: AtomicU8 = AtomicU8::new(100);

/// Guards the first `length` bytes of a new slot, and returns its address. Calls `new_slot` only if
/// there are mappings for the guard.
///
/// # Safety
/// `new_slot` returns mapped memory of more than `length` bytes that nothing else uses.
pub(super) unsafe fn install(length: usize, new_slot: impl Fn() -> io::Result<usize>) -> io::Result<usize> {
    if are_markers() {
        let low = new_slot()?;
        // SAFETY: the caller meets this function's conditions.
        match unsafe { sys::madvise(low, length, MADV_GUARD_INSTALL) } {
            // Locked memory takes no markers. This one slot stays unused.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                KIND.store(MPROTECT, Ordering::Relaxed)
            }
            result => return result.map(|()| low),
        }
    }
    with_budget(|budget| budget.check(0, |_| 1).map(|()| budget.guards += 1))?;
    let low = new_slot().inspect_err(|_| forget())?;
    // SAFETY: the caller meets this function's conditions.
    unsafe { sys::protect_none(low, length) }.map(|()| low).map_err(|error| {
        // The rest of the program has taken the mappings since the last count.
        with_budget(|budget| {
            budget.guards -= 1;
            budget.count();
            budget.check(0, |_| 1).err().unwrap_or(error)
        })
    })
}

/// Installs several guards with one system call. Returns false if the kernel has not installed all.
///
/// # Safety
/// The ranges are mapped, and nothing uses them.
pub(super) unsafe fn install_all(guards: &[libc::iovec]) -> bool {
    // SAFETY: the caller meets this function's conditions.
    are_markers() && unsafe { sys::madvise_all(guards, MADV_GUARD_INSTALL) }
}

/// Lets the kernel merge a leaked slot with its neighbours, which frees its mappings.
///
/// # Safety
/// The range is the guard of a stack on which nothing runs again.
pub(crate) unsafe fn remove_guard(low: usize, length: usize) {
    // SAFETY: the caller meets this function's conditions. If the call fails, the guard stays.
    if unsafe { sys::unprotect(low, length) }.is_ok() {
        forget();
    }
}

/// Notes that a guard is gone.
pub(super) fn forget() {
    if !are_markers() {
        with_budget(|budget| budget.guards = budget.guards.saturating_sub(1));
    }
}

/// Whether `percent` of the capacity is certainly free. It always is with markers.
#[inline]
pub(crate) fn is_unused(percent: u8) -> bool {
    UNUSED_PERCENT.load(Ordering::Relaxed) >= percent
}

/// Checks that `wanted(capacity)` more fibers can get a stack, if `idle` stacks are in caches.
pub(crate) fn check(idle: usize, wanted: impl Fn(usize) -> usize) -> io::Result<()> {
    if are_markers() { Ok(()) } else { with_budget(|budget| budget.check(idle, wanted)) }
}

/// Whether the kernel takes guard markers.
pub(super) fn are_markers() -> bool {
    if KIND.load(Ordering::Relaxed) == UNKNOWN
        && let Ok(works) = try_marker()
    {
        KIND.store(if works { MARKER } else { MPROTECT }, Ordering::Relaxed);
    }
    KIND.load(Ordering::Relaxed) == MARKER
}

/// Returns whether a page faults once it has a marker. An emulator may accept advice and ignore it.
fn try_marker() -> io::Result<bool> {
    let length = sys::page_size();
    let page = sys::map_reserve(length)?;
    // SAFETY: the page was mapped just now, and only these calls use it.
    unsafe {
        let works = sys::madvise(page, length, MADV_GUARD_INSTALL).is_ok()
            && sys::madvise(page, length, libc::MADV_POPULATE_READ)
                .is_err_and(|error| error.raw_os_error() == Some(libc::EFAULT));
        sys::unmap(page, length).map(|()| works)
    }
}

fn with_budget<R>(change: impl FnOnce(&mut Budget) -> R) -> R {
    BUDGET.lock(|budget| {
        // A count is timed by the real clock, also in a simulation.
        let result = disabled(|| change(budget));
        UNUSED_PERCENT.store((budget.unused() * 100 / budget.capacity().max(1)) as u8, Ordering::Relaxed);
        result
    })
}

/// The mappings of a process whose guards are made by `mprotect`.
struct Budget {
    /// `vm.max_map_count`.
    limit: usize,
    /// The mappings that belonged to no stack at the last count.
    others: usize,
    guards: usize,
    /// The number of guards at which the mappings are counted again.
    next_count: usize,
    /// Until this instant, a refusal relies on the last count.
    pause_end: Option<Instant>,
}

impl Budget {
    /// The most stacks that the process may have.
    fn capacity(&self) -> usize {
        let room = self.limit.saturating_sub(self.others);
        let reserve = (room / RESERVE_SHARE).max(MIN_RESERVE.min(room / 2));
        (room - reserve) / 2
    }

    fn unused(&self) -> usize {
        self.capacity().saturating_sub(self.guards)
    }

    fn check(&mut self, idle: usize, wanted: impl Fn(usize) -> usize) -> io::Result<()> {
        let fits = |budget: &Budget| budget.unused() + idle >= wanted(budget.capacity());
        if self.guards >= self.next_count {
            self.count();
        }
        if fits(self) {
            return Ok(());
        }
        // An operator may have raised the limit, or the program may have freed mappings.
        if self.pause_end.is_none_or(|end| Instant::now() >= end) {
            self.count();
        }
        if fits(self) { Ok(()) } else { Err(self.shortage(idle, wanted(self.capacity()))) }
    }

    fn count(&mut self) {
        let began = Instant::now();
        self.limit = limits::max_mappings().unwrap_or(self.limit);
        if let Some(all) = limits::count_mappings() {
            self.others = all.saturating_sub(2 * self.guards);
        }
        self.next_count = self.guards + (self.guards.min(self.unused()) / 2).max(COUNT_STEP);
        self.pause_end = Some(began + (began.elapsed() * COUNT_PAUSE).max(Duration::from_secs(1)));
    }

    /// Returns the error for `wanted` more stacks, with a limit that has room for twice as many.
    fn shortage(&self, idle: usize, wanted: usize) -> io::Error {
        let used = self.guards.saturating_sub(idle);
        let mappings = used.saturating_add(wanted).saturating_mul(4).saturating_add(self.others);
        // The setting is an `int`.
        let value = mappings.clamp(RECOMMENDED_LIMIT, 1 << 30).next_power_of_two();
        let message = format!(
            "vm.max_map_count={} has room for {} stacks, and {used} are in use: before Linux 6.13 each \
             stack takes two memory mappings; raise the limit with `sysctl -w vm.max_map_count={value}`",
            self.limit,
            self.capacity(),
        );
        io::Error::new(io::ErrorKind::OutOfMemory, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(limit: usize, others: usize) -> Budget {
        Budget { limit, others, guards: 0, next_count: 0, pause_end: None }
    }

    #[test]
    fn stacks_leave_a_reserve_of_mappings() {
        let capacity = |others| budget(DEFAULT_LIMIT, others).capacity();
        assert_eq!([100, 60_530, 65_330, 70_000].map(capacity), [30_670, 1988, 50, 0]);
    }

    #[test]
    fn the_recommended_limit_has_room_for_what_was_asked() {
        for wanted in [50_000, 1_000_000, 10_000_000] {
            let message = budget(DEFAULT_LIMIT, 100).shortage(0, wanted).to_string();
            let value = message.rsplit('=').next().unwrap().trim_end_matches('`').parse().unwrap();
            assert!(budget(value, 100).capacity() > wanted, "{message}");
        }
    }
}
