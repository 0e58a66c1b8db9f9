//! The rules, on made-up facts.

use kv_protocol::command::{BackupStatus, Health, MemberHealth, NodeStatus, Role};
use kv_protocol::slots::Slots;

use super::*;
use crate::members::Shortage;
use crate::peers::full_status::{ArchiveStatus, FullStatus};

const NOW_MS: u64 = 1_800_000_000_000;

/// Each shard has three nodes and 100 keys, and node 0 leads.
fn store(shards: ShardId) -> Facts {
    let node = |id| {
        let role = if id == 0 { Role::Leader } else { Role::Follower };
        let status = NodeStatus { id, role, term: 1, leader_id: Some(0), keys: 100, ..NodeStatus::default() };
        NodeFacts {
            id,
            status: Some(status.into()),
            vitals: Some(Vitals { time_ms: NOW_MS, ..Vitals::default() }),
            refusal: None,
        }
    };
    let mut health = Health::default();
    health.members = (0..3).map(MemberHealth::down).collect();
    for member in &mut health.members {
        member.votes = true;
        member.is_up = true;
    }
    let shard = |id| ShardFacts {
        id,
        name: String::new(),
        nodes: (0..3).map(node).collect(),
        health: health.clone(),
    };
    Facts { is_sharded: shards > 1, shards: (0..shards).map(shard).collect(), ..Facts::default() }
}

fn kill(shard: &mut ShardFacts, node: usize) {
    shard.nodes[node].status = None;
    shard.health.members[node].is_up = false;
}

fn depose(shard: &mut ShardFacts, note: &str) {
    shard.health = Health::default();
    for status in shard.nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
        status.node.leader_id = None;
        status.node.role = Role::PreCandidate;
        note.clone_into(&mut status.node.note);
    }
}

fn report_survivor(shard: &mut ShardFacts, survivor: Option<u64>) {
    for status in shard.nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
        status.shortage = Some(Shortage { has_no_data: false, survivor });
    }
}

fn messages(verdict: &Verdict) -> Vec<&str> {
    verdict.problems.iter().map(|problem| &*problem.message).collect()
}

/// The kinds of the problems after a change of one node, and whether they are critical.
fn after(node: usize, change: impl FnOnce(&mut FullStatus, &mut Vitals)) -> Vec<(Kind, bool)> {
    let mut facts = store(1);
    let node = &mut facts.shards[0].nodes[node];
    change(node.status.as_mut().unwrap(), node.vitals.as_mut().unwrap());
    let verdict = judge(&facts);
    assert_eq!(verdict.verdict, if verdict.problems.is_empty() { State::Healthy } else { State::Degraded });
    verdict.problems.iter().map(|problem| (problem.kind, problem.is_critical)).collect()
}

#[test]
fn a_healthy_store_has_the_keys_of_all_shards() {
    let verdict = judge(&store(3));
    assert_eq!((verdict.verdict, verdict.keys, verdict.spare_voters), (State::Healthy, 300, Some(1)));
    assert_eq!(verdict.summary, "9 of 9 nodes are up, and all shards serve requests.");
}

#[test]
fn a_dead_follower_of_any_shard_takes_the_tolerance_of_the_store() {
    let mut facts = store(3);
    kill(&mut facts.shards[2], 1);
    let verdict = judge(&facts);
    assert_eq!((verdict.verdict, verdict.spare_voters), (State::Degraded, Some(0)));
    assert_eq!(messages(&verdict), ["Shard 2: node 1 is down."]);
    assert_eq!((verdict.shards[0].verdict, verdict.shards[0].spare_voters), (State::Healthy, Some(1)));
}

#[test]
fn a_dead_learner_takes_no_tolerance() {
    let mut facts = store(1);
    facts.shards[0].nodes.push(NodeFacts { id: 3, ..NodeFacts::default() });
    facts.shards[0].health.members.push(MemberHealth::down(3));
    let verdict = judge(&facts);
    assert_eq!(
        (verdict.verdict, verdict.spare_voters, verdict.shards[0].voters),
        (State::Degraded, Some(1), 3)
    );
}

#[test]
fn a_shard_that_does_not_answer_makes_the_store_unavailable() {
    let mut facts = store(2);
    (0..3).for_each(|node| kill(&mut facts.shards[1], node));
    let verdict = judge(&facts);
    assert_eq!((verdict.verdict, verdict.spare_voters, verdict.keys), (State::Unavailable, None, 100));
    assert_eq!((verdict.problems[0].kind, verdict.shards[1].keys), (Kind::Unreachable, None));
    assert_eq!(verdict.summary, "3 of 6 nodes are up, and requests for shard 1 fail.");
}

#[test]
fn voters_that_are_off_bring_no_advice_to_recover() {
    let mut facts = store(1);
    (0..2).for_each(|node| kill(&mut facts.shards[0], node));
    depose(&mut facts.shards[0], "run `kvserver recover`");
    report_survivor(&mut facts.shards[0], Some(2));
    let verdict = judge(&facts);
    assert_eq!(verdict.verdict, State::Unavailable);
    assert_eq!(
        messages(&verdict),
        ["No quorum: 1 of 3 voters is reachable.", "Node 0 is down.", "Node 1 is down."]
    );
}

#[test]
fn an_election_is_no_loss_of_the_quorum_but_lost_data_is() {
    let of_0_6 = "no leader can be elected without more data";
    for (note, survivor, kind, problems) in [
        ("", None, Kind::NoLeader, 1),
        ("any words", Some(Some(2)), Kind::NoQuorum, 4),
        (of_0_6, Some(None), Kind::NoLeader, 4),
        (of_0_6, None, Kind::NoQuorum, 4),
    ] {
        let mut facts = store(1);
        depose(&mut facts.shards[0], note);
        survivor.into_iter().for_each(|survivor| report_survivor(&mut facts.shards[0], survivor));
        let verdict = judge(&facts);
        assert_eq!((verdict.verdict, verdict.problems[0].kind), (State::Unavailable, kind));
        assert_eq!(verdict.problems.len(), problems);
    }
}

#[test]
fn a_shard_whose_leader_only_the_asker_misses_has_its_quorum() {
    let mut facts = store(1);
    (0..2).for_each(|node| facts.shards[0].nodes[node].status = None);
    let verdict = judge(&facts);
    assert_eq!((verdict.verdict, verdict.shards[0].leader), (State::Degraded, Some(0)));
    assert_eq!(
        verdict.summary,
        "1 of 3 nodes is up, and requests may fail: no majority of the voters answers."
    );
}

#[test]
fn a_node_without_the_map_passes_no_verdict() {
    assert_eq!(judge(&Facts { starting_node: Some(1), ..store(1) }).verdict, State::Starting);
}

#[test]
fn a_member_that_the_leader_has_not_heard_has_no_known_lag() {
    let mut shard = store(1).shards.remove(0);
    shard.health.members.iter_mut().for_each(|member| member.lag = 184_635);
    shard.health.members[2].match_index = 7;
    assert_eq!([shard.lag(1), shard.lag(2)], [None, Some(184_635)]);
}

#[test]
fn full_memory_is_critical_only_if_writes_are_refused() {
    let memory = |used_memory, evicts, has_refused_write| {
        after(0, |_, it| {
            *it = Vitals { used_memory, max_memory: 100, evicts, has_refused_write, ..it.clone() }
        })
    };
    assert_eq!([memory(89, false, true), memory(100, true, false)], [[], []]);
    assert_eq!(memory(90, false, false), [(Kind::Memory, false)]);
    for found in [memory(99, false, false), memory(95, false, true), memory(100, true, true)] {
        assert_eq!(found, [(Kind::OutOfMemory, true)]);
    }
}

#[test]
fn a_full_disk_is_critical_on_the_leader() {
    let found = [0, 1].map(|node| after(node, |status, _| status.node.disk_full = true));
    assert_eq!(found, [[(Kind::DiskFull, true)], [(Kind::DiskFull, false)]]);
    let free = |disk_free| after(1, |_, it| *it = Vitals { disk_free, disk_total: 1000, ..it.clone() });
    assert_eq!([free(99), free(100)], [vec![(Kind::Disk, false)], vec![]]);
}

#[test]
fn backups_archives_and_certificates_have_deadlines() {
    let mut backup = BackupStatus::default();
    backup.last_ms = NOW_MS - 2001;
    let every = |backup_interval_ms| {
        after(1, |_, it| *it = Vitals { backup: Some(backup.clone()), backup_interval_ms, ..it.clone() })
    };
    assert_eq!([every(1000), every(1001)], [vec![(Kind::Backup, true)], vec![]]);
    let behind = |age_ms| {
        let verdict = judge(&archived(1, age_ms));
        Vec::from_iter(verdict.problems.iter().map(|problem| (problem.kind, problem.is_critical)))
    };
    assert_eq!([behind(60_001), behind(60_000)], [vec![(Kind::Archive, true)], vec![]]);
    let left = |days: u64| after(1, |_, it| it.certificate.expiry_ms = Some(NOW_MS + days * 86_400_000));
    assert_eq!(
        [left(0), left(13), left(14)],
        [vec![(Kind::Certificate, true)], vec![(Kind::Certificate, false)], vec![]]
    );
}

fn archived(shards: ShardId, age_ms: u64) -> Facts {
    let mut facts = store(shards);
    for status in facts.shards.iter_mut().flat_map(|it| &mut it.nodes).filter_map(|it| it.status.as_mut()) {
        status.archive = Some(ArchiveStatus { age_ms, ..ArchiveStatus::default() });
    }
    facts
}

#[test]
fn the_archive_must_cover_each_shard_and_each_node() {
    let mut facts = archived(3, 0);
    for (shard, node) in [(1, 0), (1, 1), (1, 2), (2, 1)] {
        facts.shards[shard].nodes[node].status.as_mut().unwrap().archive = None;
    }
    assert_eq!(
        messages(&judge(&facts)),
        [
            "Shard 1: no node has the setting `archive`, so its keys cannot be restored.",
            "Shard 2: node 1 lacks the setting `archive` of the others."
        ]
    );
}

#[test]
fn a_failing_job_is_reported_once_and_by_its_kind() {
    let found = after(1, |status, vitals| {
        status.node.note = "it waits; the archive gets no new base: a; b".to_owned();
        vitals
            .failing_jobs
            .insert("archive_base".to_owned(), "the archive gets no new base: a; b".to_owned());
    });
    assert_eq!(found, [(Kind::Archive, false), (Kind::Node, false)]);
}

#[test]
fn more_than_one_failed_request_in_a_hundred_is_a_problem() {
    let failed = |failed| after(1, |_, it| *it = Vitals { requests: 100, failed, ..it.clone() });
    assert_eq!([failed(2), failed(1)], [vec![(Kind::Requests, true)], vec![]]);
}

#[test]
fn closed_slots_are_an_outage_and_a_fenced_shard_is_not() {
    let with =
        |kind| judge(&Facts { breaches: vec![Breach::new(kind, 1, Slots::default())], ..store(2) }).verdict;
    assert_eq!([BreachKind::Lost, BreachKind::Fenced].map(with), [State::Unavailable, State::Degraded]);
}

/// The verdict on a store in which `node` loads, or else sends no replies.
fn with_hindered(mut facts: Facts, node: usize, is_loading: bool) -> Verdict {
    let shard = &mut facts.shards[0];
    let NodeFacts { status: Some(status), vitals: Some(vitals), .. } = &mut shard.nodes[node] else {
        panic!()
    };
    status.node.note = if is_loading { "loading: 7 %" } else { "executed writes get no reply" }.to_owned();
    vitals.is_loading = is_loading;
    vitals.failing_jobs.extend((!is_loading).then(|| ("replies".to_owned(), status.note.clone())));
    shard.health.members[node].is_up = node != 0;
    judge(&facts)
}

#[test]
fn a_leader_that_loads_or_is_stalled_serves_nobody() {
    for (is_loading, kind) in [(true, Kind::Loading), (false, Kind::Stalled)] {
        for (node, state) in [(0, State::Unavailable), (1, State::Degraded)] {
            let verdict = with_hindered(store(1), node, is_loading);
            let problems = Vec::from_iter(verdict.problems.iter().map(|it| (it.kind, it.is_critical)));
            assert_eq!((verdict.verdict, problems), (state, vec![(kind, node == 0)]));
        }
    }
}

#[test]
fn a_single_node_that_replays_its_log_is_starting() {
    let mut facts = store(1);
    facts.shards[0].nodes.truncate(1);
    facts.shards[0].health.members.truncate(1);
    let verdict = with_hindered(facts, 0, true);
    assert_eq!(verdict.summary, "1 of 1 node is up, but the cluster serves no requests yet.");
    assert_eq!(messages(&verdict), ["Node 0: loading: 7 %."]);
}

fn vitals(facts: &mut Facts, node: usize) -> &mut Vitals {
    facts.shards[0].nodes[node].vitals.as_mut().unwrap()
}

#[test]
fn a_state_that_has_differed_puts_data_at_risk() {
    let mut facts = store(1);
    facts.shards[0].nodes[1].status.as_mut().unwrap().node.note = "it differs; it waits".to_owned();
    vitals(&mut facts, 1).state_note = Some("it differs".to_owned());
    let verdict = judge(&facts);
    assert_eq!(messages(&verdict), ["Node 1: it differs.", "Node 1: it waits."]);
    assert_eq!(verdict.summary, "3 of 3 nodes are up, but data is at risk.");
}

#[test]
fn each_slow_disk_is_named_however_slow_the_others_are() {
    let slow = |milliseconds: [u64; 3]| {
        let mut facts = store(1);
        for (node, us) in milliseconds.map(|it| Some(it * 1000)).into_iter().enumerate() {
            vitals(&mut facts, node).flushes = FlushTimes { lowest_us: us, highest_us: us };
        }
        let problems = judge(&facts).problems;
        assert!(problems.iter().all(|it| it.kind == Kind::SlowDisk && !it.is_critical));
        Vec::from_iter(problems.iter().filter_map(|it| it.node))
    };
    assert_eq!(slow([24, 1, 15]), [0; 0]);
    assert_eq!(slow([2, 3, 25]), [2]);
    assert_eq!(slow([80, 80, 2]), [0, 1]);
    assert_eq!(slow([80, 80, 80]), [0, 1, 2]);
}

fn status(facts: &mut Facts, node: usize) -> &mut FullStatus {
    facts.shards[0].nodes[node].status.as_mut().unwrap()
}

#[test]
fn the_node_for_which_the_leader_delays_writes_is_named() {
    let mut facts = store(1);
    status(&mut facts, 1).delays_writes_for = Some(0);
    assert_eq!(judge(&facts).verdict, State::Healthy, "node 1 no longer leads");
    status(&mut facts, 0).delays_writes_for = Some(2);
    vitals(&mut facts, 0).delays_writes_for_memory = true;
    let verdict = judge(&facts);
    let problems = Vec::from_iter(verdict.problems.iter().map(|it| (it.kind, it.node)));
    assert_eq!(problems, [(Kind::Delay, Some(2)), (Kind::Delay, Some(0))]);
    assert_eq!(verdict.summary, "3 of 3 nodes are up, but writes are slow.");
}

#[test]
fn the_link_of_the_leader_is_blamed_instead_of_a_follower_if_all_links_are_slow() {
    let blamed = |facts: &Facts| {
        Vec::from_iter(judge(facts).problems.iter().map(|problem| (problem.kind, problem.node)))
    };
    let mut facts = store(1);
    facts.shards[0].health.members[2].is_up = false;
    assert_eq!(blamed(&facts), [(Kind::NodeDown, Some(2))]);

    vitals(&mut facts, 0).slow_links = vec![1, 2];
    vitals(&mut facts, 0).failing_jobs.insert("links".to_owned(), "they are slow".to_owned());
    assert_eq!(blamed(&facts), [(Kind::SlowLink, Some(0))]);
    assert_eq!(judge(&facts).summary, "3 of 3 nodes are up, but writes are slow.");

    kill(&mut facts.shards[0], 2);
    vitals(&mut facts, 0).slow_links = vec![1];
    assert_eq!(blamed(&facts), [(Kind::SlowLink, None), (Kind::NodeDown, Some(2))]);
}

#[test]
fn a_leader_that_nobody_hears_serves_nobody_before_the_election() {
    let mut facts = store(1);
    facts.shards[0].nodes[0].status = None;
    vitals(&mut facts, 1).misses_leader = true;
    assert_eq!(
        judge(&facts).summary,
        "2 of 3 nodes are up, and requests may fail: a leader does not answer."
    );
    vitals(&mut facts, 2).misses_leader = true;
    let verdict = judge(&facts);
    assert_eq!((verdict.verdict, verdict.shards[0].leader), (State::Unavailable, None));
    assert_eq!(messages(&verdict), ["The leader, node 0, does not answer.", "Node 0 is down."]);
}

#[test]
fn a_leading_witness_with_a_damaged_snapshot_is_an_outage_that_names_the_snapshot_first() {
    let mut facts = store(1);
    kill(&mut facts.shards[0], 0);
    for (node, note) in [(1, "loading: 0 %"), (2, "it is damaged; this witness leads")] {
        status(&mut facts, node).node.leader_id = Some(2);
        status(&mut facts, node).node.note = note.to_owned();
        vitals(&mut facts, node).is_loading = true;
    }
    status(&mut facts, 2).node.role = Role::Leader;
    status(&mut facts, 2).is_witness = true;
    vitals(&mut facts, 2).failing_jobs.insert("snapshot_send".to_owned(), "it is damaged".to_owned());
    let verdict = judge(&facts);
    assert_eq!((verdict.verdict, messages(&verdict)[0]), (State::Unavailable, "Node 2: it is damaged."));
}

#[test]
fn a_node_whose_handshake_or_login_fails_is_not_called_down() {
    let mut facts = store(1);
    kill(&mut facts.shards[0], 1);
    facts.shards[0].nodes[1].refusal = Some(Refusal::Handshake("the certificate expired".to_owned()));
    assert_eq!(
        messages(&judge(&facts)),
        ["Node 1 runs, but new connections to it fail: the certificate expired."]
    );
    vitals(&mut facts, 1).certificate.expiry_ms = Some(NOW_MS);
    assert_eq!(judge(&facts).summary, "2 of 3 nodes are up, but a certificate has expired.");

    facts.shards[0].nodes[1].refusal = Some(Refusal::Login("the secrets differ".to_owned()));
    let verdict = judge(&facts);
    assert_eq!(messages(&verdict), ["Node 1 runs, but new connections to it fail: the secrets differ."]);
    assert_eq!((verdict.problems[0].kind, verdict.problems[0].is_critical), (Kind::NodeDown, false));
}

#[test]
fn an_expired_certificate_is_critical_for_an_asker_that_has_never_reached_its_node() {
    let mut facts = store(1);
    let refusal = Some(Refusal::Handshake("TLS".to_owned()));
    facts.shards[0].nodes[1] = NodeFacts { id: 1, refusal, ..NodeFacts::default() };
    vitals(&mut facts, 2).member_expiries_ms = vec![(1, NOW_MS)];
    assert_eq!(judge(&facts).summary, "2 of 3 nodes are up, but a certificate has expired.");
    vitals(&mut facts, 0).member_expiries_ms = vec![(1, NOW_MS + 1)];
    assert!(!judge(&facts).problems[0].is_critical, "node 0 has heard of a renewal");
}

#[test]
fn voters_that_answer_and_lag_are_not_called_silent() {
    let mut facts = store(1);
    facts.shards[0].nodes[1].status = None;
    facts.shards[0].health.members[2].is_up = false;
    assert_eq!(
        judge(&facts).summary,
        "1 of 3 nodes is up, and requests may fail: no majority keeps up with a leader."
    );
}

#[test]
fn a_setting_is_blamed_on_the_minority_if_there_is_one() {
    let differing = |pairs: &[(usize, u64)]| {
        let mut facts = store(1);
        for (node, other) in pairs {
            let drift = &mut vitals(&mut facts, *node).drift;
            drift.members.push((*other, vec!["read_mode".to_owned()]));
            drift.unchanged_ms = 60_000;
        }
        messages(&judge(&facts)).join(" ")
    };
    assert_eq!(
        differing(&[(0, 1), (2, 1)]),
        "The setting `read_mode` of node 1 differs from that of nodes 0, 2."
    );
    assert_eq!(differing(&[(0, 1), (1, 2), (2, 0)]), "The setting `read_mode` differs among nodes 0, 1, 2.");
    assert_eq!(differing(&[(0, 1), (1, 0)]), "The setting `read_mode` differs among nodes 0, 1.");
}

#[test]
fn a_peer_port_on_loopback_that_the_peers_reach_is_only_a_remark() {
    let mut facts = store(1);
    vitals(&mut facts, 1).drift.loopbacks.push((1, "127.0.1.1:1".parse().unwrap()));
    let verdict = judge(&facts);
    assert!(verdict.problems.is_empty() && verdict.remarks[0].contains("loopback address 127.0.1.1:1"));
}
