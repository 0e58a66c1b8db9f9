//! Limits the time and the memory that Rust functions use for a script. The virtual machine counts
//! neither.
//!
//! Rust functions reserve Lua's memory once, because under a memory limit mlua makes a protected
//! call for each string and each table write. Large inputs take that slower path.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sim;
use kv_values::budget::{self, Part, SMALL_BYTES, Scratch};
use kv_values::clock::Clock;
use mlua::{Lua, Value};

use crate::{ScriptLimits, Stop, trial};

/// The error that a script gets when it is stopped.
const STOPPED: &str = "the script was stopped";

/// Memory of one virtual machine, unless the budget allows less. A script that needs more gets
/// an error.
pub(crate) const MEMORY_BYTES: usize = 256 << 20;

/// Upper bound for the memory of one Lua value beside the bytes of a string: its header, its slot
/// in a table, and the copy of that slot while the table grows.
pub(crate) const VALUE_BYTES: usize = 256;

/// The work between two readings of the clock.
const CHECK_WORK: usize = 1 << 16;

/// With this weight, the walks between two readings of the clock cover at most 1 GiB of slots.
const TABLE_BYTES_PER_WORK: usize = (1 << 30) / CHECK_WORK;

/// Longest result of one function, in bytes. No value and no reply is longer.
pub(crate) const MAX_BYTES: usize = 64 << 20;

/// Most results of one function: the stack of Lua has no room for more.
const MAX_RESULTS: usize = 7000;

/// What a script is charged in the simulator each time it reads the clock.
const SIMULATED_STEP: Duration = Duration::from_micros(100);

thread_local! {
    /// The meter of the script that this thread runs.
    static LIMITS: RefCell<Option<ScriptLimits>> = const { RefCell::new(None) };
    static STOP: Cell<Option<Stop>> = const { Cell::new(None) };
    /// The limit of the virtual machine, and its memory when the script began.
    static LIMIT: Cell<usize> = const { Cell::new(MEMORY_BYTES) };
    static BASE: Cell<usize> = const { Cell::new(0) };
    /// By how much the virtual machine has grown since then.
    static GROWTH: Cell<usize> = const { Cell::new(0) };
    static SCRATCH: RefCell<Scratch> = RefCell::default();
    /// Work since the clock was read.
    static WORK: Cell<usize> = const { Cell::new(0) };
    /// The sum of these steps for the program in progress.
    static SIMULATED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Begins a program. If one of its scripts is stopped, no further one of them runs.
#[inline]
pub fn begin_program() {
    STOP.set(None);
    SIMULATED.take();
    trial::begin();
}

/// The time for a script. A simulated clock stands still while code runs, so there a script pays
/// for its work, and an endless one times out.
#[inline]
pub fn now(clock: Clock) -> Instant {
    if cfg!(feature = "sim") && sim::is_simulated() {
        SIMULATED.set(SIMULATED.get() + SIMULATED_STEP);
        return clock.now() + SIMULATED.get();
    }
    clock.now()
}

/// Begins a script.
pub(crate) fn begin(lua: &Lua, limits: &ScriptLimits) {
    LIMITS.with_borrow_mut(|own| match own {
        // Most scripts of a thread share both, and a clone would take four atomic operations.
        Some(own) if Arc::ptr_eq(&own.killed, &limits.killed) && Arc::ptr_eq(&own.budget, &limits.budget) => {
            let ScriptLimits { clock, until, killed: _, budget: _, is_reader, is_trial } = *limits;
            own.clock = clock;
            own.until = until;
            own.is_reader = is_reader;
            own.is_trial = is_trial;
        }
        _ => *own = Some(limits.clone()),
    });
    BASE.set(lua.used_memory());
    GROWTH.set(0);
    // A machine can reach its limit between two charges, so the limits of all fit into the budget.
    let room = if limits.is_reader { limits.budget.share() } else { limits.budget.limit() / 2 };
    LIMIT.set(MEMORY_BYTES.min(BASE.get() + room));
    lua.set_memory_limit(LIMIT.get()).expect("the virtual machine has had a limit before");
}

/// Ends the charge for the memory of a script, after which the virtual machine has `used_bytes`.
/// Returns by how much that has grown.
pub(crate) fn end(used_bytes: usize) -> usize {
    SCRATCH.take();
    let growth = used_bytes.saturating_sub(BASE.replace(usize::MAX));
    budget::note_peak(growth);
    growth
}

/// The sum of all footprints. Relaxed: no other data depends on it.
static FOOTPRINTS: AtomicUsize = AtomicUsize::new(0);

/// The memory of all virtual machines of this process after their last scripts.
pub fn memory_bytes() -> usize {
    // Simulations share a process, and each must depend only on its seed.
    if cfg!(feature = "sim") && sim::is_simulated() { 0 } else { FOOTPRINTS.load(Ordering::Relaxed) }
}

/// The share of one virtual machine in [`memory_bytes`].
#[derive(Default)]
pub(crate) struct Footprint(usize);

impl Footprint {
    /// The share changes in these steps, so that few scripts write to the shared counter.
    const STEP_BYTES: usize = 16 << 10;

    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % Footprint::STEP_BYTES;
        if bytes != self.0 {
            FOOTPRINTS.fetch_add(bytes.wrapping_sub(self.0), Ordering::Relaxed);
            self.0 = bytes;
        }
    }
}

impl Drop for Footprint {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The meter of the virtual machine itself. It also charges the machine's growth.
pub(crate) struct Machine;

impl kv_lua::Meter for Machine {
    fn may_go_on(used_bytes: usize, has_long_string: bool) -> bool {
        GROWTH.set(used_bytes.saturating_sub(BASE.get()));
        let has_short_steps = used_bytes <= trial::MAX_MACHINE_BYTES && !has_long_string;
        (has_short_steps || end_trial().is_ok()) && hold(0).is_ok() && check().is_ok()
    }
}

/// Charges `bytes` that a function holds outside of the virtual machine, until Lua goes on.
#[inline]
pub(crate) fn hold(bytes: usize) -> mlua::Result<()> {
    let bytes = GROWTH.get() + bytes;
    if bytes < SMALL_BYTES { Ok(()) } else { charge(bytes) }
}

#[cold]
fn charge(bytes: usize) -> mlua::Result<()> {
    if bytes > trial::MAX_BYTES {
        end_trial()?;
    }
    let charge = |it: &ScriptLimits| SCRATCH.with_borrow_mut(|own| own.set(&it.budget, Part::Scripts, bytes));
    let fits = LIMITS.with_borrow(|limits| limits.as_ref().is_none_or(charge));
    if fits { Ok(()) } else { Err(stop(Stop::Budget)) }
}

/// Fails if the script runs in a trial.
pub(crate) fn end_trial() -> mlua::Result<()> {
    let is_trial = LIMITS.with_borrow(|limits| limits.as_ref().is_some_and(|it| it.is_trial));
    if is_trial { Err(stop(Stop::Late)) } else { Ok(()) }
}

/// Ends the script. It has had no effect.
#[cold]
pub(crate) fn stop(stop: Stop) -> mlua::Error {
    STOP.set(STOP.get().or(Some(stop)));
    mlua::Error::runtime(STOPPED)
}

/// Why the program in progress was stopped.
#[inline]
pub fn stopped() -> Option<Stop> {
    STOP.get()
}

/// Fails if the script has to end.
#[inline(never)]
fn check() -> mlua::Result<()> {
    let over = || LIMITS.with_borrow(|limits| limits.as_ref().and_then(ScriptLimits::over));
    match stopped().or_else(over) {
        Some(reason) => Err(stop(reason)),
        None => Ok(()),
    }
}

/// Fails if the script was killed. It runs before a command and reads no clock: the command reads
/// the clock for its statistics, and stops a script that is late.
pub(crate) fn check_killed() -> mlua::Result<()> {
    let is_killed = LIMITS.with_borrow(|limits| limits.as_ref().is_some_and(ScriptLimits::is_killed));
    if is_killed || stopped().is_some() { check() } else { Ok(()) }
}

/// Counts work, in bytes that are copied or looked at, and fails if the script has to end.
#[inline]
pub(crate) fn spend(work: usize) -> mlua::Result<()> {
    let sum = WORK.get().saturating_add(work);
    if sum < CHECK_WORK {
        WORK.set(sum);
        return Ok(());
    }
    WORK.set(0);
    check()
}

/// Counts a walk through a table. Its empty slots are invisible, and may fill the virtual machine.
#[inline]
pub(crate) fn spend_on_table() -> mlua::Result<()> {
    spend(BASE.get().saturating_add(GROWTH.get()) / TABLE_BYTES_PER_WORK)
}

/// Fails if a result of length `bytes` is too long. Call it before the result grows.
#[inline]
pub(crate) fn room(bytes: usize) -> mlua::Result<()> {
    spend(16)?;
    if bytes < SMALL_BYTES { Ok(()) } else { large_room(bytes) }
}

#[inline(never)]
fn large_room(bytes: usize) -> mlua::Result<()> {
    if bytes > MAX_BYTES {
        return Err(mlua::Error::MemoryError("not enough memory".to_owned()));
    }
    // The result is copied to a string of Lua.
    hold(2 * bytes)
}

/// Fails if a function has more results than it can return.
pub(crate) fn results(count: usize) -> mlua::Result<()> {
    spend(16)?;
    if count > MAX_RESULTS { Err(mlua::Error::runtime("too many results to unpack")) } else { Ok(()) }
}

/// Memory that Rust code may allocate in the virtual machine without a check of each allocation.
///
/// Under a memory limit, `mlua` wraps each new string and each write to a table in a protected
/// call, which costs several times as much as the operation. A reservation lifts the limit until it
/// is dropped. No Lua code may run meanwhile.
pub(crate) struct Reservation<'a> {
    lua: &'a Lua,
    /// The limit to restore, if it was lifted.
    limit: Option<usize>,
}

/// Reserves `bytes`. If they do not fit, the limit stays, and the allocation that passes it fails.
#[inline]
pub(crate) fn reserve(lua: &Lua, bytes: usize) -> Reservation<'_> {
    let fits = lua.used_memory().saturating_add(bytes) <= LIMIT.get();
    Reservation { lua, limit: if fits { lua.set_memory_limit(0).ok() } else { None } }
}

impl Drop for Reservation<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(limit) = self.limit {
            self.lua.set_memory_limit(limit).expect("the limit could be lifted");
        }
    }
}

/// Creates a string under a [`Reservation`].
pub(crate) fn string(lua: &Lua, bytes: &[u8]) -> mlua::Result<Value> {
    let _reservation = reserve(lua, bytes.len() + VALUE_BYTES);
    lua.create_string(bytes).map(Value::String)
}
