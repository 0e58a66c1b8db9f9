//! Asks the workers of a runtime for their fibers, on a separate thread.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant};

use super::capture::{Capture, Record, Wanted};
use super::interrupt::{self, Interrupted};
use super::report::{Answer, FiberDump, FiberState, RuntimeDump, WorkerDump};
use super::symbols::{Backtrace, Symboliser};
use crate::engine::fiber::header::Phase;
use crate::engine::scheduler::port::{Control, Port, State};
use crate::engine::scheduler::shared::Shared;
use crate::engine::scheduler::worker::Worker;
use crate::spin::Spin;

/// How long a worker may take to answer before its thread is interrupted. A worker whose fibers
/// yield answers in a tenth of a millisecond, if the system lets it run.
const TIMEOUT: Duration = Duration::from_millis(200);

/// How long a worker may take to answer if it ran no fiber when it was interrupted, or could not be
/// interrupted.
const LONG_TIMEOUT: Duration = Duration::from_secs(2);

/// A capture on its way to a worker and back.
struct Request {
    /// `None` while the worker fills the capture, and after the asking thread has given up.
    capture: Spin<Option<Capture>>,
    answered: AtomicBool,
    asker: Thread,
}

impl Request {
    /// Fills the capture on the worker's thread, if it is still wanted.
    fn answer(&self, worker: &Worker) {
        if let Some(mut capture) = self.capture.lock(Option::take) {
            capture.fill(worker);
            self.capture.lock(|slot| {
                *slot = Some(capture);
                // Release pairs with the Acquire in `ask`. The flag is set under the lock, so a
                // thread that finds the capture knows whether it is full.
                self.answered.store(true, Ordering::Release);
            });
            self.asker.unpark();
        }
    }
}

/// Sends a request and waits for the answer. Returns `None` if the worker has not begun to answer
/// in time.
fn ask(port: &'static Port, capture: Capture, timeout: Duration) -> Option<Capture> {
    let request = Arc::new(Request {
        capture: Spin::new(Some(capture)),
        answered: AtomicBool::new(false),
        asker: std::thread::current(),
    });
    let sent = request.clone();
    port.send(Control::Visit(Box::new(move |worker| sent.answer(worker))));
    let began = Instant::now();
    while !request.answered.load(Ordering::Acquire) {
        let left = timeout.saturating_sub(began.elapsed());
        if left.is_zero()
            && let Some(capture) = request.capture.lock(Option::take)
        {
            // The capture is in the request, so the worker has either not begun or has just
            // answered. While the worker fills the capture, the request holds none.
            return request.answered.load(Ordering::Acquire).then_some(capture);
        }
        std::thread::park_timeout(left.max(Duration::from_millis(1)));
    }
    request.capture.lock(Option::take)
}

/// Describes every fiber of a runtime. This blocks the thread, so fibers must not call it.
pub(super) fn collect(shared: &Shared, symboliser: &mut Symboliser) -> RuntimeDump {
    let mut dump = RuntimeDump {
        name: shared.config().name.clone(),
        workers: Vec::with_capacity(shared.ports().len()),
        fibers: Vec::new(),
        unlisted: 0,
    };
    for (index, &port) in shared.ports().iter().enumerate() {
        let answer = if port.state() == State::Away || port.thread() == 0 {
            Answer::Away
        } else {
            collect_worker(port, index, symboliser, &mut dump.fibers)
        };
        dump.workers.push(WorkerDump { index, answer });
    }
    // A fiber that started while its worker was asked may have been seen twice.
    let started: HashSet<u64> =
        dump.fibers.iter().filter(|fiber| fiber.worker.is_some()).map(|fiber| fiber.id).collect();
    dump.fibers.retain(|fiber| fiber.worker.is_some() || !started.contains(&fiber.id));
    let alive = shared.metrics().alive();
    dump.unlisted = alive.saturating_sub(dump.fibers.len() as u64);
    dump
}

fn collect_worker(
    port: &'static Port,
    index: usize,
    symboliser: &mut Symboliser,
    fibers: &mut Vec<FiberDump>,
) -> Answer {
    let mut stuck = false;
    let mut from = 0;
    loop {
        let wanted = Wanted::All(from);
        let mut capture = Capture::new(wanted);
        let answered = if stuck { None } else { ask(port, capture, TIMEOUT) };
        capture = match answered {
            Some(capture) => capture,
            None => {
                capture = Capture::new(wanted);
                if interrupt::capture(port, &mut capture) == Interrupted::Filled {
                    stuck = true;
                    capture
                } else if let Some(capture) = ask(port, capture, LONG_TIMEOUT) {
                    // The worker was between two fibers, so it is slow but not stuck.
                    capture
                } else {
                    return unreachable_worker(port, index, fibers);
                }
            }
        };
        for record in &capture.records {
            fibers.push(describe(record, &capture, Some(index), symboliser));
        }
        match capture.next {
            Some(next) => from = next,
            None if stuck => return Answer::Interrupted,
            None => return Answer::Answered,
        }
    }
}

/// Describes a worker that neither answers nor can be interrupted. Only the fiber that it resumed
/// last is known.
fn unreachable_worker(port: &'static Port, index: usize, fibers: &mut Vec<FiberDump>) -> Answer {
    if let Some((id, name)) = port.running.identify() {
        fibers.push(FiberDump {
            id,
            name,
            state: FiberState::Running,
            worker: Some(index),
            backtrace: Backtrace::default(),
        });
    }
    Answer::Silent
}

/// Converts a record into the description of its fiber.
pub(super) fn describe(
    record: &Record,
    capture: &Capture,
    worker: Option<usize>,
    symboliser: &mut Symboliser,
) -> FiberDump {
    let state = match record.phase {
        Phase::Unstarted => FiberState::NotStarted,
        Phase::Ready => FiberState::Ready,
        Phase::Running | Phase::Done => FiberState::Running,
        Phase::Parked => {
            FiberState::Parked { waits_for: record.label, since: Duration::from_nanos(record.waited) }
        }
    };
    FiberDump {
        id: record.id,
        name: record.name.as_ref().map(|name| name.text().to_owned()),
        state,
        worker: worker.filter(|_| record.phase != Phase::Unstarted),
        backtrace: record
            .stack
            .as_ref()
            .map(|stack| symboliser.backtrace(capture, stack))
            .unwrap_or_default(),
    }
}

/// Captures the fibers of the calling thread's own worker. A simulation needs this, because it has
/// no other thread that could ask.
pub(super) fn collect_own(worker: &Worker) -> Vec<Capture> {
    let mut captures = Vec::new();
    let mut from = 0;
    loop {
        let mut capture = Capture::new(Wanted::All(from));
        capture.fill(worker);
        let next = capture.next;
        captures.push(capture);
        match next {
            Some(next) => from = next,
            None => return captures,
        }
    }
}
