//! Asks all other members one question at the same time, over the connections that Raft uses.

use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code};
use fiber_runtime::FiberBuilder;
use fiber_runtime::sync::channel;
use raft_core::core::{Membership, NodeId};
use raft_core::replica::RpcTransport;

/// What came of the question to one member.
pub enum Heard<T> {
    Answer(T),
    /// Its release does not know the question.
    Older,
    /// It did not answer in time, or refused.
    Nothing,
}

impl<T> Heard<T> {
    pub fn of(result: Result<T, CallError>) -> Heard<T> {
        match result {
            Ok(answer) => Heard::Answer(answer),
            Err(CallError::Remote(status)) if status.code() == Code::UnknownService => Heard::Older,
            Err(_) => Heard::Nothing,
        }
    }
}

/// Calls `ask` for each of the other `members`, on fibers of their own. Returns the results as
/// they come, until `deadline`. The caller may stop early.
pub fn broadcast<T: Send + 'static, F>(
    transport: &RpcTransport,
    own: NodeId,
    members: &Membership,
    deadline: Instant,
    ask: F,
) -> impl Iterator<Item = (NodeId, Heard<T>)> + use<T, F>
where
    F: Fn(Channel) -> Result<T, CallError> + Clone + Send + 'static,
{
    let (sender, results) = channel::bounded(members.members().len().max(1));
    for id in members.members().iter().map(|member| member.id).filter(|id| *id != own) {
        let Some(channel) = transport.channel(id) else {
            continue;
        };
        let channel = channel.clone();
        let ask = ask.clone();
        let sender = sender.clone();
        let ask = move || {
            let heard = Heard::of(ask(channel));
            // The caller may have heard enough.
            let _ = sender.try_send((id, heard));
        };
        FiberBuilder::new().name("survey").spawn(ask).detach();
    }
    std::iter::from_fn(move || results.recv_until(deadline).ok())
}
