//! `Reader` lends the result of a script to Rust, without copies and without handles of `mlua`.
//!
//! The values lie on the stack of a thread that never runs and that no other code knows:
//!
//! ```text
//!   names of fields | next | result | one of its elements | one of that one's elements ...
//! ```

use std::ffi::c_int;
use std::ptr;

use mlua::{Error, Function, Lua, Result, Thread, Variadic, ffi};

use crate::stack::{self, State};

/// The result of a script, or a part of it.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "these are the types of Lua")]
pub enum Value<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    Table(Table<'a>),
    Other,
}

/// A table in a result. Its methods use no metatable.
///
/// They return the error of their closure, and fail if Lua has no memory for a deeper stack.
#[derive(Clone, Copy)]
pub struct Table<'a> {
    reader: &'a Reader,
    index: c_int,
}

/// The fields that have a meaning in a result. Those up to `Set` name the type of a reply.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "each stands for its name")]
pub enum Field {
    Err = 1,
    Ok,
    Double,
    BigNumber,
    VerbatimString,
    Map,
    Set,
    Format,
    String,
}

const NAMES: [&str; Field::String as usize] =
    ["err", "ok", "double", "big_number", "verbatim_string", "map", "set", "format", "string"];

/// Indices of the stack.
const NEXT: c_int = NAMES.len() as c_int + 1;
const RESULT: c_int = NEXT + 1;

/// The slots that the stack always has. A result of 32 levels can be read at the memory limit.
const SLOTS: c_int = 128;

/// # Invariants
/// A [`Value`] lives only within a closure, and its slot is popped after that closure. A method
/// pops only what lies above the top that it has found.
pub(crate) struct Reader {
    /// The main thread of the virtual machine.
    pub(crate) main: State,
    state: State,
    /// Handles that keep both Lua threads alive.
    _owners: (Thread, Lua),
}

impl Reader {
    pub(crate) fn new(lua: &Lua) -> Result<Reader> {
        let next: Function = lua.globals().raw_get("next")?;
        let mut main = None;
        let mut state = ptr::null_mut();
        // SAFETY: `exec_raw` protects the raising closure. A new thread has room for 20 values.
        let thread = unsafe {
            lua.exec_raw((next, Variadic::from_iter(NAMES)), |current| {
                main = (ffi::lua_pushthread(current) == 1).then_some(current);
                ffi::lua_pop(current, 1);
                ffi::lua_pushvalue(current, 1);
                state = ffi::lua_newthread(current);
                ffi::lua_replace(current, 1);
                ffi::lua_xmove(current, state, NEXT);
            })
        }?;
        // SAFETY: `thread` keeps it alive.
        unsafe { stack::reserve(state, SLOTS) }?;
        let main = main.ok_or_else(|| Error::runtime("a coroutine cannot run scripts"))?;
        Ok(Reader { main, state, _owners: (thread, lua.clone()) })
    }

    /// Pops the result from the main thread.
    ///
    /// # Safety
    /// The caller owns the value on top of that stack.
    pub(crate) unsafe fn receive(&mut self) {
        // SAFETY: no value is borrowed. Without those that a panic has left, there is room.
        unsafe {
            ffi::lua_settop(self.state, NEXT);
            ffi::lua_xmove(self.main, self.state, 1);
        }
    }

    /// Passes the received result to `read`, and leaves it to the collector.
    pub(crate) fn read<T>(&mut self, read: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the index is within the room of the stack, and is popped after the closure.
        unsafe {
            let result = read(self.value(RESULT));
            ffi::lua_settop(self.state, NEXT);
            result
        }
    }

    /// # Safety
    /// `index` is positive and within the room of the stack. Its value stays while it is borrowed.
    #[inline]
    unsafe fn value(&self, index: c_int) -> Value<'_> {
        // SAFETY: each value is read as its own type, which raises nothing.
        unsafe {
            match ffi::lua_type(self.state, index) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(self.state, index) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(self.state, index)),
                ffi::LUA_TSTRING => Value::String(stack::string(self.state, index)),
                ffi::LUA_TTABLE => Value::Table(Table { reader: self, index }),
                _ => Value::Other,
            }
        }
    }

    /// Calls `body` with the stack and the first of `slots` free indices, and pops what it pushes.
    #[inline]
    fn with_room<T>(&self, slots: c_int, body: impl FnOnce(State, c_int) -> Result<T>) -> Result<T> {
        // SAFETY: the thread is alive, and the values up to the present top stay.
        unsafe {
            let top = ffi::lua_gettop(self.state);
            if top + slots > SLOTS {
                stack::reserve(self.state, slots)?;
            }
            let result = body(self.state, top + 1);
            ffi::lua_settop(self.state, top);
            result
        }
    }
}

impl Table<'_> {
    /// Returns whether the table has a [`Field`] that names the type of a reply.
    #[inline]
    pub fn names_a_type(self) -> Result<bool> {
        const TYPES: c_int = Field::Set as c_int;
        self.reader.with_room(TYPES, |state, _| {
            // SAFETY: each field takes one slot. `self.index` is a table, and reads raise nothing.
            Ok((1..TYPES + 1).any(|name| unsafe {
                ffi::lua_pushvalue(state, name);
                ffi::lua_rawget(state, self.index) != ffi::LUA_TNIL
            }))
        })
    }

    /// Passes the value of a field to `read`.
    pub fn field<T>(self, field: Field, read: impl FnOnce(Value<'_>) -> Result<T>) -> Result<T> {
        // SAFETY: `self.index` is a table, and reads raise nothing. The value outlasts `read`.
        self.reader.with_room(1, |state, slot| unsafe {
            ffi::lua_pushvalue(state, field as c_int);
            ffi::lua_rawget_(state, self.index);
            read(self.reader.value(slot))
        })
    }

    /// Visits the elements from index 1 to before the first nil.
    pub fn for_each_element(self, mut visit: impl FnMut(Value<'_>) -> Result<()>) -> Result<()> {
        // SAFETY: `self.index` is a table, and reads raise nothing. Each value outlasts its visit.
        self.reader.with_room(1, |state, slot| unsafe {
            for index in 1..c_int::MAX {
                ffi::lua_rawgeti_(state, self.index, index);
                match self.reader.value(slot) {
                    Value::Nil => break,
                    value => visit(value)?,
                }
                ffi::lua_settop(state, slot - 1);
            }
            Ok(())
        })
    }

    /// Visits each key with its value, in the order of `next`.
    pub fn for_each_pair(self, mut visit: impl FnMut(Value<'_>, Value<'_>) -> Result<()>) -> Result<()> {
        let main = self.reader.main;
        // SAFETY: `next` may raise if `visit` changes the table, so it runs below `lua_pcall`. The
        // main thread has room for that call, and keeps nothing. Each pair outlasts its visit.
        self.reader.with_room(4, |state, key| unsafe {
            stack::reserve(main, 3)?;
            ffi::lua_pushnil(state);
            loop {
                for index in [NEXT, self.index, key] {
                    ffi::lua_pushvalue(state, index);
                }
                ffi::lua_xmove(state, main, 3);
                let status = ffi::lua_pcall(main, 2, 2, 0);
                if status != ffi::LUA_OK {
                    return Err(stack::pop_error(main, status));
                }
                ffi::lua_settop(state, key - 1);
                ffi::lua_xmove(main, state, 2);
                match self.reader.value(key) {
                    Value::Nil => return Ok(()),
                    name => visit(name, self.reader.value(key + 1))?,
                }
                ffi::lua_settop(state, key);
            }
        })
    }
}
