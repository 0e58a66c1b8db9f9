//! A proxy between client and server that can reset each connection, at any time, at both ends.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench_kit::splitmix::SplitMix64;
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::spawn;
use fiber_runtime::sync::Mutex;

pub(crate) struct Proxy {
    listener: TcpListener,
    pub(crate) address: SocketAddr,
    pairs: Mutex<Vec<Arc<Pair>>>,
}

struct Pair {
    client: TcpStream,
    server: TcpStream,
    reset: AtomicBool,
}

impl Proxy {
    /// Passes connections on to `upstream` until it is closed.
    pub(crate) fn start(upstream: SocketAddr) -> std::io::Result<Arc<Proxy>> {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        let address = listener.local_addr()?;
        let proxy = Arc::new(Proxy { listener, address, pairs: Mutex::new(Vec::new()) });
        drop(spawn({
            let proxy = Arc::clone(&proxy);
            move || {
                while let Ok((client, _)) = proxy.listener.accept() {
                    let proxy = Arc::clone(&proxy);
                    drop(spawn(move || proxy.carry(client, upstream)));
                }
            }
        }));
        Ok(proxy)
    }

    fn carry(&self, client: TcpStream, upstream: SocketAddr) {
        let Ok(server) = TcpStream::connect_timeout(&upstream, Duration::from_secs(1)) else { return };
        // If a socket is closed already, the next read reports it.
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let pair = Arc::new(Pair { client, server, reset: AtomicBool::new(false) });
        self.pairs.lock().push(Arc::clone(&pair));
        let back = spawn({
            let pair = Arc::clone(&pair);
            move || pair.copy(&pair.server, &pair.client)
        });
        pair.copy(&pair.client, &pair.server);
        let _ = back.join();
        self.pairs.lock().retain(|other| !Arc::ptr_eq(other, &pair));
    }

    /// Resets one connection; `false` if there is none.
    pub(crate) fn reset_one(&self, random: &mut SplitMix64) -> bool {
        let pair = {
            let pairs = self.pairs.lock();
            if pairs.is_empty() {
                return false;
            }
            Arc::clone(&pairs[random.below(pairs.len() as u64) as usize])
        };
        pair.reset.store(true, Ordering::SeqCst);
        for stream in [&pair.client, &pair.server] {
            // With this setting, closing sends a reset and drops undelivered bytes. The shutdown of
            // reads wakes the copying fiber, and sends nothing.
            let _ = stream.set_linger(Some(Duration::ZERO));
            let _ = stream.shutdown(Shutdown::Read);
        }
        true
    }

    pub(crate) fn close(&self) {
        // The listener may have failed already.
        let _ = self.listener.shutdown();
    }
}

impl Pair {
    /// Copies until the end of `from`, which it passes on unless it is a reset.
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let mut buffer = vec![0; 32 << 10];
        loop {
            match from.read(&mut buffer) {
                Ok(size @ 1..) if to.write_all(&buffer[..size]).is_ok() => {}
                _ => break,
            }
        }
        if !self.reset.load(Ordering::SeqCst) {
            // The end of one direction ends only that direction. A failure ends both: then these
            // calls fail, too.
            let _ = to.shutdown(Shutdown::Write);
            let _ = from.shutdown(Shutdown::Read);
        }
    }
}
