//! `ScriptRecords` decides whether a script may go to the next leader after its leader was lost.
//!
//! The script may be what has crashed that leader. If it has succeeded before, that is unlikely,
//! and it is sent once more. A script that was in flight at two lost leaders of a shard, with no
//! answer between, is not: otherwise a client that retries could crash one leader after the other.

use std::collections::BTreeMap;

use fiber_runtime::sync::Spin;
use kv_protocol::command::{Program, Reply, position};
use kv_store::keyspace::{RESERVED_DATABASE, View, reserved};
use kv_store::redis::{self, AsWords};

use super::in_flight::Callee;
use crate::group::{Answer, Group};

/// The most scripts with a record. Beyond it, all are forgotten.
const MAX_RECORDS: usize = 16 << 10;

/// What has become of the scripts and functions that this node has forwarded.
#[derive(Default)]
pub(super) struct ScriptRecords(Spin<BTreeMap<u64, Record>>);

struct Record {
    has_succeeded: bool,
    /// The leaders that were lost with the script in flight, since its last answer.
    lost: Vec<Callee>,
}

/// The Lua code of a command.
enum Code {
    /// The command runs the script with this SHA-1.
    Script([u8; 40]),
    /// The command compiles the script with this SHA-1.
    Loaded([u8; 40]),
    /// The command calls a function. The number is a hash of its name and of its library's code.
    Function(u64),
    /// The command loads libraries, or names code that this node does not know.
    Other,
}

impl Code {
    /// Returns `None` for a command without Lua code.
    fn of(words: &impl AsWords, view: &View) -> Option<Code> {
        let argument = |index: usize| if index < words.count() { words.word(index) } else { &[] };
        let digest = |text: &[u8]| <[u8; 40]>::try_from(kv_script::cached_digest(text).as_bytes()).ok();
        let code = match redis::find(words)?.name {
            "eval" | "eval_ro" => digest(argument(1)).map(Code::Script),
            "script|load" => digest(argument(2)).map(Code::Loaded),
            "evalsha" | "evalsha_ro" => <[u8; 40]>::try_from(argument(1))
                .ok()
                .map(|digest| Code::Script(digest.map(|digit| digit.to_ascii_lowercase()))),
            "fcall" | "fcall_ro" => {
                let key = reserved::lookup_key(reserved::FUNCTION, &argument(1).to_ascii_lowercase());
                let library = view.value(RESERVED_DATABASE, &key).and_then(|value| value.into_string());
                library.map(|library| Code::Function(position::hash(&key) ^ position::hash(&library)))
            }
            "function|load" | "function|restore" => None,
            _ => return None,
        };
        Some(code.unwrap_or(Code::Other))
    }

    /// Returns the code of each command of a program.
    fn all_of<'a>(program: &'a Program, view: &'a View) -> impl Iterator<Item = Option<Code>> {
        let received = program.received();
        let calls = if received.is_some() { &[] } else { program.calls() };
        let received = received.into_iter().flatten().map(|command| Code::of(command, view));
        received.chain(calls.iter().map(|call| Code::of(&&call.words[..], view)))
    }

    /// The key of the code's record.
    fn id(&self) -> Option<u64> {
        match self {
            Code::Script(digest) | Code::Loaded(digest) => Some(position::hash(digest)),
            Code::Function(id) => Some(*id),
            Code::Other => None,
        }
    }

    /// Whether a leader has run the script to its end, for a client of any node. Only then does it
    /// store the text of an `EVAL`. Shards also store texts that they have not run.
    fn has_run(&self, group: &Group) -> bool {
        let (Code::Script(digest) | Code::Loaded(digest)) = self else { return false };
        let key = reserved::lookup_key(reserved::EVALUATED, digest);
        group.store.routes().is_none() && group.store.view().value(RESERVED_DATABASE, &key).is_some()
    }
}

impl ScriptRecords {
    /// Notes the leader's answer to a program.
    pub(super) fn note_answer(&self, group: &Group, program: &Program, answer: &Answer<Program>) {
        let Ok(reply) = answer else { return };
        let inner = if let Program::Limited { program, .. } = program { program } else { program };
        let replies = match reply {
            _ if matches!(inner, Program::Single(_) | Program::Received(_)) => std::slice::from_ref(reply),
            Reply::Array(replies) => replies,
            _ => &[],
        };
        for (code, reply) in Code::all_of(program, &group.store.view()).zip(replies) {
            let has_run = !matches!(reply, Reply::Error(error) if error.starts_with("NOSCRIPT"));
            let code = code.filter(|code| has_run && !matches!(code, Code::Loaded(_)));
            let Some(id) = code.and_then(|code| code.id()) else { continue };
            self.change(id, false, |record| {
                record.has_succeeded |= !matches!(reply, Reply::Error(_));
                record.lost.clear();
            });
        }
    }

    /// Notes that `leader` was lost with a program in flight, and returns whether all Lua code of
    /// the program may be sent again. A second call for the same loss changes nothing.
    #[cold]
    pub(super) fn note_loss(&self, group: &Group, program: &Program, leader: Callee) -> bool {
        let is_earlier_leader = |other: &Callee| match (*other, leader) {
            (Callee::Member(other), Callee::Member(own)) => other != own,
            (Callee::Shard { shard, term }, Callee::Shard { shard: own, term: own_term }) => {
                shard == own && term != own_term
            }
            _ => false,
        };
        let mut may_resend = true;
        for code in Code::all_of(program, &group.store.view()).flatten() {
            let note = |record: &mut Record| {
                if !record.lost.contains(&leader) {
                    record.lost.push(leader);
                }
                record.has_succeeded && !record.lost.iter().any(is_earlier_leader)
            };
            may_resend &= code.id().is_some_and(|id| self.change(id, code.has_run(group), note));
        }
        may_resend
    }

    /// Changes a record. A new one begins with `has_succeeded`.
    fn change<T>(&self, id: u64, has_succeeded: bool, change: impl FnOnce(&mut Record) -> T) -> T {
        let (result, forgotten) = self.0.lock(|records| {
            let is_full = records.len() >= MAX_RECORDS && !records.contains_key(&id);
            let forgotten = is_full.then(|| std::mem::take(records));
            (change(records.entry(id).or_insert(Record { has_succeeded, lost: Vec::new() })), forgotten)
        });
        drop(forgotten);
        result
    }
}
