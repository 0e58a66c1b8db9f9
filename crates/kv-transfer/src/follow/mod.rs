//! `kvctl import --follow` and `--take-over`: kvctl as the replica of a running Redis. And the way
//! back, `kvctl export --fail-back`.
//!
//! ```text
//!   master ──► receive ──► spool ──► apply ──► store, with the position in the same entry
//!      ▲                               │
//!      └──── what is committed ◄───────┘
//! ```
//!
//! kvctl keeps nothing itself. The [record](kv_protocol::source) in the store says where the stream
//! goes on, so kvctl may be killed at any time, and several may run at once.

mod copy;
pub mod fail_back;
mod gather;
mod history;
mod link;
mod master;
mod origin;
mod plan;
mod sentinels;
mod server;
mod spool;
mod store;
pub mod take_over;

use std::time::Duration;

use clap::Args;
use fiber_runtime::{FiberBuilder, Scope, time};
use kv_client::Clerk;
use kv_protocol::source::{Phase, Source, Step, WayBack, WayBackStep};

use crate::progress::Progress;
use crate::redis::{STACK_BYTES, ServerAddress};
use crate::users::{self, Access, Present, Replacement, UserFlags};
pub use fail_back::fail_back;
use link::Relay;
pub use master::receive_file;
use origin::Origin;
pub use plan::Plan;
pub use sentinels::SentinelFlags;
use store::Store;

/// The rules of following and of the take-over, for the simulator.
pub mod decision {
    pub use super::history::{Divergence, History};
    pub use super::plan::{
        Check, Facts, Outcome, Pausable, Plan, Replica, SentinelState, Sentinels, Stream, decide,
    };
}

/// How often the state of the links is looked at, and after how many looks the store's record.
const PERIOD: Duration = Duration::from_millis(100);
const LOOKS: u32 = 10;

/// The flags of `kvctl import` for a server that goes on serving.
#[derive(Args, Clone)]
#[command(next_help_heading = "Without downtime")]
pub struct Live {
    /// Copy the server, and follow its writes until a take-over. The cluster is read-only
    /// meanwhile. The URL may be that of a Sentinel
    #[arg(long, group = "way")]
    pub follow: bool,
    /// Make the cluster writable, and the followed server its replica. Prints for how many
    /// milliseconds the writers were paused
    #[arg(long, group = "way", conflicts_with_all = ["force", "skip_others"])]
    pub take_over: bool,
    /// Make the cluster writable without asking the followed server, for when that is gone
    #[arg(long, group = "way")]
    detach: bool,
    /// End the migration after a take-over: the cluster no longer expects the old server as a
    /// replica
    #[arg(long, group = "way", conflicts_with = "force")]
    pub finish: bool,
    /// Print the checks of the take-over, and change nothing. Fails if it would be refused
    #[arg(long, requires = "take_over", conflicts_with_all = ["follow", "detach", "finish"])]
    pub dry_run: bool,
    /// The node that the old server is to follow, as that server reaches it: HOST:PORT, or a URL
    /// with a login [default: the leader, with the login of the source]
    #[arg(long, value_name = "NODE", requires = "take_over", conflicts_with_all = ["follow", "detach", "finish"])]
    pub announce: Option<String>,
    /// Leave the writers of the old server paused, and do not make it a replica. A Redis Cluster
    /// is always left so
    #[arg(long, requires = "take_over", conflicts_with_all = ["announce", "follow", "detach", "finish"])]
    pause: bool,
    /// The name of the master, if the Sentinel watches several
    #[arg(long, value_name = "NAME", requires = "way")]
    master: Option<String>,
    /// The name of PSYNC, if the server has renamed it
    #[arg(long, value_name = "COMMAND", default_value = "PSYNC", requires = "way")]
    psync_command: String,
    #[command(flatten)]
    sentinels: SentinelFlags,
}

/// All that the command line says.
pub struct Import {
    pub address: ServerAddress,
    pub force: bool,
    pub skips_others: bool,
    pub is_one_node: bool,
    pub live: Live,
    pub users: UserFlags,
}

/// Why a step with a server has failed.
enum Fault {
    /// A later attempt may work.
    Lost(String),
    Final(String),
}

impl Fault {
    fn into_text(self) -> String {
        let (Fault::Lost(text) | Fault::Final(text)) = self;
        text
    }
}

/// Follows a server until the store has taken over from it.
///
/// # Errors
/// Why it cannot go on. The store keeps its keys.
pub fn follow(clerk: &Clerk, access: &Access, import: &Import) -> Result<(), String> {
    with_large_stack(|| {
        let origin = Origin::find(import)?;
        let records = Store::open(clerk)?.look()?;
        let resumed = common(&records).filter(|_| !import.force);
        let users = match resumed {
            Some(_) => {
                users::remove_guests(clerk);
                None
            }
            None => users::plan_import(clerk, &origin.addresses()?, import.users)
                .map_err(|problem| format!("nothing is written, because {problem}"))?,
        };
        access.lasting(clerk, users, false, |clerk, users| {
            relay(&Store::open(clerk)?, &origin, &records, resumed.as_ref(), import, users)
        })
    })
}

/// Makes the first copy unless one is `resumed`, and applies the streams of the masters.
fn relay(
    store: &Store<'_>,
    origin: &Origin,
    records: &[Option<Source>],
    resumed: Option<&Source>,
    import: &Import,
    users: Option<Replacement>,
) -> Result<(), String> {
    let relays = match resumed {
        Some(source) => Relay::resume_all(source),
        None => copy::prepare(origin, store, records, import)?,
    };
    beside_fibers(|scope| {
        origin.begin_watching(scope);
        if resumed.is_some() {
            relays.iter().for_each(|relay| relay.begin(scope, origin, store, None));
        } else {
            let source = copy::make(scope, origin, store, &relays, records, import, users)?;
            relays
                .iter()
                .zip(&source.links)
                .for_each(|(relay, link)| relay.allow_applying(source.copy, link.offset));
        }
        say!("kvctl: following {}", import.address);
        report(store, &relays)
    })
}

/// Shows the lag until the record is gone, or a link has failed.
fn report(store: &Store<'_>, relays: &[Relay]) -> Result<(), String> {
    let mut progress = Progress::new();
    let mut is_current = false;
    for look in 1.. {
        time::sleep(PERIOD);
        let problem = relays.iter().find_map(Relay::problem);
        if (problem.is_some() || look % LOOKS == 0)
            && store.look().is_ok_and(|all| all.iter().all(Option::is_none))
        {
            break;
        } else if let Some(problem) = problem {
            return Err(format!("{}. {KEPT}", problem.trim_end_matches('.')));
        }
        let offset: u64 = relays.iter().map(Relay::applied).sum();
        let lag: Result<u64, Duration> = relays.iter().map(Relay::lag).sum();
        let line = || match lag {
            Ok(lag) => format!("offset {offset}, {lag} bytes behind"),
            Err(silence) => format!("offset {offset}, no link for {} s", silence.as_secs()),
        };
        progress.show(line);
        is_current &= lag.is_ok();
        let has_caught_up = !is_current && lag.is_ok() && relays.iter().all(Relay::has_caught_up);
        // Where nobody watches, a line every ten seconds.
        if has_caught_up || (look % (10 * LOOKS) == 0 && !progress.is_wanted) {
            progress.end_line();
            say!("kvctl: {}{}", line(), if has_caught_up { ": ready for --take-over" } else { "" });
            is_current |= has_caught_up;
        }
    }
    progress.end_line();
    say!("kvctl: the cluster is writable, and follows no more");
    Ok(())
}

const KEPT: &str = "The cluster keeps its keys, and stays read-only. Go on with --follow, begin a new copy with \
    --follow --force, or make it writable with --detach";

/// Returns the checks of a take-over, and changes nothing.
///
/// # Errors
/// The facts cannot be gathered.
pub fn rehearse(clerk: &Clerk, import: &Import, node: &Node) -> Result<Plan, String> {
    with_large_stack(|| {
        let store = Store::open(clerk)?;
        let source = followed(&store)?;
        let origin = Origin::find(import)?;
        let node = with_login_of_source(import, node);
        let node = node_to_follow(import, &origin, &node)?;
        let facts = gather::gather(&origin, &store, &source, &import.live, node)?.facts;
        Ok(plan::decide(&plan::Facts { users_refusal: check_users(clerk, &origin, import).err(), ..facts }))
    })
}

/// Ends the following, and returns for how long the writers of the source were paused.
///
/// # Errors
/// Why the source is still the one that takes writes, or what is left to do at the old servers.
pub fn take_over(clerk: &Clerk, import: &Import, node: &Node) -> Result<Duration, String> {
    with_large_stack(|| {
        let store = Store::open(clerk)?;
        let mut source = followed(&store)?;
        let origin = Origin::find(import)?;
        let node = with_login_of_source(import, node);
        let node = node_to_follow(import, &origin, &node)?;
        if source.phase == Phase::Offered {
            let master = &mut gather::open_masters(&origin, &source)?[0];
            // Any other replica would become a second master.
            let earlier = store.way_back(WayBackStep::Look)?.filter(|it| it.copy == source.copy);
            if let Some(earlier) = earlier.filter(|it| it.address != master.address.to_string()) {
                return Err(format!(
                    "a take-over from {} was interrupted: repeat it with that address",
                    earlier.address
                ));
            }
            take_over::withdraw(&store, source.copy, master)?;
            master.unpause();
            source = followed(&store)?;
        }
        let mut gathered = gather::gather(&origin, &store, &source, &import.live, node)?;
        gathered.facts.users_refusal = check_users(clerk, &origin, import).err();
        let plan = plan::decide(&gathered.facts);
        plan.refusal().map_or(Ok(()), Err)?;
        plan.messages(plan::Outcome::Note).for_each(|note| note!("{note}"));
        plan.warn();
        let relays = Relay::resume_all(&source);
        beside_fibers(|scope| {
            origin.begin_watching(scope);
            relays.iter().for_each(|relay| relay.begin(scope, &origin, &store, None));
            take_over::TakeOver { origin: &origin, store: &store, relays: &relays, source: &source }
                .run(gathered, node)
        })
    })
}

/// Refuses a take-over into a cluster that lacks the present users of the source.
fn check_users(clerk: &Clerk, origin: &Origin, import: &Import) -> Result<(), String> {
    let source = if import.users.no_users { None } else { users::of_servers(&origin.addresses()?)? };
    source.map_or(Ok(()), |source| Present::read(clerk)?.check_same(&source))
}

/// The cluster has the users of the source, so a node without a login gets that of the source.
fn with_login_of_source(Import { address, users, .. }: &Import, node: &Node) -> Node {
    let mut node = node.clone()?;
    if node.password.is_none() && !users.no_users {
        node.user.clone_from(&address.user);
        node.password.clone_from(&address.password);
    }
    Ok(node)
}

/// The node that the source is to follow, or why there is none.
type Node = Result<ServerAddress, String>;

fn node_to_follow<'a>(
    import: &Import,
    origin: &Origin,
    node: &'a Node,
) -> Result<Option<&'a ServerAddress>, String> {
    match node {
        _ if origin.is_cluster() && import.live.announce.is_some() => {
            Err("a Redis Cluster cannot become a replica: leave out --announce".to_owned())
        }
        _ if origin.is_cluster() || import.live.pause => Ok(None),
        node => node.as_ref().map(Some).map_err(String::clone),
    }
}

/// The record of the copy that a take-over needs.
fn followed(store: &Store<'_>) -> Result<Source, String> {
    let records = store.look()?;
    if let Some(source) = common(&records) {
        return Ok(source);
    }
    Err(match store.way_back(WayBackStep::Look)?.filter(|_| records.iter().all(Option::is_none)) {
        Some(WayBack { address, sentinels, .. }) => {
            let advice =
                sentinels.first().map(|it| format!(", and SENTINEL REMOVE {} at each Sentinel", it.name));
            format!(
                "the cluster is writable, and follows {address} no more. If a take-over was interrupted, run CONFIG \
                 REWRITE there{}",
                advice.unwrap_or_default()
            )
        }
        None => {
            "the cluster has no complete copy that it follows: run `kvctl import --follow` first".to_owned()
        }
    })
}

/// Makes the store writable with the keys that it has.
///
/// # Errors
/// It follows nothing, has only a part of a copy, or does not answer.
pub fn detach(clerk: &Clerk, force: bool) -> Result<(), String> {
    let store = Store::open(clerk)?;
    let records = store.look()?;
    let source = records.iter().flatten().next().ok_or("the cluster follows no server")?;
    let is_partial = records.iter().flatten().any(|record| record.phase == Phase::Copying);
    if is_partial && !force {
        return Err(format!(
            "the copy of {} is not complete. Complete it with --follow, or keep a part of the keys with --detach --force",
            source.address
        ));
    }
    store
        .step_each(|shard| records[shard].as_ref().map_or(Step::Look, |own| Step::End { copy: own.copy }))?;
    let extent = if is_partial { "may have only a part of the keys" } else { "lacks later writes" };
    say!("kvctl: the cluster is writable. It {extent} of {}", source.address);
    Ok(())
}

/// Gives up the way back.
///
/// # Errors
/// The store keeps none, or does not answer.
pub fn finish(clerk: &Clerk) -> Result<(), String> {
    let store = Store::open(clerk)?;
    if let Some(source) = store.look()?.into_iter().flatten().next() {
        return Err(format!("the cluster is {source}. Use --take-over or --detach first"));
    }
    let way_back = store.way_back(WayBackStep::Look)?.ok_or("the cluster keeps no way back")?;
    store.way_back(WayBackStep::Forget)?;
    say!("kvctl: the cluster no longer expects {} as a replica. Stop that server", way_back.address);
    Ok(())
}

/// The record of a copy that all shards have completed, with the position of the slowest one.
fn common(records: &[Option<Source>]) -> Option<Source> {
    let mut common = records.first()?.clone()?;
    for record in records {
        let record = record.as_ref().filter(|it| it.copy == common.copy && it.is_streaming())?;
        for (slowest, link) in common.links.iter_mut().zip(&record.links) {
            if link.offset < slowest.offset {
                *slowest = link.clone();
            }
        }
    }
    Some(common)
}

/// The settings of a fiber that reads replies.
fn large_stack() -> FiberBuilder {
    FiberBuilder::new().stack_size(STACK_BYTES)
}

fn with_large_stack<T: Send>(body: impl FnOnce() -> T + Send) -> T {
    fiber_runtime::scope(|scope| {
        scope.spawn_with(large_stack(), body).join().unwrap_or_else(|error| error.resume())
    })
}

/// Runs `body`, and then cancels the fibers that it has spawned.
fn beside_fibers<'env, T>(body: impl for<'scope> FnOnce(&'scope Scope<'scope, 'env>) -> T) -> T {
    fiber_runtime::scope(|scope| {
        let result = body(scope);
        scope.cancel();
        result
    })
}
