//! `Routine`: a script or a function as its command runs it, and a cache of them for each thread.
//!
//! Finding a routine takes up to three lookups of reserved keys. The cache answers in their place
//! while the write batch has the [`ScriptStamp`] with which they were made.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::{Result, WriteBatch};
use crate::keyspace::stamp::ScriptStamp;

/// A cache refuses an entry with which it would pass this size.
const MAX_BYTES: usize = 1 << 20;

/// The number of refusals after which a cache is emptied. If it were emptied at the first one, a
/// set of routines that does not fit would be copied at each call.
const MAX_REFUSALS: usize = 1000;

/// What an entry takes beside its name and its text, at most.
const ENTRY_BYTES: usize = 512;

pub(super) struct Routine {
    /// The SHA-1 of `text`.
    pub(super) digest: String,
    /// The script, or the library of the function.
    pub(super) text: Bytes,
    /// The name of a function, in lower case.
    pub(super) function: Option<String>,
    pub(super) rights: Rights,
}

/// What a script or function may do, as its flags say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rights {
    /// `no-writes`.
    pub(super) only_reads: bool,
    /// `allow-oom`: it may add data though `max_memory` is reached.
    pub(super) ignores_memory: bool,
    /// There are no flags. Only commands that add data are refused when `max_memory` is reached,
    /// and not the script.
    pub(super) has_no_flags: bool,
}

thread_local! {
    /// By digest. It has only scripts whose use needs no write.
    pub(super) static SCRIPTS: RefCell<Cache> = RefCell::default();
    /// By name, in the letter case of the client.
    pub(super) static FUNCTIONS: RefCell<Cache> = RefCell::default();
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Cache {
    entries: FxHashMap<Box<[u8]>, (ScriptStamp, Rc<Routine>)>,
    /// The bytes of all entries since the cache was empty, also of those that were replaced.
    bytes: usize,
    refusals: usize,
}

impl Cache {
    /// Returns a routine that `batch` is known to have.
    pub(super) fn get(&self, batch: &WriteBatch<'_>, name: &[u8]) -> Option<Rc<Routine>> {
        let (stamp, routine) = self.entries.get(name)?;
        (batch.script_stamp() == Some(*stamp)).then(|| Rc::clone(routine))
    }

    /// Records that `batch` has a routine, and returns that. Calls `build` unless an earlier entry
    /// of this name `is_same`.
    pub(super) fn confirm(
        &mut self,
        batch: &WriteBatch<'_>,
        name: &[u8],
        is_same: impl FnOnce(&Routine) -> bool,
        build: impl FnOnce() -> Result<Routine>,
    ) -> Result<Rc<Routine>> {
        let Some(stamp) = batch.script_stamp() else { return build().map(Rc::new) };
        if let Some((confirmed, routine)) = self.entries.get_mut(name).filter(|(_, own)| is_same(own)) {
            *confirmed = stamp;
            return Ok(Rc::clone(routine));
        }
        let routine = build()?;
        let bytes = ENTRY_BYTES + 2 * name.len() + routine.text.len();
        if self.bytes + bytes > MAX_BYTES {
            self.refusals += usize::from(bytes <= MAX_BYTES);
            if self.refusals == MAX_REFUSALS {
                *self = Cache::default();
            }
            return Ok(Rc::new(routine));
        }
        // A slice would keep the whole buffer of a request in memory.
        let routine = Rc::new(Routine { text: Bytes::copy_from_slice(&routine.text), ..routine });
        self.bytes += bytes;
        self.entries.insert(name.into(), (stamp, Rc::clone(&routine)));
        Ok(routine)
    }
}
