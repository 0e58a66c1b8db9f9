//! Traces of commands in the log: the spans of the leader, and those of the followers below them.
//!
//! ```text
//!  leader     raft propose          from the queue of the owner until the commands are applied
//!               ├─ raft sync          until they are durable on the leader
//!               ├─ raft replicate     until they are committed
//!  followers    │    └─ raft append     from the frame until they are durable on the follower
//!               └─ raft apply         the state machine applies them
//! ```
//!
//! A frame with such entries carries their contexts as metadata (`moon-traces`), which earlier
//! releases pass over. Each takes 63 bytes: the index of the last entry of the commands (`u64`,
//! little-endian), and the `traceparent` of the span above.

use bytes::{BufMut, Bytes};
use fiber_rpc::trace::{OpenSpan, SpanKind, TraceContext};

use crate::core::{Body, Index, Message};

/// Name of the metadata.
pub(super) const METADATA: &str = "moon-traces";

/// Bytes of a `traceparent`.
const PARENT_BYTES: usize = 55;

/// Contexts in a frame. Others are not sent to the followers.
const MAX_CONTEXTS: usize = 16;

/// Commands that are traced at a time. The spans of others end with the proposal.
const MAX_TRACED: usize = 1024;

/// The context of commands in the log.
#[derive(Clone, Debug)]
pub struct EntryTrace {
    /// The span that they are replicated in.
    pub context: TraceContext,
    /// The last entry of the traced commands.
    pub index: Index,
}

impl EntryTrace {
    /// Whether one of `messages` carries the entry.
    fn is_in(&self, messages: &[Message]) -> bool {
        messages.iter().any(|message| match &message.body {
            Body::AppendEntries(append) => {
                let (first, last) = (append.entries.first(), append.entries.last());
                first.is_some_and(|first| first.id.index <= self.index)
                    && last.is_some_and(|last| last.id.index >= self.index)
            }
            _ => false,
        })
    }
}

/// The metadata for a frame with `messages`. Nothing if none of their entries is traced.
pub(super) fn encode(traces: &[EntryTrace], messages: &[Message]) -> Option<Bytes> {
    let mut out = Vec::new();
    for trace in traces.iter().filter(|trace| trace.is_in(messages)).take(MAX_CONTEXTS) {
        out.put_u64_le(trace.index);
        out.put_slice(trace.context.traceparent().as_bytes());
    }
    (!out.is_empty()).then(|| Bytes::from(out))
}

/// Reads what [`encode`] made. What is malformed is left out.
pub(super) fn decode(bytes: &[u8]) -> Vec<EntryTrace> {
    let read = |part: &[u8]| {
        let (index, parent) = part.split_first_chunk()?;
        let context = TraceContext::from_wire(parent).ok().filter(TraceContext::is_sampled)?;
        Some(EntryTrace { context, index: Index::from_le_bytes(*index) })
    };
    bytes
        .as_chunks::<{ 8 + PARENT_BYTES }>()
        .0
        .iter()
        .take(MAX_CONTEXTS)
        .filter_map(|part| read(part))
        .collect()
}

/// Commands that are on their way through the log of this node.
struct Traced {
    /// The last entry of the traced commands.
    index: Index,
    /// Ends when the entry is durable here.
    sync: Option<OpenSpan>,
    /// On the leader. Ends when the entry is committed.
    replicate: Option<OpenSpan>,
}

/// The spans that the owner fiber ends. Without traces it is empty, and costs a comparison.
#[derive(Default)]
pub(super) struct Traces(Vec<Traced>);

impl Traces {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// This node leads, and has appended the commands of a proposal.
    pub(super) fn appended(&mut self, proposal: &mut OpenSpan, index: Index) {
        proposal.set("raft.index", index as i64);
        if self.0.len() < MAX_TRACED {
            let sync = Some(proposal.child("raft sync", SpanKind::Internal));
            let replicate = Some(proposal.child("raft replicate", SpanKind::Producer));
            self.0.push(Traced { index, sync, replicate });
        }
    }

    /// Entries have arrived from the leader.
    pub(super) fn received(&mut self, spans: Vec<(Index, OpenSpan)>) {
        let room = MAX_TRACED.saturating_sub(self.0.len());
        let traced = |(index, span)| Traced { index, sync: Some(span), replicate: None };
        self.0.extend(spans.into_iter().take(room).map(traced));
    }

    /// Everything up to these entries is durable here, and committed.
    pub(super) fn advance(&mut self, persisted: Index, committed: Index) {
        self.0.retain_mut(|traced| {
            traced.sync.take_if(|_| traced.index <= persisted);
            traced.replicate.take_if(|_| traced.index <= committed);
            traced.sync.is_some() || traced.replicate.is_some()
        });
    }

    /// Another term has begun. Its leader may replace the entries.
    pub(super) fn end_term(&mut self) {
        for mut traced in self.0.drain(..) {
            if let Some(replicate) = &mut traced.replicate {
                replicate.fail("leader_changed");
            }
        }
    }

    /// What is sent to the followers.
    pub(super) fn contexts(&self) -> Vec<EntryTrace> {
        let context = |traced: &Traced| {
            let context = traced.replicate.as_ref()?.context().clone();
            Some(EntryTrace { context, index: traced.index })
        };
        self.0.iter().filter_map(context).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{AppendEntries, Entry, EntryId, EntryKind, NodeId};

    fn message(indices: std::ops::RangeInclusive<u64>) -> Message {
        let entry =
            |index| Entry { id: EntryId { term: 1, index }, kind: EntryKind::Noop, data: Bytes::new() };
        let entries: Vec<Entry> = indices.map(entry).collect();
        let append = AppendEntries { prev: EntryId::default(), entries, commit_index: 0 };
        Message { from: NodeId(0), to: NodeId(1), term: 1, body: Body::AppendEntries(append) }
    }

    #[test]
    fn frames_carry_the_contexts_of_their_own_entries() {
        let traces: Vec<EntryTrace> =
            [3, 5, 8].map(|index| EntryTrace { context: TraceContext::root(true), index }).to_vec();
        assert!(encode(&traces, &[message(1..=2), message(6..=7)]).is_none());
        let bytes = encode(&traces, &[message(1..=2), message(4..=8)]).unwrap();
        let found = decode(&bytes);
        assert_eq!(found.iter().map(|trace| trace.index).collect::<Vec<_>>(), [5, 8]);
        assert_eq!(found[0].context, traces[1].context);
        let many = vec![traces[0].clone(); 2 * MAX_CONTEXTS];
        assert_eq!(decode(&encode(&many, &[message(3..=3)]).unwrap()).len(), MAX_CONTEXTS);
    }

    #[test]
    fn malformed_contexts_are_left_out() {
        let traces =
            [true, false].map(|sampled| EntryTrace { context: TraceContext::root(sampled), index: 1 });
        let bytes = encode(&traces, &[message(1..=1)]).unwrap();
        assert_eq!(decode(&bytes).len(), 1, "only one is recorded");
        for len in 0..bytes.len() {
            assert_eq!(decode(&bytes[..len]).len(), usize::from(len >= 8 + PARENT_BYTES));
        }
        assert!(decode(&[b'x'; 1000]).is_empty());
    }
}
