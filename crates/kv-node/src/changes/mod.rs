//! `ChangeFeed`: the changes of keys after a cursor, from all shards, for the command `CHANGES`.
//!
//! ```text
//!   cursor ──► for each shard: this node, or else the other nodes ──► their log ──► next cursor
//! ```
//!
//! Changes are read from the log on disk, so writers never wait for a reader. Between two calls a
//! node keeps nothing about a reader but its first copy.
//!
//! | file | job |
//! |---|---|
//! | `reading` | one call: its options, its wait, and the rights of its user |
//! | `cursor` | the place of a reader, and how it follows slots that move |
//! | `readers` | the mark that makes the cluster keep its changes |
//! | `source`, `wire` | answers for one shard, at this node and for others |
//! | `scan`, `sieve`, `copies` | reads the log, wakes readers, and serves first copies |

mod copies;
mod cursor;
mod readers;
mod reading;
mod scan;
mod sieve;
mod source;
pub mod wire;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Spin, channel};
use fiber_runtime::time;
use kv_process::runtime::at_once;
use kv_protocol::command::{Error, Origin, Refusal, random};
use kv_protocol::slots::{FIRST_SHARD, Map, SHARD_BIT, ShardId, Slots};
use kv_protocol::wire::Tagged;
use kv_protocol::wire::programs::ORIGIN;
use kv_values::feed::{KeyChange, Listing, Selection};

use cursor::{Cursor, Position};
use readers::Readers;
pub use reading::Reading;
pub use source::ChangeSource;
use source::{Answer, Query, Question, Start};

use crate::group::LogPoint;
use crate::peers::connections::Peers;
use crate::shards::Shards;
use crate::topology::replica_sets::Topology;

/// Pause before the nodes of a shard are asked again.
const PAUSE: Duration = Duration::from_millis(10);

/// How long the changes of one shard wait for the answers of the others, beside the round trips. A
/// shard that misses this time is not waited for during [`SILENT_TIME`].
const GRACE: Duration = Duration::from_millis(200);
const SILENT_TIME: Duration = Duration::from_secs(3);

/// Why a call fails. The texts begin with the code that a client gets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    /// No node has the next changes. The text says why.
    #[error("HISTORYGONE {0}")]
    Gone(String),
    #[error("WRONGCLUSTER the cursor is from another cluster, or from before a recovery")]
    OtherCluster,
    #[error("TRYAGAIN only a node that is down may have the next changes: start it, or remove it")]
    AtDownNode,
    #[error("TRYAGAIN each node serves its limit of first copies")]
    Busy,
    /// The arguments are wrong, or the user lacks a right.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Refused(Error),
}

impl FeedError {
    /// Whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, FeedError::AtDownNode | FeedError::Busy)
            || matches!(self, FeedError::Refused(error) if error.is_transient())
    }
}

impl From<&str> for FeedError {
    fn from(line: &str) -> FeedError {
        FeedError::Invalid(line.to_owned())
    }
}

/// What a step does while no shard has a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Haste {
    /// It needs the answers of all shards.
    Insists,
    /// It takes the answers that come soon.
    Hurries,
    Waits(Instant),
}

/// The result of one step.
struct Step {
    /// Their revisions have the number of their shard, as those of watches do.
    changes: Listing,
    cursor: Cursor,
    /// The shards that may have further changes.
    behind: BTreeSet<ShardId>,
}

type Answered = Result<(Answer, Listing), FeedError>;

/// See the module's documentation.
pub struct ChangeFeed {
    source: ChangeSource,
    peers: Arc<Peers>,
    topology: Arc<Topology>,
    readers: Arc<Readers>,
    /// Until when no step waits for each shard.
    silent: Spin<BTreeMap<ShardId, Instant>>,
}

impl ChangeFeed {
    pub fn new(
        source: &ChangeSource,
        peers: &Arc<Peers>,
        shards: &Arc<Shards>,
        topology: &Arc<Topology>,
        retention: Duration,
    ) -> ChangeFeed {
        let group = Arc::clone(&source.group);
        ChangeFeed {
            source: source.clone(),
            peers: Arc::clone(peers),
            topology: Arc::clone(topology),
            readers: Arc::new(Readers {
                group,
                shards: Arc::clone(shards),
                retention,
                is_renewing: false.into(),
            }),
            silent: Spin::default(),
        }
    }

    /// Returns the cursor of a start, or that after all writes that were acknowledged before the
    /// call.
    fn first_cursor(&self, start: Option<Start>, deadline: Instant) -> Result<Cursor, FeedError> {
        let mut earlier = Vec::new();
        loop {
            let routes = self.source.group.store.routes();
            let shards =
                routes.map_or(vec![FIRST_SHARD], |routes| routes.map.shards.keys().copied().collect());
            // The shards answer at different moments. Equal answers in two rounds show one moment.
            let is_last = shards.len() == 1 || !earlier.is_empty();
            let mut positions = Vec::new();
            let mut epochs = Vec::new();
            for answer in
                at_once(&shards, |shard| self.ask_start(*shard, start.filter(|_| is_last), deadline))
            {
                if let Answer::End(position, epoch) = answer? {
                    positions.push(position);
                    epochs.push((epoch.slots, epoch.gained));
                }
            }
            let is_whole = Slots::all().is_divided_among(epochs.iter().map(|(slots, _)| slots));
            if is_whole && (shards.len() == 1 || epochs == earlier) {
                return Ok(Cursor::new(positions));
            } else if time::now() >= deadline {
                return Err(FeedError::Refused(Error::refused(Refusal::DeadlineExceeded)));
            } else if !is_whole {
                time::sleep(PAUSE);
            }
            earlier = if is_whole && !is_last { epochs } else { Vec::new() };
        }
    }

    fn ask_start(
        &self,
        shard: ShardId,
        start: Option<Start>,
        deadline: Instant,
    ) -> Result<Answer, FeedError> {
        let question = start.map_or(Question::End(shard), |start| Question::Start(shard, start));
        let mut answers = vec![self.ask(shard, &question, deadline)?.0];
        if start == Some(Start::Oldest) {
            // Another node may have older changes.
            let others = at_once(self.addresses(shard).0, |address| self.call(&address, &question));
            answers.extend(others.into_iter().flatten().map(|(answer, _)| answer));
        }
        let next = |answer: &Answer| {
            if let Answer::End(position, _) = answer { position.point.next } else { u64::MAX }
        };
        Ok(answers.into_iter().min_by_key(next).expect("there is an answer"))
    }

    /// Adds some changes after its cursor to a `step`; none if it has only passed others.
    ///
    /// # Errors
    /// The changes are gone, or there are none and some shard does not answer until `deadline`.
    fn step(
        &self,
        mut step: Step,
        selection: Selection<'_>,
        count: usize,
        mut haste: Haste,
        mut deadline: Instant,
    ) -> Result<Step, FeedError> {
        let group = &self.source.group;
        let asked = Vec::from_iter(step.cursor.positions.iter().copied().filter(Position::is_read));
        let is_raced = asked.len() > 1;
        if is_raced {
            deadline = deadline.min(time::now() + group.leader_timeout() * 2);
            if let Haste::Waits(until) = &mut haste {
                *until = (*until).min(time::now() + source::MAX_WAIT);
            }
        }
        let until = if let Haste::Waits(until) = haste { Some(until) } else { None };
        let share = if until.is_some() { count } else { count.div_ceil(asked.len()) };
        let ask = |position: Position| {
            let query = Query {
                position,
                transit: step.cursor.transit.iter().map(|(number, _)| *number).collect(),
                count: share,
                pattern: selection.pattern.map(Vec::from),
                database: selection.database,
                values: selection.values,
                waits: until.is_some(),
                wait: until.map(|until| until.saturating_duration_since(time::now())),
                is_raced,
            };
            self.ask(position.shard, &Question::Changes(query), deadline)
        };
        let mut answers = if is_raced { self.gather(&asked, haste, &ask) } else { vec![ask(asked[0])] };
        // No shard always comes first, or the others might never be within the count.
        let first = random::below(answers.len().max(1));
        answers.rotate_left(first);
        let mut refusal = None;
        let transit = step.cursor.transit.clone();
        for answer in answers {
            match answer {
                Ok((answer, listing)) => step.take(answer, listing, count),
                Err(error) if error.is_transient() => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }
        if step.cursor.transit != transit {
            // The target of a move may go on now, also if it has just answered that it cannot.
            step.behind = step.cursor.read_shards().collect();
        }
        refusal.filter(|_| step.changes.is_empty()).map_or(Ok(step), Err)
    }

    /// Asks several shards at the same time. Once there is something to report, a shard that does
    /// not answer keeps nothing from the reader.
    fn gather(
        &self,
        positions: &[Position],
        haste: Haste,
        ask: &dyn Fn(Position) -> Answered,
    ) -> Vec<Answered> {
        let after_grace = || self.source.group.call_deadline(GRACE);
        let (sender, results) = channel::bounded(positions.len());
        let mut open = BTreeSet::from_iter(positions.iter().map(|position| position.shard));
        let mut answers = Vec::new();
        let mut end = (haste == Haste::Hurries).then(after_grace);
        fiber_runtime::scope(|scope| {
            let sender = &sender;
            let begin = |it: &Position| {
                let position = *it;
                scope.spawn_local(move || drop(sender.try_send((position.shard, ask(position)))))
            };
            let fibers: Vec<_> = positions.iter().map(begin).collect();
            while !open.is_empty() {
                let now = time::now();
                let is_awaited =
                    |shard: &ShardId| self.silent.lock(|all| all.get(shard).is_none_or(|it| now >= *it));
                let result = match end {
                    None => results.recv().ok(),
                    Some(end) => results.recv_until(if open.iter().any(is_awaited) { end } else { now }).ok(),
                };
                let Some((shard, answer)) = result else {
                    let late = Vec::from_iter(open.iter().copied().filter(is_awaited));
                    self.silent.lock(|all| all.extend(late.iter().map(|shard| (*shard, now + SILENT_TIME))));
                    break;
                };
                open.remove(&shard);
                let is_final = answer.as_ref().is_err_and(|error| !error.is_transient());
                let mut is_early = false;
                if let Ok((_, listing)) = &answer {
                    self.silent.lock(|all| all.remove(&shard));
                    is_early = matches!(haste, Haste::Waits(until) if time::now() < until);
                    if haste != Haste::Insists || !listing.is_empty() {
                        end.get_or_insert_with(after_grace);
                    }
                }
                answers.push(answer);
                if is_final || is_early {
                    break;
                }
            }
            fibers.iter().for_each(|fiber| fiber.cancel());
        });
        answers
    }

    /// Asks the nodes of a shard in turn, this one first, until one has an answer. A node that is
    /// new, or has installed a snapshot, lacks changes that the others have.
    fn ask(&self, shard: ShardId, question: &Question, deadline: Instant) -> Answered {
        let group = &self.source.group;
        let refused = |reason| FeedError::Refused(Error::refused(reason));
        let gone = |reason: &str| Err(FeedError::Gone(reason.to_owned()));
        let position = if let Question::Changes(query) = question { Some(query.position) } else { None };
        loop {
            let routes = group.store.routes();
            let here = self.is_own(shard).then(|| self.source.answer(question).ok());
            // One view says which nodes are asked, and whether another one is down.
            let nodes = LazyCell::new(|| self.addresses(shard));
            let others = std::iter::once_with(|| &nodes.0).flatten();
            let mut is_gone = false;
            let mut may_pass = false;
            let mut is_busy = false;
            let mut farthest = None;
            for answer in here.into_iter().chain(others.map(|address| self.call(address, question))) {
                match answer {
                    Some((Answer::Gone, _)) => is_gone = true,
                    Some((Answer::GoneFrom(next), _)) => {
                        is_gone = true;
                        farthest = farthest.max(Some(next));
                    }
                    Some((Answer::Busy, _)) => is_busy = true,
                    Some((Answer::Lost(reason), _)) => return gone(&reason),
                    Some((Answer::Repaired, _)) => return gone("a shard was repaired"),
                    Some((Answer::OtherCluster, _)) => return Err(FeedError::OtherCluster),
                    Some(answer) => return Ok(answer),
                    None => may_pass = true,
                }
            }
            // One node may have the log up to a snapshot, and another one only the log after it.
            if let (Question::Changes(query), Some(next)) = (question, farthest) {
                let mut later = query.clone();
                later.position.point = LogPoint { next, name: 0, ..query.position.point };
                if later.position != query.position {
                    return self.ask(shard, &Question::Changes(later), deadline);
                }
            }
            let is_late = time::now() >= deadline || group.is_stopping();
            if is_busy {
                return Err(FeedError::Busy);
            } else if is_gone && !may_pass {
                let oldest = group.clock_ms().saturating_sub(self.readers.retention.as_millis() as u64);
                return match position {
                    None => gone("the changes of that time are too old, or from before the first reader"),
                    Some(Position { copy: 1.., .. }) => gone(
                        "the first copy has ended: its node has stopped, it had no call for a minute, or this is not its last cursor",
                    ),
                    Some(it) if it.point.time > oldest && nodes.1 => Err(FeedError::AtDownNode),
                    Some(_) => gone("the changes after this cursor are no longer kept"),
                };
            }
            let is_removed = |map: &Map| !map.shards.contains_key(&shard) && shard <= map.last_id;
            match routes {
                Some(routes) if is_removed(&routes.map) && (is_late || !may_pass) => {
                    return gone(
                        "the shard with the next changes was removed, and its nodes do not answer. If they start again, the cursor is served",
                    );
                }
                _ if is_late && !group.knows_shard() => return Err(refused(Refusal::Starting)),
                None if is_late && shard != FIRST_SHARD && group.is_caught_up() => {
                    return Err(FeedError::OtherCluster);
                }
                _ if is_late => return Err(refused(Refusal::NoLeader)),
                _ => time::sleep(PAUSE),
            }
        }
    }

    fn is_own(&self, shard: ShardId) -> bool {
        self.source.group.store.routes().map_or(FIRST_SHARD, |routes| routes.own.shard) == shard
    }

    /// The peer ports of the other nodes of a shard that are up, that of its leader first. If this
    /// node does not reach its leader, the member that does comes before them. It may be a witness.
    /// Also returns whether a node is down.
    fn addresses(&self, shard: ShardId) -> (Vec<String>, bool) {
        let group = &self.source.group;
        let is_own = self.is_own(shard);
        let mut set = match group.store.routes() {
            Some(routes) if is_own || routes.map.shards.contains_key(&shard) => {
                self.topology.replica_set_of(&routes, shard)
            }
            Some(routes) => {
                let retired = routes.map.retired.iter().find(|(id, _)| *id == shard);
                return (retired.map(|(_, nodes)| nodes.clone()).unwrap_or_default(), false);
            }
            // Until the node has its state, it may take the wrong shard for its own.
            None if is_own && group.knows_shard() => self.topology.description().replica_set(),
            None => return (Vec::new(), false),
        };
        set.members.retain(|member| !is_own || member.id != group.id().0);
        let is_any_down = set.members.extract_if(.., |member| set.down.contains(&member.id)).count() > 0;
        set.members.sort_by_key(|member| Some(member.id) != set.leader);
        let mut addresses = Vec::from_iter(set.members.into_iter().map(|member| member.rpc));
        if let Some(proxy) = is_own.then(|| self.topology.members.proxy_address()).flatten() {
            addresses.retain(|address| *address != proxy);
            addresses.insert(0, proxy);
        }
        (addresses, is_any_down)
    }

    /// `None` if the node cannot answer now.
    fn call(&self, address: &str, question: &Question) -> Option<(Answer, Listing)> {
        let channel = Tagged::on(self.peers.pooled_channel(address)?, ORIGIN, Some(Origin::default()));
        let group = &self.source.group;
        let waits = matches!(question, Question::Changes(Query { waits: true, .. }));
        wire::call(
            &channel,
            question,
            group.call_deadline(group.leader_timeout() + source::MAX_WAIT * u32::from(waits)),
        )
    }
}

impl Step {
    /// Adds the answer of a shard, unless that passes `count` beside the changes of others.
    fn take(&mut self, answer: Answer, listing: Listing, count: usize) {
        let Answer::Changes { reached, boundary, has_more } = answer else { return };
        self.behind.insert(reached.shard);
        if self.changes.is_empty() && reached.shard == FIRST_SHARD {
            self.changes = listing;
        } else if self.changes.is_empty() || self.changes.len() + listing.len() <= count {
            let shard = u64::from(reached.shard) << SHARD_BIT;
            listing
                .iter()
                .for_each(|it| self.changes.push(KeyChange { revision: it.revision | shard, ..it }));
        } else if !listing.is_empty() {
            return;
        }
        self.cursor.advance(reached, boundary);
        if !has_more {
            self.behind.remove(&reached.shard);
        }
    }
}
