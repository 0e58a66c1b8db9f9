//! The figures of servers, channels and pools, with their public names.

use crate::builtin::Figure;
use crate::channel::ChannelStats;
use crate::pool::PoolStats;
use crate::server::ServerStats;

/// A figure with its name for Prometheus, without prefix; `_total` if it only grows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Named {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) value: u64,
}

impl From<Named> for Figure {
    fn from(named: Named) -> Figure {
        Figure { name: named.name.to_owned(), value: named.value }
    }
}

fn named(name: &'static str, help: &'static str, value: u64) -> Named {
    Named { name, help, value }
}

pub(crate) fn server_figures(stats: &ServerStats) -> Vec<Named> {
    vec![
        named("connections", "Connections open now.", stats.connections as u64),
        named("connections_accepted_total", "Connections accepted.", stats.accepted),
        named("connections_refused_total", "Connections refused at the limit.", stats.refused),
        named("connections_malformed_total", "Connections ended by a malformed frame.", stats.malformed),
        named("connections_foreign_total", "Connections without a greeting of this protocol.", stats.foreign),
        named("handshakes_failed_total", "Connections without a TLS session.", stats.handshakes_failed),
        named("received_calls_total", "Calls received, one-way ones included.", stats.calls),
        named("overloaded_calls_total", "Calls refused at a limit.", stats.overloaded),
        named("expired_calls_total", "Calls whose deadline passed before they started.", stats.expired),
        named("cancelled_calls_total", "Calls that their callers gave up.", stats.cancelled),
        named("running_calls", "Calls that run in fibers now.", stats.calls_running as u64),
        named("running_call_bytes", "Bytes of arguments that running calls hold.", stats.call_bytes as u64),
    ]
}

pub(crate) fn channel_figures(stats: &ChannelStats) -> Vec<Named> {
    vec![
        named("calls_in_flight", "Callers that wait now.", stats.calls_in_flight as u64),
        named("calls_total", "Calls begun.", stats.calls),
        named("connects_total", "Connections made.", stats.connects),
        named("connect_failures_total", "Attempts to connect that failed.", stats.connect_failures),
        named("pings_total", "Pings sent.", stats.pings),
        named("late_replies_total", "Replies that came after their caller had left.", stats.late_replies),
        named("state_changes_total", "Changes of the channel's state.", stats.state_changes),
        named("outbox_frames", "Frames that wait to be sent.", stats.outbox_frames as u64),
        named("outbox_bytes", "Bytes that wait to be sent.", stats.outbox_bytes as u64),
    ]
}

pub(crate) fn pool_figures(stats: &PoolStats) -> Vec<Named> {
    vec![
        named("created_total", "Channels made.", stats.created),
        named("reused_total", "Requests answered with a channel that existed.", stats.reused),
        named("discarded_total", "Channels given up.", stats.discarded),
        named("waited_total", "Checkouts that had to wait.", stats.waited),
        named("refused_total", "Checkouts that got no lease.", stats.refused),
        named("waiting", "Checkouts that wait now.", stats.waiting as u64),
        named("leased", "Leases given out now.", stats.leased as u64),
        named("channels", "Channels held now.", stats.channels as u64),
        named("peers", "Peers known now.", stats.peers as u64),
    ]
}
