//! What a cluster must get done during a run, and what its nodes must say about that. A client at
//! each node writes four times a second.
//!
//! | for [`LIMIT`] | fails the run |
//! |---|---|
//! | a node and a majority are sound, and the client gets no answer | a pause |
//! | the node is ready or calls the store healthy, and the client gets no answer | a false promise |
//! | the node is not ready, and the client's writes and messages arrive | a false alarm |
//! | the node calls the store unavailable, and the client gets answers | a false alarm |
//!
//! A node is *sound* while no fault hits it, and it neither loads nor replays. A node that
//! drains before a graceful shutdown serves, and must not be ready.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use crate::client::{Client, Silence};
use crate::draw::one_in;
use crate::machine::Machine;
use crate::run::Run;
use crate::simulate::concurrently;
use crate::{pace, trace};

/// It has room for a request that times out, and then for a failover.
const LIMIT: Duration = Duration::from_secs(10);

/// Pause between two looks at a node.
const PERIOD: Duration = Duration::from_millis(250);

/// Pause between two questions for the verdict.
const VERDICT_PERIOD: Duration = Duration::from_secs(2);

/// How long an answer or a message counts as current.
const FRESH: Duration = Duration::from_secs(2);

/// The most machines that join during the run and are watched, too.
const LATER_MACHINES: usize = 3;

/// Watches all members until the run ends.
pub(crate) fn demand(run: &Run) {
    concurrently(run.cluster.machines().len() + LATER_MACHINES, |index| {
        // A verdict asks all nodes, so it is expensive.
        let asks_for_verdicts = one_in(4);
        while run.is_on() {
            match run.cluster.machines().get(index).filter(|it| it.is_member()).and_then(Client::connect) {
                Some(client) => Probe::new(run, client, asks_for_verdicts).watch(),
                None => time::sleep(PERIOD),
            }
        }
    });
}

/// For how long a condition has held at each look.
#[derive(Default)]
struct Streak(Option<Duration>);

impl Streak {
    fn exceeds_limit(&mut self, holds: bool) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or_else(trace::now));
        self.0.is_some_and(|since| trace::now() - since > LIMIT)
    }
}

/// The client at one process of a node.
struct Probe<'a> {
    run: &'a Run,
    machine: Arc<Machine>,
    client: Client,
    awaits_reply: bool,
    answered: Duration,
    /// It subscribes to the client's messages while the node is not ready.
    subscriber: Option<Client>,
    /// When the newest message that it has got was sent.
    heard: Option<Duration>,
    /// The last verdict, and when the next one is due.
    verdict: (String, Duration),
    false_ready: Streak,
    false_unready: Streak,
    false_healthy: Streak,
    false_unavailable: Streak,
}

impl<'a> Probe<'a> {
    fn new(run: &'a Run, client: Client, asks_for_verdicts: bool) -> Probe<'a> {
        Probe {
            run,
            machine: Arc::clone(&client.machine),
            client,
            awaits_reply: false,
            answered: trace::now(),
            subscriber: None,
            heard: None,
            verdict: (String::new(), if asks_for_verdicts { Duration::ZERO } else { Duration::MAX }),
            false_ready: Streak::default(),
            false_unready: Streak::default(),
            false_healthy: Streak::default(),
            false_unavailable: Streak::default(),
        }
    }

    /// Returns when the connection or the run has ended, or the node is no member.
    fn watch(mut self) {
        while self.run.is_on() && self.machine.is_member() {
            let next = time::now() + PERIOD;
            let readiness = self.machine.readiness();
            self.ask_for_verdict();
            self.listen(readiness.is_err());
            let Some(is_answered) = self.write() else { return time::sleep(PERIOD) };
            self.check_pause(&readiness);
            self.check_status(&readiness, is_answered);
            time::sleep_until(next);
        }
    }

    /// Returns whether an answer has come now, or `None` if the connection is closed.
    fn write(&mut self) -> Option<bool> {
        if !self.awaits_reply {
            // The first has no effect, so the log stays silent. The second is a write in the log of
            // the node's own shard, wherever the slots are.
            if self.run.is_silent() && self.run.cluster.layout.shards == 1 && self.subscriber.is_none() {
                self.client.send("SET probe absent XX");
            } else {
                self.client.send(&format!("PUBLISH probe-{} {}", self.machine, trace::now().as_millis()));
            }
        }
        let reply = self.client.receive(PERIOD);
        self.awaits_reply = reply.is_err();
        let is_answered = match reply {
            Ok(reply) => !reply.is_unavailable(),
            Err(Silence::TimedOut) => false,
            Err(Silence::Closed) => return None,
        };
        if is_answered {
            self.answered = trace::now();
        }
        Some(is_answered)
    }

    fn listen(&mut self, is_needed: bool) {
        self.subscriber.take_if(|_| !is_needed);
        if is_needed && self.subscriber.is_none() {
            self.subscriber = Client::connect(&self.machine);
            self.subscriber.iter_mut().for_each(|it| it.send(&format!("SUBSCRIBE probe-{}", self.machine)));
        }
        while let Some(subscriber) = &mut self.subscriber {
            match subscriber.receive(Duration::ZERO) {
                Err(Silence::TimedOut) => break,
                Ok(value) if value.error_code().is_none() => {
                    if let ["message", _, sent] = value.texts()[..] {
                        self.heard = Some(Duration::from_millis(sent.parse().unwrap()));
                    }
                }
                _ => self.subscriber = None,
            }
        }
    }

    fn ask_for_verdict(&mut self) {
        if trace::now() >= self.verdict.1 {
            self.verdict = (self.machine.verdict().unwrap_or_default(), trace::now() + VERDICT_PERIOD);
        }
    }

    fn sound_since(&self, machine: &Machine) -> Duration {
        self.run.victims.repaired(machine).max(pace::loads_until(machine))
    }

    fn check_pause(&self, readiness: &Result<(), String>) {
        let members = self.run.cluster.members(self.machine.shard);
        let mut moments = Vec::from_iter(members.iter().map(|member| self.sound_since(member)));
        moments.sort_unstable();
        let since = self.answered.max(self.sound_since(&self.machine)).max(moments[members.len() / 2]);
        assert!(
            trace::now().saturating_sub(since) <= LIMIT,
            "a pause: {} and a majority are sound, but it has answered no write since {since:?}: {readiness:?}",
            self.machine
        );
    }

    fn check_status(&mut self, readiness: &Result<(), String>, is_answered: bool) {
        let machine = &self.machine;
        let is_fresh = |moment: Duration| trace::now() <= moment + FRESH;
        let runs = self.client.life.has_run_since(trace::now().saturating_sub(FRESH));
        let is_starved = runs && !is_answered;
        let is_served = is_fresh(self.answered) && self.heard.is_some_and(is_fresh);
        // The verdict is about all shards, as far as this node reaches them.
        let knows_all = self.run.cluster.layout.shards == 1 && self.sound_since(machine) <= trace::now();
        let is_contradicted = self.verdict.0 == "unavailable" && knows_all && is_fresh(self.answered);
        let terminated = self.client.life.terminated();

        let drains = terminated.is_some_and(|moment| trace::now() > moment + PERIOD);
        let is_false = drains && runs && is_answered && machine.readiness().is_ok();
        assert!(!is_false, "a false promise: {machine} is ready, and is going to stop");
        let is_false = self.false_ready.exceeds_limit(readiness.is_ok() && is_starved);
        assert!(!is_false, "a false promise: {machine} is ready, and answers no write");
        let is_false = self.false_healthy.exceeds_limit(self.verdict.0 == "healthy" && is_starved);
        assert!(!is_false, "a false promise: {machine} calls the store healthy, and answers no write");
        let is_false =
            self.false_unready.exceeds_limit(readiness.is_err() && is_served && terminated.is_none());
        assert!(!is_false, "a false alarm: {machine} serves, but {readiness:?}");
        let is_false = self.false_unavailable.exceeds_limit(is_contradicted);
        assert!(!is_false, "a false alarm: {machine} serves, but calls the store unavailable");
    }
}
