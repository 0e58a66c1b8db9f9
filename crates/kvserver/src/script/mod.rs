//! Scripts in Lua: `EVAL` and its relatives.
//!
//! A script runs at the leader, on a thread that runs no fibers. Only the effects of its commands
//! reach the log, so it need not be deterministic.
//!
//! ```text
//!   group ──► Session::run ──► redis::run ──► Engine ──► Lua ──► Commands::call ──► Draft
//! ```

mod engine;

mod libraries;

mod message;

mod meter;

mod numbers;

mod values;

use std::cell::{Cell, RefCell};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use sha1::{Digest as _, Sha1};

use crate::acl::{Cache, User};
use crate::command::program::Reply;
use crate::command::stop::Stop;
use crate::redis::monitor::Monitors;
use engine::Engine;

/// What a script asks of the store.
pub(crate) trait Commands {
    /// Executes a command with the words of `redis.call`.
    ///
    /// # Errors
    /// The text of the error, with its code.
    fn call(&mut self, words: Vec<Bytes>) -> Result<Reply, String>;

    /// Why the script has to end, if a command was too much for it.
    fn stopped(&self) -> Option<Stop>;

    /// Notes that the script was stopped: no further command of its program is executed.
    fn stop(&self, stop: Stop);
}

/// What is executed.
pub(crate) enum Code<'a> {
    /// A text with its SHA-1.
    Script { digest: &'a str, text: &'a Bytes },
    /// A function of a library.
    Function { digest: &'a str, text: &'a Bytes, name: &'a str },
}

/// What a library tells about one of its functions.
#[derive(Clone, Debug)]
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) flags: Vec<String>,
    pub(crate) description: Option<String>,
}

impl Function {
    pub(crate) fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }
}

/// One script with its arguments.
pub(crate) struct Invocation<'a> {
    /// What errors name.
    pub(crate) name: &'a str,
    pub(crate) code: Code<'a>,
    pub(crate) keys: &'a [Bytes],
    pub(crate) arguments: &'a [Bytes],
}

/// How long scripts may run.
#[derive(Clone, Debug)]
pub(crate) struct Patience {
    /// They are stopped then.
    pub(crate) until: Instant,
    /// They are stopped when this is set.
    pub(crate) killed: Arc<AtomicBool>,
}

impl Patience {
    fn over(&self) -> Option<Stop> {
        if self.killed.load(Ordering::Relaxed) {
            return Some(Stop::Killed);
        }
        (Instant::now() >= self.until).then_some(Stop::Late)
    }
}

/// What the scripts of one program need beside the state.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) patience: Patience,
    /// Whether all nodes understand the keys of functions.
    pub(crate) keeps: bool,
    /// Clients that are shown what scripts do.
    pub(crate) monitors: Arc<Monitors>,
    pub(crate) users: Arc<Cache>,
    /// The user whose rights they have; `None` if they may do everything.
    pub(crate) user_name: Option<Bytes>,
    /// That user, while a script runs.
    pub(crate) user: RefCell<Option<Arc<User>>>,
    pub(crate) notes: RefCell<Notes>,
}

/// What the scripts of a program leave beside their replies and effects.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Texts that `EVALSHA` must find from now on, with their digests.
    pub(crate) texts: Vec<(String, Bytes)>,
    /// `EVALSHA` has not found a text.
    pub(crate) has_missed: bool,
    /// Why a script was stopped. The program then counts as not executed.
    pub(crate) stop: Option<Stop>,
}

thread_local! {
    /// The virtual machine of this thread. Not there while a script runs.
    static ENGINE: Cell<Option<Box<Engine>>> = const { Cell::new(None) };
    static SESSION: RefCell<Option<Rc<Session>>> = const { RefCell::new(None) };
}

impl Session {
    /// Makes scripts possible on this thread while `body` executes a program.
    pub(crate) fn run<T>(self, body: impl FnOnce() -> T) -> (T, Notes) {
        struct End;
        impl Drop for End {
            fn drop(&mut self) {
                SESSION.take();
            }
        }
        let (session, _end) = (Rc::new(self), End);
        SESSION.set(Some(Rc::clone(&session)));
        meter::begin_program();
        let result = body();
        (result, Notes { stop: meter::stopped(), ..session.notes.take() })
    }

    /// The session of this thread, if scripts are possible here.
    pub(crate) fn current() -> Option<Rc<Session>> {
        SESSION.with_borrow(Clone::clone)
    }

    /// Adds a text to [`Notes::texts`].
    pub(crate) fn note(&self, digest: &str, text: &Bytes) {
        self.notes.borrow_mut().texts.push((digest.to_owned(), text.clone()));
    }

    /// Finds a text among them.
    pub(crate) fn noted(&self, digest: &str) -> Option<Bytes> {
        self.notes.borrow().texts.iter().find(|(noted, _)| noted == digest).map(|(_, text)| text.clone())
    }
}

/// The name of a script: 40 hexadecimal digits.
pub(crate) fn digest(text: &[u8]) -> String {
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
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| body(&mut engine)));
    let result = result.unwrap_or_else(|_| {
        meter::stop(Stop::Values);
        Err(String::new())
    });
    if meter::stopped().is_none() && engine.is_sound() {
        ENGINE.set(Some(engine));
    }
    result
}

/// Checks that a text is a script.
///
/// # Errors
/// What the compiler says.
pub(crate) fn check(digest: &str, text: &Bytes) -> Result<(), String> {
    with_engine(|engine| engine.compile(digest, text).map(drop))
}

/// Loads a library and gives its functions.
///
/// # Errors
/// The text of the error, with its code.
pub(crate) fn load(session: &Session, digest: &str, code: &Bytes) -> Result<Vec<Function>, String> {
    with_engine(|engine| engine.load(digest, code, &session.patience))
}

/// Runs a script. If it is [stopped](Notes::stop), the reply has no meaning.
pub(crate) fn run(session: &Session, invocation: &Invocation<'_>, commands: &mut dyn Commands) -> Reply {
    let result = with_engine(|engine| engine.run(invocation, &session.patience, commands));
    if let Some(stop) = meter::stopped() {
        commands.stop(stop);
    }
    result.unwrap_or_else(|text| Reply::Error(text.into()))
}
