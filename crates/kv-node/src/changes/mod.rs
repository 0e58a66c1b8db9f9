//! `ChangeFeed`: the changes of keys after a cursor, from all shards, for the command `CHANGES`.
//!
//! ```text
//!   cursor ──► for each shard: this node, or else the other nodes ──► their history ──► next cursor
//! ```
//!
//! The history is the one that watches read (`kv-store/src/keyspace/changes.rs`). A node keeps
//! nothing about a reader between two calls.
//!
//! | file | job |
//! |---|---|
//! | `cursor` | the place of a reader, and how it follows slots that move |
//! | `source` | answers for one shard from the history of this node |

mod cursor;
mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{Caller as _, Request};
use fiber_runtime::sync::{Spin, channel};
use fiber_runtime::time;
use kv_process::runtime::at_once;
use kv_protocol::command::{Error, Origin, Refusal, random};
use kv_protocol::slots::{self, FIRST_SHARD, Map, SHARD_BIT, ShardId, Slots};
use kv_protocol::wire::Tagged;
use kv_protocol::wire::programs::ORIGIN;
use kv_store::keyspace::{KeyChange, Listing};

pub use cursor::Cursor;
use cursor::Position;
pub use source::ChangeSource;
use source::{Answer, Query, Question};

use crate::peers::connections::Peers;
use crate::topology::replica_sets::Topology;

/// Pause before the nodes of a shard are asked again.
const PAUSE: Duration = Duration::from_millis(10);

/// Why a cursor is not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedError {
    /// No node has the next changes. The text says why.
    Gone(&'static str),
    OtherCluster,
    /// The cursor may be served later.
    Refused(Error),
}

/// What a reader wants of one step.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// A step ends with the transaction in which it reaches this number of changes.
    pub count: usize,
    pub pattern: Option<&'a [u8]>,
    /// Whether to wait a few seconds for a change.
    pub waits: bool,
}

/// The result of one step.
#[derive(Debug)]
pub struct Step {
    /// Their revisions have the number of their shard, as those of watches do.
    pub changes: Listing,
    pub cursor: Cursor,
    /// Whether the cursor has passed all that was acknowledged before the step, in all shards.
    pub is_at_end: bool,
}

/// See the module's documentation.
pub struct ChangeFeed {
    pub source: ChangeSource,
    pub peers: Arc<Peers>,
    pub topology: Arc<Topology>,
    /// The peer ports at which each shard was last asked. A reader needs the end of the log of a
    /// shard that the map has just lost.
    pub asked: Spin<BTreeMap<ShardId, Vec<String>>>,
}

impl ChangeFeed {
    /// Returns the cursor after all writes that were acknowledged before the call.
    ///
    /// # Errors
    /// Some shard does not answer until `deadline`.
    pub fn cursor_of_now(&self, deadline: Instant) -> Result<Cursor, FeedError> {
        let mut earlier = Vec::new();
        loop {
            let routes = self.source.group.store.routes();
            let shards =
                routes.map_or(vec![FIRST_SHARD], |routes| routes.map.shards.keys().copied().collect());
            let mut positions = Vec::new();
            let mut epochs = Vec::new();
            for answer in at_once(&shards, |shard| self.ask(*shard, &Question::End(*shard), deadline)) {
                if let (Answer::End(position, epoch), _) = answer? {
                    positions.push(position);
                    epochs.push((epoch.slots, epoch.gained));
                }
            }
            // The shards answer at different moments. Equal answers in two rounds show one moment.
            let is_whole = Slots::all().is_divided_among(epochs.iter().map(|(slots, _)| slots));
            if is_whole && (shards.len() == 1 || epochs == earlier) {
                return Ok(Cursor::new(positions));
            } else if time::now() >= deadline {
                return Err(FeedError::Refused(Error::refused(Refusal::DeadlineExceeded)));
            } else if !is_whole {
                time::sleep(PAUSE);
            }
            earlier = epochs;
        }
    }

    /// Returns some changes after `cursor`; none if it has only passed others.
    ///
    /// # Errors
    /// The changes are gone, or there are none and some shard does not answer until `deadline`.
    pub fn step(&self, cursor: &Cursor, wanted: Wanted<'_>, deadline: Instant) -> Result<Step, FeedError> {
        let mut asked = cursor.positions.clone();
        asked.retain(|position| position.next != Position::WITHOUT_SLOTS);
        let is_raced = wanted.waits && asked.len() > 1;
        // A shard without a leader must not keep the changes of the others from the reader.
        let deadline = match asked.len() {
            1 => deadline,
            _ => deadline.min(time::now() + self.source.group.leader_timeout() * 2),
        };
        let ask = |position: Position| {
            let transit = cursor.transit.iter().map(|(number, _)| *number).collect();
            let Wanted { count, pattern, waits } = wanted;
            let query = Query { position, transit, count, pattern: pattern.map(Vec::from), waits, is_raced };
            self.ask(position.shard, &Question::Changes(query), deadline)
        };
        // No shard always comes first, or the others might never be within the count.
        let first = random::below(asked.len());
        asked.rotate_left(first);
        let answers = if is_raced { vec![first_of(asked, &ask)] } else { at_once(asked, ask) };

        let mut step = Step { changes: Listing::default(), cursor: cursor.clone(), is_at_end: !is_raced };
        let mut refusal = None;
        for answer in answers {
            match answer {
                Ok((answer, listing)) => step.take(answer, listing, wanted.count),
                Err(error @ FeedError::Refused(_)) => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }
        refusal.filter(|_| step.changes.is_empty()).map_or(Ok(step), Err)
    }

    /// Asks the nodes of a shard in turn, this one first, until one has an answer. After a restart
    /// a node may lack changes that the others have.
    fn ask(
        &self,
        shard: ShardId,
        question: &Question,
        deadline: Instant,
    ) -> Result<(Answer, Listing), FeedError> {
        let group = &self.source.group;
        let refused = |reason| FeedError::Refused(Error::refused(reason));
        loop {
            let routes = group.store.routes();
            let is_own = routes.as_ref().map_or(FIRST_SHARD, |routes| routes.own.shard) == shard;
            let here = is_own.then(|| self.source.answer(question).ok());
            let others = std::iter::once_with(|| self.addresses(shard, is_own)).flatten();
            let mut is_gone = false;
            let mut may_pass = false;
            for answer in here.into_iter().chain(others.map(|address| self.call(&address, question))) {
                match answer {
                    Some((Answer::Gone, _)) => is_gone = true,
                    Some((Answer::Repaired, _)) => return Err(FeedError::Gone("a shard was repaired")),
                    Some((Answer::OtherCluster, _)) => return Err(FeedError::OtherCluster),
                    Some(answer) => return Ok(answer),
                    None => may_pass = true,
                }
            }
            let is_late = time::now() >= deadline || group.is_stopping();
            if is_gone && !may_pass {
                return Err(FeedError::Gone("the changes after this cursor are no longer kept"));
            }
            let is_removed = |map: &Map| !map.shards.contains_key(&shard) && shard <= map.last_id;
            match routes {
                Some(routes) if is_removed(&routes.map) && (is_late || !may_pass) => {
                    return Err(FeedError::Gone("the shard with the next changes was removed"));
                }
                _ if is_late && !group.knows_shard() => return Err(refused(Refusal::Starting)),
                None if is_late && !is_own && group.is_caught_up() => return Err(FeedError::OtherCluster),
                _ if is_late => return Err(refused(Refusal::NoLeader)),
                _ => time::sleep(PAUSE),
            }
        }
    }

    /// The peer ports of the other nodes of a shard that are up, that of its leader first. If this
    /// node does not reach its leader, the member that does comes before them. It may be a witness.
    fn addresses(&self, shard: ShardId, is_own: bool) -> Vec<String> {
        let group = &self.source.group;
        let mut set = match group.store.routes() {
            Some(routes) if is_own || routes.map.shards.contains_key(&shard) => {
                self.topology.replica_set_of(&routes, shard)
            }
            // Until the node has its state, it may take the wrong shard for its own.
            None if is_own && group.knows_shard() => self.topology.description().replica_set(),
            _ => return self.asked.lock(|asked| asked.get(&shard).cloned()).unwrap_or_default(),
        };
        let is_self = |id| is_own && id == group.id().0;
        set.members.retain(|member| !set.down.contains(&member.id) && !is_self(member.id));
        set.members.sort_by_key(|member| Some(member.id) != set.leader);
        let mut addresses = Vec::from_iter(set.members.into_iter().map(|member| member.rpc));
        if let Some(proxy) = is_own.then(|| self.topology.members.proxy_address()).flatten() {
            addresses.retain(|address| *address != proxy);
            addresses.insert(0, proxy);
        }
        let remembered = addresses.clone();
        drop(self.asked.lock(|asked| asked.insert(shard, remembered)));
        addresses
    }

    /// `None` if the node cannot answer now.
    fn call(&self, address: &str, question: &Question) -> Option<(Answer, Listing)> {
        let channel = Tagged::on(self.peers.pooled_channel(address)?, ORIGIN, Some(Origin::default()));
        let group = &self.source.group;
        let waits = matches!(question, Question::Changes(Query { waits: true, .. }));
        let deadline = group.call_deadline(group.leader_timeout() + source::MAX_WAIT * u32::from(waits));
        let request = Request::new(source::SERVICE, source::READ, slots::encode(question), deadline);
        source::decode(&channel.unary(request).ok()?.payload)
    }
}

impl Step {
    /// Adds the answer of a shard, as far as `count` allows without splitting a revision.
    fn take(&mut self, answer: Answer, listing: Listing, count: usize) {
        let Answer::Changes { reached, boundary, has_more } = answer else { return };
        self.is_at_end &= !has_more;
        if self.changes.is_empty() && reached.shard == FIRST_SHARD {
            self.changes = listing;
            return self.cursor.advance(reached, boundary);
        }
        let mut revision = 0;
        for change in listing.iter() {
            if self.changes.len() >= count && change.revision != revision {
                self.is_at_end = false;
                return self.cursor.advance(Position { next: change.revision, ..reached }, None);
            }
            revision = change.revision;
            self.changes
                .push(KeyChange { revision: revision | u64::from(reached.shard) << SHARD_BIT, ..change });
        }
        self.cursor.advance(reached, boundary);
    }
}

/// Calls `ask` for all positions at the same time, and returns the first result.
fn first_of<T>(positions: Vec<Position>, ask: &dyn Fn(Position) -> T) -> T {
    let (sender, results) = channel::bounded(positions.len());
    fiber_runtime::scope(|scope| {
        let sender = &sender;
        let begin = |position| scope.spawn_local(move || drop(sender.try_send(ask(position))));
        let fibers: Vec<_> = positions.into_iter().map(begin).collect();
        let first = results.recv().expect("this fiber has a sender");
        fibers.iter().for_each(|fiber| fiber.cancel());
        first
    })
}
