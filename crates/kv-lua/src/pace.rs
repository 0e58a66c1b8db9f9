//! Asks a [`Meter`] often enough whether a script may go on, also inside Lua's C code.
//!
//! A *step* is an instruction of the virtual machine, or one round of a C loop whose length a
//! script chooses. Lua counts the instructions, and `c/guards.h` reports the rounds. One step can
//! read a whole string or table, so the steps between two checks become fewer as the data grows.
//!
//! A thread runs one virtual machine at a time, so the state is in thread-locals.

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::ptr;

use mlua::{Lua, Result, ffi};

use crate::stack::State;

/// Decides whether the script of this thread may go on.
pub trait Meter {
    /// Returns false to stop the script. `used_bytes` is the memory of its virtual machine, and
    /// `has_long_string` says whether that has ever had a string of 16 KiB or more.
    /// A panic in this function aborts the process.
    fn may_go_on(used_bytes: usize, has_long_string: bool) -> bool;
}

/// Steps between two checks while the data is small.
const MAX_STEPS: usize = 200;

/// The bytes of strings that the steps between two checks may read. That takes about a second in
/// the slowest functions.
const BYTES_BETWEEN_CHECKS: usize = 256 << 20;

/// A walk through tables is faster than the slowest functions on strings, by at least this factor.
const TABLE_SPEEDUP: usize = 16;

/// A smaller table is resized in less than a millisecond, even if all its keys collide.
const LARGE_TABLE_BYTES: usize = 16 << 10;

thread_local! {
    /// No string of the virtual machine is longer, apart from those that `c/guards.h` calls short.
    static LONGEST_STRING_BYTES: Cell<usize> = const { Cell::new(0) };
    /// Rounds of C loops until the next check.
    static ROUNDS_LEFT: Cell<usize> = const { Cell::new(0) };
}

// Internal functions of Lua.
unsafe extern "C-unwind" {
    fn luaD_throw(state: State, status: c_int) -> !;
    fn luaM_realloc_(state: State, block: *mut c_void, old_bytes: usize, new_bytes: usize) -> *mut c_void;
    fn luaS_newlstr(state: State, text: *const c_char, length: usize) -> *mut c_void;
}

/// Lets `M` stop all code that `lua` runs or compiles from now on. `lua` is new, and replaces the
/// former virtual machine of this thread.
///
/// The code fails with a memory error, for which Lua calls no error handler. If a script catches
/// the error, its next instruction fails again.
///
/// # Errors
/// Lua has no memory.
pub fn limit<M: Meter>(lua: &Lua) -> Result<()> {
    LONGEST_STRING_BYTES.set(0);
    // SAFETY: `exec_raw` passes a live thread. New coroutines inherit its hook.
    unsafe { lua.exec_raw((), |state| set_hook(state, check::<M>, MAX_STEPS)) }
}

/// Returns the number of steps until the next check.
fn steps_between_checks(longest_string_bytes: usize, used_bytes: usize) -> usize {
    let bytes_of_step = longest_string_bytes + used_bytes / TABLE_SPEEDUP;
    (BYTES_BETWEEN_CHECKS / bytes_of_step.max(1)).clamp(1, MAX_STEPS)
}

/// Schedules the next check. Raises nothing.
///
/// # Safety
/// `state` is alive.
unsafe fn set_hook(state: State, hook: ffi::lua_Hook, steps: usize) {
    ROUNDS_LEFT.set(steps);
    // SAFETY: the call only sets fields of the thread.
    unsafe { ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, steps as c_int) };
}

/// The hook, a raising function.
///
/// # Safety
/// `state` is the running thread.
unsafe extern "C-unwind" fn check<M: Meter>(state: State, _: *mut ffi::lua_Debug) {
    /// The ABI keeps a panic out of Lua's frames.
    extern "C" fn may_go_on<M: Meter>(used_bytes: usize) -> bool {
        M::may_go_on(used_bytes, LONGEST_STRING_BYTES.get() > 0)
    }
    // SAFETY: counting the memory raises nothing. A memory error needs no value on the stack.
    unsafe {
        let used_bytes = (ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0) as usize) << 10;
        if !may_go_on::<M>(used_bytes) {
            set_hook(state, check::<M>, 1);
            luaD_throw(state, ffi::LUA_ERRMEM);
        }
        let longest_string_bytes = LONGEST_STRING_BYTES.get().min(used_bytes);
        LONGEST_STRING_BYTES.set(longest_string_bytes);
        set_hook(state, check::<M>, steps_between_checks(longest_string_bytes, used_bytes));
    }
}

/// Counts one round of a C loop. A raising function.
///
/// # Safety
/// `state` is the running thread.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C-unwind" fn kv_lua_step(state: State) {
    let left = ROUNDS_LEFT.get();
    if left > 1 {
        ROUNDS_LEFT.set(left - 1);
        return;
    }
    // SAFETY: the only hook of Lua in this program is `check`, which ignores its second argument.
    unsafe {
        if let Some(check) = ffi::lua_gethook(state) {
            check(state, ptr::null_mut());
        }
    }
}

/// Makes the next step of a thread a check. Raises nothing.
///
/// # Safety
/// `state` is alive.
#[unsafe(no_mangle)]
unsafe extern "C" fn kv_lua_hurry(state: State) {
    // SAFETY: the calls only read and set fields of the thread.
    unsafe {
        if let Some(check) = ffi::lua_gethook(state) {
            set_hook(state, check, 1);
        }
    }
}

/// Notes the length of a new string. Raises nothing.
///
/// # Safety
/// `state` is the running thread.
#[unsafe(no_mangle)]
unsafe extern "C" fn kv_lua_note_string(state: State, bytes: usize) {
    LONGEST_STRING_BYTES.set(LONGEST_STRING_BYTES.get().max(bytes));
    // SAFETY: the running thread is alive.
    unsafe { kv_lua_hurry(state) }
}

/// Creates the string for a word that the compiler has read, as a step. A raising function.
///
/// # Safety
/// `state` is the running thread, and `text` has `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn kv_lua_new_word(state: State, text: *const c_char, length: usize) -> *mut c_void {
    // SAFETY: the compiler expects a memory error from this call.
    unsafe {
        kv_lua_step(state);
        luaS_newlstr(state, text, length)
    }
}

/// Allocates or frees a part of a table. A raising function.
///
/// # Safety
/// `state` is alive, and `block` is null or has `old_bytes` from Lua's allocator.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn kv_lua_resize_table(
    state: State,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    if block.is_null() && new_bytes == 0 {
        // Lua also allocates and frees the empty parts of a table.
        return block;
    }
    // SAFETY: the arguments are those that Lua has for this call.
    unsafe {
        if new_bytes >= LARGE_TABLE_BYTES {
            kv_lua_hurry(state);
        }
        luaM_realloc_(state, block, old_bytes, new_bytes)
    }
}
