//! `SYNC` and `PSYNC`: the connection becomes that of a [replica](crate::resp::replication).

use super::{ClientConnection, Disconnected};
use crate::resp::decode::Arguments;
use crate::resp::replication::Master;

impl ClientConnection<'_> {
    /// Refuses the request, or serves it until the connection ends.
    #[inline(never)]
    pub(super) fn replicate(&mut self, words: Arguments<'_>) -> Result<(), Disconnected> {
        self.send()?;
        self.end_backlog()?;
        let master = Master {
            server: self.server,
            stream: self.stream,
            login: self.session.login.clone(),
            client: &self.connection.data,
            handshake: self.session.handshake,
            port: self.port,
            peer: self.connection.peer,
        };
        let start = match self.push_handle {
            Some(_) => Err("ERR a replica needs a connection without subscriptions and tracking".to_owned()),
            None => master.admit(words),
        };
        let start = match start {
            Ok(start) => start,
            Err(refusal) => {
                self.output.error(&refusal);
                return Ok(());
            }
        };
        // The connection counts as idle, because `PSYNC` has no last reply to wait for.
        self.connection.end();
        self.connection.data.shown.lock(|shown| shown.is_replica = true);
        let peer = self.connection.peer;
        tracing::info!(
            target: "kvserver::resp::connection::replicate",
            %peer,
            user = %master.login.name.escape_ascii(),
            "a Redis replica or backup reads all keys"
        );
        if let Err(reason) = master.serve(start) {
            tracing::warn!(
                target: "kvserver::resp::connection::replicate",
                %peer,
                reason,
                "Redis replica disconnected"
            );
        }
        Err(Disconnected)
    }
}
