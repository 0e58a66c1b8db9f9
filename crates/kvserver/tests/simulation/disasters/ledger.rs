//! `Ledger`: clients append to a few keys, and note each acknowledged write that vanishes.
//!
//! - No slot has two leaders that serve it, and no vanished write comes back.
//! - A key that a healthy shard has served at each blow loses nothing.
//! - Another key loses writes only if `shard list` names its slot as emptied or rolled back, or if
//!   the operator has recovered a survivor that lacked them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::command::Role;
use kvserver::daemon::sim::{serves, slot};

use super::operator::Operator;
use crate::client::{Client, Value};
use crate::cluster::Cluster;
use crate::draw::pause;
use crate::machine::Machine;

/// Each has a slot of its own.
pub(super) const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Interval in which the owners are compared.
const PERIOD: Duration = Duration::from_millis(40);

const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Ledger<'a> {
    cluster: &'a Cluster,
    accounts: [Spin<Account>; KEYS.len()],
}

/// What the operator knows of losses since the last check.
#[derive(Default)]
pub(super) struct Reasons {
    pub(super) emptied: Vec<RangeInclusive<u16>>,
    pub(super) rolled_back: Vec<RangeInclusive<u16>>,
    pub(super) has_recovered: bool,
}

/// One key. Its value has the numbers of its writes.
#[derive(Default)]
struct Account {
    writes: u64,
    /// The value after the last acknowledged write, and at the last check.
    value: Vec<String>,
    checked: Vec<String>,
    vanished: BTreeSet<String>,
    /// Since the last check.
    has_lost_writes: bool,
    is_exposed: bool,
}

impl Account {
    fn next_write(&mut self, key: &str) -> String {
        self.writes += 1;
        format!("MULTI\nAPPEND {key} {},\nGET {key}\nEXEC", self.writes)
    }

    fn note_reply(&mut self, key: &str, reply: &Value) {
        let value: Vec<_> = reply.items()[1].text().split_terminator(',').map(str::to_owned).collect();
        let returned = value.iter().find(|write| self.vanished.contains(*write));
        assert!(returned.is_none(), "{key} has two histories: write {returned:?} has come back");
        let kept = self.value.iter().zip(&value).take_while(|(old, new)| old == new).count();
        if kept < self.value.len() {
            tracing::info!(key, kept, of = self.value.len(), "acknowledged writes have vanished");
            self.has_lost_writes = true;
            self.vanished.extend(self.value.drain(kept..));
        }
        self.value = value;
    }

    fn check(&mut self, key: &str, reasons: &Reasons) {
        let is_among = |ranges: &[RangeInclusive<u16>]| ranges.iter().any(|slots| slots.contains(&slot(key)));
        if self.has_lost_writes {
            assert!(self.is_exposed, "{key} has lost writes, though a healthy shard had it");
            if is_among(&reasons.emptied) {
                tracing::info!(key, "a key is lost with its slot");
            } else {
                let is_known = reasons.has_recovered || is_among(&reasons.rolled_back);
                assert!(is_known && self.value.starts_with(&self.checked), "{key} is lost in silence");
                tracing::info!(key, "a key has lost the writes that a survivor lacked");
            }
        }
        self.checked.clone_from(&self.value);
        self.has_lost_writes = false;
        self.is_exposed = false;
    }
}

impl Ledger<'_> {
    pub(super) fn new(cluster: &Cluster) -> Ledger<'_> {
        Ledger { cluster, accounts: Default::default() }
    }

    /// Appends to one key at any node, also of a former shard.
    pub(super) fn write(&self, index: usize, operator: &Operator<'_>, is_on: impl Fn() -> bool) {
        let key = KEYS[index];
        let account = &self.accounts[index];
        while is_on() {
            pause(20..600);
            let Some(mut client) = Client::connect(&operator.any_node()) else { continue };
            let request = account.lock(|account| account.next_write(key));
            client.send(&request);
            let last = request.lines().try_fold(Value::Null, |_, _| client.receive(CLIENT_TIMEOUT));
            if let Ok(reply @ Value::Array(_)) = last {
                account.lock(|account| account.note_reply(key, &reply));
            }
        }
    }

    pub(super) fn observe_owners(&self, is_on: impl Fn() -> bool) {
        while is_on() {
            for key in KEYS {
                let claimants = self.claimants(key);
                let group = |machine: &Machine| (machine.shard, machine.is_member());
                if claimants.iter().any(|other| group(other) != group(&claimants[0])) {
                    let owners: BTreeSet<_> =
                        claimants.iter().filter(|it| leads(it)).map(|it| group(it)).collect();
                    assert!(owners.len() <= 1, "the slot of {key} is served by the sites {owners:?}");
                }
            }
            time::sleep(PERIOD);
        }
    }

    /// The running nodes whose state has the slot of `key`.
    fn claimants(&self, key: &str) -> Vec<Arc<Machine>> {
        let mut machines = self.cluster.machines();
        machines.retain(|machine| machine.node().is_some_and(|node| serves(&node, slot(key)).1));
        machines
    }

    /// Notes which keys no shard serves right after a blow.
    pub(super) fn note_exposed_keys(&self) {
        for (key, account) in KEYS.iter().zip(&self.accounts) {
            let is_safe = self.claimants(key).iter().any(|machine| leads(machine));
            account.lock(|account| account.is_exposed |= !is_safe);
        }
    }

    /// Checks that a repaired store serves all keys, and that each loss since the last check has
    /// its reason.
    pub(super) fn check(&self, operator: &Operator<'_>, reasons: &Reasons) {
        for (key, account) in KEYS.iter().zip(&self.accounts) {
            let reply = operator.ask(&account.lock(|account| account.next_write(key)));
            account.lock(|account| {
                account.note_reply(key, &reply);
                account.check(key, reasons);
            });
        }
        assert_eq!(operator.ask("DBSIZE").number(), KEYS.len());
    }
}

/// Whether a node leads, and has applied its whole log.
fn leads(machine: &Machine) -> bool {
    machine.status().is_some_and(|it| it.role == Role::Leader && it.applied_index == it.last_log_index)
}
