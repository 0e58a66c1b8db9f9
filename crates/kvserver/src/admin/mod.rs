//! Work for operators: scheduled backups, the comparison of states, room on the disk, and changes
//! of members and settings.

pub(crate) mod archiver;
pub(crate) mod backups;
pub(crate) mod buckets;
pub(crate) mod comparison;
pub(crate) mod members;
pub(crate) mod settings;
pub(crate) mod space;
