//! The fiber that counts the time for the registrations of nodes with blocked clients or
//! subscribers.

use std::time::Duration;

use super::Group;
use super::job::Job;
use super::operation::{BackgroundTask, Operations};
use super::options::RequestOptions;
use super::presence::TICK;

/// Pause between two looks whether there are registrations.
const IDLE_TICK: Duration = Duration::from_millis(500);

/// Sends ticks through the executor while it has registrations. Returns when the node stops.
pub(super) fn count_ticks(group: &Group) {
    /// A tick that the executor has not taken after this time is dropped.
    const TIMEOUT: Duration = Duration::from_secs(60);
    while !group.stop.has_begun() {
        if group.blocked_clients().registrations == 0 {
            group.stop.tick(IDLE_TICK);
            continue;
        }
        let members = group.replica().members();
        let lost = members.members().iter().map(|it| it.id).filter(|id| group.host.has_lost(*id)).collect();
        let deadline = fiber_runtime::time::now() + TIMEOUT;
        let tick = BackgroundTask::Tick { round_trip: group.round_trip(), lost };
        let (job, handle) =
            Job::new(&Operations::from(&[tick]), false, None, RequestOptions::until(deadline));
        if group.jobs.send_until(job, deadline).is_ok() {
            // Nobody sees its answer, so no majority has to confirm the leader.
            let _ = handle.wait(deadline);
        }
        group.stop.sleep(TICK);
    }
}
