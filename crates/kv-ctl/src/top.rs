//! `kvctl top`: what the nodes do now.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use kv_protocol::command::NodeStatus;
use kv_transfer::say;
use kv_transfer::terminal::StopKeys;

use crate::hot_keys::Counted;
use crate::survey::{Look, Surveys};
use crate::{CtlError, FAILED, OK, Session};

/// How long a node may take to answer. Others are shown meanwhile.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);

/// Clears the screen from its first line on.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Shows the nodes until there were enough tables, a key stops it, or nothing reads them any more.
pub(crate) fn show(session: &Session, interval: Duration, count: Option<u64>) -> Result<u8, CtlError> {
    let clears = io::stdout().is_terminal() && !session.output.is_json();
    let look = |earlier: Option<&_>| Surveys::take(&session.clerk, &session.endpoints, earlier);
    let keys = StopKeys::listen();
    let mut before = look(None);
    let mut counted = Counted::ask(&session.clerk, &before);
    let mut tables = 0;
    loop {
        match &keys {
            Some(keys) if keys.wait(interval) => return Ok(OK),
            Some(_) => {}
            None => std::thread::sleep(interval),
        }
        let now = look(before.report.as_ref());
        let earlier = std::mem::replace(&mut counted, Counted::ask(&session.clerk, &now));
        if clears {
            let _ = io::stdout().write_all(CLEAR.as_bytes()); // the table will fail as well
        }
        // A new member has done nothing so far.
        let figures = |now: &Look| {
            Figures::new(before.nodes().find(|before| before.address == now.address).unwrap_or(now), now)
        };
        if session.output.figures(&now, figures, &counted.since(&earlier)).is_err() {
            return Ok(OK);
        }
        tables += 1;
        if count == Some(tables) {
            let answers = now.nodes().any(|look| look.status.is_ok());
            if let Some(Err(reason)) = now.nodes().next().map(|look| &look.status).filter(|_| !answers) {
                say!("kvctl: {reason}");
            }
            return Ok(if answers { OK } else { FAILED });
        }
        before = now;
    }
}

/// The work of a node between two measurements.
#[derive(Debug, PartialEq)]
pub(crate) struct Figures {
    pub(crate) id: Option<u64>,
    pub(crate) address: String,
    pub(crate) status: Result<NodeStatus, String>,
    /// Requests of Redis clients, a second.
    pub(crate) requests: f64,
    /// Average time of such a request, in microseconds.
    pub(crate) request_us: f64,
    /// Entries that were applied, a second.
    pub(crate) applied: f64,
    /// CPU time, in cores.
    pub(crate) processors: f64,
}

impl Figures {
    fn new(before: &Look, now: &Look) -> Figures {
        let seconds = now.at.duration_since(before.at).as_secs_f64().max(0.001);
        // A node that has started again counts from 0.
        let grown = |figure: fn(&NodeStatus) -> u64| {
            let [before, now] = [before, now].map(|look| look.status.as_deref().map_or(0, figure));
            now.saturating_sub(before) as f64
        };
        let is_known = before.status.is_ok();
        let per_second = |grown: f64| if is_known { grown / seconds } else { 0.0 };
        let timed = grown(|status| status.activity.timed_requests);
        Figures {
            id: now.id,
            address: now.address.clone(),
            status: now.status.clone().map(|status| status.node),
            requests: per_second(grown(|status| status.activity.requests)),
            request_us: if timed > 0.0 { grown(|status| status.activity.request_us) / timed } else { 0.0 },
            applied: per_second(grown(|status| status.applied_index)),
            processors: per_second(grown(|status| status.activity.processor_ms)) / 1000.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use kv_protocol::command::Activity;

    use super::*;

    #[test]
    fn figures_are_those_between_two_looks() {
        let start = Instant::now();
        let look = |seconds: u64, requests: u64, request_us: u64| {
            let mut activity = Activity::default();
            activity.requests = requests;
            activity.timed_requests = requests;
            activity.request_us = request_us;
            let status = NodeStatus { activity, applied_index: 10 * seconds, ..NodeStatus::default() };
            Look {
                cluster: None,
                vitals: None,
                id: None,
                address: "a".to_owned(),
                at: start + Duration::from_secs(seconds),
                status: Ok(status.into()),
            }
        };
        let figures = Figures::new(&look(1, 100, 5_000), &look(3, 500, 25_000));
        assert_eq!((figures.requests, figures.request_us, figures.applied), (200.0, 50.0, 10.0));
        let restarted = Figures::new(&look(1, 100, 5_000), &look(2, 50, 2_000));
        assert_eq!((restarted.requests, restarted.request_us), (0.0, 0.0));
        let lost = Look { status: Err("no answer".to_owned()), ..look(1, 0, 0) };
        assert_eq!(Figures::new(&lost, &look(2, 500, 1)).requests, 0.0);
    }
}
