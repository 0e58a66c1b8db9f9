//! Redis commands whose tests need a clock or a lost leader. `tests/server/` has the others.

mod expiry;
mod refusals;
mod transactions;
