//! Scripts in Lua: `EVAL` and its relatives.
//!
//! A script runs at the leader, on a thread that runs no fibers, against a past state. Nothing of
//! it reaches the log but what it did: the commands that changed something, on the condition that
//! the keys it has read are still the same.
//!
//! ```text
//!   node::scripts ──► Session::run ──► store::View::run ──► store::Keyspace ──► Engine ──► Lua
//!     commits              on a thread for                      notes what is      │
//!     the effects          blocking calls                       read and changed ◄─┘ redis.call
//! ```
//!
//! So scripts need not be deterministic, and a script that takes long holds up nothing but itself.

mod engine;

mod libraries;

mod library;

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

use crate::acl::User;
use crate::command::program::Reply;
use crate::keyspace::Attempt;
use engine::Engine;
pub(crate) use library::{Library, digest};
pub(crate) use meter::{begin_program, stopped};

/// What a script asks of the store.
pub(crate) trait Commands {
    /// Executes a command with the words of `redis.call`.
    ///
    /// # Errors
    /// The text of the error, with its code.
    fn call(&mut self, words: Vec<Bytes>) -> Result<Reply, String>;

    /// Why the script has to end, if a command was too much for it.
    fn stopped(&self) -> Option<Stop>;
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

/// Why a script was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// `SCRIPT KILL`.
    Killed,
    /// It took longer than it may.
    Late,
    /// It has done more than the log can repeat. The error says what.
    TooMuch(&'static str),
}

impl Stop {
    /// What the client gets.
    pub(crate) fn error(self) -> &'static str {
        match self {
            Stop::Killed => "ERR Script killed by user with SCRIPT KILL. It has changed nothing.",
            Stop::Late => {
                "ERR Script stopped: it took longer than request_timeout_ms. It has changed nothing."
            }
            Stop::TooMuch(error) => error,
        }
    }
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

/// What scripts need beside the state.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) library: Arc<Library>,
    pub(crate) patience: Patience,
    /// Longest value that they may set.
    pub(crate) value_bytes: usize,
    /// What the effects of one program may weigh, see [`Program::payload_bytes`].
    ///
    /// [`Program::payload_bytes`]: crate::command::Program::payload_bytes
    pub(crate) effect_bytes: usize,
    /// Whether all nodes understand the keys of functions.
    pub(crate) keeps: bool,
    /// Why scripts with flags that may add data are refused now: the limit on memory is reached.
    pub(crate) refusal: Option<&'static str>,
    /// No program begins after that.
    pub(crate) last_start: Instant,
    /// What the programs did, in order, or why they were stopped. After a stopped program no other
    /// begins, because it would see changes that are never made.
    pub(crate) attempts: Rc<RefCell<Vec<Result<Attempt, Stop>>>>,
    /// Whose rights the script under way has, see [`Session::limit`].
    pub(crate) user: Rc<RefCell<Option<Arc<User>>>>,
}

thread_local! {
    /// The virtual machine of this thread. Not there while a script runs.
    static ENGINE: Cell<Option<Box<Engine>>> = const { Cell::new(None) };
    static SESSION: RefCell<Option<Session>> = const { RefCell::new(None) };
}

impl Session {
    /// Makes scripts possible on this thread while `body` runs.
    pub(crate) fn run<T>(self, body: impl FnOnce() -> T) -> T {
        struct End;
        impl Drop for End {
            fn drop(&mut self) {
                SESSION.take();
            }
        }
        SESSION.set(Some(self));
        let _end = End;
        body()
    }

    /// Whether the next program may begin.
    pub(crate) fn may_begin(&self) -> bool {
        let attempts = self.attempts.borrow();
        attempts.is_empty() || attempts.last().is_some_and(Result::is_ok) && Instant::now() < self.last_start
    }

    pub(crate) fn end(&self, attempt: Result<Attempt, Stop>) {
        self.attempts.borrow_mut().push(attempt);
    }

    /// Gives the next script the rights of a user; without one it may do everything.
    pub(crate) fn limit(&self, user: Option<Arc<User>>) {
        self.user.replace(user);
    }

    /// The session of this thread, if scripts are possible here.
    pub(crate) fn current() -> Option<Session> {
        SESSION.with_borrow(Clone::clone)
    }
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
        meter::stop(Stop::TooMuch("ERR the script uses too many values at once. It has changed nothing."));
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

/// Runs a script.
///
/// # Errors
/// Why it was stopped. Then it counts as not executed.
pub(crate) fn run(
    session: &Session,
    invocation: &Invocation<'_>,
    commands: &mut dyn Commands,
) -> Result<Reply, Stop> {
    let result = with_engine(|engine| engine.run(invocation, &session.patience, commands));
    match stopped() {
        Some(stop) => Err(stop),
        None => Ok(result.unwrap_or_else(|text| Reply::Error(text.into()))),
    }
}
