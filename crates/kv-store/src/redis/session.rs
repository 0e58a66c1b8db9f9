//! `Session`: what the scripts of one program need beside the write batch.
//!
//! The function of a command gets only the write batch and its words. So the group puts the session
//! into the fiber that executes the program, where `EVAL` and its relatives find it.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::fiber_local;
use kv_protocol::command::stop::Stop;
use kv_script::{self, ScriptLimits};
use smallvec::SmallVec;

use super::monitor::Monitors;
use super::renames::Renames;
use super::{CrossSlotEffect, Reach, Result, Spec, WriteBatch};

/// Checks whether a user may execute a command in a database. The error is the one that a script
/// gets.
pub(crate) type Permit = Box<dyn Fn(u8, &[&[u8]]) -> std::result::Result<(), String>>;

/// Returns the [`Permit`] of a user, by the users that a write batch has.
pub type FindPermit = Box<dyn Fn(&WriteBatch<'_>) -> Permit>;

/// The listener for Redis clients, as scripts see it.
pub trait Listener: Send + Sync {
    /// Returns the text of `INFO` for these sections, as long as the node serves Redis clients.
    fn info(&self, sections: &[String]) -> Option<String>;

    /// Returns the reply to `LASTSAVE`, as long as the node serves Redis clients.
    fn last_save(&self) -> Option<u64>;

    /// Adds a command of a script to the statistics.
    fn note_call(&self, spec: &Spec, took: Duration, has_failed: bool);

    /// Returns the error of `SELECT` for a database that the store does not have.
    fn no_such_database(&self, number: i64) -> &'static str;

    /// Adds an error that a script has caught.
    fn note_error(&self, message: &str);
}

/// What scripts reach of their node.
#[derive(Default)]
pub struct Environment {
    /// Clients that are shown what scripts do.
    pub monitors: Arc<Monitors>,
    pub listener: OnceLock<Box<dyn Listener>>,
    pub renames: Renames,
}

/// What a script adds to the statistics.
pub enum Count {
    Call { spec: &'static Spec, took: Duration, has_failed: bool },
    CaughtError(Cow<'static, str>),
}

impl Environment {
    pub fn count(&self, count: &Count) {
        let Some(listener) = self.listener.get() else { return };
        match count {
            Count::Call { spec, took, has_failed } => listener.note_call(spec, *took, *has_failed),
            Count::CaughtError(message) => listener.note_error(message),
        }
    }
}

/// See the module's documentation.
pub struct Session {
    pub limits: ScriptLimits,
    /// `None` while the program is one script that has used only its own keys.
    pub reach: Cell<Option<Reach>>,
    pub environment: Arc<Environment>,
    /// The rights of the client's user; `None` if it may do everything.
    pub rights: Option<FindPermit>,
    pub notes: RefCell<Notes>,
}

/// What the scripts of a program leave beside their replies and effects.
#[derive(Default)]
pub struct Notes {
    /// Texts that `EVALSHA` must find from now on, with their digests.
    pub texts: Vec<(String, Bytes)>,
    /// `EVALSHA` has not found a text.
    pub has_missed: bool,
    /// Why a script was stopped. The program then counts as not executed.
    pub stop: Option<Stop>,
    /// The flushes of the scripts, each once: the database and the name of the row.
    pub flushes: BTreeSet<(u8, &'static str)>,
    /// What shards would do to the scripts.
    pub cross_slot_effect: Option<CrossSlotEffect>,
    /// The statistics of a trial, which count unless the program runs again.
    pub counts: SmallVec<Count, 2>,
}

fiber_local! {
    static SESSION: RefCell<Option<Rc<Session>>> = RefCell::new(None);
}

impl Session {
    /// Makes scripts possible on this fiber while `body` executes a program. Afterwards,
    /// [`Session::notes`] is complete.
    #[inline(always)]
    pub fn run<T>(self: &Rc<Self>, body: impl FnOnce() -> T) -> T {
        struct End<'a>(&'a RefCell<Option<Rc<Session>>>);
        impl Drop for End<'_> {
            #[inline]
            fn drop(&mut self) {
                self.0.take();
            }
        }
        let result = SESSION.with(|own| {
            let _end = End(own);
            own.replace(Some(Rc::clone(self)));
            kv_script::begin_program();
            body()
        });
        let mut notes = self.notes.borrow_mut();
        notes.stop = kv_script::stopped();
        notes.cross_slot_effect = self.reach.get().and_then(Reach::effect);
        result
    }

    /// Adds to the statistics, or to [`Notes::counts`].
    #[inline]
    pub(super) fn count(&self, count: Count) {
        if self.limits.is_trial {
            self.notes.borrow_mut().counts.push(count);
        } else {
            self.environment.count(&count);
        }
    }

    /// Adds a text to [`Notes::texts`].
    pub(super) fn note(&self, digest: &str, text: &[u8]) {
        self.notes.borrow_mut().texts.push((digest.to_owned(), Bytes::copy_from_slice(text)));
    }

    /// Finds a text among them.
    pub(super) fn noted(&self, digest: &str) -> Option<Bytes> {
        self.notes.borrow().texts.iter().find(|(noted, _)| noted == digest).map(|(_, text)| text.clone())
    }
}

/// Returns the session of this fiber.
///
/// # Errors
/// This is no place for scripts.
pub(super) fn session() -> Result<Rc<Session>> {
    SESSION.with(|own| own.borrow().clone()).ok_or("ERR scripts cannot run here".into())
}
