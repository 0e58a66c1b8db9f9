//! `Link` carries bytes between a blocking socket and h2, which must not block.
//!
//! A reader fiber fills the input of a [`Pipe`]. The session sends the output itself, as far as the
//! socket takes it at once, and starts a writer fiber for the rest. All three share a worker. So
//! TLS, timeouts and the simulator work as they do for the native protocol.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::mem::{swap, take};
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::{Fiber, FiberBuilder, park, park_until, time};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Event, Events};
use crate::disconnect::Disconnect;
use crate::frame::Source;
use crate::transport::Transport;

/// Bytes of a read: few for a quiet connection, more while reads are full.
const MIN_READ: usize = 2 << 10;
pub(super) const MAX_READ: usize = 128 << 10;

/// Bytes of output at which h2 has to wait. One system call sends the frames of all streams.
const MAX_OUTPUT: usize = 256 << 10;

/// The connection that owns the socket. It shuts the socket down when its session has ended.
type Socket = Arc<dyn AsRef<Transport> + Send + Sync>;

/// The session's end of the socket.
pub(crate) struct Link {
    ends: Arc<Ends>,
}

/// h2's end of the socket. It ignores the wakers of h2, and queues [`Event::Connection`] instead.
pub(crate) struct Pipe {
    ends: Arc<Ends>,
}

struct Ends {
    socket: Socket,
    events: Arc<Events>,
    buffers: Spin<Buffers>,
}

#[derive(Default)]
struct Buffers {
    input: Vec<u8>,
    /// Bytes of `input` that h2 has read.
    consumed: usize,
    /// The reader, while it holds further bytes and waits until `input` is consumed.
    reader: Option<Fiber>,
    has_received: bool,
    /// h2 has read bytes since it last had to wait.
    is_reading: bool,
    output: Vec<u8>,
    /// The memory of the last writer, for the output beside the next one.
    spare: Vec<u8>,
    /// h2 has found the output full.
    wants_room: bool,
    has_writer: bool,
    /// h2 reads no more, so input is dropped.
    is_abandoned: bool,
    /// The first error of the socket, or the end of its input.
    failure: Option<Disconnect>,
}

impl Link {
    /// Starts the reader, on the worker of the calling fiber.
    pub(crate) fn start(socket: Socket, events: &Arc<Events>) -> (Link, Pipe) {
        let ends = Arc::new(Ends { socket, events: Arc::clone(events), buffers: Spin::default() });
        ends.transport().set_read_deadline(None);
        let reader = Arc::clone(&ends);
        FiberBuilder::new().name("grpc reader").spawn_local(move || reader.fail(reader.read())).detach();
        (Link { ends: Arc::clone(&ends) }, Pipe { ends })
    }

    /// Polls a future of h2 until it is ready, or until `deadline`.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>, deadline: Instant) -> Option<T> {
        let events = &self.ends.events;
        let waker = events.connection_waker();
        let mut future = pin!(future);
        while time::now() < deadline {
            while events.pop().is_some() {}
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                events.push(Event::Connection);
                return Some(output);
            }
            self.flush();
            events.wait(|| _ = park_until(Some(deadline)));
        }
        None
    }

    /// Sends what h2 has written, without waiting. Returns whether the socket has taken all of it.
    pub(crate) fn flush(&self) -> bool {
        let ends = &self.ends;
        let mut output = Vec::new();
        let has_writer = ends.buffers.lock(|buffers| {
            if !buffers.has_writer {
                swap(&mut output, &mut buffers.output);
            }
            buffers.has_writer
        });
        if has_writer {
            return false;
        }
        // The writer meets any error again.
        let sent = match output.is_empty() {
            true => 0,
            false => ends.transport().try_write_vectored(&[IoSlice::new(&output)]).unwrap_or(0),
        };
        let is_flushed = sent == output.len();
        if is_flushed {
            output.clear();
            ends.buffers.lock(|buffers| buffers.output = output);
        } else {
            ends.buffers.lock(|buffers| {
                buffers.has_writer = true;
                buffers.output = take(&mut buffers.spare);
            });
            let ends = Arc::clone(ends);
            FiberBuilder::new().name("grpc writer").spawn_local(move || ends.write(output, sent)).detach();
        }
        if ends.buffers.lock(|buffers| take(&mut buffers.wants_room)) {
            ends.events.push(Event::Connection);
        }
        is_flushed
    }

    /// Frees the memory that a burst has left. The session calls it every few seconds.
    pub(crate) fn trim(&self) {
        self.ends.buffers.lock(|buffers| {
            buffers.input.shrink_to(MIN_READ);
            buffers.output.shrink_to(MIN_READ);
            buffers.spare = Vec::new();
        });
    }

    /// Whether the peer reads so slowly that h2 cannot write.
    pub(crate) fn is_congested(&self) -> bool {
        self.ends.buffers.lock(|buffers| buffers.has_writer && buffers.output.len() >= MAX_OUTPUT)
    }

    /// Whether bytes have arrived since the last call.
    pub(crate) fn take_received(&self) -> bool {
        self.ends.buffers.lock(|buffers| take(&mut buffers.has_received))
    }

    /// Returns why h2 has ended the connection with `result`.
    pub(crate) fn cause(&self, result: Result<(), h2::Error>) -> Disconnect {
        match result {
            Err(error) if !error.is_io() => Disconnect::Http2(error),
            _ => self.ends.buffers.lock(|buffers| buffers.failure.take()).unwrap_or(Disconnect::Closed),
        }
    }

    /// Sends the last frames, and waits until the peer closes, at most until `deadline`. A close
    /// with unread input would destroy those frames before they arrive.
    pub(crate) fn close(&self, deadline: Instant) {
        let ends = &self.ends;
        ends.abandon();
        let wait_until = |is_done: &dyn Fn() -> bool| {
            while !is_done() && time::now() < deadline {
                while ends.events.pop().is_some() {}
                ends.events.wait(|| _ = park_until(Some(deadline)));
            }
            is_done()
        };
        let has_failed = || ends.buffers.lock(|buffers| buffers.failure.is_some());
        if wait_until(&|| has_failed() || self.flush()) && ends.transport().shutdown(Shutdown::Write).is_ok()
        {
            wait_until(&has_failed);
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.ends.abandon();
    }
}

impl Ends {
    fn transport(&self) -> &Transport {
        (*self.socket).as_ref()
    }

    /// Body of the reader fiber.
    fn read(&self) -> Disconnect {
        let mut bytes = Vec::new();
        let mut size = MIN_READ;
        loop {
            bytes.clear();
            bytes.shrink_to(8 * size);
            match self.transport().append(&mut bytes, size, &mut []) {
                Ok(0) => return Disconnect::Eof,
                Ok(read) => size = (2 * read).next_power_of_two().max(size / 2).clamp(MIN_READ, MAX_READ),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Disconnect::Read(error),
            }
            while !self.buffers.lock(|buffers| buffers.offer(&mut bytes)) {
                park();
            }
            self.events.push(Event::Connection);
        }
    }

    /// Body of a writer fiber. The write timeout of the socket bounds it.
    fn write(&self, mut bytes: Vec<u8>, sent: usize) {
        match self.transport().write_all(&bytes[sent..]) {
            Ok(()) => {
                bytes.clear();
                self.buffers.lock(|buffers| {
                    buffers.has_writer = false;
                    buffers.spare = bytes;
                });
                self.events.push(Event::Connection);
            }
            Err(error) => self.fail(Disconnect::Write(error)),
        }
    }

    fn fail(&self, cause: Disconnect) {
        self.buffers.lock(|buffers| _ = buffers.failure.get_or_insert(cause));
        self.events.push(Event::Connection);
    }

    fn abandon(&self) {
        let reader = self.buffers.lock(|buffers| {
            buffers.is_abandoned = true;
            buffers.reader.take()
        });
        reader.inspect(|reader| reader.unpark());
    }
}

impl Buffers {
    /// For the reader: makes `bytes` the input, or returns `false` if the reader has to wait.
    fn offer(&mut self, bytes: &mut Vec<u8>) -> bool {
        if self.consumed < self.input.len() && !self.is_abandoned {
            self.reader = Some(fiber_runtime::current());
            return false;
        }
        swap(&mut self.input, bytes);
        self.consumed = 0;
        self.has_received = true;
        true
    }

    /// The answer to h2 when it has to wait. After a failure there is nothing to wait for.
    fn blocked<T>(&self) -> Poll<io::Result<T>> {
        if self.failure.is_some() { Poll::Ready(Err(ErrorKind::BrokenPipe.into())) } else { Poll::Pending }
    }
}

impl AsyncRead for Pipe {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (result, reader, has_failed) = self.ends.buffers.lock(|buffers| {
            let unread = &buffers.input[buffers.consumed..];
            if unread.is_empty() {
                // An error makes h2 forget a GOAWAY, so the session first sees what the bytes said.
                let result = if take(&mut buffers.is_reading) { Poll::Pending } else { buffers.blocked() };
                return (result, buffers.reader.take(), buffers.failure.is_some());
            }
            let count = unread.len().min(into.remaining());
            into.put_slice(&unread[..count]);
            buffers.consumed += count;
            buffers.is_reading = true;
            (Poll::Ready(Ok(())), None, false)
        });
        if has_failed && result.is_pending() {
            self.ends.events.push(Event::Connection);
        }
        reader.inspect(|reader| reader.unpark());
        result
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.ends.buffers.lock(|buffers| {
            let before = buffers.output.len();
            if before >= MAX_OUTPUT {
                buffers.wants_room = true;
                return buffers.blocked();
            }
            for slice in slices {
                let room = MAX_OUTPUT - buffers.output.len();
                buffers.output.extend_from_slice(&slice[..slice.len().min(room)]);
            }
            Poll::Ready(Ok(buffers.output.len() - before))
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// The session calls [`Link::flush`] when it has nothing more to add.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// The session calls [`Link::close`].
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
