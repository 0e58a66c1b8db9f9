//! Input on its way from the socket to the buffer of a connection.

use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::{select, time};

use super::{BATCH_BYTES, ClientConnection, Disconnected, MAX_READ, MIN_READ};
use crate::resp::backlog;
use crate::resp::decode::RequestBatch;
use crate::resp::encode::Version;

/// The largest read whose memory is [lent](kv_protocol::command::input_bytes::InputBytes::Lent).
const SHORT_BYTES: usize = 1024;

/// Bytes that are reserved for an argument before they come. Memory that is not written to takes no
/// room.
const RESERVED: usize = 1024 * 1024;

/// The amount of input that may have filled the receive window, so that more waits in the client's
/// kernel.
const FULL_WINDOW_BYTES: usize = 32 * 1024;

impl ClientConnection<'_> {
    /// Waits for input, and takes all that has arrived: each batch costs a commit. A request that
    /// has begun must go on, an idle client may take the configured time. `batch` has no
    /// requests, and gets those of a short read.
    #[inline]
    pub(super) fn read(&mut self, batch: &mut RequestBatch) -> Result<(), Disconnected> {
        self.session.pipeline.renew();
        let before = self.buffer.len();
        if let Some(backlog) = &self.backlog {
            match backlog.next(&mut self.buffer, self.server.budget.batch_bytes(BATCH_BYTES)) {
                Ok(backlog::Next::Input) => return Ok(()),
                Ok(backlog::Next::Drained) => {}
                Err(end) => return self.give_up(end),
            }
            self.backlog.take().expect("it is there").finish(&mut self.buffer);
            self.pause();
        }
        self.end_failure();
        if self.session.quit {
            self.end_after_replies()?;
            return Err(Disconnected);
        }
        if self.buffer.len() > before {
            return Ok(());
        }
        let config = &self.server.config;
        let deadline = if self.buffer.is_empty() && !self.decoder.is_in_request() {
            self.partial = None;
            let only_listens = self.is_monitoring || self.session.is_subscribed;
            let timeout = if only_listens { None } else { config.idle_timeout };
            timeout.map(|timeout| time::now() + timeout)
        } else {
            let arrived = self.buffer.len();
            let (since, bytes) = *self.partial.get_or_insert_with(|| (time::now(), arrived));
            Some(since + config.partial_timeout + config.at_lowest_rate(bytes))
        };
        if self.partial.is_none() && self.lacks_push_queue() {
            self.watch_inbox(deadline)?;
            if !self.buffer.is_empty() {
                return Ok(());
            }
        }
        self.stream.set_read_deadline(deadline);
        let is_short = self.was_short
            && self.buffer.is_empty()
            && self.read_bytes == MIN_READ
            && self.buffer.capacity() <= MIN_READ;
        if is_short && self.partial.is_none() { self.read_short(batch) } else { self.read_long() }
    }

    /// Whether the client could get invalidations if it had a push queue.
    #[inline(always)]
    fn lacks_push_queue(&self) -> bool {
        self.session.version == Version::Three && self.push_handle.is_none()
    }

    /// Waits for input until `deadline`, or until `REDIRECT` has brought an invalidation.
    #[inline(never)]
    fn watch_inbox(&mut self, deadline: Option<Instant>) -> Result<(), Disconnected> {
        let inbox = &self.connection.data.inbox;
        if self.server.listener.is_encrypted() && !inbox.needs_push_queue() {
            // The TLS session may have input that the socket no longer has.
            let mut arrived = Vec::new();
            self.stream.append_arrived(&mut arrived, self.read_bytes);
            if let read @ 1.. = arrived.len() {
                self.take_input(arrived, read, self.read_bytes);
                return Ok(());
            }
        }
        while !inbox.needs_push_queue() {
            select! {
                biased;
                _ = on(self.stream.new_input()) => return Ok(()),
                notified(&inbox.filled) => {},
                at(deadline.unwrap_or_else(time::recent)) if deadline.is_some() => return Ok(()),
            }
        }
        self.serve_inbox()
    }

    /// Begins a push queue if invalidations wait for one, or are expected.
    pub(super) fn serve_inbox(&mut self) -> Result<(), Disconnected> {
        if self.lacks_push_queue() && self.connection.data.inbox.needs_push_queue() {
            self.push_queue()?;
            self.hold_pushes(false);
        }
        Ok(())
    }

    /// Reads into the memory of the batch, and decodes the input there if it is short and complete.
    #[inline]
    fn read_short(&mut self, batch: &mut RequestBatch) -> Result<(), Disconnected> {
        // A batch without requests may still hold the input of empty lines.
        batch.clear();
        batch.short_read.clear();
        let Ok(read @ 1..) = self.stream.read_append(&mut batch.short_read, MIN_READ) else {
            return Err(Disconnected);
        };
        if read > SHORT_BYTES || batch.short_read.capacity() > MIN_READ {
            self.take_input(std::mem::take(&mut batch.short_read), read, MIN_READ);
        } else if !self.decoder.decode_in_place(batch) {
            self.buffer.extend_from_slice(&batch.short_read);
        }
        Ok(())
    }

    /// Reads into the buffer itself. A read into a `Vec` needs no zeros there first. An unshared
    /// buffer keeps its memory when it becomes one, but that costs more than a short read.
    #[inline(never)]
    fn read_long(&mut self) -> Result<(), Disconnected> {
        let mut buffer = Vec::from(std::mem::take(&mut self.buffer));
        let before = buffer.len();
        let mut room = self.read_bytes;
        let announced = self.decoder.announced(before);
        if announced > 0 {
            // A buffer that grows in steps would copy a large argument several times. The next
            // request may begin in the same read.
            room = room.min(announced + MIN_READ);
            if buffer.capacity() < before + room {
                buffer.reserve((announced.min(RESERVED.max(before)) + MIN_READ).max(room));
            }
        }
        let read = self.stream.read_append(&mut buffer, room);
        let Ok(read @ 1..) = read else { return Err(Disconnected) };
        self.take_input(buffer, read, room);
        Ok(())
    }

    /// Makes `buffer` the input, after `read` bytes were added to it where there was `room`.
    #[inline(never)]
    fn take_input(&mut self, mut buffer: Vec<u8>, read: usize, room: usize) {
        let before = buffer.len() - read;
        if read == room {
            self.read_bytes = (self.read_bytes * 2).min(MAX_READ);
            if !self.is_stranger() {
                let rest = self.server.budget.batch_bytes(BATCH_BYTES).saturating_sub(buffer.len());
                self.stream.append_arrived(&mut buffer, rest);
            }
        } else if read < self.read_bytes / 4 {
            self.read_bytes = (self.read_bytes / 2).max(MIN_READ);
        }
        if let Some((_, bytes)) = &mut self.partial {
            *bytes += buffer.len() - before;
        }
        self.was_short = read <= SHORT_BYTES;
        self.buffer = Bytes::from(buffer).into();
        if self.buffer.len() >= FULL_WINDOW_BYTES {
            self.read_on_after_freeze();
        }
    }
}
