//! What a node asks its clients and peers for: passwords, the cluster secret, and certificates.
//!
//! | `default` | a caller without a login, on this machine | on another machine |
//! |---|---|---|
//! | needs a password | is refused at every port | is refused at every port |
//! | needs none | is admitted | is refused, unless `protected_mode=off` |
//!
//! A required cluster secret closes the peer port in all cases.

mod applied;
pub mod certificates;
pub mod credentials;
mod lockout;
pub mod machine_secret;
pub mod rights;
mod shared;
mod strangers;
mod upkeep;
pub mod users;
