//! `ChangeCapture`: shows its listeners which keys change. They are the export of a move, and the
//! Redis replicas of this node. It is no part of the state.
//!
//! With each publication the state machine passes on the changes and a pin of that revision. So a
//! listener gets a state, and exactly the changes since the state that it took before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use kv_protocol::command::effect::Effect;
use kv_protocol::slots::{Slots, slot};
use kv_values::budget::{Budget, Charge, Part};

use super::pin::Pin;
use super::reserved::{self, LIBRARY, is_hidden};
use crate::hash::HashMap;

/// Most bytes of edits that wait for a listener. Beyond it, changed values are sent whole.
const MAX_EDIT_BYTES: usize = 64 << 20;

/// About the memory for a changed key, beside twice its name.
const KEY_BYTES: usize = 64 + size_of::<Effect>();

const REPLACED: &str = "the node has got a snapshot";

/// Most replicas of one node.
pub const MAX_REPLICAS: usize = 16;

/// What has changed between two states.
#[derive(Debug, Default)]
pub struct Changed {
    /// The edits, patches and copies of the values of the first state, in order. `Remove` stands
    /// for all that gives a key another value.
    pub effects: Vec<Effect>,
    /// The flushes and swaps, in order. Only for a replica.
    pub databases: Vec<Effect>,
    edit_bytes: usize,
    key_bytes: usize,
    /// The keys with their databases, and whether their last effect is such a `Remove`. For a
    /// replica also those of libraries, and those that have expired.
    keys: HashMap<(u8, Bytes), bool>,
}

#[derive(Debug, Default)]
pub struct ChangeCapture {
    /// SeqCst: a listener opens the capture, and then makes an entry.
    has_listeners: AtomicBool,
    listeners: Spin<Vec<Open>>,
    /// Relaxed: the numbers only have to differ.
    next_id: AtomicU64,
    /// See [`ChangeCapture::throttle`], in microseconds. Relaxed: no other data depends on it.
    throttle_us: AtomicU64,
}

#[derive(Debug)]
struct Open {
    id: u64,
    scope: Scope,
    changed: Changed,
    /// The last publication, from the first one on that the state machine has followed.
    pin: Option<Pin>,
    /// Why its changes are not known.
    fault: Option<&'static str>,
    published: Arc<Notify>,
}

#[derive(Debug)]
enum Scope {
    Move(Arc<Slots>),
    /// The changes for a Redis replica, which may take `most_bytes`.
    Replica {
        charge: Charge,
        most_bytes: usize,
        /// Whether it has taken a state. That state has all earlier changes, so they are not kept.
        has_state: bool,
    },
}

/// The state machine's end: the changes since the last publication.
#[derive(Debug)]
pub(crate) struct Captured {
    /// The listeners at that publication.
    ids: Vec<u64>,
    /// Set if only a move listens.
    slots: Option<Arc<Slots>>,
    effects: Vec<Effect>,
    expired: Vec<(u8, Bytes)>,
    is_set_back: bool,
}

/// The receiving end of a change capture. It stops listening when it is dropped.
pub struct Listener<'a> {
    capture: &'a ChangeCapture,
    id: u64,
    published: Arc<Notify>,
}

impl ChangeCapture {
    /// Whether an export runs on this node.
    pub fn is_exporting(&self) -> bool {
        self.moving_slots().is_some()
    }

    pub fn replicas(&self) -> usize {
        self.listeners.lock(|all| all.iter().filter(|open| open.slots().is_none()).count())
    }

    /// Listens for the export of a move. `None` if another export does.
    pub fn open(&self, slots: &Slots) -> Option<Listener<'_>> {
        self.listen(Scope::Move(Arc::new(slots.clone())), |all| all.iter().all(|open| open.slots().is_none()))
    }

    /// Listens for a replica, whose changes may take a share of the budget. `None` if there are
    /// [`MAX_REPLICAS`].
    pub fn open_for_replica(&self, budget: &Arc<Budget>) -> Option<Listener<'_>> {
        let charge = budget.charge(Part::History);
        let scope = Scope::Replica { charge, most_bytes: budget.share(), has_state: false };
        self.listen(scope, |all| all.iter().filter(|open| open.slots().is_none()).count() < MAX_REPLICAS)
    }

    fn listen(&self, scope: Scope, has_room: impl FnOnce(&[Open]) -> bool) -> Option<Listener<'_>> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let published = Arc::<Notify>::default();
        let open = Open {
            id,
            scope,
            changed: Changed::default(),
            pin: None,
            fault: None,
            published: Arc::clone(&published),
        };
        let is_open = self.listeners.lock(|all| {
            let has_room = has_room(all);
            all.extend(has_room.then_some(open));
            self.has_listeners.store(!all.is_empty(), Ordering::SeqCst);
            has_room
        });
        is_open.then(|| Listener { capture: self, id, published })
    }

    /// Takes over what `captured` has, and leaves in it what the next entries are to be followed
    /// for.
    #[inline]
    pub(crate) fn publish(&self, captured: &mut Option<Captured>, pin: impl FnOnce() -> Pin) {
        if self.has_listeners.load(Ordering::SeqCst) {
            *captured = Some(self.pass_on(captured.take(), &pin()));
        } else if captured.is_some() {
            *captured = None;
        }
    }

    #[inline(never)]
    fn pass_on(&self, former: Option<Captured>, pin: &Pin) -> Captured {
        let mut replaced = Vec::new();
        let next = self.listeners.lock(|all| {
            for open in all.iter_mut().filter(|open| open.fault.is_none()) {
                match former.as_ref().filter(|former| former.ids.contains(&open.id)) {
                    Some(former) => open.add(former),
                    // Another state machine has replaced the one that followed it.
                    None if open.pin.is_some() => open.fault = Some(REPLACED),
                    None => {}
                }
                replaced.push((open.pin.replace(pin.again()), Arc::clone(&open.published)));
            }
            let slots = if let [only] = &all[..] { only.slots().cloned() } else { None };
            let ids = all.iter().map(|open| open.id).collect();
            Captured { ids, slots, effects: Vec::new(), expired: Vec::new(), is_set_back: false }
        });
        replaced.iter().for_each(|(_, published)| published.notify_one());
        next
    }

    /// Ends the listeners that follow the present state, so that their pins do not keep it.
    pub(crate) fn end_followers(&self) {
        let pins: Vec<_> = self.listeners.lock(|all| {
            let followers = all.iter_mut().filter(|open| open.pin.is_some());
            followers
                .map(|open| {
                    open.fault.get_or_insert(REPLACED);
                    (open.pin.take(), Arc::clone(&open.published))
                })
                .collect()
        });
        pins.iter().for_each(|(_, published)| published.notify_one());
    }

    /// While the export does not catch up: the slots whose writers are to wait, and how long.
    #[inline]
    pub fn throttle(&self) -> Option<(Arc<Slots>, Duration)> {
        let pause = Some(self.throttle_us.load(Ordering::Relaxed)).filter(|pause| *pause > 0)?;
        Some((self.moving_slots()?, Duration::from_micros(pause)))
    }

    fn moving_slots(&self) -> Option<Arc<Slots>> {
        self.listeners.lock(|all| all.iter().find_map(|open| open.slots().cloned()))
    }
}

impl Open {
    fn slots(&self) -> Option<&Arc<Slots>> {
        if let Scope::Move(slots) = &self.scope { Some(slots) } else { None }
    }

    fn add(&mut self, captured: &Captured) {
        let changed = &mut self.changed;
        match &mut self.scope {
            Scope::Move(slots) => {
                // Keys that have expired here would exist at the target.
                if captured.is_set_back || captured.effects.iter().any(|effect| effect.key().is_none()) {
                    self.fault = Some("the source has emptied a database, or set its clock back");
                }
                let is_moved =
                    |(database, key): (u8, &Bytes)| !is_hidden(database, key) && slots.contains(slot(key));
                let own = captured.effects.iter().filter(|effect| effect.key().is_some_and(is_moved));
                own.for_each(|effect| changed.add(effect, MAX_EDIT_BYTES));
            }
            Scope::Replica { has_state: false, .. } => {}
            Scope::Replica { charge, most_bytes, has_state: true } => {
                captured
                    .effects
                    .iter()
                    .for_each(|effect| changed.add(effect, MAX_EDIT_BYTES.min(*most_bytes / 2)));
                captured.expired.iter().for_each(|(database, key)| changed.note_key(*database, key));
                let bytes = changed.edit_bytes + changed.key_bytes;
                charge.set(bytes);
                if bytes > *most_bytes {
                    self.fault = Some("the changes that wait for it take an eighth of memory_budget");
                }
            }
        }
    }
}

impl Changed {
    /// Returns the changed keys in ascending order: the simulator needs the same order in each run.
    pub fn into_keys(self) -> Vec<(u8, Bytes)> {
        let mut keys: Vec<_> = self.keys.into_keys().collect();
        keys.sort_unstable();
        keys
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.databases.is_empty()
    }

    fn note_key(&mut self, database: u8, key: &Bytes) {
        self.keys.entry((database, key.clone())).or_insert_with(|| {
            self.key_bytes += KEY_BYTES + 2 * key.len();
            false
        });
    }

    fn add(&mut self, effect: &Effect, most_edit_bytes: usize) {
        let Some((database, key)) = effect.key() else {
            self.key_bytes += KEY_BYTES;
            return self.databases.push(effect.clone());
        };
        self.note_key(database, key);
        let is_replaced = |database, key: &Bytes| self.keys.get(&(database, key.clone())) == Some(&true);
        let was_replaced = is_replaced(database, key);
        let kept_bytes = match effect {
            Effect::Expire { .. } => return,
            _ if self.edit_bytes >= most_edit_bytes => None,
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
            self.effects.push(effect.clone());
        } else if !was_replaced {
            self.effects.push(Effect::Remove { database, key: key.clone() });
        }
        self.keys.insert((database, key.clone()), kept_bytes.is_none());
    }
}

impl Captured {
    /// The time of the log was set back.
    pub(crate) fn note_set_back(&mut self) {
        self.is_set_back = true;
    }

    /// A key, or some of its fields, were removed because they had expired.
    pub(crate) fn note_expiry(&mut self, database: u8, key: &[u8]) {
        if self.slots.is_none() {
            self.expired.push((database, Bytes::copy_from_slice(key)));
        }
    }

    pub(crate) fn note(&mut self, effects: &[Effect]) {
        for effect in effects {
            if matches!(effect, Effect::Flush { .. } | Effect::Swap { .. }) {
                self.effects.push(effect.clone());
            }
            let Some((database, key)) = effect.key() else { continue };
            let is_wanted = match &self.slots {
                Some(slots) => slots.contains(slot(key)),
                None => !is_hidden(database, key) || reserved::name(LIBRARY, key).is_some(),
            };
            if !is_wanted {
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
        self.capture.listeners.lock(|all| {
            let open = all.iter_mut().find(|open| open.id == self.id).expect("only its listener removes it");
            open.fault.map_or(Ok(()), Err)?;
            if let Scope::Replica { charge, has_state, .. } = &mut open.scope {
                charge.set(0);
                *has_state |= open.pin.is_some();
            }
            Ok(open.pin.as_ref().map(|pin| (pin.again(), std::mem::take(&mut open.changed))))
        })
    }

    /// Why [`Listener::take`] fails from now on.
    pub fn fault(&self) -> Option<&'static str> {
        self.capture.listeners.lock(|all| all.iter().find(|open| open.id == self.id)?.fault)
    }

    /// Waits until there has been a publication since the last wait.
    pub fn wait_until(&self, deadline: Instant) {
        self.published.wait_until(deadline);
    }

    /// Sets the pause that throttles writes during an export.
    pub fn set_throttle(&self, pause: Duration) {
        self.capture.throttle_us.store(pause.as_micros() as u64, Ordering::Relaxed);
    }
}

impl Drop for Listener<'_> {
    fn drop(&mut self) {
        let own = self.capture.listeners.lock(|all| {
            let own = all.extract_if(.., |open| open.id == self.id).next();
            self.capture.has_listeners.store(!all.is_empty(), Ordering::SeqCst);
            own
        });
        if own.is_some_and(|open| open.slots().is_some()) {
            self.set_throttle(Duration::ZERO);
        }
    }
}
