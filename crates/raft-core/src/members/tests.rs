//! One case for each row of the table in `rules.rs`, and cases that the
//! simulation seldom meets. The node that decides is 0.

use std::time::Duration;

use crate::core::{EntryId, FORCED_TERM_GAP, Member, Membership, NodeId, Standing};

use super::claims::Round;
use super::facts::{Answer, Conf, Data, Facts, Holds, NodeInfo, Reply, Silence, StandIn, successor};
use super::gate::Votes;
use super::occasion::Occasion;
use super::precondition::{objection, objection_to_start};
use super::program::Program;
use super::rules::decide;
use super::step::{Loss, PEER_TIMEOUT, Service, Step};
use super::wire::Field;

const CLUSTER: u64 = 0x1234_5678_9abc_def0;

pub(super) const TRUE_INCARNATIONS: u16 = 7;
pub(super) const OLDEST_VERSION: u16 = 10;
pub(super) const APPLICATION_VERSION: u16 = 11;

/// A program that has had several releases.
pub(super) fn program() -> Program {
    Program {
        oldest_version: OLDEST_VERSION,
        true_incarnations_since: TRUE_INCARNATIONS,
        needs_join: true,
        ..Program::default()
    }
}

/// The facts of one case.
struct Case {
    conf: Conf,
    own: NodeInfo,
    answers: Vec<Answer>,
    outdated: Vec<NodeId>,
    is_called: bool,
    calling_term: Option<u64>,
    uptime: Duration,
}

/// Node `id` without data. The list has the incarnation `id + 1` for it.
fn empty(id: u64) -> NodeInfo {
    let addresses = vec![format!("host{id}")];
    NodeInfo { id: NodeId(id), addresses, incarnation: 100 + id, ..NodeInfo::default() }
}

/// Node `id` with the listed directory, in a cluster of `voters`.
fn member(id: u64, voters: &[u64]) -> NodeInfo {
    let listed = |id: &u64| {
        let mut member = Member::new(NodeId(*id)).with(Standing::Voter);
        member.incarnation = id + 1;
        member.application = TRUE_INCARNATIONS;
        member
    };
    let members = Membership::new(CLUSTER, voters.iter().map(listed));
    let last = EntryId { term: 2, index: 9 };
    let data = Data {
        cluster: CLUSTER,
        members,
        term: 2,
        last,
        remembers: true,
        true_incarnations_since: TRUE_INCARNATIONS,
        ..Data::default()
    };
    NodeInfo { incarnation: id + 1, holds: Holds::Data(Box::new(data)), ..empty(id) }
}

fn changed(mut node: NodeInfo, change: impl FnOnce(&mut Data)) -> NodeInfo {
    if let Holds::Data(data) = &mut node.holds {
        change(data);
    }
    node
}

fn led(node: NodeInfo) -> NodeInfo {
    changed(node, |data| data.leader = Some(NodeId(1)))
}

/// The conf file names the nodes 0, 1 and 2, and `others` answer.
fn case(own: NodeInfo, others: impl IntoIterator<Item = NodeInfo>) -> Case {
    let nodes = (0..3).map(|id| (NodeId(id), empty(id).addresses)).collect();
    let answer = |node: NodeInfo| Answer {
        id: node.id,
        address: node.addresses[0].clone(),
        is_expected: true,
        reply: Ok(Reply { node, is_outdated: false }),
    };
    let conf = Conf { nodes, program: program(), ..Conf::default() };
    let answers = others.into_iter().map(answer).collect();
    Case {
        conf,
        own,
        answers,
        outdated: Vec::new(),
        is_called: false,
        calling_term: None,
        uptime: PEER_TIMEOUT,
    }
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Case)) -> Case {
        change(&mut self);
        self
    }

    fn step(&self) -> Step {
        let Case { conf, own, answers, outdated, is_called, calling_term, uptime } = self;
        decide(Facts {
            conf,
            own,
            answers,
            outdated,
            is_called: *is_called,
            calling_term: *calling_term,
            waited: *uptime,
            uptime: *uptime,
            random: 1,
        })
    }

    fn facts(&self) -> Facts<'_> {
        Facts::timeless(&self.conf, &self.own, &self.answers)
    }

    fn claims(&self) -> Vec<StandIn> {
        Round { own: &self.own, data: self.own.data().unwrap(), peers: &self.facts().peers_of(CLUSTER) }
            .claims()
    }

    /// Checks the kind of the step, and words of its text.
    #[track_caller]
    fn says(&self, kind: &str, words: &str) {
        let step = format!("{:?}", self.step());
        assert!(step.starts_with(kind) && step.contains(words), "{step}");
    }
}

#[test]
fn a_founder_that_has_restarted_votes_only_if_all_members_answer_and_none_has_an_entry() {
    let first = || changed(member(1, &[0, 1, 2]), |data| data.last = EntryId::default());
    case(empty(0), [first(), empty(2)]).says("Join", "stand_in: Some");
    case(empty(0), [first()]).says("Wait", "only 1 of 3");
    case(empty(0), [first(), NodeInfo { holds: Holds::Damage, ..empty(2) }]).says("Wait", "only 1 of 3");
    case(empty(0), [member(1, &[0, 1, 2]), empty(2)]).says("Wait", "only 1 of 3");
}

#[test]
fn where_no_node_has_data_a_node_founds_a_cluster_only_with_all_others() {
    let all = || case(empty(0), [empty(1), empty(2)]);
    all().with(|it| it.conf.joins = true).says("Wait", "a cluster that it can join");
    all().with(|it| it.is_called = true).says("Wait", "a running cluster sends it messages");
    assert!(matches!(all().step(), Step::Found(members) if members.quorum().voters().count() == 3));
    let other_conf = NodeInfo { configured: vec![NodeId(1)], ..empty(1) };
    case(empty(0), [other_conf, empty(2)]).says("Wait", "name the same nodes");
    case(empty(0), [empty(1)]).says("Wait", "waits for node 2");
    let with_typo = all().with(|it| it.answers[1].address = "elsewhere:1".to_owned());
    with_typo.says("Wait", "restart all nodes with the same, corrected file");
    let flagged = |waiting| {
        case(empty(0), [empty(1)]).with(|it| {
            it.conf.is_forced = true;
            it.conf.occasion = Some(Occasion::Bootstrap(waiting));
        })
    };
    flagged(7).says("Wait", "=bootstrap-0000000000000065");
    flagged(0x65).says("Found", "");
}

#[test]
fn a_missing_founder_gets_the_lowest_version_of_the_others() {
    for other in [OLDEST_VERSION, APPLICATION_VERSION] {
        let own = NodeInfo { application: APPLICATION_VERSION, ..empty(0) };
        let forced =
            case(own, [NodeInfo { application: other, ..empty(1) }]).with(|it| it.conf.is_forced = true);
        let Step::Found(members) = forced.step() else { panic!("{:?}", forced.step()) };
        let versions = Vec::from_iter(members.members().iter().map(|member| member.application));
        assert_eq!(versions, [APPLICATION_VERSION, other, other]);
    }
}

#[test]
fn beside_a_refused_release_a_node_names_it_and_neither_forces_a_vote_nor_advises_a_recovery() {
    let beside = |case: Case, nodes: &[u64]| {
        case.with(|it| {
            it.conf.is_forced = true;
            it.outdated = nodes.iter().copied().map(NodeId).collect();
        })
    };
    let node = |id| member(id, &[0, 1, 2]);
    let refusal = "the release of node 2";
    beside(case(empty(0), [empty(1)]), &[2]).says("Wait", refusal);
    beside(case(empty(0), [node(1)]), &[2]).says("Wait", refusal);
    beside(case(led(node(0)), [led(node(1))]), &[2]).says("Serve", refusal);
    let alone = beside(case(node(0), []), &[1, 2]);
    alone.says("Serve", "the release of node 1, 2");
    assert!(!format!("{:?}", alone.step()).contains("recover"));
    beside(case(led(node(0)), [1, 2].map(|id| led(node(id)))), &[7]).says("Serve", "is_settled: true");
}

#[test]
fn an_empty_node_that_is_no_member_needs_the_flag_to_join() {
    let outside = || case(empty(0), [1, 2].map(|id| led(member(id, &[1, 2]))));
    outside().says("Refuse", "start it with `Replica::join`");
    assert_eq!(outside().with(|it| it.conf.joins = true).step(), Step::Enter { cluster: CLUSTER });
}

#[test]
fn an_empty_or_damaged_member_joins_only_where_no_write_can_be_lost() {
    for holds in [Holds::Nothing, Holds::Damage] {
        let among = |ids: &[u64], voters: &[u64]| {
            case(NodeInfo { holds: holds.clone(), ..empty(0) }, ids.iter().map(|id| member(*id, voters)))
        };
        among(&[0, 1, 2], &[0, 1, 2]).says("Wait", "Stop one of the two");
        assert!(matches!(
            among(&[1, 2], &[0, 1, 2]).step(),
            Step::Join(Loss { term: 2, stand_in: None, .. })
        ));
        let Step::Join(Loss { stand_in, .. }) = among(&[1], &[0, 1]).step() else {
            panic!("{holds:?} does not join")
        };
        assert!(matches!(stand_in, Some(StandIn { survivor: NodeId(1), former: 1, .. })), "{stand_in:?}");
        among(&[1], &[0, 1, 2]).says("Wait", "stop node 1 and run `recovery::recover` there");
    }
}

#[test]
fn an_older_copy_or_a_directory_of_another_cluster_is_refused() {
    let node = |id, cluster| changed(member(id, &[0, 1, 2]), |data| data.cluster = cluster);
    let beside = |clusters: [u64; 2]| case(node(0, CLUSTER), [node(1, clusters[0]), node(2, clusters[1])]);
    let outdate = |it: &mut Case| it.answers[0].reply.as_mut().unwrap().is_outdated = true;
    beside([CLUSTER, CLUSTER]).with(outdate).says("Refuse", "is an older copy");
    beside([7, 7]).says("Refuse", "another cluster with the same name");
    beside([7, CLUSTER]).says("Serve", "");
    let moved = case(node(0, CLUSTER), [led(node(1, 7)), led(node(2, 7))]);
    moved.with(|it| it.answers[0].is_expected = false).says("Serve", "this directory is a foreign one");
    beside([successor(CLUSTER, 1), CLUSTER]).says("Refuse", "this directory is from before that");
}

#[test]
fn a_recovered_node_without_a_recorded_address_serves_beside_a_member_of_its_former_cluster() {
    let former = changed(member(1, &[0, 1, 2]), |data| {
        let mut listed = data.members.get(NodeId(0)).unwrap().clone();
        listed.addresses = empty(0).addresses;
        data.members.set(listed);
    });
    let beside = |cluster| case(changed(member(0, &[0]), |data| data.cluster = cluster), [former.clone()]);
    beside(successor(CLUSTER, 1)).says("Serve", "");
    beside(7).says("Refuse", "has begun a second cluster");
}

#[test]
fn of_two_recovered_survivors_the_one_that_starts_later_is_refused() {
    let recovered = |id| changed(member(id, &[id]), |data| data.cluster = successor(CLUSTER, id + 1));
    let both = || case(recovered(0), [recovered(1)]);
    both().with(|it| it.uptime = Duration::ZERO).says("Refuse", "makes two clusters");
    both().says("Serve", "makes two clusters");
}

#[test]
fn a_directory_that_is_not_listed_gives_no_vote_once_the_list_is_true() {
    let with_version = |version| {
        let set = |data: &mut Data| {
            let mut first = data.members.members()[0].clone();
            first.application = version;
            data.members.set(first);
        };
        let node = |id| changed(member(id, &[0, 1, 2]), set);
        case(NodeInfo { incarnation: 50, ..node(0) }, [node(1), node(2)])
    };
    with_version(TRUE_INCARNATIONS).says("Replace", "votes after that");
    with_version(TRUE_INCARNATIONS - 1).says("Serve", "votes: From");
}

#[test]
fn a_member_with_its_data_serves_whatever_the_conf_file_names() {
    let step = case(led(member(0, &[0, 1, 7])), [1, 7].map(|id| led(member(id, &[0, 1, 7])))).step();
    assert!(matches!(step, Step::Serve(Service { votes: Votes::From(_), is_settled: true, .. })), "{step:?}");
}

#[test]
fn a_former_directory_that_stands_in_does_not_judge_candidates_by_its_old_log() {
    let last = EntryId { term: 3, index: 20 };
    let claim = StandIn { node: NodeId(0), former: 50, incarnation: 1, survivor: NodeId(1), last };
    let own = changed(member(0, &[0, 1, 2]), |data| {
        data.stand_ins = vec![claim];
        data.remembers = false;
    });
    let survivor = changed(member(1, &[0, 1]), |data| {
        let mut later = data.members.members()[0].clone();
        later.incarnation = claim.former;
        data.members.set(later);
        data.stand_ins = vec![claim];
        data.last = last;
    });
    let step = case(own, [survivor]).step();
    assert!(matches!(step, Step::Serve(Service { votes, .. }) if votes == Votes::From(last)), "{step:?}");
}

#[test]
fn a_second_cluster_of_one_node_stops_also_after_the_addresses_have_changed() {
    let first = changed(member(1, &[0, 1]), |data| {
        let mut own = data.members.members()[0].clone();
        own.addresses = vec!["former".to_owned()];
        data.members.set(own);
    });
    case(changed(member(0, &[0]), |data| data.cluster = 7), [first])
        .says("Refuse", "has begun a second cluster");
}

#[test]
fn a_voter_says_so_if_only_a_removed_node_has_the_newest_list() {
    let removed = changed(member(1, &[0]), |data| data.last.index += 1);
    case(member(0, &[0, 1, 2]), [removed]).says("Serve", "some directories are older copies");
}

#[test]
fn a_stand_in_begins_in_a_term_that_no_lost_directory_has_used() {
    let step = case(empty(0), [member(1, &[0, 1])]).step();
    assert!(matches!(step, Step::Join(Loss { term, .. }) if term > 1 << 16), "{step:?}");
}

#[test]
fn a_flag_with_an_occasion_forces_no_other_vote() {
    let flagged = |occasion: Option<&str>| {
        case(empty(0), [member(1, &[0, 1, 2])]).with(|it| {
            it.conf.is_forced = true;
            it.conf.occasion = occasion.map(|text| text.parse::<Occasion>().unwrap());
        })
    };
    for other in ["bootstrap-1", "123456789abcdef0-2-8", "7-2-9"] {
        flagged(Some(other)).says("Wait", "vote_without_data=123456789abcdef0-2-9");
    }
    for occasion in [None, Some("123456789abcdef0-2-9")] {
        assert!(matches!(flagged(occasion).step(), Step::Join(loss) if loss.term > FORCED_TERM_GAP));
    }
}

#[test]
fn a_recovery_is_refused_while_the_cluster_can_do_better() {
    let node = |id| member(id, &[0, 1, 2, 3, 4]);
    let beside = |others: &[NodeInfo]| objection(case(node(0), others.to_vec()).facts());
    assert_eq!(beside(&[node(1), empty(2)]), None);
    for (others, words) in [
        (vec![led(node(2))], "node 1 leads it"),
        (vec![node(1), node(2)], "node 1 at host1, node 2 at host2"),
        (vec![changed(node(1), |data| data.last.index += 1)], "has a newer log"),
        (vec![changed(node(1), |data| data.cluster = successor(CLUSTER, 1))], "recovered already"),
    ] {
        assert!(beside(&others).is_some_and(|text| text.contains(words)), "{words}");
    }
}

#[test]
fn a_former_node_knows_a_cluster_that_was_recovered_twice() {
    let twice = changed(member(1, &[1]), |data| {
        data.ancestors = vec![CLUSTER, successor(CLUSTER, 1)];
        data.cluster = successor(successor(CLUSTER, 1), 2);
    });
    case(member(0, &[0, 1, 2]), [twice]).says("Refuse", "this directory is from before that");
}

#[test]
fn a_successor_counts_at_an_address_that_only_another_member_knows() {
    let beside = |address: &str| {
        let recovered = changed(member(1, &[1]), |data| data.cluster = successor(CLUSTER, 1));
        let other =
            changed(member(2, &[0, 1, 2]), |data| data.addresses = vec![(NodeId(1), address.to_owned())]);
        case(member(0, &[0, 1, 2]), [recovered, other]).with(|it| it.answers[0].is_expected = false)
    };
    beside("host1").says("Refuse", "this directory is from before that");
    beside("elsewhere").says("Serve", "");
}

/// Directory 50 stands in for the listed one of `node`, beside the survivor 1.
fn claim_of(node: u64) -> StandIn {
    StandIn {
        node: NodeId(node),
        former: node + 1,
        incarnation: 50,
        survivor: NodeId(1),
        last: EntryId { term: 1, index: 5 },
    }
}

fn with_claim(node: NodeInfo, claim: StandIn) -> NodeInfo {
    changed(node, |data| data.stand_ins.push(claim))
}

#[test]
fn a_claim_ends_when_the_leader_or_its_survivor_has_dropped_it() {
    let node = |id| member(id, &[0, 1, 2]);
    for witness in [node(1), led(node(1))] {
        let stale = || with_claim(node(0), claim_of(2));
        assert_eq!(case(stale(), [witness.clone()]).claims(), []);
        assert_eq!(case(stale(), [with_claim(witness, claim_of(2))]).claims(), [claim_of(2)]);
    }
    let ahead = changed(with_claim(node(2), claim_of(0)), |data| data.last.index += 1);
    case(node(0), [led(node(1)), ahead]).says("Serve", "");
}

#[test]
fn a_learner_accepts_the_stand_in_of_two_voters_although_its_log_is_longer() {
    let learner = changed(member(0, &[1, 2]), |data| data.last.index += 1);
    assert_eq!(case(learner, [with_claim(member(1, &[1, 2]), claim_of(2))]).claims(), [claim_of(2)]);
}

#[test]
fn the_stand_in_of_a_stand_in_keeps_both_claims() {
    let second = StandIn { former: 50, incarnation: 51, ..claim_of(0) };
    let own = with_claim(NodeInfo { incarnation: 51, ..member(0, &[0, 1, 2]) }, second);
    assert_eq!(case(own, [with_claim(member(1, &[0, 1, 2]), claim_of(0))]).claims(), [claim_of(0), second]);
}

#[test]
fn a_first_node_without_data_waits_for_the_members_that_it_has_heard_of() {
    for holds in [Holds::Nothing, Holds::Damage] {
        let lone = case(NodeInfo { holds, ..empty(0) }, [empty(1)]).with(|it| {
            it.conf.nodes.retain(|id, _| id.0 == 0);
            it.answers[0].reply = Err("silent".to_owned().into());
        });
        lone.says("Wait", "node 1 (silent)");
    }
}

#[test]
fn a_waiting_node_reports_in_fields_whether_it_is_empty_and_which_node_to_recover() {
    let shortage = |case: Case| match case.step() {
        Step::Wait(situation) | Step::Serve(Service { situation, .. }) => {
            (situation.shortage.has_no_data, situation.shortage.survivor)
        }
        step => panic!("{step:?}"),
    };
    assert_eq!(shortage(case(empty(0), [empty(1)])), (true, None));
    assert_eq!(shortage(case(empty(0), []).with(|it| it.conf.joins = true)), (true, None));
    assert_eq!(shortage(case(NodeInfo { holds: Holds::Damage, ..empty(0) }, [empty(1)])), (false, None));
    assert_eq!(shortage(case(empty(0), [member(1, &[0, 1, 2]), empty(2)])), (false, Some(1)));
    assert_eq!(shortage(case(member(1, &[0, 1, 2]), [empty(0), empty(2)])), (false, Some(1)));
}

#[test]
fn a_recovery_is_refused_beside_a_node_that_refuses_the_question_whatever_it_says() {
    let objects = |kind| {
        let alone = case(member(0, &[0, 1, 2]), [empty(1)]).with(|it| {
            let reason = "login failed".to_owned();
            it.answers[0].reply = Err(super::NoAnswer { reason, kind });
        });
        super::precondition::objection(alone.facts()).is_some()
    };
    assert_eq!(
        [Silence::Refusal, Silence::OldRelease, Silence::Unreachable].map(objects),
        [true, true, false]
    );
}

#[test]
fn a_recovered_node_does_not_begin_beside_a_majority_that_has_no_leader_yet() {
    let objects = |ids: &[u64]| {
        let former = case(empty(0), ids.iter().map(|id| member(*id, &[0, 1, 2])));
        objection_to_start(former.facts(), &[], successor(CLUSTER, 1)).is_some()
    };
    assert!(objects(&[1, 2]) && !objects(&[1]));
}

#[test]
fn a_founder_waits_for_nodes_that_join_later_only_if_they_could_have_half_of_the_directories() {
    let among = |founders: &[u64], others: Vec<NodeInfo>| {
        let founders = Membership::of_voters(&Vec::from_iter(founders.iter().copied().map(NodeId)));
        case(empty(0), others).with(|it| it.conf.founders = Some(founders))
    };
    among(&[0, 1], vec![empty(1)]).says("Found", "");
    among(&[0], vec![empty(1)]).says("Wait", "waits for node 2");
    let step = among(&[0], vec![empty(1), empty(2)]).step();
    assert!(matches!(&step, Step::Found(members) if members.members().len() == 1), "{step:?}");
}

#[test]
fn an_empty_node_beside_a_release_that_cannot_be_asked_follows_its_leader_without_a_vote() {
    let beside = |calling_term| {
        case(empty(0), [empty(1)]).with(|it| {
            it.answers[0].reply = Err(super::NoAnswer { reason: String::new(), kind: Silence::OldRelease });
            it.calling_term = calling_term;
        })
    };
    beside(None).says("Wait", "");
    assert!(
        matches!(beside(Some(5)).step(), Step::Join(Loss { term, stand_in: None, .. }) if term > 1 << 16)
    );
}

#[test]
fn a_log_without_a_cluster_id_does_not_replace_a_listed_directory() {
    let unnumbered =
        |incarnation| changed(NodeInfo { incarnation, ..member(0, &[0, 1, 2]) }, |data| data.cluster = 0);
    case(unnumbered(50), [member(1, &[0, 1, 2])]).says("Refuse", "names no cluster ID");
    case(unnumbered(1), [member(1, &[0, 1, 2])]).says("Serve", "");
}

#[test]
fn a_node_without_a_list_says_what_to_do_and_is_not_the_one_to_recover() {
    let unlisted = |id| changed(member(id, &[]), |data| data.last = EntryId::default());
    case(unlisted(0), []).says("Serve", "it has not received the members yet");
    let founder = changed(member(1, &[0, 1, 2, 3, 4]), |data| data.last = EntryId::default());
    case(empty(0), [founder, unlisted(2)]).says("Wait", "stop node 1 and run");
}

#[test]
fn a_leader_records_another_directory_only_if_the_others_can_vote_and_never_its_own() {
    let node = |id| changed(member(id, &[0, 1, 2]), |data| data.leader = Some(NodeId(0)));
    let replaced = |id| NodeInfo { incarnation: 50, ..node(id) };
    case(node(0), [replaced(1), node(2)]).says("Serve", "node 1 has another data directory");
    let forgetful = changed(node(2), |data| data.remembers = false);
    case(node(0), [replaced(1), forgetful]).says("Serve", "upkeep: Later");
    case(replaced(0), [node(1), node(2)]).says("Serve", "upkeep: TransferLeadership");
}

#[test]
fn a_reply_is_decoded_as_it_was_encoded_and_every_cut_is_noticed() {
    let whole = with_claim(led(member(0, &[0, 1, 2])), claim_of(2));
    for node in [whole, empty(1), NodeInfo { holds: Holds::Damage, ..empty(2) }] {
        let bytes = Reply { node: node.clone(), is_outdated: true }.to_bytes();
        assert_eq!(Reply::take(&mut &bytes[..]).map(|it| (it.node, it.is_outdated)), Some((node, true)));
        for length in 0..bytes.len() {
            assert!(Reply::take(&mut &bytes[..length]).is_none());
            let mut flipped = bytes.clone();
            flipped[length] ^= 0x80;
            assert!(Reply::take(&mut &flipped[..]).is_none_or(|it| it.to_bytes().len() <= bytes.len()));
        }
    }
}
