//! The transport between real nodes, on fiber-rpc: `transport` sends, `peers` has all nodes that
//! it reaches, `peer` has the connections to one node, and `service` receives. `advertisement` is
//! the form in which a node sends its addresses, and `inquirer` asks about directories.

mod advertisement;
mod inquirer;
mod peer;
mod peers;
mod service;
mod transport;

pub use service::RaftService;
pub use transport::RpcTransport;

/// Name of the service.
const SERVICE: &str = "moon.Raft";
const MESSAGES: &str = "Messages";
const CHUNK: &str = "Chunk";
const FORWARD: &str = "Forward";
const VERSION: &str = "Protocol";
const READ: &str = "Read";
const MEET: &str = "Meet";

/// Name of the metadata of Raft messages that says from which start they come.
const START_METADATA: &str = "moon-start";
