//! The serving side of [`KvArchive`](kv_archive::calls).

use std::sync::Arc;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Service, Status};
use kv_admin::sharing::Sharing;
use kv_archive::calls::{BASE, FIND, Order, SERVICE};
use kv_archive::format::Name;
use kv_protocol::slots::{decode, encode};

use super::gate;
use crate::uploads::archiver::Archiver;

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
