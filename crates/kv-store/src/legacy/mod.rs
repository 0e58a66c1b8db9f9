//! What a cluster needs while a member runs a release before 0.3.0.

mod entries;
mod replies;
mod requests;

pub use entries::{effects_entry, write_entry};
pub use replies::restore_types;
pub use requests::run;
