//! What a node reports about itself: its status, its metrics, and the dashboard. The survey
//! is about the whole store.

pub(crate) mod dashboard;
pub(crate) mod jobs;
pub(crate) mod status;
pub(crate) mod survey;
