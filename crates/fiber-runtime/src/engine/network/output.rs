//! The sending side of a connection: its send queue, and the flow control that empties the queue.
//!
//! Written bytes leave at once while the peer's receive buffer has room. The others wait in the
//! send queue, and the FIN waits after them. A reset does not wait, and discards the queue.

use std::collections::VecDeque;
use std::io::Read;

/// What one end of a connection sends to the other.
pub(super) enum Segment {
    /// Without bytes, this is a probe or a window update.
    Data(Vec<u8>),
    Fin,
    /// The answer of an orphan to a FIN. Its receiver ignores it.
    FinAck,
    Reset,
}

/// The bytes and the FIN that one end of a connection has yet to send.
#[derive(Default)]
pub(super) struct Output {
    queue: VecDeque<u8>,
    /// The size of the send queue. A write waits while the queue is full.
    capacity: usize,
    /// The room in the peer's receive buffer, less the bytes in flight.
    window: usize,
    fin: Fin,
}

#[derive(Default, PartialEq)]
enum Fin {
    #[default]
    NotRequested,
    Queued,
    Sent,
}

impl Output {
    pub(super) fn new(capacity: usize, window: usize) -> Self {
        Output { capacity, window, ..Output::default() }
    }

    /// Returns how many bytes a write may add.
    pub(super) fn room(&self) -> usize {
        self.window + self.capacity - self.queue.len()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.room(), "{} bytes exceed the room of {}", bytes.len(), self.room());
        self.queue.extend(bytes);
    }

    /// Queues the FIN, unless an earlier call has done so.
    pub(super) fn shut(&mut self) {
        if self.fin == Fin::NotRequested {
            self.fin = Fin::Queued;
        }
    }

    /// Notes that the peer has read `count` bytes.
    pub(super) fn open_window(&mut self, count: usize) {
        self.window += count;
    }

    /// Takes the next segment that may leave.
    pub(super) fn pop(&mut self) -> Option<Segment> {
        let count = self.queue.len().min(self.window);
        if count > 0 {
            let mut bytes = vec![0; count];
            self.queue.read_exact(&mut bytes).expect("the queue holds at least `count` bytes");
            self.window -= count;
            return Some(Segment::Data(bytes));
        }
        if self.queue.is_empty() && self.fin == Fin::Queued {
            self.fin = Fin::Sent;
            // The socket may stay in TIME_WAIT, where it needs no buffer.
            self.queue.shrink_to_fit();
            return Some(Segment::Fin);
        }
        None
    }

    /// Returns whether the socket waits for room at its peer, and so sends zero window probes.
    pub(super) fn is_stalled(&self) -> bool {
        !self.queue.is_empty() || self.room() == 0
    }

    pub(super) fn is_shut(&self) -> bool {
        self.fin != Fin::NotRequested
    }

    pub(super) fn has_sent_fin(&self) -> bool {
        self.fin == Fin::Sent
    }
}
