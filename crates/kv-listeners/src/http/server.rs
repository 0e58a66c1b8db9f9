//! The HTTP listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::TcpListener;
use fiber_runtime::time;

pub use super::config::Config;
use kv_process::metrics::Registry;

use super::connection;
use super::login::Guard;
use super::routes::Pages;
use crate::api::NodeApi;
use crate::listener::{Full, Listener, ListenerOptions};

/// The HTTP listener of one node.
pub struct Server {
    socket: TcpListener,
    config: Config,
    pages: Pages,
    listener: Arc<Listener<()>>,
}

impl Server {
    /// Listens on `address`. Called in a fiber.
    pub fn open(
        address: SocketAddr,
        config: Config,
        node: Arc<NodeApi>,
        metrics: &Registry,
    ) -> io::Result<Server> {
        let socket = TcpListener::bind(address)?;
        let refusal =
            b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 21\r\nConnection: close\r\n\r\ntoo many connections\n";
        let options = ListenerOptions {
            placement: None,
            name: "http",
            limit: config.max_connections,
            full: Full::CloseIdlest,
            refusal,
            // The idle timeout ends silent connections sooner.
            keepalive: None,
        };
        let listener = Listener::new(options, metrics);
        Ok(Server { socket, config, pages: Pages { node, guard: Guard::new(metrics) }, listener })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// The error of the system call.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves clients that speak TLS, and no others.
    pub fn tls(self, tls: ServerTls) -> Server {
        self.listener.encrypt(tls);
        self
    }

    /// A handle that can stop the server.
    pub fn handle(&self) -> ServerHandle {
        ServerHandle { listener: self.listener.clone() }
    }

    /// Serves until [`ServerHandle::shutdown`]. Called in a fiber.
    pub fn serve(self) {
        let Server { socket, config, pages, listener } = self;
        listener.accept(
            socket,
            || (),
            move |stream, connection| {
                connection::serve(&pages, &config, stream, connection);
            },
        );
    }
}

/// Stops a [`Server`] from elsewhere.
#[derive(Clone)]
pub struct ServerHandle {
    listener: Arc<Listener<()>>,
}

impl ServerHandle {
    /// Accepts no more connections, ends idle ones, lets busy ones finish within `grace`, then ends
    /// them too.
    pub fn shutdown(&self, grace: Duration) {
        self.listener.stop(time::now() + grace);
    }
}
