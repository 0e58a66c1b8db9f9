//! Checks whether a node can listen on a port. The harnesses of other crates include this file.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;

/// Whether `port` of 127.0.0.1 is free.
///
/// A child that another test starts has a copy of every descriptor until its `exec`. So closing the
/// probe does not free the port. `shutdown` ends the listening for all copies.
#[allow(unreachable_pub, reason = "the module is private where it is included")]
pub fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .and_then(|probe| TcpStream::from(OwnedFd::from(probe)).shutdown(Shutdown::Both))
        .is_ok()
}
