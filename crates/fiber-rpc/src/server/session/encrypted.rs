//! The server's TLS handshake.

use std::sync::Arc;

use fiber_runtime::time;

use super::Connection;
use crate::server::{Shared, accept};
use crate::status::Code;
use crate::tls::HandshakeError;
use crate::transport::Transport;

impl Connection {
    /// Before the first frame: makes the TLS session, if TLS is configured.
    pub(super) fn tls_handshake(&self, shared: &Shared) -> Result<(), HandshakeError> {
        let Transport::Tls(tls) = &self.stream else {
            return Ok(());
        };
        let outcome = tls.handshake(Some(time::now() + shared.limits.handshake_timeout));
        match &outcome {
            Ok(()) => {
                if let Some(identity) = tls.peer_identity() {
                    // No other fiber sets it.
                    let _ = self.identity.set(Arc::new(identity));
                }
            }
            // The answer is not encrypted, because the peer does not speak TLS.
            Err(HandshakeError::NotTls { .. }) => {
                accept::turn_away(tls.tcp(), Code::InvalidArgument, "this server speaks TLS only");
                self.drain_input(&mut tls.tcp());
            }
            Err(_) => {}
        }
        outcome
    }
}
