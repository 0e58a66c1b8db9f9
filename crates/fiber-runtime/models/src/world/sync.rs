//! The lock and the wait lists under everything in `sync`, as shipped.

#[path = "../../../src/sync/wait.rs"]
pub(crate) mod wait;

pub(crate) use crate::spin::Spin;

// The models are declared here, so that they see the items that the shipped files show only to
// their folder.
#[path = "../models/locks.rs"]
mod models;
