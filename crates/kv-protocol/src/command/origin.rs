//! `Origin`: where a batch came from, and what its entries report to that node.

use std::fmt;
use std::time::{Duration, Instant};

/// A number is 0 where nothing is to be reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// See [`Effect::Receipt`](super::effect::Effect::Receipt).
    pub request_id: u64,
    /// With a request ID: the batch is executed in no later term.
    pub term: u64,
    /// See [`Effect::Author`](super::effect::Effect::Author).
    pub author: u64,
    /// The shard that is meant: its addresses may be those of other nodes by now. 0 from a node
    /// that knows of no shards.
    pub shard: u64,
    /// The batch has the programs of several clients. Those that it does not answer, or answers as
    /// skipped, are sent again apart.
    pub is_shared: bool,
    /// How long the batch has waited in such a job before.
    pub waited_ms: u32,
    /// The connection of this node that has sent the batch. Other nodes do not get it.
    pub client: u64,
    /// The deadline of the node that has forwarded the batch. It has metadata of its own.
    pub deadline: Option<Instant>,
}

impl Origin {
    /// Reads what `Display` has written.
    pub fn parse(text: &str) -> Option<Origin> {
        let mut numbers = text.split(' ').map(|number| u64::from_str_radix(number, 16).ok());
        let mut next = || numbers.next()?;
        Some(Origin {
            request_id: next()?,
            term: next()?,
            author: next()?,
            shard: next().unwrap_or(0),
            is_shared: next() == Some(1),
            waited_ms: next().map_or(0, |ms| ms as u32),
            ..Origin::default()
        })
    }

    /// Whether the receipts of the batch may have the answers of several clients.
    #[inline]
    pub fn shares_receipts(&self) -> bool {
        self.is_shared && self.request_id != 0
    }

    /// Returns when a batch that is here `now` began to wait.
    #[inline]
    pub fn arrived(&self, now: Instant) -> Instant {
        now.checked_sub(Duration::from_millis(self.waited_ms.into())).unwrap_or(now)
    }

    /// Returns from when on no write of the batch starts, if this node waits until `deadline`.
    #[inline]
    pub fn start_by(&self, deadline: Instant) -> Instant {
        self.deadline.map_or(deadline, |own| own.min(deadline))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Origin { request_id, term, author, shard, is_shared, waited_ms, .. } = *self;
        write!(f, "{request_id:x} {term:x} {author:x} {shard:x} {:x} {waited_ms:x}", u8::from(is_shared))
    }
}
