//! Ways to make calls beyond one at a time: start now and wait later, many at once, retry after a
//! failure, hedge against a slow peer.
//!
//! ```text
//!  generated client ──► Retry ──► Hedge ──► Balanced ──► Channel ──► wire
//!                         each is a Caller over a Caller, and any of them may be left out
//! ```
//!
//! | type | what it owns | what passes through |
//! |---|---|---|
//! | [`PendingCall`] | one call that was started; dropping it cancels the call | the reply |
//! | [`CallFuture`] | such a call, for an async task | the reply |
//! | [`Batch`] | the fibers that share many calls | requests and outcomes, in order |
//! | [`Retry`] | attempts of each call, budget of all | everything except transient failures |
//! | [`Hedge`] | the two attempts of a slow call, latencies, a budget | requests that are not idempotent |
//! | [`Tried`] | the peers that the attempts of one call went to | |
//!
//! All of it is deterministic under [simulation](fiber_runtime::sim): time comes from the runtime,
//! random numbers from a seed.

mod batch;
mod budget;
mod hedge;
mod quantile;
mod retry;
#[cfg(test)]
pub(crate) mod testing;

pub use self::batch::{Batch, BatchError};
pub use self::budget::BudgetConfig;
pub use self::hedge::{Hedge, HedgeConfig, HedgeDelay, HedgeStats};
pub use self::retry::{ATTEMPT_METADATA, Retry, RetryConfig, RetryStats};
pub use crate::channel::future::CallFuture;
pub use crate::channel::pending::{PendingCall, PendingMessage};
pub use crate::request::Tried;
