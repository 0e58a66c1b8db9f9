//! Scripts in Lua: `EVAL` and its relatives.
//!
//! A script runs at the leader, in a [trial] or on a thread that runs no fibers. Only the effects
//! of its commands reach the log, so it need not be deterministic.
//!
//! ```text
//!   redis ──► run ──► Engine ──► kv_lua ──► Lua ──► kv_lua ──► api ──► Commands::call
//! ```
//!
//! **This crate is internal**, and any release may change it.
#![cfg_attr(not(test), forbid(unsafe_code))]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

mod engine;

mod api;

mod digests;

mod registry;

mod values;

mod libraries;

mod message;

mod meter;

pub mod trial;

mod numbers;

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

pub use digests::cached_digest;
use engine::Engine;
use kv_protocol::command::Reply;
use kv_protocol::command::stop::Stop;
use kv_values::budget::Budget;
use kv_values::clock::Clock;
pub use meter::begin_program;
pub use meter::{memory_bytes, now, stopped};
use sha1::{Digest as _, Sha1};

/// What a script asks of the store. `words` begin with the name of a command.
pub trait Commands {
    /// Executes a command.
    fn call(&mut self, words: &[&[u8]]) -> Reply;

    /// Whether the user of the script may execute a command; `None` if there is no such command.
    fn permits(&self, words: &[&[u8]]) -> Option<bool>;

    /// Why the script has to end, if a command was too much for it.
    fn stopped(&self) -> Option<Stop>;
}

/// What is executed.
pub enum Code<'a> {
    /// A text with its SHA-1.
    Script { digest: &'a str, text: &'a [u8] },
    /// A function of a library, with its name in lower case.
    Function { digest: &'a str, text: &'a [u8], name: &'a str },
}

/// What a library reports about one of its functions.
#[derive(Clone, Debug)]
pub struct Function {
    pub name: String,
    pub flags: Vec<String>,
    pub description: Option<String>,
}

impl Function {
    #[inline]
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }
}

/// One script with its arguments.
pub struct Invocation<'a> {
    /// What errors name.
    pub name: &'a str,
    pub code: Code<'a>,
    pub keys: &'a [&'a [u8]],
    pub arguments: &'a [&'a [u8]],
}

/// How long scripts may run, and how much memory they may take.
#[derive(Clone, Debug)]
pub struct ScriptLimits {
    pub clock: Clock,
    /// The deadline at which scripts are stopped.
    pub until: Instant,
    /// Scripts are stopped when this is set.
    pub killed: Arc<AtomicBool>,
    pub budget: Arc<Budget>,
    /// Whether the scripts run beside the executor, as a few others may.
    pub is_reader: bool,
    /// Whether the scripts run in a [trial], which ends with [`Stop::Late`]. Their fiber must be
    /// shielded, because a cancellation cannot unwind through Lua.
    pub is_trial: bool,
}

impl ScriptLimits {
    fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Relaxed)
    }

    fn over(&self) -> Option<Stop> {
        if self.is_killed() {
            return Some(Stop::Killed);
        }
        self.go_on().is_none().then_some(Stop::Late)
    }

    /// Returns the time, or `None` if the script is late. In a trial, other fibers may run first.
    #[inline]
    pub fn go_on(&self) -> Option<Instant> {
        let clock = || meter::now(self.clock);
        let now = if self.is_trial { trial::take_turn(clock)? } else { clock() };
        (now < self.until).then_some(now)
    }
}

thread_local! {
    /// The virtual machine of this thread. Not there while a script runs.
    static ENGINE: Cell<Option<Box<Engine>>> = const { Cell::new(None) };
}

/// Checks the name of a library or of a function.
///
/// # Errors
/// The text of the error, with its code.
pub fn check_name(name: &[u8]) -> Result<(), &'static str> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        );
    }
    Ok(())
}

/// The name of a script: 40 hexadecimal digits.
#[inline]
pub fn digest(text: &[u8]) -> String {
    // Each `EVAL` needs it, and `format!` for each byte would take longer than the hash.
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    Sha1::digest(text).iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// Runs `body` with the virtual machine of this thread.
fn with_engine<T>(body: impl FnOnce(&mut Engine) -> Result<T, String>) -> Result<T, String> {
    let mut engine = match ENGINE.take() {
        Some(engine) => engine,
        None => Box::new(Engine::new().map_err(|error| format!("ERR Lua does not start: {error}"))?),
    };
    // The virtual machine panics when it has no room for a further value.
    let result = kv_values::contain::contain(|| body(&mut engine)).unwrap_or_else(|| {
        meter::stop(Stop::Values);
        Err(String::new())
    });
    let is_sound = engine.end();
    if is_sound {
        ENGINE.set(Some(engine));
    }
    result
}

/// Checks that a text is a script.
///
/// # Errors
/// What the compiler says.
#[inline]
pub fn check(limits: &ScriptLimits, digest: &str, text: &[u8]) -> Result<(), String> {
    with_engine(|engine| engine.compile(digest, text, limits).map(drop))
}

/// Loads a library and gives its functions.
///
/// # Errors
/// The text of the error, with its code.
#[inline]
pub fn load(limits: &ScriptLimits, digest: &str, code: &[u8]) -> Result<Vec<Function>, String> {
    with_engine(|engine| engine.load(digest, code, limits))
}

/// Runs a script. If it is [stopped], the reply has no meaning.
#[inline]
pub fn run(limits: &ScriptLimits, invocation: &Invocation<'_>, commands: &mut dyn Commands) -> Reply {
    let result = with_engine(|engine| engine.run(invocation, limits, commands));
    result.unwrap_or_else(|text| Reply::Error(text.into()))
}
