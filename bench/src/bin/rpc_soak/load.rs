//! The calls: numbered, of several kinds, each with exactly one of four outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bench_kit::splitmix::SplitMix64;
use bytes::Bytes;
use fiber_rpc::stream::ClientStream;
use fiber_rpc::{CallError, CallOptions, Caller, Channel, Request};
use fiber_runtime::{spawn, time};

use crate::ledger::{Ended, Outcome};
use crate::server::SERVICE;

pub(crate) struct Load {
    pub(crate) channels: Vec<Channel>,
    pub(crate) ended: Ended,
    issued: AtomicU64,
    stopping: AtomicBool,
    /// Replies that belong to other calls.
    pub(crate) mixed_up: AtomicU64,
}

impl Load {
    pub(crate) fn new(channels: Vec<Channel>, ended: Ended) -> Arc<Load> {
        Arc::new(Load {
            channels,
            ended,
            issued: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            mixed_up: AtomicU64::new(0),
        })
    }

    /// Runs a number of callers until [`stop`](Self::stop), and waits for them.
    pub(crate) fn run(self: &Arc<Load>, callers: u64, seed: u64) -> std::io::Result<()> {
        let callers: Vec<_> = (0..callers)
            .map(|caller| {
                let (load, random) = (Arc::clone(self), SplitMix64::new(seed ^ (caller + 1)));
                spawn(move || load.call(random))
            })
            .collect();
        for caller in callers {
            caller.join().map_err(|error| std::io::Error::other(error.to_string()))??;
        }
        self.ended.finish()
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn issued(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    /// Body of one caller.
    fn call(&self, mut random: SplitMix64) -> std::io::Result<()> {
        while !self.stopping.load(Ordering::Relaxed) {
            let number = self.issued.fetch_add(1, Ordering::Relaxed) + 1;
            let made = if random.chance(0.1) {
                self.stream(number, &mut random)
            } else {
                self.unary(number, &mut random)
            };
            let outcome = match made {
                Ok(()) => Outcome::Ok,
                Err(error) if error.is_not_executed() => Outcome::NotExecuted,
                Err(CallError::Remote(_)) => Outcome::Failed,
                Err(_) => Outcome::Unknown,
            };
            self.ended.note(number, outcome)?;
            // The test needs a moderate load for a long time, and not a flood of failures while the
            // peer is down.
            let pause = if outcome == Outcome::NotExecuted { 20_000 } else { random.below(10_000) };
            time::sleep(Duration::from_micros(pause));
        }
        Ok(())
    }

    fn unary(&self, number: u64, random: &mut SplitMix64) -> Result<(), CallError> {
        let (method, size, timeout) = match random.below(100) {
            0..30 => ("inline", random.below(2_000), 5_000),
            30..50 => ("local", random.below(2_000), 5_000),
            50..80 => ("fiber", random.below(2_000), 5_000),
            80..85 => ("fiber", 100_000, 5_000),
            85 => ("local", 1_000_000, 10_000),
            86..91 => ("sleep", 1 + random.below(50), 5_000),
            // In most cases the deadline is too short.
            91..95 => ("sleep", 1 + random.below(50), 10),
            _ => ("refuse", random.below(100), 5_000),
        };
        let mut payload = Vec::with_capacity(8 + size as usize);
        payload.extend(number.to_le_bytes());
        // The first byte after the number is the duration of a sleep.
        payload.resize(8 + size as usize, size as u8);
        let payload = Bytes::from(payload);
        let options = CallOptions::within(Duration::from_millis(timeout));
        let channel = &self.channels[random.below(self.channels.len() as u64) as usize];
        let reply = channel.unary(Request::new(SERVICE, method, payload.clone(), options))?;
        if reply.payload != payload {
            self.mixed_up.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Sends a stream of messages that all come back; the first one contains the number.
    fn stream(&self, number: u64, random: &mut SplitMix64) -> Result<(), CallError> {
        let channel = &self.channels[random.below(self.channels.len() as u64) as usize];
        let options = CallOptions::within(Duration::from_secs(10));
        let ClientStream { sender, mut receiver } =
            channel.open(Request::new(SERVICE, "stream", Bytes::new(), options))?;
        for message in 0..1 + random.below(10) {
            let mut payload = number.to_le_bytes().to_vec();
            payload.resize(8 + random.below(20_000) as usize, message as u8);
            let payload = Bytes::from(payload);
            sender.send(payload.clone()).map_err(|error| after(message, error))?;
            if receiver.recv().map_err(|error| after(message, error))? != Some(payload) {
                self.mixed_up.fetch_add(1, Ordering::Relaxed);
            }
        }
        sender.finish().map_err(|error| after(1, error))?;
        match receiver.recv().map_err(|error| after(1, error))? {
            None => Ok(()),
            Some(_) => {
                self.mixed_up.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
        }
    }
}

/// Converts the error of a stream into that of its call: once a message has come back, the service
/// has seen the call.
fn after(messages: u64, error: CallError) -> CallError {
    match error {
        CallError::NotSent { peer, .. } if messages > 0 => {
            CallError::OutcomeUnknown { peer, reason: fiber_rpc::Unknown::Closed }
        }
        // A status may arrive before the service saw the first message, for example while the
        // connection drains.
        CallError::Remote(status) if !status.is_not_started() => CallError::OutcomeUnknown {
            peer: ([0, 0, 0, 0], 0).into(),
            reason: fiber_rpc::Unknown::BadReply { cause: status.to_string().into() },
        },
        error => error,
    }
}
