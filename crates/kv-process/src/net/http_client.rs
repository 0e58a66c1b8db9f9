//! Outgoing HTTP, to a collector of traces and to S3.
//!
//! ureq speaks HTTP over a [`Stream`], which has the node's TLS and waits as a fiber that can be
//! cancelled. The default transport of ureq starts a thread for each name lookup and waits for it
//! on a channel of `std`, which blocks the worker in a stripped program.

use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fiber_rpc::tls::ClientTls;
use fiber_runtime::time;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, Error};

use crate::net::stream::{self, Stream};

/// Bytes of each of the two buffers of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// The most idle connections that a client keeps. It closes further ones.
pub const MAX_CONNECTIONS: usize = 64;

/// Where operating systems keep the certificates of public authorities.
const AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// When a server has taken too long, or has sent too much. Then the request fails. The lookup of
/// the server's name does not count.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// For all that happens on a connection.
    Total { deadline: Instant, received_bytes: usize },
    /// For connecting, and for each read and write. The caller limits the size of an answer.
    Idle(Duration),
}

impl Limit {
    fn next_deadline(self) -> Instant {
        match self {
            Limit::Total { deadline, .. } => deadline,
            Limit::Idle(timeout) => time::now() + timeout,
        }
    }
}

/// Returns a client that follows no redirect, uses no proxy, and takes each status for an answer.
/// It keeps a connection for the next request. `tls` is for URLs with `https`.
pub fn agent(tls: Option<ClientTls>, limit: Limit) -> Agent {
    let config = Config::builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let config = config.max_idle_connections(MAX_CONNECTIONS).max_idle_connections_per_host(MAX_CONNECTIONS);
    let config = config.user_agent(concat!("moon-kvserver/", env!("CARGO_PKG_VERSION"))).build();
    Agent::with_parts(config, Dialer { tls, limit }, NoLookup)
}

/// Returns the file with the CA certificates of this machine.
pub fn system_authorities() -> Option<PathBuf> {
    AUTHORITIES.iter().map(PathBuf::from).find(|path| path.exists())
}

/// [`Dialer`] looks the name up.
#[derive(Debug)]
struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        Ok(self.empty())
    }
}

#[derive(Debug)]
struct Dialer {
    tls: Option<ClientTls>,
    limit: Limit,
}

impl Connector for Dialer {
    type Out = Connection;

    fn connect(&self, to: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<Connection>, Error> {
        let host = to.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = to.uri.port_u16().unwrap_or(if to.needs_tls() { 443 } else { 80 });
        let tls = self.tls.as_ref().filter(|_| to.needs_tls());
        let tls = tls.map(|tls| tls.for_server(host)).transpose().map_err(io::Error::other)?;
        let (addresses, took) = stream::look_up(host, port)?;
        let mut limit = self.limit;
        if let Limit::Total { deadline, .. } = &mut limit {
            *deadline += took;
        }
        Ok(Some(Connection {
            stream: Stream::connect_to(&addresses, tls.as_ref(), limit.next_deadline())?,
            limit,
            buffers: LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES),
            received: 0,
            write_error: None,
        }))
    }
}

#[derive(Debug)]
struct Connection {
    stream: Stream,
    limit: Limit,
    buffers: LazyBuffers,
    received: usize,
    /// Counts only if no answer comes: a server may refuse a request before it has read it.
    write_error: Option<io::Error>,
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        if self.write_error.is_none() {
            self.stream.set_write_deadline(Some(self.limit.next_deadline()));
            self.write_error = (&self.stream).write_all(&self.buffers.output()[..amount]).err();
        }
        Ok(())
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        if let Limit::Total { received_bytes, .. } = self.limit
            && self.received >= received_bytes
        {
            return Err(Error::BodyExceedsLimit(received_bytes as u64));
        }
        self.stream.set_read_deadline(Some(self.limit.next_deadline()));
        let read = (&self.stream).read(self.buffers.input_append_buf());
        if let Some(error) = self.write_error.take_if(|_| !matches!(read, Ok(1..))) {
            return Err(error.into());
        }
        let read = read?;
        self.buffers.input_appended(read);
        self.received += read;
        Ok(read > 0)
    }

    fn is_open(&mut self) -> bool {
        self.write_error.is_none() && !self.stream.is_peer_closed()
    }

    fn is_tls(&self) -> bool {
        self.stream.is_encrypted()
    }
}

#[cfg(test)]
mod tests {
    use fiber_runtime::net::TcpListener;
    use fiber_runtime::sim::{Host, network};

    use super::*;
    use crate::testing::simulation;

    #[test]
    fn a_slow_lookup_counts_against_no_timeout() {
        const TIMEOUT: Duration = Duration::from_secs(2);
        let serve = || {
            let listener = TcpListener::bind("0.0.0.0:80").unwrap();
            let mut connections = Vec::new();
            while let Ok((mut connection, _)) = listener.accept() {
                connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
                connections.push(connection);
            }
        };
        let ask = || {
            let total = Limit::Total { deadline: time::now() + TIMEOUT, received_bytes: 1000 };
            for limit in [total, Limit::Idle(TIMEOUT)] {
                assert_eq!(agent(None, limit).get("http://server/").call().unwrap().status(), 204);
                time::sleep(100 * TIMEOUT);
            }
            Stream::connect("server", 80, None, time::now() + TIMEOUT).unwrap();
        };
        simulation(1).run(|| {
            let [client, server] = ["client", "server"].map(Host::new);
            network::set_lookup_time(&client, 10 * TIMEOUT);
            server.spawn(serve).detach();
            client.spawn(ask).join().unwrap();
        });
    }
}
