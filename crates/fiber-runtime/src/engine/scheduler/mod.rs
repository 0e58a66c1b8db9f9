//! Workers: threads that run fibers.
//!
//! ```text
//!                      +------------------------ worker (one thread) ------------------------+
//!   other threads  --> | port: inbox, control, eventfd    run queues: started, unstarted,    |
//!                      |                                  stealable ------------------------+--> other workers
//!                      | reactor (epoll)  timers (wheel)  stacks (cache)                     |
//!                      +---------------------------------------------------------------------+
//! ```
//!
//! - [`worker`]: the state of a worker. [`run_loop`]: takes a fiber, resumes it, and puts it back.
//! - [`run_queues`]: which fiber is next. [`idle`]: steals fibers or sleeps. [`random`]: choices
//!   among workers. [`poll_pace`]: when a busy worker asks for events. [`yield_clock`]: lets a
//!   yield notice that a run was long.
//! - [`port`]: the part of a worker that other threads may use. [`inbox`]: fibers that they have
//!   woken. [`running`]: the fiber that runs. [`alarm`]: wakes the monitor.
//! - [`shared`]: what the workers of a runtime have in common. [`balance`]: places fibers by load.
//!   [`ids`] gives fibers their numbers.
//! - [`fibers`]: visits the fibers of a worker, for dumps. [`gauges`]: publishes figures.
//! - [`simulated`]: the clock and the choices of a simulation.

pub(crate) mod alarm;
pub(crate) mod balance;
pub(crate) mod fibers;
mod gauges;
pub(crate) mod idle;
pub(crate) mod ids;
pub(crate) mod inbox;
mod poll_pace;
pub(crate) mod port;
pub(crate) mod random;
pub(crate) mod run_loop;
pub(crate) mod run_queues;
pub(crate) mod running;
pub(crate) mod shared;
pub(crate) mod simulated;
pub(crate) mod worker;
mod yield_clock;
