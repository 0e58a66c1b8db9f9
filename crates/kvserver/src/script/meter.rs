//! How far functions of Rust may go for a script. The virtual machine sees neither their time nor
//! their memory.

use std::cell::{Cell, RefCell};

use super::{Patience, Stop};

/// The error that a script gets when it is stopped.
const STOPPED: &str = "the script was stopped";

/// After so much work the clock is read.
const CHECK_WORK: usize = 1 << 16;

/// Longest result of one function, in bytes. No value and no reply is longer.
pub(super) const MAX_BYTES: usize = 64 << 20;

/// Most results of one function: the stack of Lua has no room for more.
const MAX_RESULTS: usize = 7000;

thread_local! {
    /// The meter of the script that this thread runs.
    static PATIENCE: RefCell<Option<Patience>> = const { RefCell::new(None) };
    static STOP: Cell<Option<Stop>> = const { Cell::new(None) };
    /// Work since the clock was read.
    static WORK: Cell<usize> = const { Cell::new(0) };
}

/// Begins a program. If one of its scripts is stopped, no further one of them runs.
pub(super) fn begin_program() {
    STOP.set(None);
}

/// Begins a script.
pub(super) fn begin(patience: &Patience) {
    PATIENCE.set(Some(patience.clone()));
}

/// Ends the script. It has had no effect.
pub(super) fn stop(stop: Stop) -> mlua::Error {
    STOP.set(STOP.get().or(Some(stop)));
    mlua::Error::runtime(STOPPED)
}

/// Why the program under way was stopped.
pub(super) fn stopped() -> Option<Stop> {
    STOP.get()
}

/// Fails if the script has to end.
pub(super) fn check() -> mlua::Result<()> {
    let over = || PATIENCE.with_borrow(|patience| patience.as_ref().and_then(Patience::over));
    match stopped().or_else(over) {
        Some(reason) => Err(stop(reason)),
        None => Ok(()),
    }
}

/// Counts work, in bytes that are copied or looked at, and fails if the script has to end.
pub(super) fn spend(work: usize) -> mlua::Result<()> {
    let sum = WORK.get().saturating_add(work);
    if sum < CHECK_WORK {
        WORK.set(sum);
        return Ok(());
    }
    WORK.set(0);
    check()
}

/// Fails if a result of so many bytes is too long. Call it before the result grows.
pub(super) fn room(bytes: usize) -> mlua::Result<()> {
    spend(16)?;
    if bytes > MAX_BYTES { Err(mlua::Error::MemoryError("not enough memory".to_owned())) } else { Ok(()) }
}

/// Fails if a function has more results than it can return.
pub(super) fn results(count: usize) -> mlua::Result<()> {
    spend(16)?;
    if count > MAX_RESULTS { Err(mlua::Error::runtime("too many results to unpack")) } else { Ok(()) }
}
