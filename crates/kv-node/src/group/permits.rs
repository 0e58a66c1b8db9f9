//! `Permits`: the present [`Permit`] of a node. The write batches of a shard obey it.

use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::slots::{Map, Permit};

/// With the moment at which it expires. A group without a node has none, and needs none.
#[derive(Default)]
pub struct Permits(Spin<Option<(Arc<Permit>, Instant)>>);

impl Permits {
    pub fn set(&self, permit: Permit, until: Instant) {
        let new = (Arc::new(permit), until);
        drop(self.0.lock(|own| own.replace(new)));
    }

    pub fn present(&self) -> Option<Arc<Permit>> {
        let (permit, until) = self.0.lock(|own| own.clone())?;
        Some(if time::now() < until { permit } else { Arc::new(Permit::none()) })
    }

    /// Whether the node has asked lately, and has heard of no newer map.
    pub(crate) fn is_newest(&self, map: &Map) -> bool {
        self.present().is_none_or(|permit| permit.rank <= map.rank())
    }
}
