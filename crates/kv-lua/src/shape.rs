//! Reads the shape of a table in constant time, which Lua's API cannot.

use std::ffi::{c_int, c_void};

use mlua::ffi;

use crate::stack::State;

/// The memory layout of a table in Lua 5.1.5, as its `lobject.h` declares it.
#[repr(C)]
struct Shape {
    _next: *const c_void,
    _tags: [u8; 4],
    metatable: *const c_void,
    _array_part: *const c_void,
    /// All tables without a hash part have the same address here.
    hash_part: *const c_void,
    _links: [*const c_void; 2],
    array_slots: c_int,
}

/// Whether the top of the stack is a table with `length` array slots and nothing else. Once these
/// are set, it equals a new one for every script. Raises nothing.
///
/// # Safety
/// The stack has a value, and the value at `empty` is a table without a hash part.
#[inline]
pub(crate) unsafe fn is_plain_array(state: State, length: usize, empty: c_int) -> bool {
    // SAFETY: the pointer of a table is its address, and `build.rs` compiles this version of Lua.
    // Neither table is changed or freed before the references end.
    unsafe {
        if ffi::lua_type(state, -1) != ffi::LUA_TTABLE {
            return false;
        }
        let [table, empty] = [-1, empty].map(|index| &*ffi::lua_topointer(state, index).cast::<Shape>());
        table.metatable.is_null()
            && table.hash_part == empty.hash_part
            && table.array_slots as usize == length
    }
}
