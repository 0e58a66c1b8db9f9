//! The Prometheus text format: the runtime's, which all parts of the process write with.

pub use fiber_runtime::exposition::{Text, labels};
