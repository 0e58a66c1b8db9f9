//! Delivers what a client gets later or unasked: replies to blocking commands, messages and
//! invalidations. They come from this node's own log, and through the `relay` from the logs of
//! other shards.
//!
//! ```text
//!   delivery ──► blocked clients
//!            └─► subscriptions, tracking ──► queue ──► socket
//!                                   └─────► redirects ──► another node
//! ```
//!
//! The `registrar` keeps a `registration` of such clients at each leader. A `request` follows one
//! blocking command there, and becomes one of the `orphans` if its client leaves. A new leader asks
//! for the subscribers in a `roll_call`. The `revoker` ends the clients that lose their rights.
//!
//! # A blocked client: `BLPOP jobs 0`
//! 1. The command is executed as a write. If the list is empty, the executor notes the client's
//!    request ID (`kv-node/src/group/presence/mod.rs`), and the fiber of the connection waits
//!    (`kv-listeners/src/resp/connection/wait.rs`).
//! 2. After a write to the key, the executor offers the element to the first client, in an entry
//!    (`kv-node/src/group/presence/serving.rs`).
//! 3. Each node applies the entry, and hands its offers, replies, messages and changed keys to its
//!    own clients (`delivery.rs`).
//! 4. If the client is still there, its node sends the command again (`request.rs`). That entry
//!    takes the element, and keeps the reply in a reserved key. If the client is connected to the
//!    leader or to the producer's node, step 2 already takes the element.
//! 5. The next renewal of the node's registration removes the reserved key (`registrar.rs`). If the
//!    reply could not be written to the socket, the node returns the element to the list
//!    (`orphans.rs`).

pub(super) mod blocked;
pub(super) mod burst;
pub(super) mod delivery;
mod departures;
pub(super) mod orphans;
pub(super) mod queue;
pub(super) mod redirects;
pub(super) mod registrar;
pub(super) mod registration;
pub(super) mod relay;
pub(super) mod request;
pub(super) mod revoker;
pub(super) mod roll_call;
pub(super) mod subscriptions;
pub(super) mod tracking;
