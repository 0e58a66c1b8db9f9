//! Who is evicted at the limit.

use super::*;

const MIB: usize = 1 << 20;

fn budget() -> Arc<Budget> {
    let budget = Arc::new(Budget::default());
    budget.confine(10 * MIB..=10 * MIB);
    budget.follow(0);
    budget
}

#[test]
fn only_the_largest_account_is_evicted_whoever_reaches_the_limit() {
    let budget = budget();
    let [large, small] = [budget.account(None), budget.account(None)];
    let held = [Part::Requests, Part::Backlogs].map(|part| large.charge(part).of(3 * MIB));
    let mut growing = small.charge(Part::Replies).of(4 * MIB);
    assert!(!large.is_evicted());
    growing.set(5 * MIB);
    assert!(large.is_evicted());
    growing.set(9 * MIB);
    assert!(!small.is_evicted());
    drop((held, growing));
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_spared_account_is_evicted_only_after_all_others() {
    let budget = budget();
    let [spared, small] = [budget.account(None), budget.account(None)];
    spared.spare(true);
    let _held = small.charge(Part::Requests).of(2 * MIB);
    let mut growing = spared.charge(Part::Requests).of(9 * MIB);
    assert!(small.is_evicted() && !spared.is_evicted());
    growing.set(11 * MIB);
    assert!(spared.is_evicted());
}

#[test]
fn the_parts_of_the_node_leave_clients_at_least_half() {
    for (log, room) in [(2, 8), (20, 5)] {
        let budget = budget();
        let _log = budget.charge(Part::Log).of(log * MIB);
        let mut command = Scratch::default();
        assert!(command.set(&budget, Part::Replies, room * MIB));
        assert!(!command.set(&budget, Part::Replies, room * MIB + 1));
    }
}

#[test]
fn shared_memory_evicts_its_holders_one_by_one_until_it_is_free() {
    let budget = budget();
    let accounts = [budget.account(None), budget.account(None)];
    let _shared = budget.charge(Part::Subscribers).of(9 * MIB);
    let [_first, second] = accounts.each_ref().map(|account| account.stake().of(9 * MIB));
    let mut command = Scratch::default();
    assert!(command.set(&budget, Part::Replies, 2 * MIB));
    assert_eq!(accounts.each_ref().map(Account::is_evicted), [false, true]);
    drop(second);
    assert!(accounts[0].is_evicted());
}

#[test]
fn replies_that_wait_for_a_commit_refuse_only_large_commands() {
    let budget = budget();
    let _waiting = budget.charge(Part::Replies).of(11 * MIB);
    assert!(Scratch::default().set(&budget, Part::Replies, SMALL_BYTES - 1));
    assert!(!Scratch::default().set(&budget, Part::Replies, SMALL_BYTES));
    assert_eq!(budget.batch_bytes(MIB), SMALL_BYTES);
}
