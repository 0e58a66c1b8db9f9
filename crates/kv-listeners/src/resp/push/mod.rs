//! What a client gets without having just asked for it. It comes from this node's own log, and
//! through the `relay` from the logs of other shards.
//!
//! ```text
//!   delivery ──► blocked clients
//!            └─► subscriptions, tracking ──► queue ──► socket
//!                                   └─────► redirects ──► another node
//! ```
//!
//! The `registrar` keeps a `registration` of such clients at each leader. A `request` follows one
//! blocking command there, and becomes one of the `orphans` if its client leaves.

pub(super) mod blocked;
pub(super) mod delivery;
pub(super) mod orphans;
pub(super) mod queue;
pub(super) mod redirects;
pub(super) mod registrar;
pub(super) mod registration;
pub(super) mod relay;
pub(super) mod request;
pub(super) mod subscriptions;
pub(super) mod tracking;
