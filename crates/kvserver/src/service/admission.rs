//! The memory that a caller of the peer port gets: 4 KiB before its login, and a part of the
//! [budget](kv_values::budget) after it.

use std::sync::Arc;

use fiber_rpc::{Admission, CallContext, Code, Reservation, Status};
use kv_protocol::wire::{ASK_A_DATA_NODE, login};
use kv_values::budget::{Budget, Part};

use super::gate::{Gate, is_for_users};
use super::login::{Identity, identity};

pub(crate) struct PeerAdmission {
    pub(crate) gate: Gate,
    pub(crate) budget: Arc<Budget>,
    pub(crate) is_witness: bool,
}

impl Admission for PeerAdmission {
    fn login_service(&self) -> &str {
        login::SERVICE
    }

    fn check_login(&self, cx: &CallContext) -> Result<(), Status> {
        self.gate.check_login(cx)
    }

    fn note_refusal(&self, cx: &CallContext, service: &str, status: &Status) {
        self.gate.note_refusal(cx, service, status);
    }

    /// Long requests of clients get half of the budget together. A further one is refused as not
    /// executed. While they hold little, one of any size fits.
    fn reserve(&self, cx: &CallContext, service: &str, bytes: usize) -> Result<Reservation, Status> {
        // Clients must not take the room of Raft's messages. Their senders bound these.
        let is_of_node = match identity(cx) {
            Some(Identity::Secret { node }) => node.is_some(),
            Some(Identity::User(_)) => false,
            None => !is_for_users(service) && self.gate.check_login(cx).is_ok(),
        };
        if is_of_node {
            return Ok(Box::new(()));
        }
        // A witness has little memory, and no data for a client.
        if self.is_witness && identity(cx).is_some() {
            return Err(Status::not_executed(Code::Unavailable, ASK_A_DATA_NODE));
        }
        let held = self.budget.part(Part::Requests);
        if held > self.budget.share() && held + bytes > self.budget.limit() / 2 {
            let reason = "other requests hold half of memory_budget: try again, or raise memory_budget";
            return Err(Status::not_executed(Code::Overloaded, reason));
        }
        Ok(Box::new(self.budget.charge(Part::Requests).of(bytes)))
    }
}
