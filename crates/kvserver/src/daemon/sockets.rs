//! The sockets for Redis clients: `nodeNresp`, `resp_addresses`, `resp_tls_port`, `unix_socket`.

use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::{TcpListener, TcpSocket, UnixListener, UnixStream};
use fiber_runtime::time;
use kv_config::Settings;
use kv_listeners::listener::Socket;
use kv_node::error::NodeError;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// A process that does not accept a connection within this time still owns its socket.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens all of them, that of `address` first. `tls` is for `resp_tls_port`.
///
/// # Errors
/// One that the node needs cannot be opened.
pub(super) fn open(
    address: Option<SocketAddr>,
    settings: &Settings,
    tls: Option<&ServerTls>,
) -> Result<Vec<Socket>, NodeError> {
    let mut sockets = Vec::new();
    if let Some(first) = address {
        sockets.extend(bind_all(first, settings)?.into_iter().map(Socket::Tcp));
        if let Some(tls) = tls.filter(|_| settings.resp_tls_port != first.port()) {
            let own = bind_all(SocketAddr::new(first.ip(), settings.resp_tls_port), settings)?;
            sockets.extend(own.into_iter().map(|socket| Socket::Tls(socket, tls.clone())));
        }
    }
    if let Some(path) = &settings.unix_socket {
        let socket = bind_unix(path, settings.unix_socket_mode.0).map_err(|error| NodeError::System {
            action: "listen on the Unix socket",
            source: io::Error::new(error.kind(), format!("{}: {error}", path.display())),
        })?;
        let address = address.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
        sockets.push(Socket::Unix(socket, address));
    }
    Ok(sockets)
}

/// Listens at `first`, and on its port at all `resp_addresses`.
fn bind_all(first: SocketAddr, settings: &Settings) -> Result<Vec<TcpListener>, NodeError> {
    let failed = |address, source| NodeError::Listen { door: "resp", address, source };
    let mut sockets = vec![TcpListener::bind(first).map_err(|source| failed(first, source))?];
    for (ip, is_needed) in &settings.resp_addresses.0 {
        let address = SocketAddr::new(*ip, first.port());
        match bind_exactly(address) {
            Ok(socket) => sockets.push(socket),
            Err(error) if !is_needed && error.kind() != io::ErrorKind::AddrInUse => {
                tracing::info!(%address, %error, "an optional address is not available");
            }
            Err(source) => return Err(failed(address, source)),
        }
    }
    Ok(sockets)
}

/// An IPv6 socket takes no IPv4 clients, so that `::` can listen beside `0.0.0.0`.
fn bind_exactly(address: SocketAddr) -> io::Result<TcpListener> {
    if address.is_ipv4() || fiber_runtime::sim::is_simulated() {
        return TcpListener::bind(address);
    }
    let socket = TcpSocket::new_v6()?;
    rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    socket.set_reuse_address(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Replaces a socket that a crash has left, and no other file.
fn bind_unix(path: &Path, mode: u32) -> io::Result<UnixListener> {
    let is_socket = path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket
        && UnixStream::connect_deadline(path, Some(time::now() + PROBE_TIMEOUT)).is_err_and(is_refused)
    {
        std::fs::remove_file(path)?;
    }
    let socket = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(socket)
}
