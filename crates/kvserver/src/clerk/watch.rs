//! Watches: every change of some keys, in order, also when connections break and nodes stop.
//!
//! ```no_run
//! use std::ops::ControlFlow;
//!
//! use kvserver::clerk::{BlockingClerk, ClerkConfig, Watch};
//!
//! let clerk = BlockingClerk::new(vec!["127.0.0.1:21920".parse()?], ClerkConfig::default())?;
//! clerk.watch(Watch::prefix("user:"), |changes, next| {
//!     for change in changes {
//!         println!("{change:?}");
//!     }
//!     println!("a watch from revision {next} on would continue this one");
//!     ControlFlow::Continue(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{CallError, Channel, Code};
use fiber_runtime::{time, with_timeout};

use super::{Clerk, sessions};
use crate::command::Change;
use crate::wire::is_refusal;
use crate::wire::proto::{KvWatchClient, WatchRequest};
use crate::wire::{SIGN_OF_LIFE, change};

/// Time for one stream. The next one continues it.
const STREAM: Duration = Duration::from_secs(24 * 60 * 60);

/// A node that says nothing for so long is left. A large value takes its time on a slow line; a
/// connection that is broken ends earlier.
const SILENCE: Duration = SIGN_OF_LIFE.saturating_mul(30);

/// Which changes to watch. Keys of the first database are watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    key: Bytes,
    is_prefix: bool,
    from: u64,
}

impl Watch {
    /// The changes of one key, after the first call of the function that sees them.
    pub fn key(key: impl Into<Bytes>) -> Watch {
        Watch { key: key.into(), is_prefix: false, from: 0 }
    }

    /// The same for all keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Watch {
        Watch { is_prefix: true, ..Watch::key(prefix) }
    }

    /// Begins with the changes of this revision instead: one behind that of a transaction or a
    /// write, or the one that an earlier watch was to continue with.
    #[must_use]
    pub fn from(self, revision: u64) -> Watch {
        Watch { from: revision, ..self }
    }
}

/// Why a watch has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The nodes do not keep the changes any more. Read the keys, and watch them from the revision
    /// of that read on.
    #[error("the changes of revision {from} are not kept any more; the oldest revision is {oldest}")]
    Compacted {
        /// The revision that was needed.
        from: u64,
        /// The oldest one that a node still has.
        oldest: u64,
    },
    /// No node has answered for the time of an operation.
    #[error("no node continues the watch: {reason}{}", continuation(.next))]
    Lost {
        /// The error of the last attempt.
        reason: String,
        /// Where to continue; 0 if the watch has not begun.
        next: u64,
    },
    /// The clerk has not logged in, or its user may not read the keys.
    #[error("{reason}")]
    Refused {
        /// What the node says.
        reason: String,
    },
}

fn continuation(next: &u64) -> String {
    if *next == 0 { String::new() } else { format!(". The next revision is {next}") }
}

/// How a stream has ended without an error.
enum End {
    /// The caller wants no more.
    Enough,
    Compacted {
        oldest: u64,
    },
    /// The node has ended it, or says nothing.
    Other(&'static str),
}

impl Clerk {
    /// Gives `see` every change of some keys in the order of their revisions, until it breaks off.
    /// The second argument is the revision with which a later watch can continue; some of its
    /// changes may have been seen already. `see` is called without changes when the watch has
    /// begun, and at least every few seconds.
    ///
    /// If a node is lost, another one continues the watch. The nodes keep a limited number of
    /// changes (`watch_history_bytes` in the conf file).
    ///
    /// # Errors
    /// See [`WatchError`].
    pub fn watch(
        &self,
        watch: Watch,
        mut see: impl FnMut(&[Change], u64) -> ControlFlow<()>,
    ) -> Result<(), WatchError> {
        let Watch { key, is_prefix, from } = watch;
        let mut request = WatchRequest { key, is_prefix, from, skip: 0 };
        let endpoints = &self.shared.endpoints;
        // Any node will do, so watches are spread over them.
        let mut node = (sessions::fraction() * endpoints.count() as f64) as usize;
        let mut attempts = self.attempts();
        let (mut without, mut oldest) = (BTreeSet::new(), u64::MAX);
        loop {
            node = (node + 1) % endpoints.count();
            let mut has_answered = false;
            let end = follow(endpoints.watching_channel(node), &mut request, |changes, next| {
                has_answered = true;
                see(changes, next)
            });
            if has_answered {
                attempts = self.attempts();
                (without, oldest) = (BTreeSet::new(), u64::MAX);
            }
            match end {
                Ok(End::Enough) => return Ok(()),
                Ok(End::Compacted { oldest: found }) => {
                    oldest = oldest.min(found);
                    without.insert(node);
                    if without.len() < endpoints.count() {
                        // Another node may have more.
                        continue;
                    }
                    return Err(WatchError::Compacted { from: request.from, oldest });
                }
                Ok(End::Other(reason)) => attempts.note_silence(reason.to_owned()),
                Err(CallError::Remote(status)) if status.code() == Code::UnknownService => {
                    attempts.note_silence("the node runs 0.1.0, which has no watches".to_owned());
                }
                Err(CallError::Remote(status)) if is_refusal(&status) => {
                    return Err(WatchError::Refused { reason: status.to_string() });
                }
                Err(error) => attempts.note_silence(error.to_string()),
            }
            if !attempts.pause() {
                return Err(match oldest {
                    u64::MAX => WatchError::Lost { reason: attempts.reason, next: request.from },
                    _ => WatchError::Compacted { from: request.from, oldest },
                });
            }
        }
    }
}

/// Takes the changes of one stream. `request` says where the next one continues.
fn follow(
    channel: Channel,
    request: &mut WatchRequest,
    mut see: impl FnMut(&[Change], u64) -> ControlFlow<()>,
) -> Result<End, CallError> {
    // The pool may close a channel that nothing else holds.
    let client = KvWatchClient::new(channel);
    let mut parts = client.watch(request, time::now() + STREAM)?;
    loop {
        let Ok(part) = with_timeout(SILENCE, || parts.recv()) else {
            return Ok(End::Other("the node does not answer"));
        };
        let Some(part) = part? else { return Ok(End::Other("the node has ended the watch")) };
        if part.oldest > 0 {
            return Ok(End::Compacted { oldest: part.oldest });
        }
        let Some(changes) = part.changes.into_iter().map(change).collect::<Option<Vec<Change>>>() else {
            return Ok(End::Other(
                "the node runs a newer release, and reports changes that this one does not know",
            ));
        };
        (request.from, request.skip) = (part.from, part.skip);
        if see(&changes, request.from).is_break() {
            return Ok(End::Enough);
        }
    }
}
