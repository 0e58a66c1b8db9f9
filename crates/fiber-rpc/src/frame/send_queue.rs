//! The queue of a writer: short frames in order, and long messages in turns, so that none of them
//! holds up the others.
//!
//! ```text
//!  push(small) ──────────────────────────────► batch ──► one vectored send
//!  push(long)  ── first frame, no payload ───►   ▲
//!              └─ transfer: the parts ───────────┘  one part of each in turn, up to a quantum per send
//! ```
//!
//! The messages of one call keep their order: later messages of a call wait behind a long one that
//! is being sent.
//!
//! Messages of 1.5 MiB or more travel in interleaved parts of 512 KiB, so a small call waits for at
//! most one part. Smaller parts would slow down large messages. For the same reason, the kernel
//! holds at most 128 KiB of unsent data for a connection.

use std::collections::VecDeque;
use std::io;

use bytes::{Bytes, BytesMut};

use super::credit::cost;
use super::encode::{Batch, encode_head};
use super::header::{HeaderRef, Kind, flags};
use super::{LONG, MAX_PART};

/// Bytes of transfers in one send. A small frame waits for these, and for the rest of a frame that
/// began within them.
const QUANTUM: usize = MAX_PART;

/// A piece of a transfer that waits for its turn.
enum Piece {
    /// The rest of a long message, and the credit that the whole message has cost.
    Parts(Bytes, u64),
    /// An encoded header and the payload of its frame, and the credit that it has cost.
    Frame(Bytes, Bytes, u64),
}

struct Transfer {
    call_id: u64,
    pieces: VecDeque<Piece>,
}

/// Frames and transfers of one connection that are being sent.
#[derive(Default)]
pub(crate) struct SendQueue {
    batch: Batch,
    /// In the order of their turns; none without pieces.
    transfers: VecDeque<Transfer>,
    /// Bytes of payload that wait in transfers.
    waiting: usize,
}

impl SendQueue {
    /// Sends a message: as one frame, or in parts if it is long.
    pub(crate) fn push(&mut self, header: HeaderRef<'_>, payload: Bytes) {
        // Pings have numbers of their own, and window frames need not wait for messages.
        let free = matches!(header.kind, Kind::Ping | Kind::Pong | Kind::Window | Kind::GoAway | Kind::Hello);
        let behind = self.transfers.iter_mut().find(|transfer| !free && transfer.call_id == header.call_id);
        // Messages of streams that are being sent have cost credit.
        let credit = if header.kind == Kind::Data { cost(payload.len()) } else { 0 };
        if !SendQueue::is_long(&payload) {
            match behind {
                None => self.batch.push(header, payload),
                Some(transfer) => {
                    self.waiting += payload.len();
                    let head = head(header, payload.len());
                    transfer.pieces.push_back(Piece::Frame(head, payload, credit));
                }
            }
            return;
        }
        let first =
            HeaderRef { flags: header.flags | flags::MORE, message_size: payload.len() as u64, ..header };
        self.waiting += payload.len();
        match behind {
            None => {
                self.batch.push(first, Bytes::new());
                let pieces = VecDeque::from([Piece::Parts(payload, credit)]);
                self.transfers.push_back(Transfer { call_id: header.call_id, pieces });
            }
            Some(transfer) => {
                let frame = Piece::Frame(head(first, 0), Bytes::new(), 0);
                transfer.pieces.extend([frame, Piece::Parts(payload, credit)]);
            }
        }
    }

    /// Whether a payload is sent in parts.
    pub(crate) fn is_long(payload: &[u8]) -> bool {
        payload.len() >= LONG
    }

    /// Drops the unsent rest of a call. Returns `Some` if there was any, with the credit of the
    /// messages that will not arrive.
    pub(crate) fn cancel(&mut self, call_id: u64) -> Option<u64> {
        let index = self.transfers.iter().position(|transfer| transfer.call_id == call_id)?;
        let dropped = self.transfers.remove(index).expect("the index was just found");
        self.waiting -= dropped.pieces.iter().map(Piece::len).sum::<usize>();
        Some(dropped.pieces.iter().map(Piece::credit).sum())
    }

    /// Whether there is nothing to send.
    pub(crate) fn is_idle(&self) -> bool {
        self.transfers.is_empty() && self.batch.is_empty()
    }

    /// Bytes of payload that wait for their turn.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Gives every transfer its turn until the quantum is used, and sends the result. After an
    /// error part of a frame may have been sent, so the connection must end.
    pub(crate) fn write_to(&mut self, out: &mut impl io::Write) -> io::Result<()> {
        let mut left = QUANTUM;
        while left > 0
            && let Some(mut transfer) = self.transfers.pop_front()
        {
            // One part, or several shorter frames.
            while left > 0
                && let Some(piece) = transfer.pieces.pop_front()
            {
                let sent = self.send_piece(&mut transfer, piece);
                self.waiting -= sent;
                // An empty frame counts, too, so that the loop ends.
                left = left.saturating_sub(sent.max(64));
            }
            if !transfer.pieces.is_empty() {
                self.transfers.push_back(transfer);
            }
        }
        if self.batch.is_empty() { Ok(()) } else { self.batch.write_to(out) }
    }

    /// Sends a frame, or a part of a long message, whose rest goes back to `transfer`. Returns how
    /// many bytes of payload that were.
    fn send_piece(&mut self, transfer: &mut Transfer, piece: Piece) -> usize {
        match piece {
            Piece::Frame(head, payload, _) => {
                let size = payload.len();
                self.batch.push_encoded(&head, payload);
                size
            }
            Piece::Parts(mut rest, credit) => {
                let part = rest.split_to(rest.len().min(MAX_PART));
                let size = part.len();
                let flags = if rest.is_empty() { 0 } else { flags::MORE };
                let header = HeaderRef { flags, ..HeaderRef::new(Kind::Data, transfer.call_id) };
                self.batch.push(header, part);
                if !rest.is_empty() {
                    transfer.pieces.push_front(Piece::Parts(rest, credit));
                }
                size
            }
        }
    }
}

impl SendQueue {
    /// Tries once to write the frames that do not have to wait for a turn. Unsent bytes stay, also
    /// after an error: the next write fails with the same error.
    pub(crate) fn try_write(&mut self, write: impl FnOnce(&[io::IoSlice<'_>]) -> io::Result<usize>) {
        if !self.batch.is_empty() {
            self.batch.try_write(write);
        }
    }
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Piece::Parts(payload, _) | Piece::Frame(_, payload, _) => payload.len(),
        }
    }

    fn credit(&self) -> u64 {
        match self {
            Piece::Parts(_, credit) | Piece::Frame(_, _, credit) => *credit,
        }
    }
}

fn head(header: HeaderRef<'_>, payload: usize) -> Bytes {
    let mut out = BytesMut::new();
    encode_head(&HeaderRef { args_size: payload as u64, ..header }, &mut out);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::super::{Decoded, Decoder, FrameLimits};
    use super::*;

    /// Returns the messages that arrive after each send: call and bytes of every whole message.
    fn send(out: &mut SendQueue, decoder: &mut Decoder) -> Vec<(u64, usize)> {
        let mut wire = Vec::new();
        out.write_to(&mut wire).unwrap();
        decoder.extend(&wire);
        let mut messages = Vec::new();
        while let Some(decoded) = decoder.next_frame().unwrap() {
            // Whether there is padding depends on where the payloads lie.
            if let Decoded::Frame(frame) = decoded
                && frame.header.kind() != Some(Kind::Padding)
            {
                messages.push((frame.header.call_id, frame.payload.len()));
            }
        }
        messages
    }

    fn push(out: &mut SendQueue, kind: Kind, call_id: u64, size: usize) {
        out.push(HeaderRef::new(kind, call_id), vec![call_id as u8; size].into());
    }

    #[test]
    fn small_message_is_not_held_up_by_a_long_one() {
        let (mut out, mut decoder) = (SendQueue::default(), Decoder::new(FrameLimits::default()));
        push(&mut out, Kind::Request, 1, 10 << 20);
        assert_eq!(send(&mut out, &mut decoder), []);
        push(&mut out, Kind::Request, 2, 100);
        assert_eq!(send(&mut out, &mut decoder), [(2, 100)]);
        let sends =
            std::iter::repeat_with(|| send(&mut out, &mut decoder)).position(|found| !found.is_empty());
        assert_eq!(sends, Some(20 - 3), "the long one takes a part of half a megabyte a send");
        assert!(out.is_idle() && out.waiting() == 0);
    }

    #[test]
    fn long_messages_share_the_connection_in_turns() {
        let (mut out, mut decoder) = (SendQueue::default(), Decoder::new(FrameLimits::default()));
        for call_id in 1..=4 {
            push(&mut out, Kind::Request, call_id, 4 << 20);
        }
        let mut sends = 0;
        let mut ends = Vec::new();
        while !out.is_idle() {
            sends += 1;
            ends.extend(send(&mut out, &mut decoder).into_iter().map(|(call_id, _)| (sends, call_id)));
        }
        assert_eq!(ends, [(29, 1), (30, 2), (31, 3), (32, 4)], "all end together");
    }

    #[test]
    fn messages_of_one_call_keep_their_order() {
        let (mut out, mut decoder) = (SendQueue::default(), Decoder::new(FrameLimits::default()));
        for size in [6 << 20, 10, 1 << 20, 3 << 20, 0] {
            push(&mut out, Kind::Data, 7, size);
        }
        push(&mut out, Kind::Data, 8, 1);
        let mut messages = Vec::new();
        while messages.len() < 6 {
            messages.extend(send(&mut out, &mut decoder));
        }
        let of_seven: Vec<_> =
            messages.iter().filter(|(call_id, _)| *call_id == 7).map(|(_, size)| *size).collect();
        assert_eq!(of_seven, [6 << 20, 10, 1 << 20, 3 << 20, 0]);
        assert_eq!(messages[0], (8, 1), "another call is not held up");
        assert_eq!(out.waiting(), 0);
    }

    #[test]
    fn cancelled_message_stops_and_leaves_nothing_behind() {
        let (mut out, mut decoder) = (SendQueue::default(), Decoder::new(FrameLimits::default()));
        push(&mut out, Kind::Request, 1, 10 << 20);
        send(&mut out, &mut decoder);
        assert!(decoder.is_in_message() && decoder.capacity() > 200 << 10);
        assert_eq!(out.cancel(1), Some(0), "arguments cost no credit");
        assert_eq!(out.cancel(1), None);
        assert!(out.is_idle() && out.waiting() == 0);
        push(&mut out, Kind::Cancel, 1, 0);
        assert_eq!(send(&mut out, &mut decoder), [(1, 0)]);
        assert!(!decoder.is_in_message(), "the receiver forgets the beginning");
    }

    #[test]
    fn messages_of_a_stream_that_will_not_arrive_are_paid_back() {
        let (mut out, mut decoder) = (SendQueue::default(), Decoder::new(FrameLimits::default()));
        for size in [3 << 20, 10, 4 << 20] {
            push(&mut out, Kind::Data, 1, size);
        }
        send(&mut out, &mut decoder);
        assert_eq!(out.cancel(1), Some(cost(3 << 20) + cost(10) + cost(4 << 20)));
        push(&mut out, Kind::Cancel, 1, 0);
        let mut wire = Vec::new();
        out.write_to(&mut wire).unwrap();
        decoder.extend(&wire);
        let Ok(Some(Decoded::Frame(frame))) = decoder.next_frame() else {
            panic!("the cancellation arrives")
        };
        assert_eq!(
            frame.header.message_size,
            3 << 20,
            "the receiver knows what it does not wait for any more"
        );
    }

    #[test]
    fn ping_does_not_wait_for_a_call_that_has_its_number() {
        let mut out = SendQueue::default();
        push(&mut out, Kind::Request, 1, 10 << 20);
        push(&mut out, Kind::Ping, 1, 0);
        push(&mut out, Kind::Window, 1, 0);
        assert!(out.transfers[0].pieces.iter().all(|piece| matches!(piece, Piece::Parts(..))));
    }
}
