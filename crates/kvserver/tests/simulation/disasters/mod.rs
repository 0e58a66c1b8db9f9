//! Disasters: shards lose their power, their majority or all their disks while slots move, and an
//! operator repairs the store, rightly and wrongly. A run has several episodes:
//!
//! ```text
//!   moves, new and removed shards ──► one or two blows ──► the operator follows `shard list` ──► check
//! ```
//!
//! A site is the set of machines with one [`Machine::shard`](crate::machine::Machine). The ID of a
//! shard can pass from one site to another.

mod damage;
mod ledger;
mod operator;

use std::time::Duration;

use fiber_runtime::sim::random_u64;
use fiber_runtime::sync::Spin;
use kvserver::daemon::sim::shrink_limits;

use crate::cluster::{Cluster, Layout};
use crate::draw::{below, one_in, pause, pick};
use crate::simulate::{SETTLE_TIME, concurrently, simulate, within};
use crate::trace::Trace;
use damage::Damage;
use ledger::{KEYS, Ledger, Reasons};
use operator::Operator;

/// The beginnings of the log messages that a long search must reach.
pub(crate) const PATHS: &[&str] = &[
    "blow Outage",
    "blow Freeze",
    "blow LostMajority",
    "blow LostDisks",
    "a blow hits shard 0",
    "a blow hits a source",
    "a blow hits a target",
    "a blow hits a bystander",
    "two shards are hit",
    "the operator adds a shard",
    "the operator removes a shard",
    "the operator recovers a survivor",
    "the operator gives up a shard",
    "the operator replaces a shard",
    "the operator reopens slots",
    "a wrong step is refused",
    "a former shard returns",
    "this shard was given up or superseded",
    "a key is lost with its slot",
    "a key has lost the writes that a survivor lacked",
];

/// Panics if an invariant is violated.
pub(crate) fn run(seed: u64) -> Trace {
    simulate(seed, || {
        shrink_limits(random_u64());
        let longest = Duration::from_millis(pick(&[1, 5, 20]));
        let (shards, nodes) = pick(&[(2, 1), (3, 1), (4, 1), (2, 3), (3, 3), (3, 3)]);
        let settings = format!(
            "tick_ms=50 request_timeout_ms=1500 snapshot_log_bytes=64KiB read_mode={}",
            pick(&["quorum", "lease"])
        );
        let layout = Layout {
            shards,
            nodes,
            latency: longest / 5..=longest,
            uses_names: one_in(4),
            archives: false,
            settings,
            ..Layout::default()
        };
        tracing::info!(?layout, "a run starts");
        let cluster = Cluster::start(layout);
        let operator = Operator::new(&cluster);
        let ledger = Ledger::new(&cluster);
        for key in KEYS {
            within(SETTLE_TIME, || cluster.move_slot(key, below(shards)));
        }
        cluster.await_moves();
        for number in 0..=below(2) {
            episode(&cluster, &operator, &ledger, number);
        }
        operator.gather_keys();
        ledger.check(&operator, &Reasons::default());
    })
}

fn episode(cluster: &Cluster, operator: &Operator<'_>, ledger: &Ledger<'_>, number: usize) {
    let user = format!("user{number}");
    operator.ask(&format!("ACL SETUSER {user}"));
    if operator.sites().len() == 1 {
        operator.add_shard();
    }
    let mut sites = operator.sites();
    // Without any copy of the map, only a backup helps.
    let spared = sites.swap_remove(below(sites.len()));
    let earlier_losses = operator.slots_of("losses").len();
    let earlier_rollbacks = operator.slots_of("rollbacks").len();
    ledger.check(operator, &Reasons::default());
    let blows = if sites.len() > 1 && one_in(3) { 2 } else { 1 };
    let victims = (0..blows).map(|_| sites.swap_remove(below(sites.len())));
    let damages: Vec<_> = victims.map(|site| Damage::draw(cluster, site)).collect();
    let is_over = Spin::new(false);
    let is_on = || !is_over.lock(|is_over| *is_over);
    concurrently(2 + KEYS.len(), |part| match part {
        0 => {
            operator.try_wrong_step(spared);
            damages.iter().for_each(Damage::prepare);
            operator.reshape(spared);
            for damage in &damages {
                operator.note_role(spared, damage.site);
                damage.strike();
                ledger.note_exposed_keys();
                pause(pick(&[0..1, 1..3000]));
            }
            operator.repair(spared, &damages);
            is_over.lock(|is_over| *is_over = true);
        }
        1 => ledger.observe_owners(is_on),
        _ => ledger.write(part - 2, operator, is_on),
    });
    operator.stop_unlisted(spared);
    let reasons = Reasons {
        emptied: operator.slots_of("losses").split_off(earlier_losses),
        rolled_back: operator.slots_of("rollbacks").split_off(earlier_rollbacks),
        has_recovered: damages.iter().any(|damage| damage.survivor.is_some()),
    };
    ledger.check(operator, &reasons);
    assert!(operator.ask("ACL USERS").texts().contains(&user.as_str()), "{user} is lost");
}
