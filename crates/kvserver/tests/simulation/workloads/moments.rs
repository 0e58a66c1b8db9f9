//! Clients append to keys and note the time of each write by the log. Afterwards, moments are
//! restored from the archive, and each must have exactly the writes up to its time.

use std::fmt::Write as _;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kvserver::daemon::sim::slot;

use super::session::{Outcome, Session, ask_healthy};
use crate::archive::{AUDIT_TIME, await_moment, date_ms, newest_status, restored};
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;
use crate::trace;

/// A write reads the time of its entry from the deadline of a key with this TTL.
const TTL_MS: u64 = 1 << 40;

/// How many moments are restored.
const MOMENTS: usize = 12;

/// The acknowledged writes to one key: their times, the length of the value after each, and the
/// true date of its reply.
type Writes = Vec<(u64, usize, u64)>;

/// The clock of the cluster is no further from the true date.
const DRIFT_MS: u64 = 1000;

/// What the manual promises: a shard with writes reads this many old objects in this time.
const AUDITED_OBJECTS: usize = 64;
const AUDIT_PERIOD: Duration = Duration::from_secs(30);

pub(crate) fn run(run: &Run) {
    let acknowledged = TAGS.map(|_| Spin::<Writes>::default());
    concurrently(TAGS.len(), |index| {
        let writes = write(run, TAGS[index]);
        acknowledged[index].lock(|all| *all = writes);
    });
    let acknowledged = acknowledged.map(|writes| writes.lock(std::mem::take));
    let keys = TAGS.map(|tag| format!("{tag}archived"));
    let finals = keys.each_ref().map(|key| ask_healthy(run, &format!("GET {key}")).text().to_owned());
    let times: Vec<u64> = acknowledged.iter().flatten().map(|(time_ms, ..)| *time_ms).collect();
    let is_harmed = trace::count("fault lost-object") > 0;
    if is_harmed {
        await_audits(run);
    }
    // A gap that the last faults have begun ends only with the next base.
    await_moment(&run.cluster, date_ms());
    let archived = (0..run.cluster.layout.shards).map(|shard| newest_status(&run.cluster, shard).until_ms);
    let end_ms = times.iter().copied().chain(archived).fold(date_ms(), u64::max);
    await_moment(&run.cluster, end_ms);
    let moments = (0..MOMENTS.min(times.len())).map(|_| pick(&times) - below(2) as u64);
    for moment_ms in moments.chain([end_ms]) {
        let values = match restored(&run.cluster, moment_ms, &keys) {
            Ok(values) => values,
            Err(error) => {
                let is_excused = is_harmed
                    || error.contains("is in a gap")
                    || error.contains("was set back") && trace::count("fault drift") > 0;
                assert!(is_excused && moment_ms != end_ms, "{moment_ms}: {error}");
                tracing::info!("a moment is in a gap");
                continue;
            }
        };
        tracing::info!("a moment is restored");
        for (index, value) in values.iter().enumerate() {
            let key = &keys[index];
            assert!(finals[index].starts_with(value), "{key} has never been {value:?}");
            for &(time_ms, length, replied_ms) in &acknowledged[index] {
                // A write that was in flight at the moment may be in the lost object after it.
                if is_harmed && length > value.len() && replied_ms + DRIFT_MS > moment_ms {
                    continue;
                }
                assert_eq!(
                    length <= value.len(),
                    time_ms <= moment_ms,
                    "{key} (slot {}) has {} bytes at {moment_ms}, and got {length} at {time_ms}",
                    slot(key),
                    value.len()
                );
            }
        }
    }
}

/// Waits until each shard has read its log. A long one needs writes: an idle shard takes hours.
fn await_audits(run: &Run) {
    let objects = run.cluster.archive().objects();
    let shards = objects.chunk_by(|one, next| one.split('/').take(2).eq(next.split('/').take(2)));
    let longest = shards.map(<[_]>::len).max().unwrap_or(0);
    for round in 0..longest / AUDITED_OBJECTS {
        // A change of a user is an entry in each shard, also in one without slots.
        ask_healthy(run, &format!("ACL SETUSER auditor ~{round}"));
        time::sleep(AUDIT_PERIOD);
    }
    time::sleep(AUDIT_TIME);
}

fn write(run: &Run, tag: &str) -> Writes {
    let mut session = Session::new(run);
    let mut writes = Writes::new();
    for number in (0..).take_while(|_| run.is_on()) {
        // The padding fills the log, so that snapshots replace it.
        let padding = "x".repeat(pick(&[1, 1, 4000]));
        let mut request = format!("MULTI\nAPPEND {tag}archived {number},\n");
        write!(request, "SET {tag}clock {padding} PX {TTL_MS}\nPEXPIRETIME {tag}clock\nDEL {tag}clock\nEXEC")
            .unwrap();
        if let Outcome::Done(reply) = session.ask(&request) {
            let replies = reply.items();
            writes.push((replies[2].number() as u64 - TTL_MS, replies[0].number(), date_ms()));
        }
        pause(if one_in(40) { 1000..6000 } else { 1..150 });
    }
    writes
}
