//! Leases, on half of the seeds. The clocks of the nodes run up to 10 % too fast or too slow. After
//! each event, every leader with a lease must have applied all state that clients were shown. Some
//! nodes restart within a lease.

use std::time::Duration;

use super::super::invariants::leases_are_current::check_lease;
use super::super::rng::Rng;
use super::{Cluster, TICK};

/// Largest error of a clock, in either direction.
const CLOCK_ERROR: f64 = 0.1;

/// Share of the restarts that come within a lease.
const QUICK_RESTARTS: f64 = 0.5;

/// See the module's documentation.
pub(super) struct Leases {
    rng: Rng,
    are_used: bool,
    /// The speed of each node's clock.
    rates: Vec<f64>,
}

impl Leases {
    pub(super) fn new(seed: u64) -> Leases {
        let mut rng = Rng::new(seed, "leases");
        Leases { are_used: rng.chance(0.5), rng, rates: Vec::new() }
    }

    /// Returns how long a node is down. It is `down_for`, or shorter to restart within a lease.
    pub(super) fn restart_after(&mut self, down_for: Duration) -> Duration {
        let is_quick = self.are_used && self.rng.chance(QUICK_RESTARTS);
        if is_quick { self.rng.duration(&(Duration::ZERO..TICK)) } else { down_for }
    }
}

impl Cluster {
    /// Returns the time since the boot of its machine as the node measures it.
    pub(super) fn clock(&mut self, place: usize) -> Duration {
        let Leases { rng, rates, .. } = &mut self.leases;
        while rates.len() <= place {
            rates.push(1.0 + CLOCK_ERROR * (2.0 * rng.unit() - 1.0));
        }
        self.queue.now().mul_f64(rates[place])
    }

    pub(super) fn use_leases(&mut self, place: usize) {
        let now = self.clock(place);
        let election_timeout = TICK * self.options.election_ticks;
        let is_used = self.leases.are_used;
        let has_lost_disk = self.has_lost_disk(place);
        if let Some(core) = self.nodes[place].core().filter(|_| is_used) {
            core.set_time(now);
            if has_lost_disk && core.term() == 0 {
                // The promises of the node are lost as well.
                core.note_loss(1);
            }
            core.use_leases(election_timeout, true);
        }
    }

    /// Checks every leader as a client would that reads now.
    pub(super) fn check_leases(&mut self) {
        for place in 0..self.nodes.len() {
            let Some(until) = self.nodes[place].running().and_then(|core| core.lease_until()) else {
                continue;
            };
            if self.clock(place) >= until {
                continue;
            }
            let (id, applied) = (self.ids[place], self.nodes[place].applied());
            if let Err(violation) = check_lease(id, applied, self.oracle.visible()) {
                self.world.report(&violation.property, violation.found);
            }
        }
    }
}
