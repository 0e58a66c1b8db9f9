//! Counts bytes on the wire, with a proxy between client and server.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Passes the bytes between clients and a server on. It ends with this process.
#[derive(Debug)]
pub(crate) struct CountingProxy {
    /// The address for clients.
    pub(crate) address: SocketAddr,
    bytes: Arc<AtomicU64>,
}

impl CountingProxy {
    /// Makes a proxy for this server.
    pub(crate) fn new(server: SocketAddr) -> io::Result<CountingProxy> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let bytes = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&bytes);
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                // If a connection fails, its client reports it.
                let _ = join(client, server, &counter);
            }
        });
        Ok(CountingProxy { address, bytes })
    }

    /// Bytes that passed so far, both ways; those of TCP and IP are not among them.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

fn join(client: TcpStream, server: SocketAddr, bytes: &Arc<AtomicU64>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        to.set_nodelay(true)?;
        let bytes = Arc::clone(bytes);
        thread::spawn(move || pass(from, to, &bytes));
    }
    Ok(())
}

fn pass(mut from: TcpStream, mut to: TcpStream, bytes: &AtomicU64) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        bytes.fetch_add(count as u64, Ordering::Relaxed);
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    // The other side may be closed already.
    let _ = to.shutdown(Shutdown::Write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_both_ways_and_unchanged() {
        let server = TcpListener::bind("127.0.0.1:0").expect("there is a port");
        let proxy = CountingProxy::new(server.local_addr().expect("it listens")).expect("there is a port");
        let mut client = TcpStream::connect(proxy.address).expect("the proxy listens");
        let (mut served, _) = server.accept().expect("the proxy connects");
        let mut buffer = [0; 5];
        client.write_all(b"hello").expect("it is open");
        served.read_exact(&mut buffer).expect("it passes");
        assert_eq!(&buffer, b"hello");
        served.write_all(b"yes").expect("it is open");
        client.read_exact(&mut buffer[..3]).expect("it passes");
        assert_eq!((&buffer[..3], proxy.bytes()), (&b"yes"[..], 8));
    }
}
