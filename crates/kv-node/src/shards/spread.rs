//! Commands of the plain port that need several shards. With [`Mode::Split`], each key is
//! linearizable, and the whole is not atomic. With [`Mode::Ordered`], a read of all keys is checked
//! against a second look at all shards, and a flush is refused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_process::runtime::at_once;
use kv_protocol::command::position::position;
use kv_protocol::command::{Call, Error, Program, Refusal, Reply, cursor, random};
use kv_protocol::slots::{Redirect, SLOTS, ShardId, Slots, slot};
use kv_store::redis::spec::LUA;
use kv_store::redis::{self, Spec};

use super::router::{Backoff, Mode};
use super::{Shards, command};
use crate::group::{Answer, RequestOptions};

/// The attempts at an atomic read of all shards. After the last one, the command is refused.
const READ_ATTEMPTS: usize = 4;

const NO_ATOMIC_FLUSH: &str = "CROSSSLOT a flush of all shards is not atomic: send it to the cluster port of \
     each shard, or set split_requests=on";

const NO_ATOMIC_READ: &str = "CROSSSLOT the shards kept changing while their keys were read: use SCAN, or set \
     split_requests=on";

/// The replies of all shards to one command.
#[derive(Default)]
struct Collected {
    replies: Vec<Reply>,
    /// The slots and the revision of each shard that serves slots. Empty after an error reply.
    states: Vec<Bytes>,
}

impl Collected {
    fn error(reply: Reply) -> Collected {
        Collected { replies: vec![reply], states: Vec::new() }
    }
}

fn row(program: &Program) -> (&Call, &'static Spec) {
    let call = &program.calls()[0];
    (call, redis::find(&&call.words[..]).expect("its route is that of its row"))
}

/// The answer to a write of which some parts may have had their effect.
pub(super) fn in_part(problem: impl std::fmt::Display) -> Error {
    Error::OutcomeUnknown { reason: format!("not all shards have executed the command: {problem}") }
}

impl Shards {
    /// Executes `MGET`, `MSET`, `DEL` or one of their relatives as one command for each slot.
    pub(super) fn run_multi_shard(&self, program: &Program, options: RequestOptions) -> Answer<Program> {
        let (Call { database, words }, spec) = row(program);
        let width = if spec.name == "mset" { 2 } else { 1 };
        if !(words.len() - 1).is_multiple_of(width) {
            return Ok(redis::wrong_arguments(spec.name).into());
        }
        // The words for each slot, and the indices of its keys among all.
        let mut parts: BTreeMap<u16, (Vec<Bytes>, Vec<usize>)> = BTreeMap::new();
        for (index, arguments) in words[1..].chunks(width).enumerate() {
            let part =
                parts.entry(slot(&arguments[0])).or_insert_with(|| (vec![words[0].clone()], Vec::new()));
            part.0.extend_from_slice(arguments);
            part.1.push(index);
        }
        let slots = parts.keys().copied().map(Some).collect();
        let (batch, indices): (Vec<_>, Vec<_>) = parts
            .into_values()
            .map(|(words, indices)| (Program::Single(Call { database: *database, words }), indices))
            .unzip();
        let answers =
            self.scatter(&batch, slots, RequestOptions { reply_bytes: usize::MAX, ..options }, Mode::Split);
        let has_failed = |answer: &&Answer<Program>| matches!(answer, Err(_) | Ok(Reply::Error(_)));
        if let Some(failure) = answers.iter().find(has_failed) {
            let may_have_effect = |it| !has_failed(&it) || matches!(it, Err(Error::OutcomeUnknown { .. }));
            return match failure {
                _ if !spec.writes() || !answers.iter().any(may_have_effect) => failure.clone(),
                Ok(Reply::Error(error)) => Err(in_part(error)),
                Ok(_) => unreachable!("it has failed"),
                Err(error) => Err(in_part(error)),
            };
        }
        let replies = answers.into_iter().flatten();
        if spec.name != "mget" {
            return Ok(replies.reduce(sum).expect("it has keys"));
        }
        let mut values = vec![Reply::Null; words.len() - 1];
        for (reply, indices) in replies.zip(indices) {
            indices.into_iter().zip(items(reply)).for_each(|(index, value)| values[index] = value);
        }
        Ok(Reply::Array(values))
    }

    /// Executes a command about all keys, or about all scripts, in every shard.
    pub(super) fn everywhere(
        &self,
        program: &Program,
        options: RequestOptions,
        mode: Mode,
    ) -> Answer<Program> {
        let (call, spec) = row(program);
        let replies = if spec.name == redis::DATABASE_RULES {
            // A shard without slots has a copy of the users, too.
            let run = |shard| self.run_in(shard, std::slice::from_ref(program), options).remove(0);
            at_once(self.ids(false), run).into_iter().collect::<Result<_, _>>()?
        } else if spec.has(LUA) {
            // A shard that is down runs no script, and `EVALSHA` does not find its texts.
            let run = |shard| match self.try_in(shard, program, options) {
                Err(Error::NotExecuted { .. }) if !self.is_own(shard) => None,
                answer => Some(answer),
            };
            let replies =
                at_once(self.ids(false), run).into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
            Some(replies).filter(|all| !all.is_empty()).ok_or(Error::refused(Refusal::NoLeader))?
        } else if mode == Mode::Split || spec.name == "scan" {
            // Redis promises no more for a scan than that it finds the keys which stay.
            self.for_all_slots(&command("shardslots", []), call, spec.writes(), options)?.replies
        } else if spec.writes() {
            return Ok(Reply::Error(NO_ATOMIC_FLUSH.into()));
        } else {
            self.read_at_one_moment(call, spec, options)?
        };
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        Ok(match spec.name {
            "script|kill" | "function|kill" if !replies.iter().all(is_error) => Reply::OK,
            _ if replies.iter().any(is_error) => replies.into_iter().find(is_error).expect("there is one"),
            "scan" => merge_pages(replies),
            "randomkey" => {
                let mut keys: Vec<Reply> = replies.into_iter().filter(|it| *it != Reply::Null).collect();
                if keys.is_empty() { Reply::Null } else { keys.swap_remove(random::below(keys.len())) }
            }
            "script|exists" => {
                let either =
                    |(one, other): (Reply, Reply)| if one == Reply::Integer(0) { other } else { one };
                let known = replies.into_iter().map(items);
                Reply::Array(
                    known
                        .reduce(|all, more| all.into_iter().zip(more).map(either).collect())
                        .unwrap_or_default(),
                )
            }
            _ => replies.into_iter().reduce(sum).expect("there is a shard"),
        })
    }

    /// The ids of the shards; with `has_slots`, of those that may have slots.
    pub(crate) fn ids(&self, has_slots: bool) -> Vec<ShardId> {
        let routes = self.routes().into_iter().flat_map(|routes| {
            let shards = routes.map.shards.iter();
            let shards = shards.filter(|(_, it)| !has_slots || !it.slots.is_empty() || !it.goal.is_empty());
            let target = routes.map.moving.as_ref().map(|moving| moving.to);
            let own = routes.map.shards.is_empty().then_some(routes.own.shard);
            shards.map(|(id, _)| *id).chain(target).chain(own).collect::<BTreeSet<_>>()
        });
        routes.collect()
    }

    /// Returns the replies of all shards to a read. If no shard has changed between its reply and a
    /// second look, all replies were true when the second look began.
    fn read_at_one_moment(
        &self,
        call: &Call,
        spec: &Spec,
        options: RequestOptions,
    ) -> Result<Vec<Reply>, Error> {
        let state = command("shardslots", [Bytes::from("revision")]);
        let options = RequestOptions { may_share: false, ..options };
        for _ in 0..READ_ATTEMPTS {
            let Collected { replies, states } = self.for_all_slots(&state, call, false, options)?;
            let has_random_key = spec.name == "randomkey" && replies.iter().any(|it| *it != Reply::Null);
            if states.len() <= 1
                || has_random_key
                || self.for_all_slots(&state, &state.calls()[0], false, options)?.states == states
            {
                return Ok(replies);
            }
        }
        Ok(vec![Reply::Error(NO_ATOMIC_READ.into())])
    }

    /// Executes a command in all shards until it has met each slot: a read exactly once, a flush at
    /// least once. `state` is the form of `SHARDSLOTS` that runs with it.
    fn for_all_slots(
        &self,
        state: &Program,
        call: &Call,
        writes: bool,
        options: RequestOptions,
    ) -> Result<Collected, Error> {
        let calls = vec![state.calls()[0].clone(), call.clone()];
        let program = [Program::Transaction { watched: Vec::new(), calls }];
        let mut backoff = Backoff::new(options);
        let mut met = Slots::default();
        let mut shards = self.ids(true);
        loop {
            let mut collected = Collected::default();
            let mut count = 0;
            let mut failure = None;
            for answer in at_once(shards, |shard| self.run_in(shard, &program, options).remove(0)) {
                match answer.map(|reply| <[Reply; 2]>::try_from(items(reply))) {
                    Ok(Ok([Reply::Bulk(state), reply])) if !matches!(reply, Reply::Error(_)) => {
                        let text = String::from_utf8_lossy(&state);
                        let slots: Slots =
                            text.split(' ').next().and_then(|it| it.parse().ok()).unwrap_or_default();
                        met = met.with(&slots);
                        count += slots.len();
                        collected.replies.push(reply);
                        collected.states.extend((!slots.is_empty()).then(|| state.clone()));
                    }
                    Ok(Ok([error @ Reply::Error(_), _] | [_, error])) => return Ok(Collected::error(error)),
                    Ok(Err(replies)) => return Ok(Collected { replies, states: Vec::new() }),
                    Err(error) if Redirect::of_error(&error).is_some() => {}
                    Err(error) => failure = Some(error),
                }
            }
            if met.len() == usize::from(SLOTS) && (writes || count == usize::from(SLOTS)) {
                return Ok(collected);
            }
            if let Err(error) = failure.map_or_else(|| backoff.pause_for_client(self), Err) {
                return Err(if writes && !met.is_empty() { in_part(error) } else { error });
            }
            shards = self.ids(true);
            match self.routes() {
                // The other shards may have new keys by now.
                Some(routes) if writes => {
                    let owners: BTreeSet<_> =
                        Slots::all().without(&met).iter().filter_map(|it| routes.owner(it)).collect();
                    shards.retain(|shard| owners.contains(shard));
                }
                _ => met = Slots::default(),
            }
        }
    }
}

/// The items of an array; another reply is the only one.
fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply { items } else { vec![reply] }
}

/// Adds counts, and joins lists.
fn sum(one: Reply, other: Reply) -> Reply {
    match (one, other) {
        (Reply::Integer(one), Reply::Integer(other)) => Reply::Integer(one + other),
        (Reply::Array(mut one), Reply::Array(other)) => {
            one.extend(other);
            Reply::Array(one)
        }
        (one, _) => one,
    }
}

/// All shards scan in the same order of positions. So the page ends where the shortest of theirs
/// does, and its cursor holds wherever the slots go.
fn merge_pages(pages: Vec<Reply>) -> Reply {
    let mut next = None::<u64>;
    let mut keys = Vec::new();
    for page in pages {
        let Ok([Reply::Bulk(text), found]) = <[Reply; 2]>::try_from(items(page)) else { continue };
        let end = redis::parse_integer(&text).and_then(|it| cursor::position(it as u64)).filter(|it| *it > 0);
        next = next.into_iter().chain(end).min();
        keys.extend(items(found));
    }
    keys.retain(|key| matches!(key, Reply::Bulk(key) if next.is_none_or(|next| position(key) < next)));
    Reply::Array(vec![Reply::text(next.map_or(0, cursor::from_position).to_string()), Reply::Array(keys)])
}
