//! Asks all other members one question at the same time, over the connections that Raft uses.

use std::time::Instant;

use fiber_rpc::{CallError, Channel};
use fiber_runtime::FiberBuilder;
use fiber_runtime::sync::channel;
use raft_core::core::{Membership, NodeId};
use raft_core::replica::RpcTransport;

/// Calls `ask` for each of the other `members`, on fibers of their own. Returns the answers as
/// they come, until `deadline`. The caller may stop early.
pub fn broadcast<T: Send + 'static, F>(
    transport: &RpcTransport,
    own: NodeId,
    members: &Membership,
    deadline: Instant,
    ask: F,
) -> impl Iterator<Item = (NodeId, T)> + use<T, F>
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
            if let Ok(answer) = ask(channel) {
                // The caller may have heard enough.
                let _ = sender.try_send((id, answer));
            }
        };
        FiberBuilder::new().name("survey").spawn(ask).detach();
    }
    std::iter::from_fn(move || results.recv_until(deadline).ok())
}
