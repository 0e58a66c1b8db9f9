//! What a node asks its clients and peers for: passwords, the cluster secret, and certificates.

pub mod certificates;
pub mod users;
