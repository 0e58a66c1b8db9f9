//! Changes of the cluster itself. They may all be repeated, so a lost answer only means another
//! attempt.

use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code};
use fiber_runtime::time;

use super::{Clerk, ClerkError};
use crate::wire::is_refusal;
use crate::wire::proto::{
    ChangeMemberRequest, KvMembersClient, ListMembersRequest, MemberEntry, TransferRequest,
};

impl Clerk {
    /// The members of the cluster, as some node knows them.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] if no node answers.
    pub fn members(&self) -> Result<Vec<MemberEntry>, ClerkError> {
        self.ask_members(|client, deadline| Ok(client.list(&ListMembersRequest {}, deadline)?.members))
    }

    /// Changes one member, and waits until the change is committed.
    ///
    /// # Errors
    /// [`ClerkError::Invalid`] if the cluster refuses it, [`ClerkError::OutcomeUnknown`] if there
    /// is no answer in time.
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

    fn ask_members<T>(
        &self,
        call: impl Fn(KvMembersClient<Channel>, Instant) -> Result<T, CallError>,
    ) -> Result<T, ClerkError> {
        let mut attempts = self.attempts();
        let mut uncertain = false;
        loop {
            // A node may have to wait for a leader, so an attempt takes longer than one at a key.
            let config = self.shared.config;
            let deadline = attempts.deadline.min(time::now() + config.timeout / 2);
            let answer = self.shared.endpoints.ask(|channel| {
                let client = KvMembersClient::new(channel);
                // So a node that is gone costs the time of a short attempt only.
                client.list(&ListMembersRequest {}, deadline.min(time::now() + config.attempt_timeout))?;
                call(client, deadline)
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
                    uncertain |= !matches!(error, CallError::NotSent { .. });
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
