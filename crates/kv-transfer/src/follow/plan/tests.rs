//! The decision, on made-up facts.

use kv_protocol::source::Fork;

use super::*;

/// A master of Redis 8.8 under one Sentinel, which has been promoted at offset 100.
fn ready() -> Facts {
    let address = || "old:1".to_owned();
    let fork = Some(Fork { former: "a".to_owned(), offset: 100, id: "b".to_owned() });
    let history =
        History { id: "b".to_owned(), offset: 500, fork, backlog_start: 50, is_master: true, has_keys: true };
    let links = vec![Link { id: "b".to_owned(), offset: 400, ..Link::default() }];
    let version = Some((8, 8));
    let found = vec![("watcher:1".to_owned(), SentinelState::Ready)];
    Facts {
        streams: vec![Stream { address: address(), links, history: Some(history) }],
        is_followed: false,
        moving_slots: Vec::new(),
        paused: vec![Pausable { address: address(), version, refusal: None }],
        sentinels: Sentinels { found, subscribers: 1, ..Sentinels::default() },
        left_out: Some(0),
        replica: Some(Replica {
            address: address(),
            version,
            databases: Some(16),
            can_save: true,
            ..Replica::default()
        }),
        users_refusal: None,
    }
}

/// Asserts the only check that is not `ok` after a change.
#[track_caller]
fn assert_check(outcome: Outcome, text: &str, change: impl FnOnce(&mut Facts)) {
    let mut facts = ready();
    change(&mut facts);
    let plan = decide(&facts);
    let others = Vec::from_iter(plan.checks.iter().filter(|check| check.outcome != Outcome::Ok));
    assert!(
        matches!(&others[..], [only] if only.outcome == outcome && only.message.contains(text)),
        "{others:#?}"
    );
    assert_eq!(plan.refusal().is_some(), outcome == Outcome::Refused);
}

fn old(facts: &mut Facts) -> &mut Replica {
    facts.replica.as_mut().unwrap()
}

#[test]
fn a_ready_source_passes_each_check() {
    let plan = decide(&ready());
    let names = Vec::from_iter(plan.checks.iter().map(|check| check.name));
    assert_eq!(names, ["history", "pause", "sentinel", "sentinels", "keys", "replica", "node", "restart"]);
    assert_eq!(plan.messages(Outcome::Ok).count(), names.len());
    assert_eq!(
        plan.checks[0].to_string(),
        "ok       history   the cluster has the history of old:1, and is 100 bytes behind"
    );
}

#[test]
fn another_history_is_refused_at_any_offset() {
    for (id, offset, text) in [
        ("a", 101, "older data"),
        ("a", 900, "older data"),
        ("b", 501, "older data"),
        ("c", 500, "another server"),
    ] {
        assert_check(Outcome::Refused, text, |facts| {
            facts.streams[0].links.push(Link { id: id.to_owned(), offset, ..Link::default() });
            assert!(facts.streams[0].is_drained().is_err());
        });
    }
    assert_check(Outcome::Refused, "not a master", |facts| {
        facts.streams[0].history.as_mut().unwrap().is_master = false
    });
}

#[test]
fn a_short_backlog_matters_only_if_nobody_follows() {
    let behind = |facts: &mut Facts| facts.streams[0].links[0].offset = 49;
    assert_check(Outcome::Refused, "repl-backlog-size", behind);
    let mut facts = Facts { is_followed: true, ..ready() };
    behind(&mut facts);
    assert_eq!(decide(&facts).refusal(), None);
}

#[test]
fn no_sentinel_is_left_unhandled() {
    for (state, text) in [
        (SentinelState::FailingOver, "in a failover"),
        (SentinelState::NamesAnother("new:1".to_owned()), "names new:1"),
        (SentinelState::Refusing("NOAUTH.".to_owned()), "NOAUTH. Give its login"),
    ] {
        assert_check(Outcome::Refused, text, |facts| {
            facts.sentinels.found[0].1 = state;
            facts.sentinels.skips_dead = true;
        });
    }
    assert_check(Outcome::Refused, "+pubsub|numsub", |facts| {
        facts.sentinels.refusal = Some("NOPERM".to_owned())
    });
    for (skips_dead, outcome) in [(false, Outcome::Refused), (true, Outcome::Note)] {
        assert_check(outcome, "dead:1", |facts| {
            facts.sentinels.found.push(("dead:1".to_owned(), SentinelState::Dead));
            facts.sentinels.skips_dead = skips_dead;
        });
        assert_check(outcome, "2 of the subscribers", |facts| {
            facts.sentinels.subscribers = 3;
            facts.sentinels.skips_dead = skips_dead;
        });
    }
}

#[test]
fn a_server_that_cannot_be_a_replica_is_refused_unless_it_stays_paused() {
    assert_check(Outcome::Refused, "Redis 6.2. Upgrade", |facts| old(facts).version = Some((6, 2)));
    assert_check(Outcome::Refused, "lacks FLUSHDB. ", |facts| {
        old(facts).lacking_commands = vec!["FLUSHDB", FIELD_TTL_COMMAND]
    });
    assert_check(Outcome::Refused, "1 databases", |facts| old(facts).databases = Some(1));
    assert_check(Outcome::Refused, "Allow REPLICAOF", |facts| old(facts).refusal = Some("NOPERM".to_owned()));
    assert_check(Outcome::Refused, "disabled. Check the node's", |facts| {
        old(facts).node_refusal = Some("disabled.".to_owned())
    });
    assert_check(Outcome::Refused, "cannot pause only writes", |facts| {
        facts.paused[0].version = Some((6, 0))
    });
    assert_check(Outcome::Note, "TTLs of hash fields", |facts| {
        old(facts).lacking_commands = vec![FIELD_TTL_COMMAND]
    });
    assert_check(Outcome::Warning, "second master", |facts| old(facts).can_save = false);
    assert_check(Outcome::Note, "a restart ends the pause", |facts| {
        facts.paused[0].version = Some((6, 2));
        facts.replica = None;
    });
}

#[test]
fn a_server_with_the_only_copy_of_a_key_does_not_become_a_replica() {
    assert_check(Outcome::Refused, "with --pause", |facts| facts.left_out = Some(1));
    assert_check(Outcome::Warning, "Only --pause keeps", |facts| facts.left_out = None);
    let paused = decide(&Facts { left_out: Some(2), replica: None, ..ready() });
    assert_eq!(paused.refusal(), None);
    assert!(paused.messages(Outcome::Note).any(|it| it.starts_with("only the source has 2 keys")));
}
