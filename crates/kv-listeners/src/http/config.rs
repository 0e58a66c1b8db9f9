//! The settings of the HTTP listener.

use std::time::Duration;

/// Settings of the HTTP listener.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Connections at a time. A new one takes the place of one that made no request, or none for
    /// some seconds; if there is none, it is answered with 503 and closed.
    pub max_connections: usize,
    /// Bytes of a request's head; longer ones are answered with 431.
    pub head_bytes: usize,
    /// Bytes of a request's body; longer ones are answered with 413.
    pub body_bytes: usize,
    /// Time for a request from its first byte to its last; slower ones are answered with 408.
    pub request_timeout: Duration,
    /// Time that a connection may be silent between requests.
    pub idle_timeout: Duration,
    /// Time for a client to read a response.
    pub write_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            max_connections: 256,
            head_bytes: 8 * 1024,
            body_bytes: 64 * 1024,
            request_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            write_timeout: Duration::from_secs(10),
        }
    }
}
