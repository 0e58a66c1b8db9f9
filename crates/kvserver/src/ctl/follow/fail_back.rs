//! The way back: a Redis replica of the store becomes the master, and the store read-only.
//!
//! ```text
//!   FailBack ──► the replica publishes its number ──► REPLICAOF NO ONE ──► Stream
//! ```
//!
//! The message proves that the server follows this store, and has its last write. Afterwards the
//! store is where `import --follow` goes on from, without a copy.

use std::time::{Duration, Instant};

use fiber_runtime::{time, with_deadline};
use kv_client::Clerk;
use kv_protocol::source::{FAILBACK_CHANNEL, Link, Step};
use redis::cmd;

use super::store::Store;
use super::with_large_stack;
use crate::ctl::redis::{Connection, ServerAddress, typed};
use crate::ctl::servers::Info;

/// How long the replica may take for the last writes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns for how long neither side took writes.
///
/// # Errors
/// Why the server is not the master, and which side takes writes.
pub(in crate::ctl) fn fail_back(
    clerk: &Clerk,
    address: &ServerAddress,
    force: bool,
) -> Result<Duration, String> {
    with_large_stack(|| {
        let store = Store::open(clerk)?;
        if store.has_shards {
            return Err("no replica has all keys of a cluster with shards: export a file".to_owned());
        }
        let mut redis = Connection::open(address)?;
        if Info::ask(&mut redis)?.field("master_link_status") != Some("up") {
            return Err(format!(
                "{address} is no replica with a link to its master: run REPLICAOF there, with a node"
            ));
        }
        let check = |redis: &mut Connection| match Info::ask(redis)?.number("unexpected_error_replies") {
            Some(refused @ 1..) if !force => Err(format!(
                "it has refused {refused} commands of its master, and may lack writes: see its log. --force goes on"
            )),
            _ => Ok(()),
        };
        check(&mut redis).map_err(|problem| format!("{address}: {problem}"))?;
        let mut subscriber = Connection::open(address)?;
        typed::<(String, String, u64)>(subscriber.ask(cmd("SUBSCRIBE").arg(FAILBACK_CHANNEL))?)?;
        let copy = fiber_runtime::random() >> 1;
        let began = Instant::now();
        store.step_each(|_| Step::FailBack { copy, address: address.to_string() })?;
        let unknown = |problem| {
            format!("{problem}. The cluster is read-only. If {address} is still a replica, try again")
        };
        let refusal = match await_message(&mut subscriber, copy).and_then(|()| check(&mut redis)) {
            Ok(()) => {
                typed::<String>(redis.ask(cmd("REPLICAOF").arg("NO").arg("ONE")).map_err(unknown)?).err()
            }
            Err(problem) => Some(problem),
        };
        if let Some(problem) = refusal {
            store.step_each(|_| Step::End { copy }).map_err(unknown)?;
            return Err(format!("{address}: {problem}. The cluster takes writes again"));
        }
        let pause = began.elapsed();
        say!("kvctl: {address} is the master. The cluster is read-only");
        if force {
            // The two may differ, so there is no common position.
            return Ok(pause);
        }
        let info = Info::ask(&mut redis)?;
        // The first byte of its own history.
        let link = info.field("master_replid").zip(info.number("second_repl_offset")).map(|(id, first)| {
            Link { slots: None, id: id.to_owned(), offset: first.saturating_sub(1), database: 0 }
        });
        let link = link.ok_or_else(|| format!("{address} reports no position in INFO"))?;
        store.step_each(|_| Step::Stream { copy, links: vec![link.clone()] }).map(|_| pause)
    })
}

fn await_message(subscriber: &mut Connection, copy: u64) -> Result<(), String> {
    let read = || {
        while typed::<(String, String, String)>(subscriber.reply()?)?.2 != copy.to_string() {}
        Ok(())
    };
    let late =
        |_| "the last write has not arrived: it is too far behind, or follows another master".to_owned();
    with_deadline(time::now() + TIMEOUT, read).map_err(late)?
}
