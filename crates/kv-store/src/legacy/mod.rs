//! Releases before 0.3.0: the commands in their log entries, and what a cluster needs while a
//! member runs such a release.

// Executing old entries.
mod bits;
mod commands;
mod keys;
mod programs;
mod strings;

// Serving beside an old member.
mod entries;
mod replies;
mod requests;

pub use entries::{effects_entry, write_entry};
pub(crate) use programs::execute;
pub use replies::restore_types;
pub use requests::run;
