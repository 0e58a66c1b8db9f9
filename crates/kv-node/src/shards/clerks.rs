//! The requests of clerks in a cluster with shards.
//!
//! ```text
//!   a read                     as a command of Redis, through the router
//!   a page of keys in order    from the leaders of all shards, merged
//!   a write with a session     in the shard of that session, which may answer `Redirect`
//!   a write without one        in the shard that owns its slot
//! ```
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
use kv_protocol::slots::{FIRST_SHARD, Redirect, Routes, ShardId, Slots};
use kv_protocol::wire::proto::{self, ExecuteRequest, KvShardsClient};
use kv_store::redis::Route;
use kv_store::requests;

use super::{Backoff, Port, Shards};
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
        let mut backoff = Backoff::new(options);
        let answer = loop {
            if let Some(routes) = self.group.store.routes() {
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

    fn route_request(
        &self,
        request: &Request,
        routes: &Routes,
        sessions: ShardId,
        options: RequestOptions,
    ) -> Answer<Request> {
        let run = |call| match self.shards.run(&[Program::Single(call)], &options, Port::Plain).remove(0)? {
            Reply::Error(error) => Err(Error::from_reply(&error)),
            reply => Ok(reply),
        };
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
            let answer = if shard == routes.own.shard {
                self.dispatcher.execute_first(batch, options).remove(0)
            } else if routes.map.shards.contains_key(&shard) {
                self.dispatcher.execute_in(shard, batch, options).remove(0)
            } else {
                // It has left, or this node has an old map. The clerk asks for a newer one.
                Err(Error::refused(Refusal::LeaderUnreachable))
            };
            if Redirect::of(&answer).is_none_or(|it| it.owner.is_some()) {
                return answer;
            }
            backoff.pause()?;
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
