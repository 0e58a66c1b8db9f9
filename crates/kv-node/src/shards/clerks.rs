//! The requests of clerks in a cluster with shards.
//!
//! ```text
//!   a read                     as a command of Redis, through the router
//!   a page of keys in order    from the leaders of all shards, merged
//!   a write with a session     in the shard of that session, which may answer `Redirect`
//!   a write without one        in the shard that owns its slot
//! ```
//!
//! The first requests of a batch are executed together, as far as none would make the others wait
//! for a frozen slot or another shard. The clerk sends the rest again apart.
//!
//! A session records `Redirect` as an outcome. A late copy of the request could otherwise be
//! executed after the slot has returned. A removed shard must run until its clerks have gone.

use std::sync::Arc;

use bytes::Bytes;
use fiber_rpc::{Code, Status};
use kv_config::Config;
use kv_process::runtime::at_once;
use kv_protocol::command::read::{MAX_SCAN_BYTES, MAX_SCAN_KEYS};
use kv_protocol::command::{
    Call, Command, Error, Outcome, Program, Read, ReadOutcome, Refusal, Reply, Request, Response, ScanPage,
    Write, decode_answers, encode_requests,
};
use kv_protocol::slots::{FIRST_SHARD, Redirect, Routes, ShardId, Slots, slot};
use kv_protocol::wire::proto::{self, ExecuteRequest, KvShardsClient};
use kv_store::redis::Route;
use kv_store::requests;

use super::{Backoff, Shards};
use crate::forward::batch::Routed;
use crate::forward::dispatcher::Dispatcher;
use crate::forward::forwarder::Forwarder;
use crate::group::{Answer, Group, RequestOptions};

pub struct ClerkRouter {
    config: Arc<Config>,
    group: Arc<Group>,
    shards: Arc<Shards>,
    forwarder: Arc<Forwarder>,
    dispatcher: Arc<Dispatcher>,
}

impl ClerkRouter {
    pub fn new(
        config: &Arc<Config>,
        group: &Arc<Group>,
        shards: &Arc<Shards>,
        forwarder: &Arc<Forwarder>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Arc<ClerkRouter> {
        Arc::new(ClerkRouter {
            config: Arc::clone(config),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            forwarder: Arc::clone(forwarder),
            dispatcher: Arc::clone(dispatcher),
        })
    }

    /// Executes the first requests of a clerk's batch, at least one. `sessions` is the shard that
    /// has its sessions.
    pub fn route_requests(
        &self,
        batch: &[Request],
        sessions: ShardId,
        options: RequestOptions,
    ) -> Vec<Answer<Request>> {
        let Some((first, rest)) = batch.split_first() else { return Vec::new() };
        if !rest.is_empty() {
            tracing::debug!(target: "kvserver::shards::clerks", "a call has several requests");
        }
        let mut backoff = Backoff::new(options);
        let answer = loop {
            if let Some(routes) = self.group.store.routes() {
                if let Some(answers) = self.route_shared(batch, &routes, sessions, options) {
                    return answers;
                }
                break first
                    .check(&self.config.settings.limits())
                    .and_then(|()| self.route_request(first, &routes, sessions, options));
            }
            if sessions != FIRST_SHARD {
                break Err(Error::refused(Refusal::Starting));
            }
            let mut answers = self.dispatcher.execute_first(batch, options);
            // The leader is a shard already, and this node is about to learn it.
            let redirected = answers.pop_if(|last| Redirect::of(last).is_some());
            if redirected.is_none() || !answers.is_empty() {
                return answers;
            }
            if let Err(error) = backoff.pause() {
                break Err(error);
            }
        };
        let has_failed = matches!(answer, Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }));
        if !has_failed {
            return vec![answer];
        }
        let skipped = rest.iter().map(|_| Err(Error::refused(Refusal::Skipped)));
        [answer].into_iter().chain(skipped).collect()
    }

    /// Executes the first requests of a shared call: writes with sessions, or reads of one key each
    /// that this shard serves. Returns `None` if the first request is to be executed alone.
    fn route_shared(
        &self,
        batch: &[Request],
        routes: &Routes,
        sessions: ShardId,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Request>>> {
        if batch.len() == 1 {
            return None;
        }
        if batch.iter().all(|it| matches!(it, Request::Write(Command { session: Some(_), .. }))) {
            let mut answers = self.execute_in(sessions, routes, batch, options);
            answers.pop_if(|last| is_frozen(last));
            if answers.is_empty() {
                answers.push(Err(Error::refused(Refusal::Skipped)));
            }
            return Some(answers);
        }
        let limits = self.config.settings.limits();
        let reads = Vec::from_iter(batch.iter().map_while(|request| match request {
            Request::Read(read @ (Read::Get { key } | Read::Length { key })) => {
                (routes.own.serves(slot(key)) && request.check(&limits).is_ok()).then_some(read)
            }
            _ => None,
        }));
        if reads.is_empty() {
            return None;
        }
        // `Err` returns the command of a read in place of its reply.
        let programs = reads.iter().filter_map(|read| requests::read(read, Err).err()).map(Program::Single);
        let replies = self.shards.run_for_clerk(&Vec::from_iter(programs), &options);
        let answer = |(read, reply)| requests::read(read, |_| checked(reply)).map(Response::Read);
        Some(reads.into_iter().zip(replies).map(answer).collect())
    }

    fn route_request(
        &self,
        request: &Request,
        routes: &Routes,
        sessions: ShardId,
        options: RequestOptions,
    ) -> Answer<Request> {
        let run = |call| checked(self.shards.run_for_clerk(&[Program::Single(call)], &options).remove(0));
        match (request, Route::of_request(request)) {
            (Request::Read(Read::Scan { limit, .. }), _) => {
                self.page_of_all(request, *limit, options).map(ReadOutcome::Page).map(Response::Read)
            }
            (Request::Read(read), _) => requests::read(read, run).map(Response::Read),
            (Request::Write(Command { session: Some(_), .. }), _) => {
                self.write_in(sessions, request, options)
            }
            (Request::Write(Command { write: Write::Delete { keys }, .. }), Route::MultiShard) => {
                let words = [Bytes::from("del")].into_iter().chain(keys.iter().cloned()).collect();
                let count = requests::number(&run(Call { database: 0, words })?);
                Ok(Response::Written(Outcome::Count(count as u64)))
            }
            (_, Route::Slot(slot)) => {
                let mut shard = routes.owner(slot).unwrap_or(routes.own.shard);
                let mut backoff = Backoff::new(options);
                loop {
                    let answer = self.write_in(shard, request, options);
                    match Redirect::of(&answer).filter(|it| it.slot == slot).and_then(|it| it.owner) {
                        Some(owner) => shard = owner,
                        None => return answer,
                    }
                    backoff.pause()?;
                }
            }
            _ => self.write_in(FIRST_SHARD, request, options),
        }
    }

    /// Has a shard execute a write. Waits while its slot is frozen there.
    fn write_in(&self, shard: ShardId, request: &Request, options: RequestOptions) -> Answer<Request> {
        let batch = std::slice::from_ref(request);
        let mut backoff = Backoff::new(options);
        loop {
            let routes = self.group.store.routes().ok_or(Error::refused(Refusal::Starting))?;
            let answer = self.execute_in(shard, &routes, batch, options).remove(0);
            if !is_frozen(&answer) {
                return answer;
            }
            backoff.pause()?;
        }
    }

    fn execute_in(
        &self,
        shard: ShardId,
        routes: &Routes,
        batch: &[Request],
        options: RequestOptions,
    ) -> Vec<Answer<Request>> {
        if shard == routes.own.shard {
            self.dispatcher.execute_first(batch, options)
        } else if routes.map.shards.contains_key(&shard) {
            self.dispatcher.execute_in(shard, batch, options)
        } else {
            // It has left, or this node has an old map. The clerk asks for a newer one.
            vec![Err(Error::refused(Refusal::LeaderUnreachable))]
        }
    }

    /// Answers a [`Read::Scan`] from pages that together have each slot once.
    fn page_of_all(&self, request: &Request, limit: u32, options: RequestOptions) -> Result<ScanPage, Error> {
        let request = ExecuteRequest {
            batch: encode_requests(std::slice::from_ref(request)),
            read_mode: proto::ReadMode::from(options.read_mode).into(),
            ..ExecuteRequest::default()
        };
        let ask = |shard| {
            self.forwarder.ask_shard(shard, options.deadline, |channel| {
                let page = KvShardsClient::new(channel).page(&request, options.deadline).ok();
                let page = page.and_then(|page| match decode_answers(page.answers).ok()?.pop()? {
                    Ok(Response::Read(ReadOutcome::Page(keys))) => Some((page.slots.parse().ok()?, keys)),
                    _ => None,
                });
                page.ok_or(Refusal::LeaderUnreachable)
            })
        };
        let mut backoff = Backoff::new(options);
        loop {
            let answers: Vec<Result<(Slots, ScanPage), Error>> = at_once(self.shards.ids(true), ask);
            if Slots::all().is_divided_among(answers.iter().flatten().map(|(slots, _)| slots)) {
                return Ok(merge(answers.into_iter().flatten().map(|(_, page)| page), limit));
            }
            answers.into_iter().find_map(Result::err).map_or_else(|| backoff.pause(), Err)?;
        }
    }

    /// As the leader, answers a [`Read::Scan`] for the slots that this shard serves.
    pub fn own_page(&self, read: &Read, options: RequestOptions) -> Result<(Slots, ScanPage), Status> {
        let Read::Scan { after, prefix, limit, values } = read else {
            return Err(Status::invalid_argument("the request is no scan"));
        };
        let unavailable = |problem: String| Status::not_executed(Code::Unavailable, problem);
        if !self.group.leads() {
            return Err(unavailable("not the leader".to_owned()));
        }
        self.group.prepare_reads(&[read], options).map_err(|error| unavailable(error.to_string()))?;
        let pin = self.group.keys().map_err(|error| unavailable(error.to_string()))?.pin_one();
        let slots =
            pin.routes().ok_or_else(|| unavailable("this cluster is no shard".to_owned()))?.own.served();
        let page = pin.page_within(Some(&slots), after.as_ref(), prefix, *limit, *values);
        Ok((slots, page))
    }
}

/// Turns an error reply into the error of a request.
fn checked(answer: Answer<Program>) -> Answer<Program> {
    match answer? {
        Reply::Error(error) => Err(Error::from_reply(&error)),
        reply => Ok(reply),
    }
}

fn is_frozen(answer: &Answer<Request>) -> bool {
    Redirect::of(answer).is_some_and(|it| it.owner.is_none())
}

/// Joins the pages of the shards. The result ends where the first of those ends that has more keys.
fn merge(pages: impl Iterator<Item = ScanPage>, limit: u32) -> ScanPage {
    let mut all = ScanPage::default();
    let mut ends = Vec::new();
    for page in pages {
        ends.extend(page.more.then(|| page.entries.last().map(|(key, _)| key.clone())));
        all.entries.extend(page.entries);
    }
    all.entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let end = ends.into_iter().min();
    let mut bytes = 0;
    let fitting = all.entries.iter().take(limit.min(MAX_SCAN_KEYS) as usize).take_while(|(key, value)| {
        let has_room = bytes < MAX_SCAN_BYTES;
        bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        has_room && end.as_ref().is_none_or(|end| Some(key) <= end.as_ref())
    });
    let fitting = fitting.count();
    all.more = end.is_some() || fitting < all.entries.len();
    all.entries.truncate(fitting);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_page_has_no_key_after_one_that_a_shard_has_left_out() {
        let page = |keys: &[&'static str], more| ScanPage {
            entries: keys.iter().map(|key| (Bytes::from(*key), None)).collect(),
            more,
        };
        let merged =
            |more, limit| merge([page(&["a", "c"], more), page(&["b", "e"], false)].into_iter(), limit);
        assert_eq!(merged(true, 10), page(&["a", "b", "c"], true));
        assert_eq!(merged(false, 4), page(&["a", "b", "c", "e"], false));
        assert_eq!(merged(false, 2), page(&["a", "b"], true));
    }
}
