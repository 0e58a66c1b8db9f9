//! `Damage`: what happens to the machines of one site.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::draw::{one_in, pause, pick};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, within};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blow {
    /// All machines lose their power, and keep their disks.
    Outage,
    Freeze,
    /// All machines but one are out of reach for long. That one may have missed moves.
    LostMajority,
    LostDisks,
}

pub(super) struct Damage<'a> {
    cluster: &'a Cluster,
    pub(super) site: usize,
    pub(super) blow: Blow,
    pub(super) survivor: Option<Arc<Machine>>,
    /// The other members.
    victims: Vec<Arc<Machine>>,
}

impl Damage<'_> {
    pub(super) fn draw(cluster: &Cluster, site: usize) -> Damage<'_> {
        let mut victims = cluster.members(site);
        let survivor = (victims.len() > 1 && one_in(2)).then(|| pick(&victims));
        victims.retain(|victim| survivor.as_ref().is_none_or(|survivor| survivor.id != victim.id));
        let blow = match survivor {
            Some(_) => Blow::LostMajority,
            None => pick(&[Blow::Outage, Blow::Freeze, Blow::LostDisks, Blow::LostDisks]),
        };
        Damage { cluster, site, blow, survivor, victims }
    }

    /// Waits until the survivor has the writes so far. It may miss all that follow.
    pub(super) fn prepare(&self) {
        let Some(survivor) = &self.survivor else { return };
        let applied = |machine: &Machine| machine.status().unwrap().applied_index;
        let index = applied(&self.cluster.leader(self.site));
        within(SETTLE_TIME, || (applied(survivor) >= index).then_some(()).ok_or(format!("{survivor} lags")));
        if !one_in(3) {
            survivor.stop();
        }
    }

    pub(super) fn strike(&self) {
        tracing::info!(site = self.site, "blow {:?}", self.blow);
        for victim in &self.victims {
            if self.blow == Blow::Freeze {
                victim.freeze()
            } else {
                victim.crash()
            }
            if self.blow == Blow::LostDisks {
                victim.replace_disk();
            }
        }
        self.survivor.iter().for_each(|survivor| survivor.kill());
    }

    /// Lets the victims run again, with whatever their disks have.
    pub(super) fn revive(&self) {
        for victim in &self.victims {
            if self.blow == Blow::Freeze {
                victim.thaw()
            } else {
                self.cluster.boot(victim)
            }
            if self.blow == Blow::LostMajority {
                victim.life().expect_refusal();
            }
            pause(0..100);
        }
    }
}
