//! Open files: raises the limit of the process, and shares what it allows among the listeners.
//!
//! A node that cannot open a file cannot start a log segment, and then it must stop. So clients
//! get only the files that the node itself does not need:
//!
//! ```text
//!   limit of open files = files that are open at the start, log, snapshots, connections to peers   (reserved)
//!                       + HTTP connections + Redis clients + RPC connections                      (limits below)
//! ```
//!
//! The shares are fixed. They need no common counter, but one listener cannot borrow from another.

use kv_config::Settings;
use kv_listeners::http;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that the node opens besides connections: the log and its next segment, snapshots that are
/// written, read and received, files that are being removed, directories while they are synced,
/// `/proc` during a scrape, connections that are being refused.
const OWN_FILES: usize = 72;

/// Files for each peer: two Raft channels, the connections for forwarding, and a snapshot on
/// its way.
const FILES_PER_PEER: usize = 9;

/// Connections of other members that are admitted when clients have taken all of the RPC listener.
pub(super) const MEMBER_CONNECTIONS: usize = 30;

/// The fewest connections that a listener serves, however low the descriptor limit is.
const FEWEST_CONNECTIONS: usize = 4;

/// How many connections each listener may have at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(crate) resp: usize,
    pub(crate) http: usize,
    pub(crate) rpc: usize,
}

/// Raises the soft limit of open files to what `settings` ask for, as far as the hard limit allows,
/// and returns what each listener may take of it. Warns if that is less than `max_connections`.
pub(super) fn limit_connections(settings: &Settings, peers: usize) -> ConnectionLimits {
    let wanted = ConnectionLimits {
        resp: settings.max_connections,
        http: http::Config::default().max_connections,
        rpc: settings.max_connections,
    };
    // Simulated connections have no descriptors.
    if fiber_runtime::sim::is_simulated() {
        return wanted;
    }
    let reserved = open_files() + OWN_FILES + MEMBER_CONNECTIONS + FILES_PER_PEER * peers;
    let files = raise(reserved + wanted.resp + wanted.http + wanted.rpc);
    let limits = share(files.saturating_sub(reserved), wanted);
    // Programs share their RPC connections, so half of them is plenty.
    if limits.resp < wanted.resp || limits.rpc < wanted.rpc / 2 {
        tracing::warn!(
            open_files = files,
            redis_clients = limits.resp,
            rpc_connections = limits.rpc,
            http_connections = limits.http,
            "the limit of open files is too low for max_connections={}, so fewer clients are served; \
             raise the hard limit (ulimit -Hn, LimitNOFILE= of systemd) or lower max_connections",
            settings.max_connections,
        );
    }
    limits
}

/// Files that this process has open, as far as the kernel reports.
fn open_files() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// Raises the soft limit of open files to `wanted` or to the hard limit, and returns the limit that
/// holds then.
fn raise(wanted: usize) -> usize {
    let as_count = |limit: Option<u64>| limit.map_or(usize::MAX, |limit| limit as usize);
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let soft = as_count(current);
    let hard = as_count(maximum);
    let target = wanted.min(hard);
    if target <= soft {
        return soft;
    }
    let raised = Rlimit { current: Some(target as u64), maximum };
    // A sandbox may forbid it. The old limit is enough for fewer clients.
    if setrlimit(Resource::Nofile, raised).is_ok() { target } else { soft }
}

/// Shares `files` among the listeners: an eighth at most for HTTP, a quarter of the rest for RPC if
/// Redis clients want the other three.
fn share(files: usize, wanted: ConnectionLimits) -> ConnectionLimits {
    let grant = |wanted: usize, most: usize| wanted.min(most.max(FEWEST_CONNECTIONS));
    let http = grant(wanted.http, files / 8);
    let rest = files.saturating_sub(http);
    let resp = grant(wanted.resp, rest - wanted.rpc.min(rest / 4));
    let rpc = grant(wanted.rpc, rest.saturating_sub(resp));
    ConnectionLimits { resp, http, rpc }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: ConnectionLimits = ConnectionLimits { resp: 10_000, http: 256, rpc: 10_000 };

    #[test]
    fn every_listener_gets_what_it_wants_if_there_are_enough_files() {
        assert_eq!(share(20_256, WANTED), WANTED);
        assert_eq!(share(usize::MAX, WANTED), WANTED);
    }

    #[test]
    fn limits_never_exceed_the_files_that_are_left() {
        for files in [40, 100, 960, 5_000, 20_255] {
            let limits = share(files, WANTED);
            assert!(limits.resp + limits.http + limits.rpc <= files, "{files}: {limits:?}");
            assert!(limits.resp > limits.rpc && limits.rpc >= FEWEST_CONNECTIONS, "{files}: {limits:?}");
        }
    }

    #[test]
    fn what_one_listener_does_not_want_is_left_to_the_other() {
        let few_clients = ConnectionLimits { resp: 10, ..WANTED };
        assert_eq!(share(1_000, few_clients), ConnectionLimits { resp: 10, http: 125, rpc: 865 });
        let few_clerks = ConnectionLimits { rpc: 10, ..WANTED };
        assert_eq!(share(1_000, few_clerks), ConnectionLimits { resp: 865, http: 125, rpc: 10 });
    }

    #[test]
    fn every_listener_serves_a_few_connections_however_low_the_limit_is() {
        let fewest = FEWEST_CONNECTIONS;
        assert_eq!(share(0, WANTED), ConnectionLimits { resp: fewest, http: fewest, rpc: fewest });
        let one_client = ConnectionLimits { resp: 1, ..WANTED };
        assert_eq!(share(0, one_client).resp, 1, "never more than was asked for");
    }
}
