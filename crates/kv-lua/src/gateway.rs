//! `Gateway`: `redis.call` and its relatives, which lead from a script to its [`Host`].
//!
//! The functions last as long as the virtual machine, and a host only for one script.

use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::{ptr, thread};

use mlua::{Error, Function, Lua, Result, ffi};
use smallvec::SmallVec;

use crate::replies::{self, Answer};
use crate::stack::{self, Mailbox, State};

/// Answers the requests of one script.
pub trait Host {
    /// Returns the result of the function that the script has called.
    ///
    /// # Errors
    /// The script gets an error, or a panic, as that of any function of `mlua`.
    fn answer(&mut self, request: Request, arguments: &[Argument<'_>]) -> Result<Answer>;
}

/// The function that a script has called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// `redis.call`
    Call,
    /// `redis.pcall`
    ProtectedCall,
    /// `redis.acl_check_cmd`
    CheckRights,
}

/// An argument of such a function.
#[derive(Clone, Copy, Debug)]
pub enum Argument<'a> {
    /// The bytes belong to Lua.
    String(&'a [u8]),
    /// Lua has no other numbers.
    Number(f64),
    /// A value of any other type.
    Other,
}

/// An error of the host, or its panic, until `mlua` has made a value of it.
type HostError = Cell<Option<thread::Result<Error>>>;

/// Creates the functions that lead to the [`Host`] of the running script.
pub struct Gateway {
    loan: Mailbox,
    answer: Mailbox,
    failure: Rc<HostError>,
    pub(crate) lua: Lua,
}

/// What the functions borrow while a script runs.
struct Loan<'a> {
    host: &'a mut dyn Host,
    failure: &'a HostError,
    /// The content of the mailbox of [`replies::convert`].
    answer: *mut *const Answer,
}

/// The upvalues of the functions.
const LOAN: c_int = ffi::lua_upvalueindex(1);
const CONVERT: c_int = ffi::lua_upvalueindex(2);
const FAIL: c_int = ffi::lua_upvalueindex(3);

impl Gateway {
    /// # Errors
    /// Lua has no memory.
    pub fn new(lua: &Lua) -> Result<Gateway> {
        let loan = Mailbox::new(lua)?;
        Ok(Gateway { loan, answer: Mailbox::new(lua)?, failure: Rc::default(), lua: lua.clone() })
    }

    /// Returns the function for a request. It fails if it is called while no script runs.
    ///
    /// # Errors
    /// Lua has no memory.
    pub fn function(&self, request: Request) -> Result<Function> {
        let failure = Rc::clone(&self.failure);
        let fail = self.lua.create_function(move |_, ()| match failure.take() {
            Some(Ok(error)) => Err::<(), _>(error),
            Some(Err(panic)) => resume_unwind(panic),
            None => Err(Error::runtime("no script is running")),
        })?;
        let function = match request {
            Request::Call => call::<0>,
            Request::ProtectedCall => call::<1>,
            Request::CheckRights => call::<2>,
        };
        // SAFETY: both functions get the upvalues that they document.
        unsafe {
            let convert = stack::closure(&self.lua, replies::convert, &self.answer.userdata)?;
            stack::closure(&self.lua, function, (&self.loan.userdata, convert, fail))
        }
    }

    /// Lets the functions reach `host` while `body` runs.
    ///
    /// # Safety
    /// `body` neither panics nor raises.
    pub(crate) unsafe fn lend<T>(&mut self, host: &mut dyn Host, body: impl FnOnce() -> T) -> T {
        let mut loan = Loan { host, failure: &self.failure, answer: self.answer.content.cast() };
        // SAFETY: `self` keeps the mailbox. `body` returns, so the pointer is gone before the loan.
        unsafe {
            self.loan.content.write((&raw mut loan).cast());
            let result = body();
            self.loan.content.write(ptr::null_mut());
            result
        }
    }

    /// Resumes a panic of the host that Lua has had no stack or no memory to raise.
    pub(crate) fn resume_panic(&self) {
        if let Some(Err(panic)) = self.failure.take() {
            resume_unwind(panic);
        }
    }
}

/// The raising function that scripts call.
///
/// # Safety
/// Its upvalues are a mailbox for a [`Loan`], the loan's [`replies::convert`], and a function that
/// raises the loan's failure.
unsafe extern "C-unwind" fn call<const REQUEST: usize>(state: State) -> c_int {
    let request = const { [Request::Call, Request::ProtectedCall, Request::CheckRights][REQUEST] };
    // SAFETY: `serve` has dropped all values of Rust when the error is raised.
    unsafe {
        match serve(state, request) {
            Served::Result => return 1,
            Served::Error => {}
            // The error is raised anew, so that a handler finds the script right above this frame.
            Served::HostError => {
                ffi::lua_settop(state, 0);
                ffi::lua_pushvalue(state, FAIL);
                ffi::lua_pcall(state, 0, 1, 0);
            }
        }
        ffi::lua_error(state)
    }
}

/// What [`serve`] leaves for [`call`].
enum Served {
    /// A value on the stack, to be returned.
    Result,
    /// A value on the stack, to be raised.
    Error,
    /// The failure in the loan, or no loan.
    HostError,
}

/// Pushes the answer of the host, or leaves a failure. Raises nothing.
///
/// # Safety
/// [`call`] is the running function, and its stack has only its arguments.
#[inline(never)]
unsafe fn serve(state: State, request: Request) -> Served {
    // SAFETY: a loan in the mailbox is alive. The mailbox is empty while the loan is in use, so a
    // host that calls Lua is not borrowed twice. After a panic it stays empty.
    unsafe {
        let mailbox = Mailbox::at::<Loan<'_>>(state, LOAN);
        let lent = mailbox.replace(ptr::null_mut());
        let Some(loan) = lent.as_mut() else { return Served::HostError };
        let result = catch_unwind(AssertUnwindSafe(|| {
            drop(loan.failure.take());
            ask(state, request, loan).unwrap_or_else(|error| {
                loan.failure.set(Some(Ok(error)));
                Served::HostError
            })
        }));
        match result {
            Ok(served) => {
                mailbox.write(lent);
                served
            }
            Err(panic) => {
                loan.failure.set(Some(Err(panic)));
                Served::HostError
            }
        }
    }
}

/// Pushes the answer of the host. Raises nothing, but may panic.
///
/// # Safety
/// As for [`serve`].
unsafe fn ask(state: State, request: Request, loan: &mut Loan<'_>) -> Result<Served> {
    let mut arguments = SmallVec::<Argument<'_>, 16>::new();
    // SAFETY: the arguments stay on the stack until this function has returned.
    unsafe {
        for index in 1..ffi::lua_gettop(state) + 1 {
            arguments.push(match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => Argument::String(stack::string(state, index)),
                ffi::LUA_TNUMBER => Argument::Number(ffi::lua_tonumber(state, index)),
                _ => Argument::Other,
            });
        }
    }
    let answer = loan.host.answer(request, &arguments)?;
    let served = if answer.is_raised { Served::Error } else { Served::Result };
    // SAFETY: what may raise runs below `lua_pcall`, and the answer is lent only for that call.
    unsafe {
        if replies::is_scalar(&answer.reply) {
            replies::push(state, &answer.reply, answer.is_resp3);
            return Ok(served);
        }
        loan.answer.write(&answer);
        ffi::lua_pushvalue(state, CONVERT);
        let status = ffi::lua_pcall(state, 0, 1, 0);
        loan.answer.write(ptr::null());
        if status == ffi::LUA_OK { Ok(served) } else { Err(stack::pop_error(state, status)) }
    }
}
