//! Job queues with each kind of blocking command, and consumers that wait, time out or leave.
//!
//! Each pushed job is delivered once, or still stored. It may be lost only if the node of a
//! consumer has died without a reply. The job must have been pushed before that death, or before a
//! request that the node had sent took a job. When the cluster is healthy, no consumer keeps
//! waiting beside a job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session, ask_healthy, connect};
use super::{POLL, PUSH_TIME};
use crate::client::{Client, Silence, Value};
use crate::draw::{below, millis, one_in, pause, pick};
use crate::machine::{Life, Machine};
use crate::run::{Run, TAGS};
use crate::simulate::{concurrently, within};
use crate::trace;

/// Commands, in which `@` is the key, `#` a job, and `%` a timeout in seconds.
#[derive(Clone, Copy)]
struct Kind {
    create: Option<&'static str>,
    push: &'static str,
    pops: &'static [&'static str],
    /// Lists the jobs that no consumer has taken.
    waiting: &'static str,
    /// Lists the jobs that stay stored when they are taken.
    kept: Option<&'static str>,
}

const LIST: Kind = Kind {
    create: None,
    push: "RPUSH @ #",
    pops: &["BLPOP @ %", "BRPOP @none @ @ %", "BLMPOP % 1 @ LEFT"],
    waiting: "LRANGE @ 0 -1",
    kept: None,
};

const KINDS: [Kind; 5] = [
    LIST,
    LIST,
    Kind {
        push: "ZADD @ 1 #",
        pops: &["BZPOPMIN @ %", "BZMPOP % 1 @ MAX"],
        waiting: "ZRANGE @ 0 -1",
        ..LIST
    },
    Kind {
        pops: &["BLMOVE @ @taken LEFT RIGHT %", "BRPOPLPUSH @ @taken %"],
        kept: Some("LRANGE @taken 0 -1"),
        ..LIST
    },
    Kind {
        create: Some("EVAL \"redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0, 'MKSTREAM')\" 1 @"),
        push: "XADD @ * name #",
        pops: &["XREADGROUP GROUP group consumer COUNT 1 BLOCK %000 STREAMS @ >"],
        waiting: "EVAL_RO \"local last = redis.call('XINFO', 'GROUPS', KEYS[1])[1][8] \
            return redis.call('XRANGE', KEYS[1], '(' .. last, '+')\" 1 @",
        kept: Some("XREADGROUP GROUP group consumer STREAMS @ 0"),
    },
];

struct Job {
    pushed: Duration,
    outcome: Outcome,
    deliveries: usize,
}

/// A blocking command that has had no complete reply.
struct BrokenWait {
    began: Duration,
    ended: Duration,
    machine: Arc<Machine>,
    life: Arc<Life>,
    /// The consumer has left in the middle of its reply.
    was_replying: bool,
}

/// A request of a node that has taken a job when the leader executed it.
struct Take {
    host: String,
    sent: Duration,
    executed: Duration,
}

struct Queue<'a> {
    run: &'a Run,
    kind: Kind,
    key: String,
    jobs: Spin<Vec<Job>>,
    broken: Spin<Vec<BrokenWait>>,
    is_drained: Spin<bool>,
}

pub(super) fn run(run: &Run) {
    concurrently(2, |number| {
        let queue = Queue {
            run,
            kind: pick(&KINDS),
            key: format!("{}queue{number}", pick(&TAGS)),
            jobs: Spin::default(),
            broken: Spin::default(),
            is_drained: Spin::new(false),
        };
        queue.create();
        concurrently(2 + below(5), |client| if client == 0 { queue.produce() } else { queue.consume() });
        queue.check();
    });
}

fn jobs_in(reply: &Value) -> Vec<usize> {
    reply.texts().iter().filter_map(|text| text.strip_prefix("job")?.parse().ok()).collect()
}

impl Queue<'_> {
    fn command(&self, template: &str) -> String {
        template.replace('@', &self.key)
    }

    fn list(&self, template: &str) -> Vec<usize> {
        jobs_in(&ask_healthy(self.run, &self.command(template)))
    }

    fn create(&self) {
        let Some(create) = self.kind.create else { return };
        while !matches!(Session::new(self.run).ask(&self.command(create)), Outcome::Done(_)) {
            pause(10..200);
        }
    }

    fn produce(&self) {
        let mut session = Session::new(self.run);
        while self.run.is_on() {
            let first = self.jobs.lock(|jobs| jobs.len());
            let numbers = first..first + pick(&[1, 1, 3]);
            let job = |_| Job { pushed: trace::now(), outcome: Outcome::Unknown, deliveries: 0 };
            self.jobs.lock(|jobs| jobs.extend(numbers.clone().map(job)));
            let push = |number| self.command(self.kind.push).replace('#', &format!("job{number}"));
            let pushes: Vec<String> = numbers.clone().map(push).collect();
            let outcomes = session.pipeline(&pushes.iter().map(String::as_str).collect::<Vec<_>>());
            for (number, outcome) in numbers.zip(outcomes) {
                self.jobs.lock(|jobs| jobs[number].outcome = outcome);
            }
            pause(1..600);
        }
        let mut left = self.list(self.kind.waiting);
        while !left.is_empty() {
            left = within(PUSH_TIME, || {
                let waiting = self.list(self.kind.waiting);
                let problem = || format!("consumers wait beside the jobs {left:?} of {}", self.key);
                (waiting != left).then_some(waiting).ok_or_else(problem)
            });
        }
        self.is_drained.lock(|is_drained| *is_drained = true);
    }

    fn is_drained(&self) -> bool {
        self.is_drained.lock(|is_drained| *is_drained)
    }

    fn consume(&self) {
        let pop = self.command(pick(self.kind.pops)).replace('%', pick(&["0", "0", "1", "2"]));
        let pop = pop.replace("BLOCK 0000", "BLOCK 0");
        let leaves = one_in(3);
        while !self.is_drained() {
            let mut client = connect(self.run);
            while !self.is_drained() {
                client.send(&pop);
                let stay = (leaves && self.run.is_on()).then(|| millis(pick(&[0..20, 20..1000])));
                let Some(reply) = self.wait(&mut client, stay) else { break };
                assert_ne!(reply.error_code(), Some("UNKNOWN"), "{client} still waits, and gets {reply:?}");
                let Outcome::Done(reply) = Outcome::of(reply) else { break };
                for number in jobs_in(&reply) {
                    self.jobs.lock(|jobs| jobs[number].deliveries += 1);
                }
                pause(0..30);
            }
            drop(client);
            pause(10..200);
        }
    }

    /// Waits for a reply, and leaves after `stay`.
    fn wait(&self, client: &mut Client, stay: Option<Duration>) -> Option<Value> {
        let began = trace::now();
        loop {
            match client.receive(stay.unwrap_or(POLL)) {
                Ok(reply) => return Some(reply),
                Err(Silence::TimedOut) if stay.is_some() => tracing::debug!("a consumer leaves"),
                Err(Silence::TimedOut) if !self.is_drained() => continue,
                Err(_) => {}
            }
            let wait = BrokenWait {
                began,
                ended: trace::now(),
                machine: Arc::clone(&client.machine),
                life: Arc::clone(&client.life),
                was_replying: client.has_partial_value(),
            };
            self.broken.lock(|broken| broken.push(wait));
            return None;
        }
    }

    /// Reads the takes from this queue in the logs of the nodes.
    fn takes(&self) -> Vec<Take> {
        let key = format!("\"{}\"", self.key);
        let mut requests = BTreeMap::new();
        let mut takes = Vec::new();
        for event in trace::request_events() {
            let id = event.fields["request_id"].clone();
            match event.message.as_str() {
                "a blocking command is sent to the leader" if event.fields["keys"].contains(&key) => {
                    requests.insert(id, (event.host, event.time));
                }
                "a blocking command is answered without waiting" if event.fields["takes"] == "true" => {
                    takes.extend(requests.remove(&id).map(|(host, sent)| Take {
                        host,
                        sent,
                        executed: event.time,
                    }));
                }
                _ => {}
            }
        }
        takes
    }

    fn check(&self) {
        let jobs = self.jobs.lock(std::mem::take);
        let mut takes = self.takes();
        // Each of these explains the loss of one job that was pushed until then.
        let mut deaths: Vec<Duration> = self
            .broken
            .lock(|broken| broken.iter().rev().filter_map(|wait| wait.death(&mut takes)).collect());
        deaths.sort_unstable();
        // The jobs of the last consumers may be on their way back.
        within(PUSH_TIME, || {
            let waiting = self.list(self.kind.waiting);
            let kept = self.kind.kept.map(|kept| self.list(kept));
            let mut deaths = deaths.iter();
            for (number, job) in jobs.iter().enumerate() {
                let count = |list: &Vec<usize>| list.iter().filter(|other| **other == number).count();
                let taken = kept.as_ref().map_or(job.deliveries, count);
                let copies = taken + count(&waiting);
                let name = || format!("job{number} of {}, pushed at {:?},", self.key, job.pushed);
                assert!(job.deliveries <= taken, "{} is delivered {} times", name(), job.deliveries);
                assert!(
                    copies <= usize::from(!job.outcome.is_not_executed()),
                    "{} exists {copies} times",
                    name()
                );
                if copies == 0 && matches!(job.outcome, Outcome::Done(_)) {
                    let death = deaths.find(|death| **death >= job.pushed);
                    if kept.is_some() || death.is_none() {
                        return Err(format!("{} is lost", name()));
                    }
                    tracing::debug!("a job is lost with the node of its consumer");
                }
            }
            Ok(())
        });
    }
}

impl BrokenWait {
    /// If the client or its node has died while a reply may have been on its way: the last moment
    /// at which both were there. If one of `takes` is of that node and later than its death, this
    /// removes it, and returns its time instead.
    fn death(&self, takes: &mut Vec<Take>) -> Option<Duration> {
        if self.was_replying {
            return Some(self.ended);
        }
        let died = self.life.died()?;
        let is_late = |take: &Take| {
            take.host == self.machine.host.name()
                && (self.began..=died).contains(&take.sent)
                && take.executed > died
        };
        let late = takes.iter().position(is_late).map(|index| takes.swap_remove(index));
        Some(late.map_or(died.min(self.ended), |take| take.executed))
    }
}
