//! The scheduler's shared parts as shipped, around a worker that runs fibers without stacks.

#[path = "../../../src/engine/scheduler/idle.rs"]
pub(crate) mod idle;
#[path = "../../../src/engine/scheduler/inbox.rs"]
pub(crate) mod inbox;
#[path = "../../../src/engine/scheduler/port.rs"]
pub(crate) mod port;
#[path = "../../../src/engine/scheduler/run_queues/ring.rs"]
pub(crate) mod ring;
#[path = "../../../src/engine/scheduler/running.rs"]
pub(crate) mod running;
#[path = "../../../src/engine/scheduler/shared.rs"]
pub(crate) mod shared;

pub(crate) mod worker;

pub(crate) mod run_queues {
    //! The run queues that `idle.rs` knows.

    use crate::engine::fiber::header::Unstarted;
    use crate::primitive::deque::Worker as Deque;

    pub(crate) use super::ring;

    /// Two of the five run queues that a real worker has.
    pub(crate) struct RunQueues {
        pub(crate) started: ring::FiberRing,
        pub(crate) stealable: Deque<Unstarted>,
    }
}

pub(crate) mod alarm {
    //! The monitor: no model has one.

    pub(crate) fn worker_awake() {}
}

pub(crate) mod random {
    //! No choice is left to chance: an iteration must be repeatable.

    pub(crate) fn thread_random() -> u64 {
        0
    }
}
