//! The serving side of [`KvArchive`](crate::archive::calls).

use std::sync::Arc;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Service, Status};
use kv_protocol::slots::{decode, encode};

use super::gate;
use crate::admin::archiver::Archiver;
use crate::archive::calls::{BASE, FIND, Order, SERVICE};
use crate::archive::format::Name;
use crate::archive::sharing::Sharing;

pub(crate) struct ArchiveService {
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) archiver: Option<Arc<Archiver>>,
}

impl Service for ArchiveService {
    fn name(&self) -> &str {
        SERVICE
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            FIND => {
                let sample: Option<String> = decode(&payload).map_err(Status::invalid_argument)?;
                Ok(encode(&self.sharing.find(sample.as_deref().and_then(Name::parse)).err()))
            }
            BASE => {
                let number: Option<u64> = decode(&payload).map_err(Status::invalid_argument)?;
                if number.is_none() {
                    gate::audit(cx, format_args!("new base of the archive requested"));
                }
                Ok(encode(&self.archiver.as_ref().map_or(Order::Redirect, |it| it.order_base(number))))
            }
            _ => Err(Status::new(Code::UnknownMethod, format!("service {SERVICE} has no method {method}"))),
        }
    }
}
