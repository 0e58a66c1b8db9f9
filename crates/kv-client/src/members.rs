//! Changes of the cluster itself. They may all be repeated, so a lost answer only means another
//! attempt.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Channel, Code};
use fiber_runtime::time;
use kv_protocol::slots::ReshardRequest;
use kv_protocol::wire::hot_keys::{self, KeyTotals};
use kv_protocol::wire::is_refusal;
use kv_protocol::wire::proto::{
    ChangeMemberRequest, KvMembersClient, ListMembersRequest, MemberEntry, TransferRequest,
};
use kv_protocol::wire::proto::{ClientsRequest, KvClientsClient};
use kv_protocol::wire::shards::{self, Report};

use super::{Clerk, ClerkError};

/// Time for a report on the shards. A node waits for those that do not answer.
const REPORT_TIME: Duration = Duration::from_secs(4);

impl Clerk {
    /// The members of the cluster, as some node knows them.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] if no node answers.
    pub fn members(&self) -> Result<Vec<MemberEntry>, ClerkError> {
        self.ask_members(|client, deadline| Ok(client.list(&ListMembersRequest {}, deadline)?.members))
    }

    /// The members as one node knows them.
    #[doc(hidden)]
    pub fn members_at(&self, node: SocketAddr) -> Result<Vec<MemberEntry>, CallError> {
        let client = KvMembersClient::new(self.shared.endpoints.channel(node));
        Ok(client.list(&ListMembersRequest {}, time::now() + self.shared.config.attempt_timeout)?.members)
    }

    /// The requests for the hottest keys of one node, since it was first asked.
    #[doc(hidden)]
    pub fn hot_keys_at(&self, node: SocketAddr) -> Option<KeyTotals> {
        let client = KvClientsClient::new(self.shared.endpoints.channel(node));
        let request = ClientsRequest { words: vec![hot_keys::TOP.into()] };
        let answer = client.ask(&request, time::now() + self.shared.config.attempt_timeout).ok()?;
        serde_json::from_str(&answer.lines).ok()
    }

    /// Changes one member, and waits until the change is committed.
    ///
    /// # Errors
    /// [`ClerkError::Invalid`] if the cluster refuses it, [`ClerkError::OutcomeUnknown`] if there
    /// is no answer in time, and [`ClerkError::NotAppended`] if no node has taken it.
    pub fn change_member(&self, request: &ChangeMemberRequest) -> Result<(), ClerkError> {
        self.ask_members(|client, deadline| client.change(request, deadline).map(drop))
    }

    /// Makes node `to` the leader, and waits until it leads.
    ///
    /// # Errors
    /// As [`Clerk::change_member`].
    pub fn transfer_leadership(&self, to: u64) -> Result<(), ClerkError> {
        let request = TransferRequest { to, no_forward: false };
        self.ask_members(|client, deadline| client.transfer(&request, deadline).map(drop))
    }

    /// The report on all shards, from some node.
    #[doc(hidden)]
    pub fn shards(&self) -> Result<Report, ClerkError> {
        self.ask_cluster(|channel, _| shards::list(channel, time::now() + REPORT_TIME))
    }

    /// The report on all shards from `node`, which may be of any shard.
    #[doc(hidden)]
    pub fn shards_at(&self, node: SocketAddr) -> Result<Report, CallError> {
        shards::list(self.shared.endpoints.channel(node), time::now() + REPORT_TIME)
    }

    /// The connection to one node, for calls that this crate does not know.
    #[doc(hidden)]
    pub fn channel_to(&self, node: SocketAddr) -> Channel {
        self.shared.endpoints.channel(node)
    }

    /// Sets the goal of the shards, and does not wait until it is reached.
    #[doc(hidden)]
    pub fn change_shards(&self, request: &ReshardRequest, dry_run: bool) -> Result<Report, ClerkError> {
        self.ask_cluster(|channel, end| {
            shards::change(channel, request, dry_run, end.max(time::now() + REPORT_TIME))
        })
    }

    fn ask_members<T>(
        &self,
        call: impl Fn(KvMembersClient<Channel>, Instant) -> Result<T, CallError>,
    ) -> Result<T, ClerkError> {
        self.ask_cluster(|channel, deadline| call(KvMembersClient::new(channel), deadline))
    }

    fn ask_cluster<T>(
        &self,
        call: impl Fn(Channel, Instant) -> Result<T, CallError>,
    ) -> Result<T, ClerkError> {
        let mut attempts = self.attempts();
        let mut uncertain = false;
        loop {
            // A node may have to wait for a leader, so an attempt takes longer than one at a key.
            let config = self.shared.config;
            let deadline = attempts.deadline.min(time::now() + config.timeout / 2);
            let mut is_open = false;
            let answer = self.shared.endpoints.ask(|channel| {
                let client = KvMembersClient::new(channel.clone());
                // So a node that is gone costs the time of a short attempt only.
                client.list(&ListMembersRequest {}, deadline.min(time::now() + config.attempt_timeout))?;
                // Only this call can leave a change in doubt.
                call(channel, deadline).inspect_err(|error| is_open = !error.is_not_executed())
            });
            match answer {
                Ok(answer) => return Ok(answer),
                Err(CallError::Remote(status))
                    if matches!(status.code(), Code::Application | Code::InvalidArgument) =>
                {
                    return Err(ClerkError::Invalid { message: status.message().to_owned() });
                }
                Err(CallError::Remote(status)) if is_refusal(&status) && !uncertain => {
                    return Err(ClerkError::Invalid { message: status.to_string() });
                }
                Err(error) => {
                    uncertain |= is_open;
                    attempts.note(error.to_string());
                }
            }
            if !attempts.pause() {
                let reason = attempts.reason;
                return Err(if uncertain {
                    ClerkError::OutcomeUnknown { reason }
                } else {
                    ClerkError::NotAppended { reason }
                });
            }
        }
    }
}
