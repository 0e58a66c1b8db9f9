//! Seeds that have found a fault. After a change of the operator's acts a seed gives another run:
//! put the fault back, and look for a new one.

#[track_caller]
fn passes(seed: u64) {
    if let Err(story) = super::simulate(seed) {
        panic!("{story}");
    }
}

#[test]
fn a_node_that_waits_for_lost_members_says_what_to_do() {
    passes(167);
}

#[test]
fn the_advice_to_recover_names_a_node_with_a_log() {
    passes(216);
}

#[test]
fn a_voter_becomes_a_learner_only_if_the_others_can_vote() {
    passes(6739);
}

#[test]
fn a_node_is_not_left_as_the_only_voter_before_its_directory_is_recorded() {
    passes(8033);
}

#[test]
fn a_directory_that_release_0_2_has_not_recorded_campaigns() {
    passes(9942);
}

#[test]
fn an_old_claim_does_not_shut_out_a_directory_that_has_come_back() {
    passes(10601);
}

#[test]
fn a_leader_whose_directory_stops_counting_at_the_upgrade_transfers_its_leadership() {
    passes(32483);
}
