//! What a node writes to buckets: scheduled backups, and the continuous archive.

pub(crate) mod archiver;
pub(crate) mod backups;
pub(crate) mod buckets;
