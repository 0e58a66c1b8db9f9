//! `Relay`: the latest [events](super::apply_events) of a shard, for the clients of other shards'
//! nodes. Each node of the shard keeps them, so a reader goes on at another one after a failover.
//! A reader gets only the events that its own clients [need](super::interest).
//!
//! Pub/sub messages go through the log of the publisher's shard. Scripts and transactions publish
//! where their keys are, so subscribers need all shards anyway. Blocked clients and client-side
//! caches use the same path. A node with such clients keeps a registration and an open call in each
//! shard.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Notify, Spin};
use kv_protocol::command::codec::{DecodeError, Reader, put_bytes, put_varint};
use kv_protocol::command::events::{Events, Message};
use kv_values::budget::{Budget, Charge, Part};
use kv_values::clock::Clock;
use kv_values::tunable::Tunable;

use super::apply_event::ApplyEvent;
use super::interest::Filter;
use super::receipts::Receipts;

/// Most bytes that are kept, unless a share of the budget is less. A reader that lags more gets
/// [`ApplyEvent::Gap`].
const KEPT_BYTES: Tunable = Tunable::new(32 << 20, &[32 << 20, 2 << 10]);

/// About the most bytes of one answer.
const ANSWER_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 128]);

/// How long changed keys are noted after a reader has asked for them.
const CHANGES_TIME: Duration = Duration::from_secs(5);

/// The approximate number of events that are relayed between two yields.
const TURN_EVENTS: usize = 64;

/// How long a filter is kept after its reader has last asked.
const FILTER_TIME: Duration = Duration::from_secs(10);

/// Most filters. Further readers get all messages.
const MAX_FILTERS: usize = 1024;

/// What a reader asks for.
pub struct Question {
    /// The last entry that it has the events of.
    pub after: u64,
    pub wants_changes: bool,
    /// The first request ID of its blocked clients, which names it.
    pub reader: u64,
    /// The update for its [`Filter`].
    pub interest: Bytes,
}

#[derive(Default)]
pub struct Answer {
    /// See [`decode`].
    pub apply_events: Vec<u8>,
    /// The last entry that they cover.
    pub until: u64,
    /// The version of the filter which has chosen the messages. `None` if none is left out.
    pub version: Option<u64>,
}

/// A filter, and when its reader has last asked.
type Used = (Arc<Mutex<Filter>>, Instant);

#[derive(Debug, Default)]
pub struct Relay {
    /// By reader.
    filters: Spin<BTreeMap<u64, Used>>,
    kept: Spin<Kept>,
    budget: Arc<Budget>,
    news: Notify,
    /// Relaxed: the state machine changes it, between two entries.
    wants_changes: AtomicBool,
}

#[derive(Debug, Default)]
struct Kept {
    /// Encoded, each with the index of its entry.
    apply_events: VecDeque<(u64, Bytes)>,
    bytes: usize,
    charge: Option<Charge>,
    /// It has all events of the entries after the first one, up to the second one.
    lost: u64,
    published: u64,
    tracking: Tracking,
}

/// Whether changed keys are noted. `asked` is when a reader has last asked for them.
#[derive(Clone, Copy, Debug, Default)]
enum Tracking {
    #[default]
    Off,
    /// Changed keys are noted from the next publication on.
    Requested { asked: Instant },
    /// Changed keys are noted for the entries after `after`.
    On { asked: Instant, after: u64 },
}

impl Relay {
    pub(super) fn new(budget: &Arc<Budget>) -> Relay {
        Relay { budget: Arc::clone(budget), ..Relay::default() }
    }

    pub(crate) fn wants_changes(&self) -> bool {
        self.wants_changes.load(Ordering::Relaxed)
    }

    /// Adds the events of the entries up to `index`. `author` makes an author known to all nodes.
    pub(crate) fn publish(
        &self,
        index: u64,
        apply_events: &[(u64, ApplyEvent)],
        author: impl Fn(u64) -> u64,
    ) {
        let encoded: Vec<_> =
            apply_events.iter().map(|(index, event)| (*index, encode(event, &author))).collect();
        self.kept.lock(|kept| {
            let added: usize = encoded.iter().map(|(_, event)| event.len() + 32).sum();
            kept.bytes += added;
            kept.apply_events.extend(encoded);
            // No reader has had a chance to get the new ones.
            let limit = KEPT_BYTES.get().min(self.budget.share() + added);
            while added > 0
                && kept.bytes > limit
                && let Some((index, event)) = kept.apply_events.pop_front()
            {
                kept.lost = index;
                kept.bytes = kept.bytes - event.len() - 32;
            }
            kept.charge.get_or_insert_with(|| self.budget.charge(Part::History)).set(kept.bytes);
            kept.published = index;
            if let Tracking::Requested { asked } = kept.tracking {
                kept.tracking = Tracking::On { asked, after: index };
            }
            self.wants_changes.store(matches!(kept.tracking, Tracking::On { .. }), Ordering::Relaxed);
        });
        if !apply_events.is_empty() {
            self.news.notify_all();
        }
    }

    /// Stops noting changed keys with the next publication, if no reader has asked for them lately.
    pub(crate) fn expire_interest(&self, now: Instant) {
        self.kept.lock(|kept| {
            if let Tracking::Requested { asked } | Tracking::On { asked, .. } = kept.tracking
                && now > asked + CHANGES_TIME
            {
                kept.tracking = Tracking::Off;
            }
        });
    }

    /// The entries up to `index` were not applied here.
    pub(crate) fn restart(&self, index: u64) {
        drop(
            self.kept.lock(|kept| {
                std::mem::replace(kept, Kept { lost: index, published: index, ..Kept::default() })
            }),
        );
    }

    /// The last entry whose events it has.
    pub fn published(&self) -> u64 {
        self.kept.lock(|kept| kept.published)
    }

    /// Returns the next events for a reader. Waits until `deadline` if there are none.
    pub fn read(&self, question: &Question, clock: Clock, deadline: Instant) -> Answer {
        let filter = self.filter_of(question.reader, clock.now());
        let version = filter.as_ref().and_then(|filter| filter.lock().apply(question.interest.clone()));
        let filter = if version.is_some() { filter } else { None };
        let mut answer = Answer { apply_events: Vec::new(), until: question.after, version };
        // A busy shard must not hold back what the answer has.
        let mut goal = self.published();
        loop {
            let news = self.news.notified();
            let filter = filter.as_ref().map(|filter| filter.lock());
            if filter.as_ref().map(|filter| filter.version()) != version {
                // A later question of this reader has changed it.
                return answer;
            }
            if answer.apply_events.is_empty() && clock.now() < deadline {
                goal = self.published();
            }
            let (apply_events, until) =
                self.kept.lock(|kept| kept.read(answer.until, question.wants_changes, clock));
            for (index, event) in apply_events.iter().filter(|(_, it)| question.needs(it, filter.as_deref()))
            {
                put_varint(&mut answer.apply_events, *index);
                answer.apply_events.extend_from_slice(event);
            }
            answer.until = until;
            drop(filter);
            if until < goal && answer.apply_events.len() < ANSWER_BYTES.get() / 2 {
                fiber_runtime::yield_now();
            } else if answer.apply_events.is_empty() && clock.now() < deadline {
                if until >= self.published() {
                    news.wait_until(deadline);
                }
            } else {
                return answer;
            }
        }
    }

    /// Drops the filters that no reader uses.
    pub fn forget_readers(&self, now: Instant) {
        let is_unused = |_: &u64, (_, asked): &mut Used| now > *asked + FILTER_TIME;
        drop(self.filters.lock(|all| all.extract_if(.., is_unused).collect::<Vec<_>>()));
    }

    fn filter_of(&self, reader: u64, now: Instant) -> Option<Arc<Mutex<Filter>>> {
        self.filters.lock(|all| {
            if all.len() >= MAX_FILTERS && !all.contains_key(&reader) {
                return None;
            }
            let (filter, asked) = all.entry(reader).or_insert_with(|| (Arc::default(), now));
            *asked = now;
            Some(Arc::clone(filter))
        })
    }
}

impl Question {
    fn needs(&self, encoded: &Bytes, filter: Option<&Filter>) -> bool {
        let passes = |message: &Message| filter.is_none_or(|filter| filter.passes(message));
        match take(&mut Reader::new(encoded.clone()), |author| author).ok().flatten() {
            _ if self.reader == 0 => true,
            Some(ApplyEvent::Message(message)) => passes(&message),
            // The reader decides which events are on.
            Some(expired @ ApplyEvent::Expired { .. }) => {
                expired.expiry_messages(Events(u16::MAX)).iter().any(passes)
            }
            Some(ApplyEvent::Served { request_id, .. }) => Receipts::has_issued(self.reader, request_id),
            Some(ApplyEvent::Changed { .. } | ApplyEvent::Flushed) => self.wants_changes,
            Some(ApplyEvent::Gap) | None => true,
        }
    }
}

impl Kept {
    /// Returns the events of some entries after `after`, and the last entry that they cover.
    fn read(&mut self, after: u64, wants_changes: bool, clock: Clock) -> (Vec<(u64, Bytes)>, u64) {
        if wants_changes {
            let asked = clock.now();
            self.tracking = match self.tracking {
                Tracking::Off | Tracking::Requested { .. } => Tracking::Requested { asked },
                Tracking::On { after, .. } => Tracking::On { asked, after },
            };
        }
        if after < self.lost {
            return (vec![(self.published, encode(&ApplyEvent::Gap, |_| 0))], self.published);
        }
        let mut found = Vec::new();
        let untracked = match self.tracking {
            Tracking::On { after, .. } => after,
            Tracking::Off | Tracking::Requested { .. } => self.published,
        };
        if wants_changes && after < untracked {
            found.push((after + 1, encode(&ApplyEvent::Flushed, |_| 0)));
        }
        let mut last = after;
        let mut bytes = 0;
        for (index, event) in
            self.apply_events.range(self.apply_events.partition_point(|(index, _)| *index <= after)..)
        {
            if (found.len() >= TURN_EVENTS || bytes >= ANSWER_BYTES.get() / 2) && *index > last {
                return (found, last);
            }
            found.push((*index, event.clone()));
            bytes += event.len();
            last = *index;
        }
        (found, self.published.max(after))
    }
}

fn encode(event: &ApplyEvent, author: impl Fn(u64) -> u64) -> Bytes {
    let (tag, number, parts): (u8, u64, [&[u8]; 2]) = match event {
        ApplyEvent::Message(it) => (1, u64::from(it.is_sharded), [&it.channel, &it.payload]),
        ApplyEvent::Served { request_id, reply } => (2, *request_id, [reply, &[]]),
        ApplyEvent::Expired { database, key, has_fields, is_gone } => {
            (3, u64::from(*database) << 2 | u64::from(*has_fields) << 1 | u64::from(*is_gone), [key, &[]])
        }
        // The second part is empty for database 0.
        ApplyEvent::Changed { database, key, author: own } => {
            (4, author(*own), [key, if *database == 0 { &[] } else { std::slice::from_ref(database) }])
        }
        ApplyEvent::Flushed => (5, 0, [&[], &[]]),
        ApplyEvent::Gap => (6, 0, [&[], &[]]),
    };
    let mut out = vec![tag];
    put_varint(&mut out, number);
    parts.into_iter().for_each(|part| put_bytes(&mut out, part));
    out.into_boxed_slice().into()
}

/// Reads an answer of [`Relay::read`]. `connection` is the reverse of `author`. Events that only
/// later releases know are left out.
pub fn decode(bytes: Bytes, connection: impl Fn(u64) -> u64) -> Result<Vec<(u64, ApplyEvent)>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let mut apply_events = Vec::new();
    while reader.remaining() > 0 {
        let index = reader.varint()?;
        apply_events.extend(take(&mut reader, &connection)?.map(|event| (index, event)));
    }
    Ok(apply_events)
}

/// Reads what [`encode`] has written.
fn take(reader: &mut Reader, connection: impl Fn(u64) -> u64) -> Result<Option<ApplyEvent>, DecodeError> {
    let tag = reader.byte()?;
    let number = reader.varint()?;
    let key = reader.bytes("notice", usize::MAX)?;
    let payload = reader.bytes("notice", usize::MAX)?;
    Ok(Some(match tag {
        1 => ApplyEvent::Message(Message { is_sharded: number == 1, channel: key, payload }),
        2 => ApplyEvent::Served { request_id: number, reply: key },
        3 => ApplyEvent::Expired {
            database: (number >> 2) as u8,
            key,
            has_fields: number & 2 != 0,
            is_gone: number & 1 != 0,
        },
        4 => ApplyEvent::Changed {
            database: payload.first().copied().unwrap_or(0),
            key,
            author: connection(number),
        },
        5 => ApplyEvent::Flushed,
        6 => ApplyEvent::Gap,
        _ => return Ok(None),
    }))
}
