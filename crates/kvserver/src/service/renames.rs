//! Applies `rename_commands` to the callers of the peer port.

use fiber_rpc::{CallContext, Status};
use kv_node::auth::rights::Rights;
use kv_store::redis::renames::Renames;

use super::gate;
use super::kv::KvService;
use super::login::{Identity, identity};

/// Returns the rights of a caller that is no node. `user` is what the gate has found.
///
/// The peer port knows no new names, so a renamed command is missing there like a disabled one. A
/// caller with the cluster secret can read the new names, and lacks only the disabled commands.
pub(super) fn rights_of_client(cx: &CallContext, user: Option<Rights>, renames: &Renames) -> Rights {
    let has_secret = matches!(identity(cx), Some(Identity::Secret { .. }));
    let hidden = if has_secret { renames.disabled() } else { renames.clone() };
    user.unwrap_or_else(Rights::of_administrator).without(hidden)
}

impl KvService {
    /// Returns the rights of a caller, or `None` if nothing restricts it.
    #[inline]
    pub(super) fn rights(&self, cx: &CallContext) -> Result<Option<Rights>, Status> {
        gate::rights(&self.auth, cx).map(|user| self.with_renames(cx, user))
    }

    /// Takes the disabled and renamed commands away from a caller. A node has already checked what
    /// it forwards, and `redis-server` loads its RDB file whatever is disabled.
    #[inline]
    pub(super) fn with_renames(&self, cx: &CallContext, user: Option<Rights>) -> Option<Rights> {
        let renames = &self.config.settings.rename_commands;
        let is_exempt = || user.is_none() && (gate::origin(cx).is_some() || self.lifecycle.is_loading());
        if renames.is_empty() || is_exempt() { user } else { Some(rights_of_client(cx, user, renames)) }
    }
}
