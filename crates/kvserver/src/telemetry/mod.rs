//! What a node reports about itself: its status, its metrics, and the dashboard.

pub(crate) mod dashboard;
pub(crate) mod jobs;
pub(crate) mod status;
