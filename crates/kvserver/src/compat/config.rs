//! The configuration of a cluster.

pub use crate::conf::*;
