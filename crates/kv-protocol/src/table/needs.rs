//! What a program needs of the node that executes it, whatever the state.

use super::flags::{FAST, LUA};
use super::{AsWords, Signature, find, signatures};
use crate::command::program::{Call, Program};
use crate::command::received::{Checked, Flags};
use crate::command::since::OLDEST_VERSION;

/// What commands need, whatever the state.
#[derive(Clone, Copy, Debug, Default)]
pub struct Needs {
    /// At least one command may change something.
    pub writes: bool,
    /// At least one command runs scripts or manages them.
    pub lua: bool,
}

impl Needs {
    /// What one command needs.
    pub fn of(words: &[impl AsRef<[u8]>]) -> Needs {
        find(&words).map_or(Needs::default(), Needs::of_row)
    }

    #[inline]
    pub fn of_program(program: &Program) -> Needs {
        match program {
            Program::Received(it) => Needs::of_checked(it),
            _ => Needs::of_commands(program),
        }
    }

    fn of_commands(program: &Program) -> Needs {
        match program.received() {
            Some(all) => all.iter().map(|it| Needs::of_checked(it)).fold(Needs::default(), Needs::with),
            None => needs(program.calls()),
        }
    }

    #[inline]
    fn of_checked(command: &Checked) -> Needs {
        Needs { writes: command.writes(), lua: command.needs_lua() }
    }

    #[inline]
    fn of_row(row: &Signature) -> Needs {
        Needs { writes: row.writes(), lua: row.has(LUA) }
    }

    /// What both need together.
    pub fn with(self, other: Needs) -> Needs {
        Needs { writes: self.writes || other.writes, lua: self.lua || other.lua }
    }
}

pub fn needs(calls: &[Call]) -> Needs {
    calls.iter().map(|call| Needs::of(&call.words)).fold(Needs::default(), Needs::with)
}

/// Whether a program runs scripts, whose commands are not known before.
pub fn runs_scripts(program: &Program) -> bool {
    match program.received() {
        Some(all) => all.iter().any(|it| it.signature().runs_scripts()),
        None => program.calls().iter().filter_map(|call| find(&&call.words[..])).any(Signature::runs_scripts),
    }
}

/// Whether a program has the leader compile or run Lua code of a client. If the leader is lost
/// meanwhile, that code may be the cause, so the program must not be sent to the next leader.
pub fn runs_lua(program: &Program) -> bool {
    const LOADS: [&str; 3] = ["function|load", "function|restore", "script|load"];
    let has_code = |row: &Signature| row.runs_scripts() || LOADS.contains(&row.name);
    match program.received() {
        Some(all) => all.iter().any(|it| it.needs_lua() && has_code(it.signature())),
        None => program.calls().iter().filter_map(|call| find(&&call.words[..])).any(has_code),
    }
}

/// Whether a program changes nothing, whatever the state.
pub fn only_reads(program: &Program) -> bool {
    !Needs::of_program(program).writes
}

impl Signature {
    /// What its [`Checked`] requests carry along.
    #[inline]
    pub fn request_flags(&self) -> Flags {
        Flags::new(self.begins_with_key(), self.writes(), self.has(LUA), self.has(FAST))
    }

    /// See [`runs_scripts`].
    #[inline]
    pub fn runs_scripts(&self) -> bool {
        self.has(LUA) && !self.key_specs.is_empty()
    }
}

impl Checked {
    #[inline]
    pub fn signature(&self) -> &'static Signature {
        &signatures()[self.row()]
    }
}

impl Program {
    /// The first version of the application that understands this program.
    pub fn since(&self) -> u16 {
        self.calls().iter().map(|call| since(&&call.words[..])).fold(OLDEST_VERSION, u16::max)
    }
}

fn since(words: &impl AsWords) -> u16 {
    let Some(spec) = find(words) else { return OLDEST_VERSION };
    let inner = spec.inner(words).and_then(|inner| find(&inner));
    spec.since.max(inner.map_or(0, |inner| inner.since))
}
