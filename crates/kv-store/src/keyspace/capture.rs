//! `ChangeCapture`: shows the export of a move which keys of its slots change. It is no part of the
//! state.
//!
//! With each publication the state machine passes on the changes and a pin of that revision. So
//! the export gets a state, and exactly the changes since the state that it took before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::effect::Effect;
use kv_protocol::slots::{Slots, slot};

use super::pin::Pin;
use super::reserved::is_hidden;
use crate::hash::HashMap;

/// Most bytes of edits that wait. Beyond it, changed values are sent whole.
const MAX_EDIT_BYTES: usize = 64 << 20;

/// What has changed between two states.
#[derive(Debug, Default)]
pub struct Changed {
    /// The edits, patches and copies of the values of the first state, in order. `Remove` stands
    /// for all that gives a key another value.
    pub effects: Vec<Effect>,
    edit_bytes: usize,
    /// The keys with their databases, and whether their last effect is such a `Remove`.
    keys: HashMap<(u8, Bytes), bool>,
}

#[derive(Debug, Default)]
pub struct ChangeCapture {
    /// SeqCst: an export opens the capture, and then makes an entry.
    is_open: AtomicBool,
    open: Spin<Option<Open>>,
    /// See [`ChangeCapture::throttle`], in microseconds. Relaxed: no other data depends on it.
    throttle_us: AtomicU64,
}

#[derive(Debug)]
struct Open {
    slots: Arc<Slots>,
    changed: Changed,
    /// The last publication, from the first one on that the state machine has followed.
    pin: Option<Pin>,
    /// A change has no key: a database was emptied, or a snapshot has replaced the state.
    is_broken: bool,
}

/// The state machine's end: the changes since the last publication.
#[derive(Debug)]
pub(crate) struct Captured {
    slots: Arc<Slots>,
    effects: Vec<Effect>,
    is_broken: bool,
}

/// The export's end. The capture closes when it is dropped.
pub struct Listener<'a>(&'a ChangeCapture);

impl ChangeCapture {
    /// Whether an export runs on this node.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    /// `None` if another export listens.
    pub fn open(&self, slots: &Slots) -> Option<Listener<'_>> {
        let slots = Arc::new(slots.clone());
        let new = Open { slots, changed: Changed::default(), pin: None, is_broken: false };
        let was_closed = self.open.lock(|open| {
            let is_closed = open.is_none();
            if is_closed {
                *open = Some(new);
            }
            is_closed
        });
        if !was_closed {
            return None;
        }
        self.is_open.store(true, Ordering::SeqCst);
        Some(Listener(self))
    }

    /// Takes over what `captured` has, and leaves in it what the next entries are to be followed
    /// for.
    pub(crate) fn publish(&self, captured: &mut Option<Captured>, pin: impl FnOnce() -> Pin) {
        let former = captured.take();
        if !self.is_open() {
            return;
        }
        let mut pin = Some(pin());
        self.open.lock(|open| {
            let Some(open) = open else { return };
            match former.filter(|former| Arc::ptr_eq(&former.slots, &open.slots)) {
                Some(Captured { effects, is_broken, .. }) => {
                    open.is_broken |= is_broken;
                    effects.into_iter().for_each(|effect| open.changed.add(effect));
                }
                // Another state machine has taken the place of the one that followed it.
                None => open.is_broken |= open.pin.is_some(),
            }
            std::mem::swap(&mut open.pin, &mut pin);
            *captured =
                Some(Captured { slots: Arc::clone(&open.slots), effects: Vec::new(), is_broken: false });
        });
    }

    /// While the export does not catch up: the slots whose writers are to wait, and how long.
    pub fn throttle(&self) -> Option<(Arc<Slots>, Duration)> {
        let pause = Some(self.throttle_us.load(Ordering::Relaxed)).filter(|pause| *pause > 0)?;
        Some((self.open.lock(|open| Some(Arc::clone(&open.as_ref()?.slots)))?, Duration::from_micros(pause)))
    }
}

impl Changed {
    /// In ascending order: the simulator needs the same one in each run.
    pub fn into_keys(self) -> Vec<(u8, Bytes)> {
        let mut keys: Vec<_> = self.keys.into_keys().collect();
        keys.sort_unstable();
        keys
    }

    fn add(&mut self, effect: Effect) {
        let (database, key) = effect.key().expect("only effects with a key are noted");
        let key = key.clone();
        let is_replaced = |database, key: &Bytes| self.keys.get(&(database, key.clone())) == Some(&true);
        let was_replaced = is_replaced(database, &key);
        let kept_bytes = match &effect {
            Effect::Expire { .. } => {
                self.keys.insert((database, key), was_replaced);
                return;
            }
            _ if self.edit_bytes >= MAX_EDIT_BYTES => None,
            Effect::Edit { edits: bytes, .. } | Effect::Patch { bytes, .. } if !was_replaced => {
                Some(bytes.len())
            }
            Effect::Copy { from_database, from, .. } if !is_replaced(*from_database, from) => {
                Some(from.len())
            }
            _ => None,
        };
        if let Some(bytes) = kept_bytes {
            self.edit_bytes += key.len() + bytes + size_of::<Effect>();
            self.effects.push(effect);
        } else if !was_replaced {
            self.effects.push(Effect::Remove { database, key: key.clone() });
        }
        self.keys.insert((database, key), kept_bytes.is_none());
    }
}

impl Captured {
    /// The time of the log was set back. Keys that have expired here would exist at the target.
    pub(crate) fn note_set_back(&mut self) {
        self.is_broken = true;
    }

    pub(crate) fn note(&mut self, effects: &[Effect]) {
        for effect in effects {
            self.is_broken |= matches!(effect, Effect::Flush { .. } | Effect::Swap { .. });
            let Some((database, key)) = effect.key() else { continue };
            if is_hidden(database, key) || !self.slots.contains(slot(key)) {
                continue;
            }
            // A slice would keep the whole frame of its entry in memory.
            let key = Bytes::copy_from_slice(key);
            let copy = Bytes::copy_from_slice;
            self.effects.push(match effect {
                Effect::Edit { kind, edits, .. } => {
                    Effect::Edit { database, key, kind: *kind, edits: copy(edits) }
                }
                Effect::Patch { offset, bytes, .. } => {
                    Effect::Patch { database, key, offset: *offset, bytes: copy(bytes) }
                }
                Effect::Copy { from_database, from, .. } => {
                    Effect::Copy { database, key, from_database: *from_database, from: copy(from) }
                }
                Effect::Expire { .. } => Effect::Expire { database, key, deadline: 0 },
                _ => Effect::Remove { database, key },
            });
        }
    }
}

impl Listener<'_> {
    /// Returns the newest state, and the changes since the last call. `None` until a publication
    /// has followed the opening.
    ///
    /// # Errors
    /// The changes are not known.
    pub fn take(&self) -> Result<Option<(Pin, Changed)>, &'static str> {
        self.0.open.lock(|open| {
            let open = open.as_mut().filter(|open| !open.is_broken);
            let open =
                open.ok_or("the source has emptied a database, set its clock back, or got a snapshot")?;
            Ok(open.pin.as_ref().map(|pin| (pin.again(), std::mem::take(&mut open.changed))))
        })
    }

    pub fn set_throttle(&self, pause: Duration) {
        self.0.throttle_us.store(pause.as_micros() as u64, Ordering::Relaxed);
    }
}

impl Drop for Listener<'_> {
    fn drop(&mut self) {
        self.set_throttle(Duration::ZERO);
        self.0.is_open.store(false, Ordering::SeqCst);
        drop(self.0.open.lock(Option::take));
    }
}
