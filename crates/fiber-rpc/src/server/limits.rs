//! The limits of a server, and what happens at each of them.

use std::time::Duration;

use crate::frame::FrameLimits;
use crate::handshake::Windows;

/// Limits of a [`Server`](super::Server). None of them is optional: a peer can never take more than
/// they allow.
///
/// # Shares
/// One peer cannot use up the limits that all connections share (`max_connections`, `max_calls`,
/// `max_call_bytes`): it may hold up to eight times the amount that is free. So a single peer gets
/// eight ninths of a limit, two greedy ones get less than half each, and there is room for a new
/// one. When many calls wait for their start, the peers take turns.
///
/// # Overload
/// No limit needs tuning for an overload. The server measures each method, and notices when its
/// calls queue: for CPU time, for a pool, or for anything else. It then *sheds* the calls that
/// would miss their deadlines. It never sheds streams, one-way calls, calls without a deadline,
/// methods with [`Dispatch::Inline`](crate::Dispatch::Inline), or a call while no other one of its
/// method is in flight.
///
/// A call that is shed or refused at a limit fails as overloaded, and is certainly not executed: it
/// is safe to retry. Connections and calls are also refused while few
/// [stacks](fiber_runtime::stacks) are left.
#[derive(Clone, Debug)]
pub struct ServerLimits {
    /// Connections at once; one more is refused (a go-away frame with
    /// [`Code::Overloaded`](crate::Code::Overloaded)) and closed. Default 10,000.
    pub max_connections: usize,
    /// Connections of one peer (an IPv4 address, or the first 64 bits of an IPv6 address) at once;
    /// one more is refused. Default 10,000, so that only its share of `max_connections` bounds it:
    /// see [`ServerLimits`].
    pub max_connections_per_peer: usize,
    /// Calls of one connection that run in fibers at once; one more is answered with overloaded.
    /// A method whose calls queue leaves the last 64th to other methods. Default 4,096.
    pub max_calls_per_connection: usize,
    /// Calls of all connections that run in fibers at once; one more is refused. Default 65,536.
    pub max_calls: usize,
    /// Bytes held by the running calls of one connection, at most. They include arguments with
    /// metadata, and decompressed messages of streams; one of these too many ends its stream. When
    /// more bytes of replies wait for a peer that does not read them, its calls wait for their
    /// start. Default 256 MiB.
    pub max_call_bytes_per_connection: usize,
    /// Bytes held by the running calls of all connections, at most, replies that wait included.
    /// Default 1 GiB.
    pub max_call_bytes: usize,
    /// Frames that are accepted. Longer payloads are answered with invalid argument and skipped;
    /// longer headers end the connection. Replies longer than the payload limit become an internal
    /// error. Default 8 KiB and 128 MiB.
    pub frame: FrameLimits,
    /// How many bytes may be in flight to the server in the streams of one connection. Default
    /// 256 KiB a stream, 4 MiB in all.
    pub windows: Windows,
    /// Replies of one connection that wait to be sent: at the limit its requests are no longer
    /// read. Default 4,096.
    pub reply_queue_frames: usize,
    /// Bytes of the replies of one connection that wait to be sent: at the limit its requests are
    /// no longer read. Default 4 MiB.
    pub reply_queue_bytes: usize,
    /// The time from accepting a connection until its greeting must be complete. Default 10 s.
    pub handshake_timeout: Duration,
    /// How long a connection stays open while nothing arrives and no call runs. Channels ping more
    /// often. While calls run, TCP probes the peer's machine instead, and the connection ends if
    /// that has vanished. Default 120 s.
    pub idle_timeout: Duration,
    /// The time from the first byte of a frame to its last. The time for its size at
    /// `min_bytes_per_second` is added. A slower frame closes the connection. Default 30 s.
    pub frame_timeout: Duration,
    /// See `frame_timeout`. Default 256 KiB/s.
    pub min_bytes_per_second: u64,
    /// How long a peer may take no byte of its replies before it is disconnected. Default 30 s.
    pub write_timeout: Duration,
}

impl Default for ServerLimits {
    fn default() -> ServerLimits {
        ServerLimits {
            max_connections: 10_000,
            max_connections_per_peer: 10_000,
            max_calls_per_connection: 4_096,
            max_calls: 65_536,
            max_call_bytes_per_connection: 256 << 20,
            max_call_bytes: 1 << 30,
            frame: FrameLimits::default(),
            windows: Windows::default(),
            reply_queue_frames: 4_096,
            reply_queue_bytes: 4 << 20,
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(120),
            frame_timeout: Duration::from_secs(30),
            min_bytes_per_second: 256 << 10,
            write_timeout: Duration::from_secs(30),
        }
    }
}
