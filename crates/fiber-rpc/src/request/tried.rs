//! The peers that the attempts of one call went to.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use fiber_runtime::sync::Spin;

/// The peers that the attempts of one call went to, shared by all attempts.
///
/// A caller that repeats a call puts one into its [`CallOptions`](crate::CallOptions::tried). A
/// balancer records each peer that it chooses, and chooses another one for the next attempt if it
/// can.
#[derive(Clone, Default)]
pub struct Tried {
    peers: Arc<Spin<Vec<SocketAddr>>>,
}

impl Tried {
    /// Makes an empty list.
    pub fn new() -> Tried {
        Tried::default()
    }

    /// Records that an attempt goes to `peer`.
    pub fn note(&self, peer: SocketAddr) {
        self.peers.lock(|peers| {
            if !peers.contains(&peer) {
                peers.push(peer);
            }
        });
    }

    /// Whether an attempt went to `peer`.
    pub fn contains(&self, peer: SocketAddr) -> bool {
        self.peers.lock(|peers| peers.contains(&peer))
    }

    /// Returns the peers in the order in which they were first tried.
    pub fn peers(&self) -> Vec<SocketAddr> {
        self.peers.lock(|peers| peers.clone())
    }
}

impl fmt::Debug for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tried").field(&self.peers()).finish()
    }
}
