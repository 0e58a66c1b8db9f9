//! The safety properties of the paper (Figure 3), checked while a simulation runs.
//!
//! ```text
//!   replica of node 2 --- stepped ---> [World] --- each Observation ---> five properties, one file each
//!                                         |                                     |
//!                                         '- views of all nodes, as they were    '- Err(text): the first violation
//!                                            before this observation                of a run is kept and shown
//! ```
//!
//! A property sees an observation and the world before it. It keeps the state that it needs to
//! compare across time.
//!
//! Five more files hold properties that need the core itself or the disk below it. Only the
//! simulator of [bare cores](super::bare) has both at hand: `committed_is_durable`,
//! `promises_are_durable`, `reads_are_linearizable`, `leases_are_current` and `monotonic`.

pub(super) mod committed_is_durable;
mod election_safety;
mod leader_append_only;
mod leader_completeness;
pub(super) mod leases_are_current;
mod log_matching;
pub(super) mod monotonic;
pub(super) mod promises_are_durable;
pub(super) mod reads_are_linearizable;
mod state_machine_safety;
mod world;

#[cfg(test)]
mod tests;

pub use world::{NodeView, Observation, Seen, ShadowLog, Violation, World};

use election_safety::ElectionSafety;
use leader_append_only::LeaderAppendOnly;
use leader_completeness::LeaderCompleteness;
use log_matching::LogMatching;
use state_machine_safety::StateMachineSafety;

/// A statement that must hold in every state the cluster can reach.
pub trait Property: Send {
    /// The property's name in the paper.
    fn name(&self) -> &'static str;

    /// Checks the next observation; `world` is the state before it.
    ///
    /// # Errors
    /// The violation, with the values that were found.
    fn observe(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String>;
}

/// Whether a property of a bare core holds.
pub(super) type Verdict = Result<(), Violation>;

/// Returns the violation of `property` unless `holds`.
fn require(holds: bool, property: &str, found: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { property: property.to_owned(), found: found() }) }
}

/// All properties that are checked by observation.
fn properties() -> Vec<Box<dyn Property>> {
    vec![
        Box::new(ElectionSafety::default()),
        Box::new(LeaderAppendOnly),
        Box::new(LogMatching::default()),
        Box::new(LeaderCompleteness),
        Box::new(StateMachineSafety::default()),
    ]
}
