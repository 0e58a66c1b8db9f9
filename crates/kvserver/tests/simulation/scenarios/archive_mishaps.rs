//! The archive beside wrong clocks, copies of a node, lost objects, and nodes with another archive.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_protocol::wire::proto::{ChangeMemberRequest, MemberChange, MemberEntry};
use kvserver::daemon::sim;
use raft_core::sim::seeds::for_each_seed;
use serde_json::json;

use super::archive::{scenario, set, value_at, writer};
use crate::archive::{await_moment, date_ms, newest_status, restored_from};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, simulate, within};
use crate::{mishaps, trace};

fn sleep(seconds: u64) {
    time::sleep(Duration::from_secs(seconds));
}

fn latest(cluster: &Cluster, timeline: Option<&str>) -> Result<String, String> {
    restored_from(cluster, None, timeline, &["key".to_owned()]).map(|mut values| values.remove(0))
}

fn note(machine: &Machine) -> String {
    machine.status().unwrap().note
}

/// The IDs of the timelines that have objects, oldest first.
fn timelines(cluster: &Cluster) -> Vec<String> {
    let objects = cluster.archive().objects().into_iter().filter(|name| !name.ends_with("/branch"));
    let mut ids = Vec::from_iter(objects.map(|name| name.split('/').nth(2).unwrap().to_owned()));
    ids.dedup();
    ids
}

/// Starts a copy, and sets the key there.
fn stage(cluster: &Cluster, copy: &Arc<Machine>) {
    cluster.boot_copy(copy);
    within(SETTLE_TIME, || copy.readiness());
    set(&mut copy.connect(), "staging");
}

#[test]
fn random_mishaps_leave_each_moment_exact_or_refused() {
    for_each_seed(2, |seed| {
        simulate(seed, mishaps::run);
        Ok(())
    });
}

#[test]
fn the_moments_around_a_wrong_clock_are_refused_and_the_others_are_exact() {
    for is_ahead in [true, false] {
        scenario(1, "", |cluster| {
            let node = cluster.leader(0);
            let mut client = node.connect();
            let before_ms = set(&mut client, "before");
            sleep(5);
            let error = Duration::from_secs(7200);
            node.host.set_date(if is_ahead { time::date() + error } else { time::date() - error });
            sleep(6);
            let during_ms = set(&mut client, "during");
            sleep(3);
            set(&mut client, "still");
            node.host.set_date(time::date());
            sleep(20);
            // The jump back may lie anywhere before the end of the object with this write.
            set(&mut client, "first");
            sleep(5);
            let after_ms = set(&mut client, "after");
            sleep(5);
            let (exact, repeated) =
                if is_ahead { ((before_ms, "before"), after_ms) } else { ((after_ms, "after"), before_ms) };
            assert_eq!(value_at(cluster, exact.0).unwrap(), exact.1);
            for moment_ms in [during_ms, repeated] {
                let refusal = value_at(cluster, moment_ms).unwrap_err();
                assert!(refusal.matches("--at-revision").count() >= 2, "{refusal}");
            }
            assert_eq!(latest(cluster, None).unwrap(), "after");
        });
    }
}

#[test]
fn a_copy_of_a_running_node_writes_nothing_also_after_the_original_has_stopped() {
    for (idle_seconds, seconds) in [(0, 20), (35, 70)] {
        scenario(1, "", |cluster| {
            let original = cluster.leader(0);
            let moment_ms = set(&mut original.connect(), "production");
            await_moment(cluster, moment_ms);
            sleep(idle_seconds);
            let copy = original.copy();
            stage(cluster, &copy);
            sleep(seconds);
            assert!(note(&copy).contains("this node is a copy"), "{}", note(&copy));
            assert_eq!(original.verdict().unwrap(), "healthy");
            original.stop();
            sleep(30);
            assert_eq!(
                (latest(cluster, None).unwrap(), timelines(cluster).len()),
                ("production".to_owned(), 1)
            );
        });
    }
}

#[test]
fn a_node_and_a_copy_that_both_have_restarted_keep_a_timeline_each_and_report_it() {
    for delay in [0, 10] {
        scenario(1, "", |cluster| {
            let original = cluster.leader(0);
            original.stop();
            sleep(10);
            let copy = original.copy();
            cluster.boot_copy(&copy);
            sleep(delay);
            cluster.boot(&original);
            for (machine, value) in [(&copy, "staging"), (&original, "production")] {
                within(SETTLE_TIME, || machine.readiness());
                set(&mut machine.connect(), value);
            }
            let began_ms = date_ms();
            sleep(60);
            for moment_ms in (began_ms..date_ms()).step_by(3000) {
                assert!(value_at(cluster, moment_ms).is_err(), "{delay}: {moment_ms}");
            }
            for machine in [&original, &copy] {
                assert!(note(machine).contains("a node and a copy of it"), "{}", note(machine));
            }
            assert!(latest(cluster, None).unwrap_err().contains("--timeline"));
            let find = |value| {
                timelines(cluster)
                    .into_iter()
                    .rfind(|id| latest(cluster, Some(id)).is_ok_and(|it| it == value))
            };
            assert!(find("production").is_some());

            copy.kill();
            let staging = find("staging").unwrap();
            let reader = cluster.archive().reader();
            for name in cluster
                .archive()
                .objects()
                .iter()
                .filter(|it| it.contains(&staging) && !it.ends_with("/branch"))
            {
                std::fs::remove_file(cluster.archive().path().join(name)).unwrap();
            }
            let (shard, staging) = (&reader.shards[&0], reader.timeline(&staging).unwrap());
            // Without the note of `prune`, an empty branch may be that of a failed original.
            let has_other_rivals = shard.rivals.iter().any(|pair| !pair.contains(&staging));
            assert_eq!(latest(cluster, None).is_err(), has_other_rivals);
            kv_archive::branches::note_discard(&reader.bucket, shard, staging).unwrap();
            sleep(40);
            assert_eq!(
                (original.verdict().unwrap(), latest(cluster, None).unwrap()),
                ("healthy".into(), "production".into())
            );
        });
    }
}

#[test]
fn the_survivor_of_a_fork_is_neither_restored_nor_healthy_until_an_operator_trusts_it() {
    let mut forks = 0;
    for seed in 0..8 {
        let trace = simulate(seed, || {
            let cluster = &Cluster::start(Layout { nodes: 1, archives: true, ..Layout::default() });
            let original = cluster.leader(0);
            await_moment(cluster, 1);
            sleep(20);
            original.stop();
            sleep(10);
            let copy = original.copy();
            cluster.boot(&original);
            stage(cluster, &copy);
            within(SETTLE_TIME, || original.readiness());
            // Their objects get different names.
            for _ in 0..3 {
                set(&mut original.connect(), "production");
            }
            sleep(5);
            original.kill();
            sleep(90);
            assert!(latest(cluster, None).unwrap_err().contains("--timeline"));
            assert!(note(&copy).contains("a node and a copy of it"), "{}", note(&copy));

            let reader = cluster.archive().reader();
            for id in timelines(cluster).iter().rev().skip(1) {
                let forked = reader.timeline(id).unwrap();
                if let Err(error) = kv_archive::branches::resolve(&reader.bucket, &reader.shards[&0], forked)
                {
                    // With this seed, the original has got a timeline of its own in time.
                    return assert!(error.contains("has no fork"), "{error}");
                }
            }
            tracing::info!("a fork is resolved");
            sleep(40);
            assert_eq!([copy.verdict().unwrap(), latest(cluster, None).unwrap()], ["healthy", "staging"]);
        });
        forks += trace.count("a fork is resolved");
    }
    assert!(forks > 0);
}

#[test]
fn a_node_notices_that_its_copy_has_uploaded_an_object_under_the_same_name() {
    start_together_after(20);
}

#[test]
fn a_node_notices_a_replaced_object_before_a_base_that_was_due() {
    // A base is due after half of the retention, which ends between the start and the first upload.
    start_together_after(145);
}

/// Two nodes that start together upload in the same millisecond, unless the seed delays one.
fn start_together_after(seconds: u64) {
    let mut replaced = 0;
    for (seed, later_writes) in (0..12).zip([[0, 0], [2, 0], [0, 2], [2, 3]].into_iter().cycle()) {
        let trace = simulate(seed, || {
            let settings = "archive_retention=300s".to_owned();
            let cluster = &Cluster::start(Layout { nodes: 1, archives: true, settings, ..Layout::default() });
            let original = cluster.leader(0);
            await_moment(cluster, 1);
            let common_ms = set(&mut original.connect(), "common");
            sleep(seconds);
            await_moment(cluster, set(&mut original.connect(), "last"));
            original.kill();
            let copy = original.copy();
            cluster.boot(&original);
            stage(cluster, &copy);
            within(SETTLE_TIME, || original.readiness());
            let parted_ms = set(&mut original.connect(), "production");
            sleep(5);
            let nodes = [(&original, "production"), (&copy, "staging")];
            for ((machine, value), count) in nodes.into_iter().zip(later_writes) {
                for _ in 0..count {
                    set(&mut machine.connect(), value);
                }
            }
            sleep(90);
            assert_eq!(value_at(cluster, common_ms).unwrap(), "common");
            assert_eq!(value_at(cluster, parted_ms).ok(), None, "seed {seed}");
            for (machine, value) in nodes {
                assert!(note(machine).contains("a node and a copy of it"), "seed {seed}: {}", note(machine));
                let has_it = |id: &String| latest(cluster, Some(id)).is_ok_and(|it| it == value);
                assert!(timelines(cluster).iter().any(has_it), "seed {seed}: {value}");
            }
        });
        replaced += trace.count("a copy of this node has replaced an object of the archive");
    }
    assert!(replaced > 0);
}

#[test]
fn a_node_notices_a_fork_before_its_newest_base() {
    simulate(36, mishaps::run);
}

#[test]
fn a_store_is_healthy_again_after_it_has_replaced_its_only_base() {
    scenario(1, "", |cluster| {
        let node = cluster.leader(0);
        let archive = cluster.archive();
        let first_of = |kind| archive.objects().into_iter().find(|name| name.contains(kind)).unwrap();
        for _ in 0..3 {
            await_moment(cluster, set(&mut node.connect(), "value"));
        }
        let bases = trace::count("the archive has a new base");
        let mut logs = archive.objects().into_iter().filter(|name| name.contains("/log/"));
        archive.damage(&logs.nth(2).unwrap());
        sleep(40);
        assert_eq!(trace::count("the archive has a new base"), bases + 1);
        std::fs::remove_file(archive.path().join(first_of("/base/"))).unwrap();
        archive.damage(&first_of("/base/"));
        set(&mut node.connect(), "later");
        sleep(70);
        assert_eq!(node.verdict().unwrap(), "healthy", "{}", note(&node));
        assert_eq!(latest(cluster, None).unwrap(), "later");
    });
}

#[test]
fn the_retention_of_a_copy_leaves_the_history_of_a_stopped_original() {
    scenario(1, "archive_retention=10s", |cluster| {
        let original = cluster.leader(0);
        let copy = original.copy();
        let moment_ms = set(&mut original.connect(), "production");
        original.stop();
        stage(cluster, &copy);
        for _ in 0..20 {
            sleep(2);
            set(&mut copy.connect(), "staging");
        }
        assert!(trace::count("old objects of the archive are removed") > 0);
        assert_eq!(value_at(cluster, moment_ms).unwrap(), "production");
    });
}

#[test]
fn a_new_base_follows_a_lost_or_damaged_object_within_a_minute() {
    scenario(1, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        let archive = cluster.archive();
        for (kind, is_lost, gaps) in
            [("/log/", true, 1), ("/log/", false, 2), ("/base/", false, 2), ("/base/", true, 2)]
        {
            set(&mut client, "first");
            // An audit has read the object, and the last name is that of a marker.
            sleep(70);
            let mut objects = archive.objects().into_iter().filter(|name| name.contains(kind));
            let name = objects.nth_back(usize::from(kind == "/log/")).unwrap();
            if is_lost {
                std::fs::remove_file(archive.path().join(&name)).unwrap()
            } else {
                archive.damage(&name)
            }
            let bases = trace::count("the archive has a new base");
            set(&mut client, &name);
            sleep(60);
            assert_eq!(trace::count("the archive has a new base"), bases + 1, "{name}");
            assert_eq!((latest(cluster, None).unwrap(), newest_status(cluster, 0).gaps), (name, gaps));
        }
    });
}

#[test]
fn each_object_of_a_growing_log_is_read_again_in_its_turn() {
    for position in [2, 70, 140, 200] {
        scenario(1, "", |cluster| {
            let mut client = cluster.leader(0).connect();
            let mut write_for = |seconds| {
                for _ in 0..seconds {
                    set(&mut client, "value");
                    sleep(1);
                }
            };
            write_for(480);
            let mut logs = cluster.archive().objects().into_iter().filter(|name| name.contains("/log/"));
            cluster.archive().damage(&logs.nth(position).unwrap());
            assert!(latest(cluster, None).is_err());
            // Five checks read 320 objects, and the log has no more by then.
            write_for(160);
            assert_eq!(latest(cluster, None), Ok("value".to_owned()), "object {position}");
        });
    }
}

#[test]
fn an_idle_shard_notices_a_damaged_log_object_in_its_turn() {
    scenario(1, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        for _ in 0..10 {
            set(&mut client, "value");
            sleep(2);
        }
        sleep(120);
        let mut logs = cluster.archive().objects().into_iter().filter(|name| name.contains("/log/"));
        cluster.archive().damage(&logs.nth(5).unwrap());
        assert!(latest(cluster, None).is_err());
        sleep(3 * 300 + 10);
        assert_eq!(latest(cluster, None).unwrap(), "value");
    });
}

#[test]
fn a_date_that_jumps_ahead_removes_no_object_before_its_time() {
    for restarts in [false, true] {
        scenario(1, "archive_retention=120s", |cluster| {
            let node = cluster.leader(0);
            let write_for = |seconds: u64| {
                for _ in 0..seconds / 5 {
                    set(&mut node.connect(), "later");
                    sleep(5);
                }
            };
            let moment_ms = set(&mut node.connect(), "early");
            write_for(75);
            if restarts {
                node.stop();
            }
            node.host.set_date(time::date() + Duration::from_secs(365 * 86_400));
            if restarts {
                cluster.boot(&node);
                within(SETTLE_TIME, || node.readiness());
            }
            write_for(30);
            assert_eq!(value_at(cluster, moment_ms).unwrap(), "early");
            write_for(120);
            assert!(value_at(cluster, moment_ms).unwrap_err().contains("is before the archive"));
        });
    }
}

#[test]
fn an_ordered_base_has_the_writes_before_the_order() {
    scenario(3, "", |cluster| {
        sleep(5);
        let (leader, writer) = (cluster.leader(0), writer(cluster));
        set(&mut leader.connect(), "ordered");
        let order = |machine: &Machine, number| sim::order_base(&machine.node().unwrap(), number);
        assert_eq!([order(&leader, None), order(&writer, None)], [json!("Redirect"), json!({ "Open": 1 })]);
        let revision =
            within(SETTLE_TIME, || order(&writer, Some(1))["Done"].as_u64().ok_or("open".to_owned()));
        assert_eq!(revision, leader.status().unwrap().applied_index);
        for name in cluster.archive().objects().iter().filter(|name| name.contains("/log/")) {
            std::fs::remove_file(cluster.archive().path().join(name)).unwrap();
        }
        assert_eq!(latest(cluster, None).unwrap(), "ordered");
    });
}

#[test]
fn a_node_with_a_directory_of_its_own_is_reported_and_cannot_join() {
    scenario(3, "", |cluster| {
        sleep(5);
        let newcomer = cluster.start_newcomer(0);
        cluster.archive().set_private(&newcomer);
        let member = MemberEntry {
            id: newcomer.id,
            rpc: newcomer.rpc_address().to_string(),
            ..MemberEntry::default()
        };
        let request = ChangeMemberRequest {
            change: MemberChange::Add.into(),
            member: Some(member),
            ..Default::default()
        };
        let refusal = cluster.clerk(0).change_member(&request).unwrap_err().to_string();
        assert!(refusal.contains("cannot join: it does not find"), "{refusal}");

        let shard = cluster.start_empty();
        cluster.archive().set_private(&cluster.members(shard)[2]);
        within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
        let refusal = cluster.change_shards(&json!({ "Add": cluster.peer_ports(shard) })).unwrap_err();
        assert!(refusal.contains("cannot join: it does not find"), "{refusal}");
        cluster.members(shard).iter().for_each(|member| member.kill());

        // A follower with a lower ID writes the archive, whichever node leads.
        let node = &cluster.members(0)[2];
        cluster.archive().set_private(node);
        node.stop();
        cluster.boot(node);
        sleep(25);
        assert!(note(node).contains("does not find"), "{}", note(node));
        assert_eq!(node.verdict().unwrap(), "degraded");
    });
}

#[test]
fn a_new_writer_with_a_directory_of_its_own_is_named_until_it_has_the_common_one() {
    scenario(3, "election_ms=1000", |cluster| {
        let (leader, former) = (cluster.leader(0), writer(cluster));
        let next =
            cluster.members(0).into_iter().find(|it| ![leader.id, former.id].contains(&it.id)).unwrap();
        let mut client = leader.connect();
        let mut write_for = |seconds| {
            for _ in 0..seconds {
                set(&mut client, "value");
                sleep(1);
            }
        };
        write_for(12);
        cluster.archive().set_private(&next);
        former.kill();
        write_for(25);
        let named = format!("have archived; node {} writes the archive", next.id);
        assert!(leader.findings().0.concat().contains(&named), "{:?}", leader.findings());

        cluster.archive().set_reachable(&next, true);
        write_for(10);
        assert!(!note(&leader).contains("does not find"), "{}", note(&leader));
    });
}

#[test]
fn a_shard_with_another_archive_is_reported_and_fails_the_latest_moment() {
    scenario(1, "", |cluster| {
        let shard = cluster.start_empty();
        within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
        within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": cluster.peer_ports(shard) })));
        within(SETTLE_TIME, || cluster.move_slot("key", shard));
        sleep(10);
        let second = cluster.leader(shard);
        set(&mut second.connect(), "old");
        second.stop();
        cluster.archive().set_private(&second);
        cluster.boot(&second);
        // The marker of the idle first shard may be 30 seconds old.
        sleep(100);
        assert!(note(&second).contains("has no object of shard 0"), "{}", note(&second));
        assert!(latest(cluster, None).unwrap_err().contains("the archive of shard 1 ends at"));
        for name in cluster.archive().objects().iter().filter(|name| name.contains("/1/")) {
            std::fs::remove_file(cluster.archive().path().join(name)).unwrap();
        }
        assert!(latest(cluster, None).unwrap_err().contains("has no object of shard 1"));
    });
}

#[test]
fn the_latest_state_of_replaced_slots_is_refused_with_the_end_of_the_lost_shard() {
    scenario(1, "", |cluster| {
        let lost = cluster.start_empty();
        within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
        within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": cluster.peer_ports(lost) })));
        within(SETTLE_TIME, || cluster.move_slot("key", lost));
        sleep(5);
        let moment_ms = set(&mut cluster.leader(lost).connect(), "precious");
        sleep(5);
        cluster.leader(lost).kill();
        let new = cluster.start_empty();
        within(SETTLE_TIME, || cluster.change_shards(&json!({ "Replace": [lost, cluster.peer_ports(new)] })));
        sleep(15);
        let slots = || sim::slot("key").to_string().parse().unwrap();
        let refusal = sim::restore(&cluster.archive().path(), None, None, slots()).unwrap_err();
        let end = refusal.split(' ').skip_while(|word| *word != "--at").nth(1).expect(&refusal);
        let end_ms = end.trim_end_matches('.').parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64;
        assert!(end_ms >= moment_ms, "{refusal}");
        let pieces = sim::restore(&cluster.archive().path(), Some(end_ms), None, slots()).unwrap();
        assert!(pieces.iter().any(|(_, backup)| String::from_utf8_lossy(backup).contains("precious")));
        assert_eq!(latest(cluster, None).unwrap(), "");
    });
}

#[test]
fn retention_goes_on_while_no_object_can_be_written() {
    scenario(1, "archive_retention=20s", |cluster| {
        let mut client = cluster.leader(0).connect();
        for _ in 0..15 {
            sleep(2);
            set(&mut client, "value");
        }
        let bases = || cluster.archive().objects().iter().filter(|name| name.contains("/base/")).count();
        let parts = cluster.archive().path().join(".parts");
        std::fs::remove_dir_all(&parts).unwrap();
        std::fs::write(&parts, "").unwrap();
        assert!(bases() > 1);
        sleep(25);
        assert_eq!((bases(), latest(cluster, None).unwrap()), (1, "value".to_owned()));
    });
}
