//! `Group` merges the proposals of several clients into one proposal for the core.

use bytes::Bytes;
use fiber_rpc::trace::OpenSpan;

use super::event::ProposalReply;
use super::pending::Admission;

/// A client whose commands the core has.
pub(super) struct Client<O> {
    pub(super) reply: ProposalReply<O>,
    pub(super) admission: Admission,
    pub(super) span: Option<OpenSpan>,
    pub(super) wants_results: bool,
}

/// Proposals that are merged into one.
pub(super) struct Group<O> {
    pub(super) clients: Vec<Client<O>>,
    pub(super) commands: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl<O> Default for Group<O> {
    fn default() -> Group<O> {
        Group { clients: Vec::new(), commands: Vec::new(), bytes: 0 }
    }
}

impl<O> Group<O> {
    pub(super) fn push(&mut self, client: Client<O>, mut commands: Vec<Bytes>) {
        self.bytes += client.admission.bytes();
        self.clients.push(client);
        if self.commands.is_empty() {
            self.commands = commands;
        } else {
            self.commands.append(&mut commands);
        }
    }
}
