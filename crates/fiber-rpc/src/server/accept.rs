//! The accept loop: admits connections up to the limit, and backs off when the system is out of
//! resources.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::net::TcpStream;
use fiber_runtime::{FiberBuilder, time, yield_now};

use super::{Shared, Stage, session};
use crate::backoff::{Backoff, BackoffConfig};
use crate::frame::{Batch, HeaderRef, Kind};
use crate::status::Code;

/// Delays after an error such as "too many open files", which lasts until a file is closed.
const BACKOFF: BackoffConfig =
    BackoffConfig { initial: Duration::from_millis(10), max: Duration::from_secs(1) };

/// While accepting keeps failing, it is logged once in this time.
const REPORT: Duration = Duration::from_secs(60);

/// Accepts until the server stops.
pub(super) fn run(shared: &Arc<Shared>) {
    let mut backoff = Backoff::new(BACKOFF, fiber_runtime::random());
    let mut reported: Option<Instant> = None;
    while shared.state.read(|state| state.stage == Stage::Serving) {
        match shared.listener.accept() {
            Ok((stream, peer)) => {
                backoff.reset();
                match session::admit(shared, &stream, peer) {
                    Ok(admitted) => {
                        let builder = FiberBuilder::new().name(format!("rpc connection of {peer}"));
                        drop(builder.balanced_among(next_workers(shared)).spawn(move || admitted.run()));
                    }
                    Err(message) => turn_away(&stream, Code::Overloaded, message),
                }
                // New connections start before the next one is accepted.
                yield_now();
            }
            Err(error) if concerns_one_connection(&error) => {}
            Err(_) if shared.state.read(|state| state.stage != Stage::Serving) => break,
            Err(error) => {
                let delay = backoff.next_delay();
                if reported.is_none_or(|at| time::now() >= at + REPORT) {
                    reported = Some(time::now());
                    tracing::warn!(address = %shared.local_addr, %error, "cannot accept connections");
                }
                shared
                    .state
                    .wait(Some(time::now() + delay), |state| (state.stage != Stage::Serving).then_some(()));
            }
        }
    }
}

/// Returns the workers that may serve the connection which was just admitted.
fn next_workers(shared: &Shared) -> Range<usize> {
    let Range { start, end } = shared.workers;
    let is_packed = shared.state.read(|state| state.connections.len()) <= shared.packed_connections;
    if is_packed { start..end.min(start.saturating_add(1)) } else { start..end }
}

/// Whether only this connection failed before it was accepted; then the next one may succeed.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted)
}

/// Sends the reason in an unencrypted frame, and closes the connection. A fresh socket has room for
/// one small frame, so this does not wait.
pub(super) fn turn_away(mut stream: &TcpStream, code: Code, message: &'static str) {
    let mut batch = Batch::default();
    let header = HeaderRef {
        status_code: code.to_wire(),
        status_message: message.as_bytes(),
        ..HeaderRef::new(Kind::GoAway, 0)
    };
    batch.push(header, Bytes::new());
    // If the frame does not arrive, the peer sees the close.
    let _ = stream.set_write_timeout(Some(Duration::from_millis(100)));
    let _ = batch.write_to(&mut stream);
    let _ = stream.shutdown(std::net::Shutdown::Write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_descriptor_table_is_backed_off_from_and_an_aborted_connection_is_not() {
        // EMFILE, ENFILE, ENOBUFS, ENOMEM on Linux.
        for errno in [24, 23, 105, 12] {
            assert!(!concerns_one_connection(&io::Error::from_raw_os_error(errno)), "errno {errno}");
        }
        // ECONNABORTED, EINTR.
        for errno in [103, 4] {
            assert!(concerns_one_connection(&io::Error::from_raw_os_error(errno)), "errno {errno}");
        }
    }
}
