//! The requests that a port with one identity does not take: see the setting `strict_ports`.

use kv_store::redis::{Local, Run, Spec};

use super::ClientConnection;
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::ports::PortKind;
use crate::resp::{drain, local};

/// The words of a standalone Redis. Libraries look for them.
const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

impl ClientConnection<'_> {
    /// Whether the server that this port stands for has a command.
    #[inline]
    pub(super) fn knows(&self, spec: &Spec) -> bool {
        match self.identity {
            None => true,
            Some(PortKind::Sentinel) => {
                matches!(spec.run, Run::Local(Local::Http))
                    || local::sentinel::commands::has(spec.command().name.as_bytes())
            }
            Some(_) => matches!(spec.run, Run::Read(_) | Run::Write(_)) || spec.command().name != "sentinel",
        }
    }

    /// Refuses a known command that belongs to another port, or to the leader's cluster port.
    #[inline]
    pub(super) fn check_identity(&self, spec: &Spec, words: Arguments<'_>) -> Result<(), ErrorLine> {
        match (self.identity, &spec.run) {
            (Some(PortKind::Plain | PortKind::Replica), Run::Local(_) | Run::Plain(_))
                if matches!(spec.command().name, "cluster" | "asking") =>
            {
                Err(NO_CLUSTER.into())
            }
            (_, Run::Read(_) | Run::Write(_) | Run::Watch) if self.is_cluster_replica() => {
                self.redirection(spec, words).map(ErrorLine::Moved).map_or(Ok(()), Err)
            }
            _ => Ok(()),
        }
    }

    /// Whether this is the cluster port of a node that does not lead.
    #[inline]
    pub(super) fn is_cluster_replica(&self) -> bool {
        self.identity == Some(PortKind::Cluster) && !self.server.node.leads()
    }

    /// Returns the `MOVED` from which a client learns of its master. Without one, the request is
    /// forwarded.
    #[inline(never)]
    pub(super) fn redirection(&self, spec: &Spec, words: Arguments<'_>) -> Option<String> {
        let reads_here = self.session.is_read_only && !spec.writes() && !drain::is_draining(self.server);
        // Not all libraries begin a transaction again that is redirected in its middle.
        let is_in_progress = self.session.transaction_bytes() > 0;
        if reads_here || is_in_progress {
            return None;
        }
        let (first_key, _) = spec.keys_of(&words).next()?;
        local::moved_to_master(self.server, self.connection, words.get(first_key))
    }
}
