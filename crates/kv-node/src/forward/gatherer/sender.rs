//! `Sender`: lets clients join a shared job, sends it, and wakes its members. It has a fiber of its
//! own, because each connection may be killed meanwhile.
//!
//! A wake-up of the worker costs about as much CPU time as the command that it reads. So while a
//! crowd of writers has to wait anyway, the sender [defers](fiber_runtime::defer_io) their input.
//! That delays all sockets of the worker, so it must have no other jobs, and its node no peers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{defer_io, time};
use kv_protocol::command::{Error, Program, Refusal};
use kv_values::budget::{Part, SMALL_BYTES};
use kv_values::tunable::Tunable;

use super::pace::MAX_WAIT;
use super::{Gatherer, Key, Kind, Lane, SharedJob};
use crate::group::{Answer, Operation, Operations};

/// Few requests arrive at once in the simulator, so there each job stays open for this time.
const DELAY_MICROS: Tunable = Tunable::new(0, &[0, 2000, 20_000]);

/// The longest deferral during a flight: about the fsync of a fast disk.
const FLIGHT_DEFERRAL: Duration = Duration::from_micros(300);

/// The deferral for each client that a job still expects, and its limit.
const CLIENT_DEFERRAL: Duration = Duration::from_micros(4);
const MAX_CLIENTS_DEFERRAL: Duration = Duration::from_micros(100);

/// Fewer clients are not worth a timer.
const MIN_DEFERRED_CLIENTS: Tunable = Tunable::new(3, &[3, 1]);

/// Clients that arrive closer together keep the worker busy, so their job waits for more of them.
const DENSE_GAP: Duration = Duration::from_micros(20);

/// The most nodes of a cluster that defers input. In the simulator, a deferral delays no socket.
const MAX_NODES: Tunable = Tunable::new(1, &[1, 9]);

pub(super) struct Sender {
    pub(super) gatherer: Gatherer,
    pub(super) key: Key,
    pub(super) lane: Rc<Lane>,
    pub(super) job: Rc<SharedJob>,
}

impl Sender {
    pub(super) fn run(self) {
        if self.is_open() {
            self.gather();
        }
        if self.is_open() {
            self.lane.open.take();
        }
        self.lane.last_members.set(self.members());
        let _flight = self.lane.begin_flight(self.members());
        let expects_input =
            self.lane.late_clients.get() >= MIN_DEFERRED_CLIENTS.get() && !self.job.has_enough();
        let _deferral = (expects_input && self.may_defer()).then(|| defer_io(FLIGHT_DEFERRAL));
        let end = self.send().map(|answers| self.keep(answers));
        let unsent = self.job.programs.borrow().len();
        assert_eq!(unsent, 0, "programs have joined a job after it was sent");
        self.job.end.set(end).expect("a job ends once");
    }

    fn is_open(&self) -> bool {
        self.lane.open.borrow().as_ptr() == Rc::as_ptr(&self.job)
    }

    fn members(&self) -> usize {
        self.job.members.borrow().len()
    }

    /// Whether all input of the worker is likely to be writes for this lane.
    fn may_defer(&self) -> bool {
        let Sender { gatherer: Gatherer { group, .. }, lane, .. } = self;
        let has_no_peers =
            || group.replica.get().is_some_and(|it| it.members().members().len() <= MAX_NODES.get());
        lane.waits
            && lane.is_crowded()
            && lane.has_worker()
            && group.store.routes().is_none()
            && has_no_peers()
    }

    /// Lets the connections join that are ready.
    fn gather(&self) {
        match DELAY_MICROS.get() {
            0 if matches!(self.key.kind, Kind::Writes | Kind::Scripts) => self.gather_writes(),
            0 if self.lane.is_crowded() => fiber_runtime::yield_last(),
            // A new fiber starts after a few others. If none of these has joined, the ready fibers
            // have other work, and a read does not wait for them.
            0 if self.members() == 1 => {}
            0 => fiber_runtime::yield_now(),
            micros => time::sleep(Duration::from_micros(micros as u64)),
        }
    }

    /// Lets writes join as long as they keep arriving. One that came a moment later would cost an
    /// fsync of its own.
    fn gather_writes(&self) {
        let Sender { lane, job, .. } = self;
        let until = job.opened + MAX_WAIT;
        if self.wants_more() && lane.pace.borrow().has_flight() {
            tracing::debug!(target: "kvserver::forward::gatherer", "a job waits for the job before it");
            job.wait(until);
        }
        let awaited = lane.pace.borrow().awaits_until(self.members(), job.opened);
        if let Some(expected_by) = awaited.filter(|_| self.wants_more()) {
            tracing::debug!(
                target: "kvserver::forward::gatherer",
                "a job waits for the clients of the job before it"
            );
            self.await_clients(until.min(expected_by), until);
        }
        loop {
            let before = self.members();
            fiber_runtime::yield_last();
            let goes_on = self.members() >= 2 * before || (self.members() > before && time::now() < until);
            if !goes_on || !self.wants_more() {
                return;
            }
        }
    }

    fn wants_more(&self) -> bool {
        self.lane.waits && self.is_open() && !self.job.has_enough()
    }

    /// Waits until the expected clients have joined, or until `expected_by`. A dense stream of
    /// clients extends that up to `limit`.
    fn await_clients(&self, expected_by: Instant, limit: Instant) {
        if !self.may_defer() {
            return self.job.wait(expected_by);
        }
        // Some are in their sockets already.
        fiber_runtime::yield_last();
        let mut has_gained = true;
        loop {
            let missing = self.lane.pace.borrow().missing(self.members());
            let now = time::now();
            let until = (self.job.opened + DENSE_GAP * self.members() as u32).clamp(expected_by, limit);
            if missing == 0 || now >= until || !self.wants_more() {
                return;
            }
            if !has_gained || missing < MIN_DEFERRED_CLIENTS.get() || !self.lane.has_worker() {
                return self.job.wait(until);
            }
            tracing::debug!(target: "kvserver::forward::gatherer", "a job defers the input of its clients");
            let length = MAX_CLIENTS_DEFERRAL.min(CLIENT_DEFERRAL * missing as u32);
            let _deferral = defer_io(length);
            let before = self.members();
            self.job.wait(until.min(now + length));
            has_gained = self.members() > before;
        }
    }

    fn send(&self) -> Result<Vec<Answer<Program>>, Error> {
        let Sender { gatherer: Gatherer { dispatcher, .. }, job, key, .. } = self;
        let mut options = job.options;
        options.origin.is_shared = self.members() > 1;
        if options.origin.is_shared {
            tracing::debug!(
                target: "kvserver::forward::gatherer",
                "a job has the batches of several clients"
            );
        }
        // No attempt begins for a client that is gone. The others then go on without it.
        let refusal = || {
            let members = job.members.borrow();
            let is_killed = Rc::strong_count(job) <= members.len();
            let clients = members.iter().map(|member| member.client);
            (is_killed || dispatcher.clients().has_any_left(clients, job.opened)).then_some(Refusal::Skipped)
        };
        // They are dropped before their connections go on, which use the memory again.
        let programs = Arc::new(job.programs.take());
        let answers = dispatcher.dispatch(key.to, &Operations::shared(&programs), options, &refusal);
        Arc::into_inner(programs).iter_mut().for_each(Program::drop_all);
        answers
    }

    fn keep(&self, answers: Vec<Answer<Program>>) {
        if answers.iter().map(Program::answer_bytes).sum::<usize>() >= SMALL_BYTES {
            let bytes = answers.iter().map(Program::answer_memory).sum();
            self.job.charge.set(Some(self.gatherer.group.store.budget.charge(Part::Replies).of(bytes)));
        }
        self.job.answers.replace(answers.into_iter().map(Some).collect());
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        // The job has no end only if this fiber is cancelled.
        self.job.end.get_or_init(|| Err(Error::OutcomeUnknown { reason: "the node stopped".to_owned() }));
        self.job.members.borrow().iter().for_each(|member| member.fiber.unpark());
    }
}
