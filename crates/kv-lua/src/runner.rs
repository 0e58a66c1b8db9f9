//! `Runner` calls a script with its keys and arguments.

use std::ffi::c_int;
use std::ptr;

use mlua::{Function, RegistryKey, Result, ffi};

use crate::errors;
use crate::gateway::{Gateway, Host};
use crate::pace::kv_lua_step;
use crate::reader::{Reader, Value};
use crate::shape::is_plain_array;
use crate::stack::{self, Mailbox, State, push_array, push_string};

/// One call of a script.
pub struct Job<'a> {
    /// The compiled script.
    pub body: &'a RegistryKey,
    /// Whether it takes the two lists as parameters, and not as globals.
    pub is_function: bool,
    /// `KEYS`
    pub keys: &'a [&'a [u8]],
    /// `ARGV`
    pub arguments: &'a [&'a [u8]],
}

/// How a script has ended.
pub enum Outcome<T> {
    /// What was read from its first result.
    Returned(T),
    /// What `describe` has made of its error, or the error itself if `describe` could not run.
    Failed(mlua::Value),
}

/// Runs the scripts of one virtual machine, on its main thread.
pub struct Runner {
    enter: RegistryKey,
    job: Mailbox,
    /// Passes an error to `mlua`. Its value is never nil, so that setting it needs no memory.
    error: RegistryKey,
    reader: Reader,
    gateway: Gateway,
    globals: mlua::Table,
    /// `globals` may have `KEYS` or `ARGV`.
    has_words: bool,
}

/// The upvalues of [`enter`].
const JOB: c_int = ffi::lua_upvalueindex(1);
const HANDLER: c_int = ffi::lua_upvalueindex(2);
const GLOBALS: c_int = ffi::lua_upvalueindex(3);
const KEYS: c_int = ffi::lua_upvalueindex(4);
const ARGV: c_int = ffi::lua_upvalueindex(5);
const EMPTY: c_int = ffi::lua_upvalueindex(6);

impl Runner {
    /// `globals` gets `KEYS` and `ARGV` of each script. `describe` is called with an error that
    /// ends a script, before the stack is unwound. A panic is a userdata, which `describe` must
    /// return or pass to a function of `mlua`.
    ///
    /// # Errors
    /// Lua has no memory, or the caller runs in a coroutine.
    pub fn new(gateway: Gateway, globals: &mlua::Table, describe: &Function) -> Result<Runner> {
        let lua = &gateway.lua;
        errors::keep_messages(lua)?;
        let job = Mailbox::new(lua)?;
        // SAFETY: both functions get the upvalues that they document.
        let enter = unsafe {
            let handler = stack::closure(lua, handle_error, describe)?;
            stack::closure(
                lua,
                enter,
                (&job.userdata, handler, globals, "KEYS", "ARGV", lua.create_table()?),
            )?
        };
        Ok(Runner {
            enter: lua.create_registry_value(enter)?,
            job,
            error: lua.create_registry_value(false)?,
            reader: Reader::new(lua)?,
            gateway,
            globals: globals.clone(),
            has_words: false,
        })
    }

    /// Runs a script, and passes its first result to `read`.
    ///
    /// # Errors
    /// Lua has no memory for the keys and arguments, or `read` fails.
    ///
    /// # Panics
    /// If `host` or a function of `mlua` has panicked.
    pub fn run<T>(
        &mut self,
        job: &Job<'_>,
        host: &mut dyn Host,
        read: impl FnOnce(Value<'_>) -> Result<T>,
    ) -> Result<Outcome<T>> {
        if job.is_function {
            self.forget_words()?;
        }
        self.has_words = !job.is_function;
        match self.call(job, host)? {
            Outcome::Returned(()) => self.reader.read(read).map(Outcome::Returned),
            Outcome::Failed(error) => Ok(Outcome::Failed(error)),
        }
    }

    /// Removes `KEYS` and `ARGV` of the last script. The next one would only replace them.
    ///
    /// # Errors
    /// Lua has no memory.
    pub fn forget_words(&mut self) -> Result<()> {
        if self.has_words {
            ["KEYS", "ARGV"].into_iter().try_for_each(|name| self.globals.raw_set(name, mlua::Nil))?;
            self.has_words = false;
        }
        Ok(())
    }

    /// Runs a script, and leaves its result with the reader.
    fn call(&mut self, job: &Job<'_>, host: &mut dyn Host) -> Result<Outcome<()>> {
        let state = self.reader.main;
        // SAFETY: `self` keeps the virtual machine and the mailbox. All that may raise runs below
        // `lua_pcall`, and the job is lent only for that call. Each branch pops what the call left.
        let has_returned = unsafe {
            stack::reserve(state, 2)?;
            ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, self.enter.id());
            self.job.content.write(ptr::from_ref(job).cast_mut().cast());
            let status = self.gateway.lend(host, || ffi::lua_pcall(state, 0, 2, 0));
            self.job.content.write(ptr::null_mut());
            if status != ffi::LUA_OK {
                Err(stack::pop_error(state, status))
            } else if ffi::lua_toboolean(state, -1) != 0 {
                ffi::lua_pop(state, 1);
                self.reader.receive();
                Ok(true)
            } else {
                // The flag, which is false, stands in for an error that is nil.
                ffi::lua_remove(state, if ffi::lua_type(state, -2) == ffi::LUA_TNIL { -2 } else { -1 });
                ffi::lua_rawseti_(state, ffi::LUA_REGISTRYINDEX, self.error.id());
                Ok(false)
            }
        };
        self.gateway.resume_panic();
        if has_returned? {
            return Ok(Outcome::Returned(()));
        }
        // `mlua` resumes a panic when it reads it.
        let error = self.gateway.lua.registry_value(&self.error)?;
        self.gateway.lua.replace_registry_value(&mut self.error, false)?;
        Ok(Outcome::Failed(error))
    }
}

/// A raising function that runs a job. Returns its result and true, or its error and false.
///
/// # Safety
/// Its upvalues are a mailbox for a [`Job`], an error handler, a table, two strings and a table
/// that stays empty.
unsafe extern "C-unwind" fn enter(state: State) -> c_int {
    // SAFETY: the lender keeps the job until this call has ended. `GLOBALS` is a table. A body that
    // is no function is an error of `lua_pcall`.
    unsafe {
        let job = Mailbox::at::<Job<'_>>(state, JOB).replace(ptr::null_mut());
        let Some(job) = job.as_ref() else { return 0 };
        ffi::lua_pushvalue(state, HANDLER);
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, job.body.id());
        let status = if job.is_function {
            push_list(state, job.keys);
            push_list(state, job.arguments);
            ffi::lua_pcall(state, 2, 1, -4)
        } else {
            set_list(state, KEYS, job.keys);
            set_list(state, ARGV, job.arguments);
            ffi::lua_pcall(state, 0, 1, -2)
        };
        ffi::lua_pushboolean(state, (status == ffi::LUA_OK).into());
    }
    2
}

/// Sets the global whose name is at the index `name` to an array of strings. It uses the table of
/// the last script if that fits: the sandbox lets no script keep a reference beyond its end.
/// A function could, so [`Runner::forget_words`] runs before each.
///
/// # Safety
/// The caller is [`enter`].
unsafe fn set_list(state: State, name: c_int, words: &[&[u8]]) {
    // SAFETY: the upvalues are those of `enter`. Only the former value is left to be popped.
    unsafe {
        ffi::lua_pushvalue(state, name);
        ffi::lua_rawget_(state, GLOBALS);
        if is_plain_array(state, words.len(), EMPTY) {
            fill_list(state, words);
        } else {
            ffi::lua_pushvalue(state, name);
            push_list(state, words);
            ffi::lua_rawset(state, GLOBALS);
        }
        ffi::lua_pop(state, 1);
    }
}

/// Pushes an array of strings.
///
/// # Safety
/// The caller is a raising function, and has room for two values.
unsafe fn push_list(state: State, words: &[&[u8]]) {
    // SAFETY: the new table has a slot for each word.
    unsafe {
        push_array(state, words.len());
        fill_list(state, words);
    }
}

/// Sets the elements of a table. Each is a step, because it may collide with all earlier strings.
///
/// # Safety
/// The caller is a raising function, and has room for one value. The top of the stack is a table
/// with a slot for each word.
#[inline]
unsafe fn fill_list(state: State, words: &[&[u8]]) {
    // SAFETY: the table is right below each string.
    unsafe {
        for (index, word) in (1..).zip(words) {
            kv_lua_step(state);
            push_string(state, word);
            ffi::lua_rawseti_(state, -2, index);
        }
    }
}

/// The error handler of scripts: it calls `describe`, and once more with an error of `describe`.
///
/// `describe` raises a panic anew each time. If it were the handler itself, Lua would call it until
/// the stack overflows, and the panic would be lost.
///
/// # Safety
/// Its upvalue is `describe`.
unsafe extern "C-unwind" fn handle_error(state: State) -> c_int {
    // SAFETY: the stack has one value before and after each call.
    unsafe {
        ffi::lua_settop(state, 1);
        for _ in 0..2 {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
            ffi::lua_insert(state, 1);
            if ffi::lua_pcall(state, 1, 1, 0) != ffi::LUA_ERRRUN {
                break;
            }
        }
    }
    1
}
