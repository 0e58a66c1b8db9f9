//! `Origin`: where a batch came from, and what its entries report to that node.

use std::fmt;
use std::time::Instant;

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
            ..Origin::default()
        })
    }

    /// Returns from when on no write of the batch starts, if this node waits until `deadline`.
    #[inline]
    pub fn start_by(&self, deadline: Instant) -> Instant {
        self.deadline.map_or(deadline, |own| own.min(deadline))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x} {:x} {:x} {:x}", self.request_id, self.term, self.author, self.shard,)
    }
}
