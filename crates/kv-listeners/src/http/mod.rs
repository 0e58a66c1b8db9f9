//! HTTP pages: metrics, health and status for people, dashboards and orchestrators.
//!
//! | path | answer |
//! |---|---|
//! | `/` | The dashboard, with the files in `dashboard/`; at a witness, `witness.html` |
//! | `/overview`, `/history` | what the dashboard shows, JSON |
//! | `/cluster`, `/shards` | all members and all shards, JSON |
//! | `/verdict` | whether the whole store is healthy, and its problems, JSON |
//! | `/metrics` | Prometheus text |
//! | `/livez` | 200 while the process serves; asks no other node, so that a lost quorum does not cause restarts of healthy nodes |
//! | `/readyz` | 200 if the node can serve clients now, 503 and the reason if not |
//! | `/status` | where the node stands, JSON |
//! | `/version` | which program this is, JSON |
//!
//! If the store has a password, the first three need a login at a data node.
//!
//! HTTP/1.1 with keep-alive, `GET` and `HEAD`. Everything a client can make longer has a limit and
//! everything it can make slower has a deadline, from the first byte on.

pub mod server;

mod config;
mod connection;

mod host;
mod login;
mod request;

mod response;

mod routes;

pub use config::Config;
pub use server::{Server, ServerHandle};
