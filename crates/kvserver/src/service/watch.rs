//! The serving side of `KvWatch`: a fiber for each watch sends the changes that this node has
//! applied.
//!
//! ```text
//!   store::Changes ──► copies of some changes ──► waits while the client takes no more
//!        ▲                                              │
//!        └───────────── the next revision ◄─────────────┘   one part is kept for it meanwhile
//! ```

use std::time::Duration;

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::sync::Semaphore;
use fiber_runtime::{time, with_timeout, yield_now};

use super::gate;
use super::proto::{self, KeyChange, WatchPart, WatchRequest};
use super::server::{DEFAULT_DEADLINE, KvService};
use crate::acl::clerks::Rights;
use crate::command::change::Scope;
use crate::keyspace::{Compacted, Place};
use crate::wire::SIGN_OF_LIFE;

/// Most watches of a node.
const MAX_WATCHES: usize = 10_000;

/// Bytes of changes in one message; a single change may take more.
const PART_BYTES: usize = 64 << 10;

/// Most parts under way with a value that is larger than [`PART_BYTES`]: each of them is a copy.
static LARGE_PARTS: Semaphore = Semaphore::new(8);

/// A client that does not take such a part for so long loses its watch, and may continue it.
const LARGE_PATIENCE: Duration = Duration::from_secs(60);

fn unavailable(reason: impl ToString) -> Status {
    Status::new(Code::Unavailable, reason.to_string())
}

impl proto::KvWatch for KvService {
    /// A watch only reads, and gives up its place among `MAX_WATCHES` as soon as its client
    /// leaves.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn watch(
        &self,
        cx: &CallContext,
        request: WatchRequest,
        parts: TypedOutgoing<WatchPart>,
    ) -> Result<(), Status> {
        let changes = self.node.group().store.changes();
        let too_many =
            || Status::new(Code::Overloaded, format!("this node has {MAX_WATCHES} watches already"));
        let _watching = changes.begin_watch(MAX_WATCHES).ok_or_else(too_many)?;
        let scope = Scope { key: request.key, is_prefix: request.is_prefix };
        let check =
            |rights: Option<Rights>| rights.map_or(Ok(()), |it| it.check_watch(&scope).map_err(gate::denied));
        check(gate::rights(&*self.node, cx)?)?;
        let mut place = match request.from {
            0 => {
                let now = self.node.current_state(time::now() + DEFAULT_DEADLINE).map_err(unavailable)?;
                Place::at(now.revision() + 1)
            }
            revision => Place { revision, seen: usize::try_from(request.skip).unwrap_or(usize::MAX) },
        };
        let mut next_sign = time::now();
        loop {
            let told = changes.told();
            let (found, next) = match changes.after(place, &scope, PART_BYTES) {
                Ok(found) => found,
                Err(Compacted { oldest }) => {
                    return parts.send(&WatchPart { oldest, ..WatchPart::default() });
                }
            };
            let has_moved = next != place;
            place = next;
            if self.node.group().stop.has_begun() {
                return Err(unavailable("the node is stopping"));
            }
            if found.is_empty() && time::now() < next_sign {
                if has_moved {
                    // Other keys have changed. There may be many more changes.
                    yield_now();
                } else {
                    told.wait_until(next_sign);
                }
                continue;
            }
            match found.last() {
                Some(change) => self.node.await_visible(change.revision).map_err(unavailable)?,
                // A node that hears from no leader may be far behind.
                None => self.node.ready().map_err(unavailable)?,
            }
            // The user may have lost its right. This node may be behind, so the leader decides.
            if gate::known_rights(&*self.node, cx).and_then(check).is_err() {
                check(gate::rights(&*self.node, cx)?)?;
            }
            let changes: Vec<KeyChange> = found.into_iter().map(KeyChange::from).collect();
            let (from, skip) = (place.revision, place.seen as u64);
            let is_large = changes.iter().any(|change| change.value.len() > PART_BYTES);
            let part = WatchPart { changes, from, skip, oldest: 0 };
            if is_large {
                let _room = LARGE_PARTS.acquire();
                with_timeout(LARGE_PATIENCE, || parts.send(&part))
                    .unwrap_or_else(|_| Err(unavailable("the client does not take a large value")))?;
            } else {
                parts.send(&part)?;
            }
            next_sign = time::now() + SIGN_OF_LIFE;
        }
    }
}
