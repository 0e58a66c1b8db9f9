//! `Relay`: the latest [notices](super::notices) of a shard, for the clients of other shards'
//! nodes. Each node of the shard keeps them, so a reader goes on at another one after a failover.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;

use super::notices::Notice;
use crate::command::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::command::events::Message;
use crate::tunable::Tunable;

/// Most bytes that are kept. A reader that lags more gets [`Notice::Gap`].
const KEPT_BYTES: Tunable = Tunable::new(32 << 20, &[32 << 20, 2 << 10]);

/// About the most bytes of one answer.
const ANSWER_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 128]);

/// Changed keys are noted for so long after a reader has asked for them.
const CHANGES_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Relay {
    kept: Spin<Kept>,
    news: Notify,
    /// Relaxed: the state machine changes it, between two entries.
    wants_changes: AtomicBool,
}

#[derive(Debug, Default)]
struct Kept {
    /// Encoded, each with the index of its entry.
    notices: VecDeque<(u64, Box<[u8]>)>,
    bytes: usize,
    /// It has all notices of the entries after the first one, up to the second one.
    lost: u64,
    published: u64,
    /// When a reader has last asked for changed keys, and after which entry they are noted.
    asked: Option<Instant>,
    changes_after: Option<u64>,
}

impl Relay {
    pub(crate) fn wants_changes(&self) -> bool {
        self.wants_changes.load(Ordering::Relaxed)
    }

    /// Adds the notices of the entries up to `index`. `author` makes an author known to all nodes.
    pub(crate) fn publish(&self, index: u64, notices: &[(u64, Notice)], author: impl Fn(u64) -> u64) {
        let encoded: Vec<_> =
            notices.iter().map(|(index, notice)| (*index, encode(notice, &author))).collect();
        self.kept.lock(|kept| {
            kept.bytes += encoded.iter().map(|(_, notice)| notice.len() + 32).sum::<usize>();
            kept.notices.extend(encoded);
            while kept.bytes > KEPT_BYTES.get()
                && let Some((index, notice)) = kept.notices.pop_front()
            {
                (kept.lost, kept.bytes) = (index, kept.bytes - notice.len() - 32);
            }
            kept.published = index;
            kept.asked.take_if(|asked| time::now() > *asked + CHANGES_TIME);
            kept.changes_after = kept.asked.map(|_| kept.changes_after.unwrap_or(index));
            self.wants_changes.store(kept.asked.is_some(), Ordering::Relaxed);
        });
        if !notices.is_empty() {
            self.news.notify_all();
        }
    }

    /// The entries up to `index` were not applied here.
    pub(crate) fn restart(&self, index: u64) {
        drop(
            self.kept.lock(|kept| {
                std::mem::replace(kept, Kept { lost: index, published: index, ..Kept::default() })
            }),
        );
    }

    /// Returns the encoded notices of the entries after `after`, and the last entry that they
    /// cover. Waits until `deadline` if there are none.
    pub(crate) fn read(&self, after: u64, wants_changes: bool, deadline: Instant) -> (Vec<u8>, u64) {
        loop {
            let news = self.news.notified();
            let answer = self.kept.lock(|kept| kept.read(after, wants_changes));
            if !answer.0.is_empty() || time::now() >= deadline {
                return answer;
            }
            news.wait_until(deadline);
        }
    }
}

impl Kept {
    fn read(&mut self, after: u64, wants_changes: bool) -> (Vec<u8>, u64) {
        let (mut out, mut last) = (Vec::new(), after);
        let add = |out: &mut Vec<u8>, index: u64, notice: &[u8]| {
            put_varint(out, index);
            out.extend_from_slice(notice);
        };
        self.asked = wants_changes.then(time::now).or(self.asked);
        if after < self.lost {
            add(&mut out, self.published, &encode(&Notice::Gap, |_| 0));
            return (out, self.published);
        }
        if wants_changes && after < self.changes_after.unwrap_or(self.published) {
            add(&mut out, after + 1, &encode(&Notice::Flushed, |_| 0));
        }
        for (index, notice) in
            self.notices.range(self.notices.partition_point(|(index, _)| *index <= after)..)
        {
            if out.len() >= ANSWER_BYTES.get() && *index > last {
                return (out, last);
            }
            add(&mut out, *index, notice);
            last = *index;
        }
        (out, self.published.max(after))
    }
}

fn encode(notice: &Notice, author: impl Fn(u64) -> u64) -> Box<[u8]> {
    let (tag, number, parts): (u8, u64, [&[u8]; 2]) = match notice {
        Notice::Message(it) => (1, u64::from(it.is_sharded), [&it.channel, &it.payload]),
        Notice::Served { ticket, reply } => (2, *ticket, [reply, &[]]),
        Notice::Expired { database, key, has_fields, is_gone } => {
            (3, u64::from(*database) << 2 | u64::from(*has_fields) << 1 | u64::from(*is_gone), [key, &[]])
        }
        Notice::Changed { key, author: own } => (4, author(*own), [key, &[]]),
        Notice::Flushed => (5, 0, [&[], &[]]),
        Notice::Gap => (6, 0, [&[], &[]]),
    };
    let mut out = vec![tag];
    put_varint(&mut out, number);
    parts.into_iter().for_each(|part| put_bytes(&mut out, part));
    out.into()
}

/// Reads an answer of [`Relay::read`]. `connection` is the reverse of `author`. Notices that only
/// later releases know are left out.
pub(crate) fn decode(
    bytes: Bytes,
    connection: impl Fn(u64) -> u64,
) -> Result<Vec<(u64, Notice)>, DecodeError> {
    let (mut reader, mut notices) = (Reader::new(bytes), Vec::new());
    while reader.remaining() > 0 {
        let (index, tag, number) = (reader.varint()?, reader.byte()?, reader.varint()?);
        let (key, payload) = (reader.bytes("notice", usize::MAX)?, reader.bytes("notice", usize::MAX)?);
        let notice = match tag {
            1 => Notice::Message(Message { is_sharded: number == 1, channel: key, payload }),
            2 => Notice::Served { ticket: number, reply: key },
            3 => Notice::Expired {
                database: (number >> 2) as u8,
                key,
                has_fields: number & 2 != 0,
                is_gone: number & 1 != 0,
            },
            4 => Notice::Changed { key, author: connection(number) },
            5 => Notice::Flushed,
            6 => Notice::Gap,
            _ => continue,
        };
        notices.push((index, notice));
    }
    Ok(notices)
}
