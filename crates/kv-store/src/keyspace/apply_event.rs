//! `ApplyEvent`: what an applied entry reports to clients. [`apply_events`](super::apply_events)
//! queues it for this node, and [`relay`](super::relay) for other shards.

use bytes::Bytes;
use kv_protocol::command::events::{Events, Message};

#[derive(Clone, Debug)]
pub enum ApplyEvent {
    Message(Message),
    /// See [`Effect::Served`](kv_protocol::command::effect::Effect::Served).
    Served {
        request_id: u64,
        reply: Bytes,
    },
    /// A key has expired, or some of its fields have. `is_gone` if the key does not exist any more.
    Expired {
        database: u8,
        key: Bytes,
        has_fields: bool,
        is_gone: bool,
    },
    /// A key has changed. Only while a client caches keys.
    Changed {
        database: u8,
        key: Bytes,
        /// The connection of this node that has changed it and has `NOLOOP`. Otherwise a number
        /// that no connection has.
        author: u64,
    },
    /// A database was emptied. Only while a client caches keys.
    Flushed,
    /// Events are missing, because a snapshot has replaced their entries or they were too many.
    Gap,
}

impl ApplyEvent {
    /// The keyspace notifications of [`ApplyEvent::Expired`], if these `events` are on.
    pub fn expiry_messages(&self, events: Events) -> Vec<Message> {
        let ApplyEvent::Expired { database, ref key, has_fields, is_gone } = *self else { return Vec::new() };
        let all = [
            (!has_fields, b'x', "expired"),
            (has_fields, b'h', "hexpired"),
            (has_fields && is_gone, b'g', "del"),
        ];
        let happened = all.into_iter().filter(|(has_happened, ..)| *has_happened);
        happened.flat_map(|(_, class, event)| events.messages(class, event, database, key)).collect()
    }
}
