//! Reads all keys of a cluster, and asks how many it can hold.

use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Channel};
use fiber_runtime::time;
use kv_protocol::command::backend::Capacity;
use kv_protocol::wire::Extent;
use kv_protocol::wire::proto::{DumpRequest, KvBackupClient, KvClient, StatusRequest};
use kv_protocol::wire::shards::{self, Listed};
use kv_protocol::wire::{DUMP_TIME, Tagged, is_refusal};

use super::{Clerk, ClerkError};

/// Why a dump is not complete.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// No node has sent it to its end.
    #[error(transparent)]
    Clerk(#[from] ClerkError),
    /// The receiver of the parts has failed.
    #[error("cannot write: {0}")]
    Write(#[from] std::io::Error),
}

impl Clerk {
    /// Gives `take` all keys as they are at one moment, which is not before the call: commands of
    /// Redis that make them, in parts. The last part is `ECHO` with the number of keys and a
    /// checksum. In a cluster with shards, each shard has its own moment.
    ///
    /// # Errors
    /// See [`DumpError`]. Parts may have been given before.
    pub fn dump(&self, take: impl FnMut(&[u8]) -> std::io::Result<()>) -> Result<(), DumpError> {
        self.dump_of(Extent::Whole, take)
    }

    #[doc(hidden)]
    pub fn dump_of(
        &self,
        extent: Extent,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), DumpError> {
        let mut attempts = self.attempts();
        let mut parts = loop {
            let request = |channel| {
                let channel =
                    Tagged::on(channel, shards::PARTIAL, (extent == Extent::Partial).then_some(true));
                let mut parts =
                    KvBackupClient::new(channel).dump(&DumpRequest {}, time::now() + DUMP_TIME)?;
                let first = parts.recv()?;
                Ok((first, parts))
            };
            match self.shared.endpoints.ask(request) {
                Ok((first, parts)) => {
                    if let Some(part) = first {
                        take(&part.commands)?;
                    }
                    break parts;
                }
                Err(error) if error.status().is_some_and(is_refusal) => {
                    return Err(ClerkError::Invalid { message: error.to_string() }.into());
                }
                Err(error) => attempts.note(error.to_string()),
            }
            if !attempts.pause() {
                return Err(ClerkError::NotAppended { reason: attempts.reason }.into());
            }
        };
        let broken = |error: CallError| ClerkError::NotAppended { reason: error.to_string() };
        while let Some(part) = parts.recv().map_err(broken)? {
            take(&part.commands)?;
        }
        Ok(())
    }

    /// Asks a node for the limits of the cluster.
    ///
    /// # Errors
    /// No node answers.
    #[doc(hidden)]
    pub fn capacity(&self) -> Result<Capacity, ClerkError> {
        #[derive(serde::Deserialize)]
        struct Answer {
            capacity: Capacity,
        }
        let ask = |channel, deadline| KvClient::new(channel).status(&StatusRequest {}, deadline);
        let status = self.ask_any(self.shared.config.attempt_timeout, ask)?;
        let answer = serde_json::from_str(&status.json).map(|Answer { capacity }| capacity);
        answer
            .map_err(|error| ClerkError::Invalid { message: format!("the node reports no limits: {error}") })
    }

    /// Asks a node whether its configuration has a password.
    ///
    /// # Errors
    /// No node answers.
    #[doc(hidden)]
    pub fn has_conf_password(&self) -> Result<bool, ClerkError> {
        Ok(self.ask_any(self.shared.config.attempt_timeout, shards::describe)?.has_password)
    }

    /// Whether the cluster has shards, and these with their slots, memory and limits. A cluster
    /// without shards lists itself.
    ///
    /// # Errors
    /// No node answers.
    #[doc(hidden)]
    pub fn shard_capacities(&self) -> Result<(bool, Vec<Listed>), ClerkError> {
        // The node waits for shards that are down.
        let report = self.ask_any(self.shared.config.timeout / 2, shards::list)?;
        Ok((report.enabled, report.shards))
    }

    /// Asks one node after the other, each for at most `timeout`, until one answers.
    fn ask_any<T>(
        &self,
        timeout: Duration,
        ask: impl Fn(Channel, Instant) -> Result<T, CallError>,
    ) -> Result<T, ClerkError> {
        let mut attempts = self.attempts();
        loop {
            let deadline = attempts.deadline.min(time::now() + timeout);
            match self.shared.endpoints.ask(|channel| ask(channel, deadline)) {
                Ok(answer) => return Ok(answer),
                Err(error) => attempts.note_silence(error.to_string()),
            }
            if !attempts.pause() {
                return Err(ClerkError::NotAppended { reason: attempts.reason });
            }
        }
    }
}
