//! Asks the leader up to which time of the cluster this node has applied the writes.

use std::io;
use std::time::Duration;

use fiber_runtime::time;
use kv_node::group::{Forwarding, RequestOptions};
use kv_node::shards;
use raft_core::replica::ReadPoint;

use super::{Archiver, LOOK_PERIOD, NO_LEADER, PAUSE};

/// How long an upload waits for the writes in flight. A long script must not stop the archive.
const FLIGHT_TIMEOUT: Duration = Duration::from_millis(500);

impl Archiver {
    /// Returns a time up to which this node has applied all acknowledged writes. Unless the node
    /// stops or the leader is slow, it also has those that were in flight then. Their entries have
    /// earlier times, and a gap after this upload would lose them.
    pub(super) fn confirm_time(&self) -> io::Result<u64> {
        let until_ms = earliest_ms(self.read_point()?);
        if self.is_closing() {
            return Ok(until_ms);
        }
        self.await_writes_in_flight();
        // The clock may have been set back meanwhile.
        Ok(until_ms.min(earliest_ms(self.read_point()?)))
    }

    fn await_writes_in_flight(&self) {
        // A write that arrives within the same millisecond gets the same time.
        time::sleep(Duration::from_millis(1));
        let deadline = self.group.call_deadline(FLIGHT_TIMEOUT);
        let options =
            RequestOptions { forwarding: Forwarding::ThroughOthers, ..RequestOptions::until(deadline) };
        if let Err(error) = self.shards.run_here(shards::write_without_effect(), options) {
            tracing::debug!(
                target: "kvserver::admin::archiver::confirmation",
                %error,
                "an upload may lack writes in flight"
            );
        }
    }

    /// Waits until this node has applied all acknowledged writes. The stamp is the leader's clock.
    pub(super) fn read_point(&self) -> io::Result<ReadPoint> {
        let deadline = self.group.call_deadline(LOOK_PERIOD);
        let problem = loop {
            match self.group.replica().read_point(deadline) {
                Ok(point) if point.stamp > 0 => return Ok(point),
                Ok(_) if time::now() + PAUSE < deadline => time::sleep(PAUSE),
                Ok(_) => break "the leader has not set the clock of the cluster".to_owned(),
                Err(error) => break format!("no leader confirms the log: {error}"),
            }
        };
        Err(io::Error::new(NO_LEADER, problem))
    }
}

/// A time by the leader's clock that is not after the moment at which a point was asked for.
fn earliest_ms(point: ReadPoint) -> u64 {
    point.stamp.saturating_sub(time::now().saturating_duration_since(point.asked).as_millis() as u64)
}
