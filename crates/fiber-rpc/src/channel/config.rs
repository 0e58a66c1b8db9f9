//! The settings of a channel, with their defaults.

use std::time::Duration;

use crate::backoff::BackoffConfig;
use crate::compress::Compression;
use crate::frame::FrameLimits;
use crate::handshake::Windows;
use crate::health::HealthConfig;
use crate::tls::ClientTls;

/// The protocol that a channel speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// The protocol of this crate, which is the faster one.
    #[default]
    Native,
    /// gRPC, for servers of other libraries. It has no one-way calls, and compresses with
    /// [`Compression::Gzip`] only.
    #[cfg(feature = "grpc")]
    Grpc,
}

/// Settings of a [`Channel`](super::Channel). The limits of [`lan`](Self::lan) are tighter than the
/// default, those of [`wan`](Self::wan) looser.
#[derive(Clone, Debug)]
pub struct ChannelConfig {
    /// The protocol. Default: the native one. The feature `grpc` adds gRPC.
    pub protocol: Protocol,
    /// Intervals and limits of the pings. Default: every 10 s, 5 s while probing, 5 s to answer, 3
    /// failures.
    pub health: HealthConfig,
    /// TLS for the connection, with the certificates to trust. Default none: bytes are sent in
    /// plain text.
    pub tls: Option<ClientTls>,
    /// A connect to one place, with its TLS handshake, that takes longer has failed. The lookup of
    /// a name does not count: it takes as long as the resolver needs. Default 5 s.
    pub connect_timeout: Duration,
    /// Delays between attempts to connect, which go on without end. Default 50 ms to 2 s.
    pub backoff: BackoffConfig,
    /// Seed of the jitter. Default none: the simulator's in a simulation, else a random one.
    pub seed: Option<u64>,
    /// Sizes that are sent and accepted. Default 8 KiB of header, 128 MiB of payload.
    pub frame: FrameLimits,
    /// How many bytes may be in flight to this side in streams. Default 256 KiB a stream, 4 MiB in
    /// all.
    pub windows: Windows,
    /// How the arguments of calls are compressed that do not set it themselves. Replies are
    /// compressed in the same way. Only payloads larger than 1 KiB are compressed, and only if the
    /// server can decompress them. Default not at all.
    pub compression: Compression,
    /// Calls in flight; one more fails as not sent. Default 65,536.
    pub max_calls: usize,
    /// Frames that wait to be sent. At the limit a call waits for room, a one-way send fails.
    /// Default 16,384.
    pub outbox_frames: usize,
    /// Bytes that wait to be sent. At the limit a call waits for room, a one-way send fails.
    /// Default 32 MiB.
    pub outbox_bytes: usize,
    /// How long the peer may take none of the bytes to send before the connection ends. Default 15
    /// s.
    pub write_timeout: Duration,
    /// The time from the first byte of a reply to its last. The time for its size at
    /// `min_bytes_per_second` is added. Default 30 s.
    pub frame_timeout: Duration,
    /// See `frame_timeout`. Default 256 KiB/s.
    pub min_bytes_per_second: u64,
}

impl Default for ChannelConfig {
    fn default() -> ChannelConfig {
        ChannelConfig {
            protocol: Protocol::Native,
            health: HealthConfig::default(),
            tls: None,
            connect_timeout: Duration::from_secs(5),
            backoff: BackoffConfig::default(),
            seed: None,
            frame: FrameLimits::default(),
            windows: Windows::default(),
            compression: Compression::None,
            max_calls: 65_536,
            outbox_frames: 16_384,
            outbox_bytes: 32 << 20,
            write_timeout: Duration::from_secs(15),
            frame_timeout: Duration::from_secs(30),
            min_bytes_per_second: 256 << 10,
        }
    }
}

impl ChannelConfig {
    /// For peers in one data centre: a dead one is noticed within about 4 s, a restarted one within
    /// 500 ms.
    pub fn lan() -> ChannelConfig {
        ChannelConfig {
            health: HealthConfig {
                heartbeat_interval: Duration::from_secs(1),
                probe_interval: Duration::from_secs(1),
                ping_timeout: Duration::from_secs(1),
                max_failures: 3,
            },
            connect_timeout: Duration::from_secs(1),
            backoff: BackoffConfig { initial: Duration::from_millis(20), max: Duration::from_millis(500) },
            write_timeout: Duration::from_secs(3),
            ..ChannelConfig::default()
        }
    }

    /// For peers far apart, over networks that stall: a dead one is noticed within about a minute.
    pub fn wan() -> ChannelConfig {
        ChannelConfig {
            health: HealthConfig {
                heartbeat_interval: Duration::from_secs(20),
                probe_interval: Duration::from_secs(10),
                ping_timeout: Duration::from_secs(10),
                max_failures: 4,
            },
            connect_timeout: Duration::from_secs(15),
            backoff: BackoffConfig { initial: Duration::from_millis(200), max: Duration::from_secs(15) },
            write_timeout: Duration::from_secs(40),
            frame_timeout: Duration::from_secs(60),
            windows: Windows { stream: 4 << 20, connection: 16 << 20 },
            min_bytes_per_second: 16 << 10,
            ..ChannelConfig::default()
        }
    }
}
