//! `Session`: an application's connection to any node, and what a reply says about its command.

use std::time::Duration;

use crate::client::{Client, Silence, Value};
use crate::draw::{below, millis, one_in, pause, pick};
use crate::run::Run;
use crate::trace;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done(Value),
    /// Not executed, and neither is the rest of its pipeline.
    Refused,
    /// Not executed, for lack of memory or disk space. Its pipeline goes on.
    Rejected,
    /// Executed at most once.
    Unknown,
}

impl Outcome {
    /// Panics for an error that no fault explains.
    pub(super) fn of(reply: Value) -> Outcome {
        let Value::Error(text) = &reply else { return Outcome::Done(reply) };
        let code = reply.error_code().unwrap();
        tracing::debug!(text, "a client gets {code}");
        match code {
            "UNKNOWN" => Outcome::Unknown,
            _ if reply.is_unavailable() => Outcome::Refused,
            "OOM" | "EXECABORT" => Outcome::Rejected,
            _ if text.contains("is full") => Outcome::Rejected,
            _ => panic!("a client gets the error {text}"),
        }
    }

    pub(super) fn is_not_executed(&self) -> bool {
        matches!(self, Outcome::Refused | Outcome::Rejected)
    }
}

pub(super) struct Session<'a> {
    run: &'a Run,
    client: Option<Client>,
    /// The client closes its connection if a pipeline takes longer.
    timeout: Option<Duration>,
}

impl<'a> Session<'a> {
    pub(super) fn new(run: &'a Run) -> Session<'a> {
        Session { run, client: None, timeout: one_in(2).then(|| millis(500..3000)) }
    }

    pub(super) fn client(&mut self) -> &mut Client {
        self.client.get_or_insert_with(|| connect(self.run))
    }

    pub(super) fn is_connected(&self) -> bool {
        self.client.is_some()
    }

    pub(super) fn close(&mut self) {
        self.client = None;
    }

    /// Sends a command, or the lines of a transaction, and returns the outcome of the last line.
    pub(super) fn ask(&mut self, request: &str) -> Outcome {
        self.pipeline(&[request]).remove(0)
    }

    /// Sends such requests in one write. Checks that a running node answers in time.
    pub(super) fn pipeline(&mut self, requests: &[&str]) -> Vec<Outcome> {
        while self.run.is_silent() {
            pause(100..500);
        }
        let (run, timeout) = (self.run, self.timeout);
        let client = self.client();
        client.send(&requests.join("\n"));
        let mut outcomes = Vec::new();
        let mut receive = || {
            let began = trace::now();
            // The limit grows with the round trip.
            let left = || timeout.unwrap_or(run.longest_request()).saturating_sub(trace::now() - began);
            let mut reply = client.receive(left());
            while reply == Err(Silence::TimedOut) && !left().is_zero() {
                reply = client.receive(left());
            }
            if reply == Err(Silence::TimedOut) {
                tracing::debug!("a client times out");
                let is_late = timeout.is_none() && client.life.has_run_since(began);
                assert!(!is_late, "{client} has had no reply since {began:?}: {requests:.80?}");
            }
            reply
        };
        for request in requests {
            let Ok(last) = request.lines().try_fold(Value::Null, |_, _| receive()) else { break };
            outcomes.push(Outcome::of(last));
        }
        let has_failed = outcomes.iter().any(|outcome| !matches!(outcome, Outcome::Done(_)));
        if outcomes.len() < requests.len() || one_in(if has_failed { 2 } else { 50 }) {
            self.close();
        }
        outcomes.resize(requests.len(), Outcome::Unknown);
        outcomes
    }
}

/// Connects to any node that listens, also a removed one.
pub(super) fn connect(run: &Run) -> Client {
    loop {
        if let Some(client) = Client::connect(&pick(&run.cluster.machines())) {
            return client;
        }
        pause(10..100);
    }
}

/// Executes a request after the run, when each member must answer without an error.
#[track_caller]
pub(super) fn ask_healthy(run: &Run, request: &str) -> Value {
    let mut client = pick(&run.cluster.data_members(below(run.cluster.layout.shards))).connect();
    let reply = client.call(request);
    assert!(reply.error_code().is_none(), "{client} of a healthy cluster gets {reply:?} for {request}");
    reply
}
