//! Clients write to the keys that `kvctl restore` is loading. A key appears whole, in one step and
//! at most once, no acknowledged write is undone, and the report says what has happened.

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session};
use crate::backup::{Backup, elements};
use crate::client::Value;
use crate::draw::{one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;

/// The deadline of the keys with a TTL. No wrong clock reaches it.
const DEADLINE_MS: usize = 1 << 50;

/// One restore, and its keys.
struct Round<'a> {
    run: &'a Run,
    /// A list to which a client pushes.
    queue: String,
    /// A string and a list that clients delete when they see them.
    consumed: [String; 2],
    /// A set that is only read.
    watched: String,
    /// The elements of each collection in the backup.
    length: usize,
    is_forced: bool,
    is_over: Spin<bool>,
}

pub(super) fn run(run: &Run) {
    for number in (0..).take_while(|_| run.is_on()) {
        let name = |role| format!("{}{role}{number}", pick(&TAGS));
        let round = Round {
            run,
            queue: name("restored-queue"),
            consumed: [name("restored-string"), name("restored-list")],
            watched: name("restored-set"),
            length: pick(&[3, 150, 400]),
            is_forced: one_in(4),
            is_over: Spin::new(false),
        };
        round.play();
        pause(200..3000);
        while run.is_silent() {
            pause(100..500);
        }
    }
}

impl Round<'_> {
    fn play(&self) {
        let Round { queue, consumed: [string, list], watched, .. } = self;
        let old = elements(self.length);
        // Keys with a TTL may be evicted.
        let expiry =
            if self.run.evicts { String::new() } else { format!("\nPEXPIREAT {watched} {DEADLINE_MS}") };
        let backup = Backup::of(&format!(
            "RPUSH {queue} {old}\nSET {string} old\nRPUSH {list} {old}\nSADD {watched} {old}{expiry}"
        ));
        let report = Spin::new(None);
        let pushed = Spin::new(Vec::new());
        concurrently(5, |part| match part {
            0 => {
                pause(0..100);
                let result = backup.restore(&self.run.cluster.clerk(0), self.is_forced);
                tracing::debug!(?result, "a restore ends");
                report.lock(|report| *report = result.ok());
                self.is_over.lock(|is_over| *is_over = true);
            }
            1 => {
                let jobs = self.produce();
                pushed.lock(|pushed| *pushed = jobs);
            }
            2 => self.consume(string),
            3 => self.consume(list),
            _ => self.watch(),
        });
        let mut session = Session::new(self.run);
        let jobs = insist(&mut session, &format!("LRANGE {queue} 0 -1"));
        let jobs = jobs.texts();
        let has_old = jobs.first() == Some(&"old0");
        let (restored, new) = jobs.split_at(if has_old { self.length.min(jobs.len()) } else { 0 });
        assert!(!has_old || restored.join(" ") == old, "{queue} is not whole: {restored:?}");
        assert!(new.iter().all(|job| job.starts_with("new")), "{queue} ends with {new:?}");
        for job in pushed.lock(std::mem::take) {
            assert!(new.contains(&&*job), "{queue} has lost {job}: {new:?}");
        }
        if let Some((written, named)) = report.lock(Option::take) {
            tracing::info!("a restore is complete");
            assert_eq!(named, Vec::from_iter((!has_old).then_some(queue.as_bytes())), "{queue} is {jobs:?}");
            assert_eq!(written, 3 + usize::from(has_old));
            assert_eq!(insist(&mut session, &format!("SCARD {watched}")).number(), self.length);
        }
        for key in [queue, string, list, watched] {
            session.ask(&format!("DEL {key}"));
        }
    }

    /// Calls `step` until the restore has ended, and once more.
    fn repeat(&self, mut step: impl FnMut(&mut Session<'_>)) {
        let mut session = Session::new(self.run);
        let mut longest_ms = 8;
        while !self.is_over.lock(|is_over| *is_over) {
            step(&mut session);
            pause(1..longest_ms);
            longest_ms = (longest_ms + 8).min(400);
        }
        step(&mut session);
    }

    /// Returns the acknowledged jobs. With `--force`, only those after the restored ones may stay.
    fn produce(&self) -> Vec<String> {
        let command = if self.is_forced || one_in(2) { "RPUSHX" } else { "RPUSH" };
        let mut acknowledged = Vec::new();
        let mut count = 0;
        pause(0..200);
        self.repeat(|session| {
            count += 1;
            let job = format!("new{count}");
            if let Outcome::Done(Value::Integer(1..)) =
                session.ask(&format!("{command} {} {job}", self.queue))
            {
                acknowledged.push(job);
            }
        });
        acknowledged
    }

    fn consume(&self, key: &str) {
        let mut deletions = 0;
        self.repeat(|session| {
            if let Outcome::Done(reply) = session.ask(&format!("DEL {key}")) {
                deletions += reply.number();
                assert!(deletions <= 1, "{key} has come back after a client deleted it");
            }
        });
    }

    fn watch(&self) {
        let key = &self.watched;
        let deadline = if self.run.evicts { -1 } else { DEADLINE_MS as i64 };
        let whole = [self.length as i64, deadline].map(Value::Integer);
        self.repeat(|session| {
            if let Outcome::Done(seen) = session.ask(&format!("MULTI\nSCARD {key}\nPEXPIRETIME {key}\nEXEC"))
            {
                assert!(seen.items() == whole || seen.items()[0].number() == 0, "{key} has {seen:?}");
            }
        });
    }
}

/// Repeats a read until it is answered.
fn insist(session: &mut Session<'_>, request: &str) -> Value {
    loop {
        match session.ask(request) {
            Outcome::Done(reply) => return reply,
            _ => pause(50..300),
        }
    }
}
