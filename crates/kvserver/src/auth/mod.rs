//! What a node asks its clients and peers for: passwords, the cluster secret, and certificates.

pub(crate) mod certificates;
pub(crate) mod users;
