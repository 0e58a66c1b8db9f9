//! A node that loads a snapshot or replays its log. It forwards commands if another node can serve
//! them, and otherwise answers `LOADING`.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::{Error, Refusal};
use raft_core::core::Role;
use raft_core::replica::{LoadStage, Loading};

use super::Group;

/// Pause between two looks whether a short load has ended.
const PAUSE: Duration = Duration::from_millis(1);

impl Group {
    /// Whether loading has taken too long for requests to wait for its end.
    #[inline]
    pub fn loads_for_long(&self) -> bool {
        let is_long = |loading: Loading| time::now() >= loading.since + self.config.election_timeout;
        self.loading.is_loading() && self.loading.get().is_some_and(is_long)
    }

    /// Waits for the end of a short load, for a request that needs the state of this node.
    ///
    /// # Errors
    /// The load is long, or lasts until `deadline`.
    #[inline]
    pub(crate) fn await_load(&self, deadline: Instant) -> Result<(), Error> {
        if self.loading.is_loading() { self.wait_while_loading(deadline) } else { Ok(()) }
    }

    #[cold]
    fn wait_while_loading(&self, deadline: Instant) -> Result<(), Error> {
        while self.loading.is_loading() {
            if self.loads_for_long() || time::now() >= deadline {
                return Err(Error::refused(Refusal::Starting));
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    /// What this node loads, and how far it is, for people.
    pub(crate) fn loading_note(&self) -> Option<String> {
        if self.config.is_witness && self.replica.get().is_some_and(|it| it.standing().0 == Role::Leader) {
            return Some("this witness leads until a data node has caught up".to_owned());
        }
        let Loading { stage, done, total, .. } = self.loading.get()?;
        let percent = done.saturating_mul(100).checked_div(total).unwrap_or(0);
        let share = format!("{percent} % of {} MiB", total.div_ceil(1 << 20));
        Some(match stage {
            LoadStage::Receive => format!("loading: it has received {share} of the leader's snapshot"),
            LoadStage::Check => format!("loading: it has verified {share} of a snapshot"),
            LoadStage::Restore => format!("loading: it has loaded {share} of a snapshot"),
            LoadStage::Replay => format!("loading: it has applied {percent} % of {total} log entries"),
            _ => "loading: it reads the files of its log".to_owned(),
        })
    }
}
