//! The users of a shard other than 0 are a copy, which may lack changes after the shard was down.
//!
//! | the node | before its users decide a login | without an answer |
//! |---|---|---|
//! | follows | It asks its leader, which vouches for its answer. | as without shards |
//! | leads, and has not compared them since its start | It waits until it has those of shard 0. | It admits nobody. |
//! | leads, after a freeze or an election | The same. | It goes on, so that it outlives shard 0. |

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::{Error, Refusal};
use kv_protocol::slots::FIRST_SHARD;
use kv_store::acl::{Directory, record};

use super::users::{Auth, NEVER};
use crate::group::RequestOptions;

/// How long shard 0 may take to report its users.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Pause between two looks while the copy is on its way.
const PAUSE: Duration = Duration::from_millis(10);

impl Auth {
    /// Whether this node is outside shard 0, and has not compared the users since its last gap.
    #[inline]
    pub fn doubts_shared_users(&self) -> bool {
        let gaps = self.group.gaps();
        // Relaxed: the store has its own synchronization.
        self.compared_at.load(Ordering::Relaxed) != gaps && !self.note_if_original(gaps)
    }

    /// Whether this node is outside shard 0, and must not go on with its users.
    pub fn may_lack_shared_users(&self) -> bool {
        self.doubts_shared_users() && self.compared_at.load(Ordering::Relaxed) == NEVER
    }

    #[cold]
    fn note_if_original(&self, gaps: u64) -> bool {
        // In this order, because a node that replays its log does not know its shard yet.
        let is_certain = self.group.knew_users();
        let is_original = self.is_in_first_shard();
        if is_certain && is_original {
            self.compared_at.store(gaps, Ordering::Relaxed);
        }
        is_original
    }

    /// Whether the node belongs to shard 0, or to a store without shards.
    pub(super) fn is_in_first_shard(&self) -> bool {
        self.group.store.routes().is_none_or(|it| it.own.shard == FIRST_SHARD)
    }

    /// Returns the users that `read` gets from this shard, once they are fit to decide.
    ///
    /// # Errors
    /// Those of `read`, or the shard may lack a change of the users until `deadline`.
    pub fn vouched_users(
        &self,
        deadline: Instant,
        read: impl Fn() -> Result<Arc<Directory>, Error>,
    ) -> Result<Arc<Directory>, Error> {
        let standing = || self.group.replica.get().map(|it| it.standing());
        loop {
            // It counts a gap that nobody has noticed yet.
            self.group.knows_users();
            let (before, gaps) = (standing(), self.group.gaps());
            let users = read()?;
            if !self.doubts_shared_users() {
                return Ok(users);
            } else if self.group.leads() {
                return self.compare_users(gaps, deadline).and_then(|()| read());
            }
            let run = |program| self.dispatcher.read_at_leader(program, RequestOptions::until(deadline));
            let vouched = record::newest(run, &self.conf_password(), &users)?;
            // Otherwise this node may have answered itself.
            if standing() == before {
                if self.group.knew_users() && self.known_users().is_since(&vouched) {
                    self.compared_at.store(gaps, Ordering::Relaxed);
                }
                return Ok(vouched);
            }
        }
    }

    /// Called before a leader reports its users to another node, which relies on them.
    ///
    /// # Errors
    /// As [`Auth::vouched_users`].
    pub fn vouch(&self, deadline: Instant) -> Result<(), Error> {
        let is_sure = self.group.knows_users() && !self.doubts_shared_users();
        if is_sure || !self.group.leads() || self.group.config.is_witness {
            return Ok(());
        }
        self.vouched_users(deadline, || self.leaders_users(deadline)).map(drop)
    }

    fn compare_users(&self, gaps: u64, deadline: Instant) -> Result<(), Error> {
        let options = RequestOptions::until(deadline.min(self.group.call_deadline(ANSWER_TIME)));
        let run = |program| self.dispatcher.execute_in(FIRST_SHARD, &[program], options).remove(0);
        match record::newest(run, &self.conf_password(), &self.known_users()) {
            Ok(original) => {
                while !self.known_users().is_since(&original) {
                    self.compared_at.store(NEVER, Ordering::Relaxed);
                    if time::now() + PAUSE >= deadline {
                        return Err(Error::refused(Refusal::Starting));
                    }
                    time::sleep(PAUSE);
                }
            }
            Err(_) if self.may_lack_shared_users() => return Err(Error::refused(Refusal::Starting)),
            Err(_) => {}
        }
        self.compared_at.store(gaps, Ordering::Relaxed);
        Ok(())
    }
}
