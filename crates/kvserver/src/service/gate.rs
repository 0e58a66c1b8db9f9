//! The lock of the peer port: every call of every service passes [`Gate`].
//!
//! ```text
//!   the connection has         may call
//!   proved the secret          everything
//!   logged in as a user        the methods of FOR_USERS, with the rights of that user
//!   shown nothing              KvLogin; everything if `Auth::admit_stranger` allows it
//! ```
//!
//! So a new method is for nodes and administrators only, until it gets a row in [`FOR_USERS`].

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::intercept::{IncomingCall, Interceptor, Next};
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::time;
use kv_admin::settings::StoredSettings;
use kv_archive::calls;
use kv_node::auth::rights::Rights;
use kv_node::auth::users::Auth;
use kv_node::changes::wire;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::command::{Call, Error, Origin, Program, Refusal};
use kv_protocol::throttle::Throttle;
use kv_protocol::wire::programs::ORIGIN;
use kv_protocol::wire::{is_refusal, login};
use kv_store::acl::{Directory, record};
use kv_store::keyspace::{RESERVED_DATABASE, USERS};
use kv_store::redis;
use kv_store::redis::audit::{self, Actor, Outcome};

use super::DEFAULT_DEADLINE;
use super::login::{Caller, Claim, Identity, identity};

/// What a user needs for a method.
enum Needs {
    /// Its password only: the HTTP port shows the same to everybody. A node that has caught up
    /// since its start needs no leader for that.
    Password,
    /// These rights.
    Rights(fn(&Rights) -> Result<(), String>),
    /// Rights that depend on the arguments. The method asks for [`rights`] and checks them.
    Arguments,
}

/// The methods that users may call.
const FOR_USERS: &[(&str, &str, Needs)] = &[
    ("moon.kv.Kv", "Execute", Needs::Arguments),
    ("moon.kv.KvStream", "Execute", Needs::Arguments),
    ("moon.kv.KvProgram", "Run", Needs::Arguments),
    ("moon.kv.KvWatch", "Watch", Needs::Arguments),
    (wire::FEED_SERVICE, wire::FOLLOW, Needs::Arguments),
    ("moon.kv.KvClients", "Ask", Needs::Arguments),
    ("moon.kv.Kv", "Status", Needs::Password),
    ("moon.kv.KvHealth", "Report", Needs::Password),
    ("moon.kv.KvMembers", "List", Needs::Password),
    ("moon.kv.KvMembers", "Change", Needs::Rights(Rights::check_member_change)),
    ("moon.kv.KvMembers", "Transfer", Needs::Rights(Rights::check_transfer)),
    ("moon.kv.KvShards", "Describe", Needs::Password),
    ("moon.kv.KvShards", "KnownMap", Needs::Password),
    ("moon.kv.KvShards", "List", Needs::Password),
    ("moon.kv.KvShards", "Change", Needs::Rights(Rights::check_shard_change)),
    ("moon.kv.KvBackup", "Dump", Needs::Rights(Rights::check_backup)),
    (calls::SERVICE, calls::BASE, Needs::Rights(Rights::check_backup)),
];

/// The services that a witness serves, beside `Kv.Status` and those of other crates. It has no keys
/// and no map of the shards, so it would answer the rest wrongly. It [relays](super::relay) them
/// for a data node that does not reach the leader.
const AT_WITNESSES: &[&str] = &[
    "KvLogin",
    "KvPeer",
    "KvMeeting",
    "KvLineage",
    "KvClock",
    "KvClients",
    "KvHistory",
    "KvDrift",
    "KvHealth",
    "KvMembers",
];

fn needs_data(service: &str, method: &str) -> bool {
    let is_served = |name| AT_WITNESSES.contains(&name) || (name, method) == ("Kv", "Status");
    service.strip_prefix("moon.kv.").is_some_and(|name| !is_served(name))
}

/// Whether a witness passes a call on to its leader. The leader takes it for one of the witness, so
/// that of a user is never passed on.
pub(super) fn is_relayed(cx: &CallContext, service: &str, method: &str) -> bool {
    needs_data(service, method) && origin(cx).is_some() && !matches!(identity(cx), Some(Identity::User(_)))
}

/// `None` if the caller is a clerk.
pub(super) fn origin(cx: &CallContext) -> Option<Origin> {
    Origin::parse(str::from_utf8(cx.metadata().get(ORIGIN)?).ok()?)
}

/// Returns whether users may call a method of `service`.
pub(super) fn is_for_users(service: &str) -> bool {
    FOR_USERS.iter().any(|row| row.0 == service)
}

/// The first interceptor of the peer port. It counts and logs all refusals, also those of methods.
#[derive(Clone)]
pub(crate) struct Gate {
    auth: Arc<Auth>,
    settings: Arc<StoredSettings>,
    is_witness: bool,
    refusals: Arc<Counter>,
    log: Arc<Throttle>,
}

impl Gate {
    pub(crate) fn new(
        auth: Arc<Auth>,
        settings: Arc<StoredSettings>,
        is_witness: bool,
        metrics: &Registry,
    ) -> Gate {
        let help = "Calls on the peer port that were refused for a missing login or permission.";
        let refusals = metrics.counter("kv_peer_port_refusals_total", help, &[]);
        Gate { auth, settings, is_witness, refusals, log: Arc::default() }
    }

    /// Checks whether a connection has a valid login, or needs none.
    pub(super) fn check_login(&self, cx: &CallContext) -> Result<(), Status> {
        match identity(cx) {
            None => admit_stranger(&self.auth, cx),
            Some(Identity::Secret { .. }) => Ok(()),
            Some(Identity::User(claim)) => check_password(&self.auth, cx, claim),
        }
    }

    /// Counts and logs a refusal for a missing login or permission.
    pub(super) fn note_refusal(&self, cx: &CallContext, service: &str, status: &Status) {
        if !is_refusal(status) {
            return;
        }
        self.refusals.increment();
        if !self.log.admits() {
            return;
        }
        let reason = status.message();
        match status.code() {
            Code::PermissionDenied => {
                tracing::warn!(caller = %Caller(cx), service, reason, "a call is refused")
            }
            // The name of an unknown user may be a password.
            _ => tracing::warn!(peer = %cx.peer(), service, reason, "a call is refused"),
        }
    }

    /// Holds a clerk's request for keys back until the edits of the configuration are in force.
    /// The calls of nodes pass, because they may carry those edits.
    fn await_settings(&self, call: &IncomingCall<'_>) -> Result<(), Status> {
        let cx = call.context();
        let is_for_keys = || {
            let row = FOR_USERS.iter().find(|row| (row.0, row.1) == (call.service(), call.method()));
            matches!(row, Some((.., Needs::Arguments)))
        };
        if !self.settings.has_edits() || origin(cx).is_some() || !is_for_keys() {
            return Ok(());
        }
        let waited =
            self.settings.await_edits(cx.deadline().unwrap_or_else(|| time::now() + DEFAULT_DEADLINE));
        waited.map_err(|error| Status::not_executed(Code::Unavailable, error.to_string()))
    }

    /// A shard that may lack a change of the users keeps its keys from clerks without a login.
    /// Other calls pass, because they may bring that change, or repair shard 0.
    fn check_stranger(&self, cx: &CallContext, service: &str, method: &str) -> Result<(), Status> {
        admit_stranger(&self.auth, cx)?;
        let is_for_keys = || match FOR_USERS.iter().find(|row| (row.0, row.1) == (service, method)) {
            Some((.., Needs::Arguments)) => true,
            Some(_) => ["moon.kv.KvBackup", calls::SERVICE].contains(&service),
            None => false,
        };
        if !self.auth.doubts_shared_users() || origin(cx).is_some() || !is_for_keys() {
            return Ok(());
        }
        let no_leader = Err(Error::refused(Refusal::NoLeader));
        match if self.auth.has_leader() { self.auth.users_for_login() } else { no_leader } {
            Ok(users) if !users.default_user().is_open() => {
                Err(Status::not_executed(Code::Unauthenticated, "this store needs a login"))
            }
            Err(error) if self.auth.may_lack_shared_users() => Err(cannot_check(error)),
            _ => Ok(()),
        }
    }

    fn check(&self, call: &IncomingCall<'_>) -> Result<(), Status> {
        let cx = call.context();
        let service = call.service();
        let method = call.method();
        if self.is_witness && needs_data(service, method) && !is_relayed(cx, service, method) {
            return Err(Status::not_executed(Code::Unavailable, kv_protocol::wire::ASK_A_DATA_NODE));
        }
        let claim = match identity(cx) {
            Some(Identity::User(claim)) => claim,
            Some(Identity::Secret { .. }) => return Ok(()),
            None if service == login::SERVICE => return Ok(()),
            None => return self.check_stranger(cx, service, method),
        };
        match FOR_USERS.iter().find(|row| (row.0, row.1) == (service, method)) {
            None => Err(denied("this method needs the cluster secret".to_owned())),
            Some((.., Needs::Password)) => check_password(&self.auth, cx, claim),
            Some((.., Needs::Rights(check))) => {
                check(&current_rights(&self.auth, cx, claim)?).map_err(denied)
            }
            Some((.., Needs::Arguments)) => Ok(()),
        }
    }
}

impl Interceptor for Gate {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        let result = self.check(call).and_then(|()| self.await_settings(call)).and_then(|()| next.run(call));
        if let Err(status) = &result {
            self.note_refusal(call.context(), call.service(), status);
        }
        result
    }
}

/// Makes the status for a missing right.
pub(super) fn denied(reason: String) -> Status {
    Status::not_executed(Code::PermissionDenied, reason)
}

/// Returns the rights of the user that makes a call, after all acknowledged changes of the users.
/// `None` if the caller is no user: the gate lets it do everything.
pub(super) fn rights(auth: &Auth, cx: &CallContext) -> Result<Option<Rights>, Status> {
    let Some(Identity::User(claim)) = identity(cx) else { return Ok(None) };
    current_rights(auth, cx, claim).map(Some)
}

/// As [`rights`], by the users that this node knows. It does not wait.
pub(super) fn known_rights(auth: &Auth, cx: &CallContext) -> Result<Option<Rights>, Status> {
    let Some(Identity::User(claim)) = identity(cx) else { return Ok(None) };
    admit(auth, cx, &auth.known_users(), claim).map(Some)
}

/// Checks the password of a user. The leader decides unless this node is current and admits it.
fn check_password(auth: &Auth, cx: &CallContext, claim: &Claim) -> Result<(), Status> {
    let is_known = auth.had_current_users() && admit(auth, cx, &auth.known_users(), claim).is_ok();
    if is_known && (auth.has_current_users() || !auth.has_leader()) {
        return Ok(());
    }
    match auth.users_for_login() {
        Ok(users) => admit(auth, cx, &users, claim).map(drop),
        Err(_) if is_known => Ok(()),
        Err(error) => Err(cannot_check(error)),
    }
}

fn current_rights(auth: &Auth, cx: &CallContext, claim: &Claim) -> Result<Rights, Status> {
    admit(auth, cx, &*auth.current_users(deadline(cx)).map_err(cannot_check)?, claim)
}

fn deadline(cx: &CallContext) -> Instant {
    let limit = time::now() + DEFAULT_DEADLINE;
    cx.deadline().map_or(limit, |deadline| deadline.min(limit))
}

pub(super) fn cannot_check(error: Error) -> Status {
    Status::not_executed(Code::Unavailable, format!("cannot check the user: {error}"))
}

fn admit_stranger(auth: &Auth, cx: &CallContext) -> Result<(), Status> {
    auth.admit_stranger(cx.peer().ip()).map_err(|reason| Status::not_executed(Code::Unauthenticated, reason))
}

fn admit(auth: &Auth, cx: &CallContext, users: &Directory, claim: &Claim) -> Result<Rights, Status> {
    let refused = |reason| Err(Status::not_executed(Code::Unauthenticated, reason));
    match Rights::of(users, &claim.name, &claim.password_hash) {
        None => refused("wrong user name or password, or the user is turned off"),
        // Its name alone would admit anybody.
        Some(rights) if rights.needs_no_password() && admit_stranger(auth, cx).is_err() => {
            refused("a user without a password cannot log in on the peer port")
        }
        Some(rights) => Ok(rights),
    }
}

/// Logs an administrative call with its caller. A change that a follower forwards is logged there,
/// and again by the leader with that node as the caller.
pub(crate) fn audit(cx: &CallContext, action: std::fmt::Arguments<'_>) {
    tracing::info!(caller = %Caller(cx), "{action}");
}

/// Logs the flushes among the commands of a client, before they are executed.
pub(super) fn audit_flushes(cx: &CallContext, calls: &[Call]) {
    let user = match identity(cx) {
        Some(Identity::User(claim)) => &claim.name[..],
        Some(Identity::Secret { .. }) => b"(cluster secret)",
        None => b"(anonymous)",
    };
    for call in calls.iter().filter(|call| audit::flushes(&&call.words[..])) {
        let actor = Actor { user, address: &cx.peer() };
        actor.log(call.database, &&call.words[..], Outcome::Requested);
    }
}

/// Whether a program may read or write the users. It allocates nothing for ordinary ones.
pub(super) fn may_name_users(program: &Program) -> bool {
    program.received().is_none_or(|all| all.iter().any(|it| it.words().any(|word| word == USERS)))
}

/// Lets commands read the users only if this shard can vouch for them.
///
/// # Errors
/// The answer to the commands. A follower passes it on, so it keeps its kind.
pub(super) fn vouch(auth: &Auth, cx: &CallContext, calls: &[Call]) -> Result<(), Error> {
    // This is how `record::newest` begins.
    let asks_for_users = |call: &Call| {
        call.database == RESERVED_DATABASE
            && matches!(&call.words[..], [name, key, ..] if name == "GETRANGE" && key == USERS)
    };
    if calls.iter().any(asks_for_users) { auth.vouch(deadline(cx)) } else { Ok(()) }
}

/// Logs commands that may write the users, as those of `kvctl unlock` and `kvctl restore` do.
///
/// # Errors
/// The new users would close the peer port to another node.
pub(super) fn check_users(auth: &Auth, cx: &CallContext, calls: &[Call]) -> Result<(), Status> {
    let writes_users = |call: &&Call| {
        let words = &call.words[..];
        words.iter().any(|word| word == USERS)
            && redis::find(&words)
                .is_some_and(|spec| spec.writes() && spec.check_reserved(call.database, &words).is_err())
    };
    let Some(write) = calls.iter().rfind(writes_users) else { return Ok(()) };
    if let Some(Identity::Secret { node: Some(_) }) = identity(cx) {
        audit(cx, format_args!("forwarded change of the users"));
        return Ok(());
    }
    // The caller keeps the passwords that it has read. If this changes them, it reads them again.
    if auth.has_conf_password() {
        // It fails for users that cannot be read, which the caller may be about to delete.
        let _ = auth.record_password();
    }
    let closes = record::is_open(write.words.get(2), false).is_ok_and(|is_open| !is_open);
    if closes && !auth.needs_password() {
        auth.check_closing().map_err(|reason| Status::not_executed(Code::InvalidArgument, reason))?;
    }
    audit(cx, format_args!("unlock, or other change of the users"));
    Ok(())
}
