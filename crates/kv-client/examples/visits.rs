//! Counts visits with the Rust client, in the cluster of `conf/test.conf`.
//! `docs/develop/clients.md` shows this program.

use kv_client::{BlockingClerk, ClerkConfig};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let peer_ports = vec!["127.0.1.1:21920".parse()?, "127.0.1.1:21921".parse()?];
    let clerk = BlockingClerk::new(peer_ports, ClerkConfig::default())?;
    println!("visits: {}", clerk.increment("visits", 1)?);
    Ok(())
}
