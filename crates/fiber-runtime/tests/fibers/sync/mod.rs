//! Locks, channels, `select!`, timers and parking.

mod barrier;
mod broadcast;
mod channel;
mod defer_io;
mod fairness;
mod locks;
mod long_runs;
mod mpmc;
mod notify;
mod once;
mod park;
mod select;
mod select_io;
mod simulated;
mod simulated_select;
mod timed;
mod timer;
mod traits;
mod watch;
mod yield_last;
