//! `RpcTransport` asks the other nodes about their directories: the method `Meet`.

use std::time::Instant;

use fiber_rpc::{Caller, Code, Request, Target};

use crate::core::NodeId;
use crate::members::wire::Field;
use crate::members::{Inquirer, NoAnswer, Question, Reply, Silence, Start};

use super::transport::RpcTransport;
use super::{MEET, SERVICE};

impl Inquirer for RpcTransport {
    fn ask(
        &self,
        id: NodeId,
        address: &str,
        question: &Question,
        deadline: Instant,
    ) -> Result<Reply, NoAnswer> {
        let target: Target = address.parse().map_err(|_| format!("{address:?} is not an address"))?;
        let channel = self.peers.channel_at(id, &target);
        let (_, options) = self.peers.probe_call(id, deadline);
        let payload = (self.peers.cluster, question.clone()).to_bytes();
        let answer = channel.unary(Request::new(SERVICE, MEET, payload, options)).map_err(|error| {
            let kind = match error.status().map(|status| status.code()) {
                Some(Code::UnknownMethod) => Silence::OldRelease,
                Some(Code::Unauthenticated | Code::PermissionDenied) => Silence::Refusal,
                None if channel.refusal().is_some() => Silence::Refusal,
                _ => Silence::Unreachable,
            };
            NoAnswer { reason: error.to_string(), kind }
        })?;
        Ok(Reply::take(&mut &answer.payload[..]).ok_or("its reply cannot be decoded".to_owned())?)
    }

    fn name_start(&self, start: Start) {
        assert!(self.start.set(start.encode()).is_ok(), "a transport belongs to one replica");
    }

    fn reach(&self, id: NodeId, address: &str) {
        if let Ok(target) = address.parse() {
            self.confirm_target(id, target);
        }
    }

    fn addresses(&self) -> Vec<((NodeId, String), bool)> {
        self.peers.addresses()
    }
}
