//! What a node sends the service manager that has started it: systemd's notification protocol,
//! `sd_notify(3)`.
//!
//! Messages go to the socket that `NOTIFY_SOCKET` names. Without the variable there are no
//! messages.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc;
use std::time::Duration;

use fiber_runtime::{FiberBuilder, time};

/// The node serves.
pub(super) const READY: &str = "READY=1";

/// The node ends.
pub(super) const STOPPING: &str = "STOPPING=1";

/// The node is alive.
const ALIVE: &str = "WATCHDOG=1";

/// The start may take 30 seconds from now on. It is sent again after each period.
const EXTEND: &str = "EXTEND_TIMEOUT_USEC=30000000";
const EXTEND_PERIOD: Duration = Duration::from_secs(1);

/// Keeps the service manager from ending a long start, until it is dropped.
pub(crate) struct Starting {
    _end: mpsc::Sender<()>,
}

impl Starting {
    /// # Errors
    /// Its thread cannot be started.
    pub(crate) fn begin() -> io::Result<Starting> {
        let (end, ended) = mpsc::channel();
        notify(EXTEND);
        std::thread::Builder::new().name("kv-starting".to_owned()).spawn(move || {
            while ended.recv_timeout(EXTEND_PERIOD) == Err(mpsc::RecvTimeoutError::Timeout) {
                notify(EXTEND);
            }
        })?;
        Ok(Starting { _end: end })
    }
}

/// Sends the service manager a new state.
pub(crate) fn notify(state: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&socket, state)
    {
        tracing::warn!(%error, ?socket, state, "cannot reach the service manager");
    }
}

/// Says again and again that the node is alive, if the service manager wants to know. Called in a
/// fiber.
pub(super) fn keep_notifying() {
    let variable = |name| std::env::var_os(name);
    let Some(interval) = interval(variable("WATCHDOG_USEC"), variable("WATCHDOG_PID")) else { return };
    let watch = move || {
        loop {
            notify(ALIVE);
            time::sleep(interval);
        }
    };
    FiberBuilder::new().name("watchdog").spawn(watch).detach();
}

/// Time between two signs of life: a third of what the service manager allows.
fn interval(microseconds: Option<OsString>, process: Option<OsString>) -> Option<Duration> {
    if process.is_some_and(|process| process != std::process::id().to_string().as_str()) {
        return None; // the sign of life is expected of another process
    }
    let allowed: u64 = microseconds?.to_str()?.parse().ok()?;
    (allowed > 0).then(|| Duration::from_micros(allowed / 3))
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_third_of_the_allowed_time_passes_between_signs_of_life() {
        let text = |text: &str| Some(OsString::from(text));
        let own = std::process::id().to_string();
        assert_eq!(interval(text("30000000"), None), Some(Duration::from_secs(10)));
        assert_eq!(interval(text("30000000"), text(&own)), Some(Duration::from_secs(10)));
        assert_eq!(interval(text("30000000"), text("1")), None);
        assert_eq!(interval(text("0"), None), None);
        assert_eq!(interval(None, None), None);
    }

    #[test]
    fn sockets_have_paths_or_abstract_names() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let name = format!("moon-test-{}", std::process::id());
        let by_name = SocketAddr::from_abstract_name(&name).unwrap();
        let sockets = [UnixDatagram::bind(&path).unwrap(), UnixDatagram::bind_addr(&by_name).unwrap()];
        for (socket, address) in sockets.iter().zip([path.into_os_string(), format!("@{name}").into()]) {
            send(&address, READY).unwrap();
            let mut message = [0; 20];
            let length = socket.recv(&mut message).unwrap();
            assert_eq!(&message[..length], READY.as_bytes());
        }
    }
}
