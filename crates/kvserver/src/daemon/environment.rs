//! What the node gives its [`Group`](kv_node::group::Group): settings, dates, and the disk's room.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{CallContext, ChannelState, Status};
use kv_config::{self, LeaseUse};
use kv_node::group::{Config, Dates, Group, Host};
use kv_node::peers::broadcast::broadcast;
use kv_node::storage::space::Space;
use kv_process::background::Failures;
use kv_process::runtime::date::unix_time;
use kv_protocol::wire::proto::{DateRequest, DateResponse, KvClock, KvClockClient};
use kv_store::keyspace::Bounds;
use raft_core::core::{Membership, NodeId};
use raft_core::replica::RpcTransport;

use super::options::Options;

/// What the effects of the smallest `max_command_bytes` may take beside it.
const EFFECT_OVERHEAD: usize = 64 << 10;

pub(super) fn group_config(config: &kv_config::Config, id: NodeId, options: Options) -> Config {
    let settings = &config.settings;
    Config {
        id,
        application: options.application(),
        bounds: Bounds {
            key_bytes: settings.max_key_bytes,
            value_bytes: settings.max_value_bytes,
            // Effects may be longer than their commands, and a script has only its own text.
            effect_bytes: 2 * settings.max_command_bytes + EFFECT_OVERHEAD,
            reply_bytes: settings.max_client_backlog_bytes,
            memory_bytes: settings.max_memory as u64,
            container_bytes: super::sizing::room_for_data(settings),
            databases: settings.databases,
        },
        prefers_lease: settings.read_mode == LeaseUse::Always,
        election_timeout: settings.election_ms,
        // Applying a write takes about as long again, so a slower one would time out.
        write_time: (settings.request_timeout_ms / 2).max(Duration::from_secs(1)),
        declared: settings.declared(),
        is_witness: config.is_witness(id.0),
    }
}

pub(crate) struct Environment {
    pub(crate) id: NodeId,
    pub(crate) transport: Arc<RpcTransport>,
    pub(crate) space: Arc<Space>,
    pub(crate) failures: Failures,
}

impl Host for Environment {
    fn date(&self) -> u64 {
        unix_time().as_millis() as u64
    }

    fn dates(&self, members: &Membership, clock_ms: u64, deadline: Instant) -> Dates {
        let ask = move |channel| KvClockClient::new(channel).date(&DateRequest { clock_ms }, deadline);
        Box::new(
            broadcast(&self.transport, self.id, members, deadline, ask)
                .map(|(id, answer)| (id, answer.date_ms)),
        )
    }

    fn full_disk(&self) -> Option<String> {
        self.space.refusal(self.id)
    }

    fn failures(&self) -> Failures {
        self.failures.clone()
    }

    fn has_lost(&self, node: NodeId) -> bool {
        node != self.id
            && self
                .transport
                .channel(node)
                .is_some_and(|channel| channel.state() == ChannelState::Disconnected)
    }
}

/// Sends the leader the date of this node.
pub(crate) struct ClockService(pub(crate) Arc<Group>);

impl KvClock for ClockService {
    fn date(&self, _: &CallContext, request: DateRequest) -> Result<DateResponse, Status> {
        Ok(DateResponse { date_ms: self.0.exchange_date(request.clock_ms) })
    }
}
