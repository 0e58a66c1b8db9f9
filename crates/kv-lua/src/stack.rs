//! Helpers for Lua's stack, and `Mailbox`, which lends a value of Rust to a C function.

use std::ffi::{c_int, c_void};
use std::{ptr, slice};

use mlua::{AnyUserData, Error, Function, IntoLuaMulti, Lua, Result, ffi};

/// A thread of a virtual machine.
pub(crate) type State = *mut ffi::lua_State;

/// A userdata with one pointer, which is null unless a value is lent. A C function has its mailbox
/// as an upvalue, because any caller could make up an argument.
pub(crate) struct Mailbox {
    pub(crate) userdata: AnyUserData,
    /// Valid as long as `userdata` and the virtual machine live: Lua moves no userdata.
    pub(crate) content: *mut *mut c_void,
}

impl Mailbox {
    pub(crate) fn new(lua: &Lua) -> Result<Mailbox> {
        let mut content: *mut *mut c_void = ptr::null_mut();
        // SAFETY: `exec_raw` protects the raising closure. A userdata is aligned for a pointer.
        let userdata = unsafe {
            lua.exec_raw((), |state| {
                content = ffi::lua_newuserdata(state, size_of::<*mut c_void>()).cast();
                content.write(ptr::null_mut());
            })
        }?;
        Ok(Mailbox { userdata, content })
    }

    /// Returns the content of the mailbox at `index`.
    ///
    /// # Safety
    /// The value at `index` is a mailbox.
    pub(crate) unsafe fn at<T>(state: State, index: c_int) -> *mut *mut T {
        // SAFETY: the index is valid.
        unsafe { ffi::lua_touserdata(state, index).cast() }
    }
}

/// Creates a C function with upvalues.
///
/// # Safety
/// With these upvalues, `function` is sound whatever its arguments are.
pub(crate) unsafe fn closure(
    lua: &Lua,
    function: ffi::lua_CFunction,
    upvalues: impl IntoLuaMulti,
) -> Result<Function> {
    // SAFETY: `exec_raw` protects the raising closure, whose stack has only the upvalues.
    unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, function, ffi::lua_gettop(state))) }
}

/// Makes room for `slots` more values.
///
/// # Safety
/// `state` is alive.
#[inline]
pub(crate) unsafe fn reserve(state: State, slots: c_int) -> Result<()> {
    // SAFETY: the call raises nothing.
    if unsafe { ffi::lua_checkstack(state, slots) } == 0 { Err(Error::StackError) } else { Ok(()) }
}

/// Borrows a string.
///
/// # Safety
/// The value at `index` is a string, and stays on the stack for `'a`.
#[inline]
pub(crate) unsafe fn string<'a>(state: State, index: c_int) -> &'a [u8] {
    let mut length = 0;
    // SAFETY: a string needs no conversion, which could raise. Lua neither moves nor changes it.
    unsafe {
        let start = ffi::lua_tolstring(state, index, &mut length);
        slice::from_raw_parts(start.cast(), length)
    }
}

/// Pushes a copy of `bytes`.
///
/// # Safety
/// The caller is a raising function, and has room for one value.
pub(crate) unsafe fn push_string(state: State, bytes: &[u8]) {
    // C does not allow the dangling pointer of an empty slice.
    let start = if bytes.is_empty() { c"".as_ptr() } else { bytes.as_ptr().cast() };
    // SAFETY: `start` is valid for the length.
    unsafe { ffi::lua_pushlstring_(state, start, bytes.len()) }
}

/// Pushes an empty table with room for `length` elements.
///
/// # Safety
/// As for [`push_string`]. If the function returns, the indices up to `length + 1` fit in `c_int`.
pub(crate) unsafe fn push_array(state: State, length: usize) {
    // SAFETY: the caller may raise, and has room for the table or the message.
    unsafe {
        if length > 1 << 30 {
            raise(state, "table overflow");
        }
        ffi::lua_createtable(state, length as c_int, 0);
    }
}

/// Raises an error.
///
/// # Safety
/// As for [`push_string`].
#[cold]
pub(crate) unsafe fn raise(state: State, message: &str) -> ! {
    // SAFETY: the caller may raise, and has room for the message.
    unsafe {
        push_string(state, message.as_bytes());
        ffi::lua_error(state)
    }
}

/// Pops the error of a `lua_pcall` that has returned `status`.
///
/// # Safety
/// The error is on top of the stack.
#[cold]
pub(crate) unsafe fn pop_error(state: State, status: c_int) -> Error {
    // SAFETY: the text is copied before it is popped.
    let text = unsafe {
        let text = if ffi::lua_type(state, -1) == ffi::LUA_TSTRING { string(state, -1) } else { b"" };
        let text = String::from_utf8_lossy(text).into_owned();
        ffi::lua_pop(state, 1);
        text
    };
    if status == ffi::LUA_ERRMEM { Error::MemoryError(text) } else { Error::RuntimeError(text) }
}
