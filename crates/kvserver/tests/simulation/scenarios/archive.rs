//! The continuous archive: how far it is behind, take-overs, outages, other histories, retention.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_archive::format::{Kind, Name};

use crate::archive::{await_moment, date_ms, newest_status, restored};
use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, concurrently, within};
use crate::trace;

/// What the manual promises.
const MAX_LAG: Duration = Duration::from_secs(5);

pub(super) fn scenario(nodes: u64, settings: &str, body: impl Fn(&Cluster) + Sync) {
    let layout = Layout { nodes, archives: true, settings: settings.to_owned(), ..Layout::default() };
    super::scenario(layout, |cluster| {
        await_moment(cluster, 1);
        body(cluster);
    });
}

/// Sets the key, and returns a moment at which it has that value.
pub(super) fn set(client: &mut Client, value: &str) -> u64 {
    assert_eq!(client.call(&format!("SET key {value}")).text(), "OK");
    time::sleep(Duration::from_millis(5));
    let moment_ms = date_ms();
    time::sleep(Duration::from_millis(5));
    moment_ms
}

pub(super) fn value_at(cluster: &Cluster, moment_ms: u64) -> Result<String, String> {
    restored(cluster, moment_ms, &["key".to_owned()]).map(|mut values| values.remove(0))
}

pub(super) fn writer(cluster: &Cluster) -> Arc<Machine> {
    let writes = |member: &Arc<Machine>| member.archive_status().is_some_and(|it| it.is_writer);
    let writers = || <[_; 1]>::try_from(Vec::from_iter(cluster.members(0).into_iter().filter(writes)));
    within(SETTLE_TIME, || writers().map(|[only]| only).map_err(|all| format!("{} writers", all.len())))
}

/// Writes `kib` KiB to the log.
fn fill(client: &mut Client, kib: usize) {
    for _ in 0..kib / 8 {
        client.call(&format!("SET filler {}", "x".repeat(8 << 10)));
        time::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_archive_stays_current_when_its_writer_dies_or_loses_the_bucket() {
    scenario(3, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        for crashes in [true, false] {
            let first = writer(cluster);
            assert_ne!(first.id, client.machine.id, "a follower writes");
            let moment_ms = set(&mut client, &crashes.to_string());
            if crashes {
                first.crash()
            } else {
                cluster.archive().set_reachable(&first, false)
            }
            let lag = await_moment(cluster, moment_ms);
            assert!(lag <= MAX_LAG, "{lag:?}");
            assert_eq!(value_at(cluster, moment_ms), Ok(crashes.to_string()));
            if crashes {
                cluster.boot(&first);
                cluster.await_health();
            }
        }
        // An idle shard confirms the time, and its markers do not pile up.
        let objects = cluster.archive().objects().len();
        time::sleep(Duration::from_secs(30));
        assert_eq!(value_at(cluster, date_ms() - MAX_LAG.as_millis() as u64).unwrap(), "false");
        assert!(cluster.archive().objects().len() <= objects + 1, "{:?}", cluster.archive().objects());
        assert_eq!(newest_status(cluster, 0).gaps, 0);
    });
}

/// A gap may follow any upload, and then no later object brings these writes.
#[test]
fn the_last_moment_of_an_upload_has_the_writes_that_were_in_flight() {
    const TTL_MS: u64 = 1 << 40;
    const SYNC_TIME: Duration = Duration::from_millis(70);
    for (shards, nodes) in [(1, 1), (2, 3)] {
        super::scenario(Layout { shards, nodes, archives: true, ..Layout::default() }, |cluster| {
            await_moment(cluster, date_ms());
            cluster.members(0).iter().for_each(|it| it.disk().set_sync_latency(SYNC_TIME, SYNC_TIME));
            let failures = trace::count("an upload may lack writes in flight");
            let (times, moments) = (Spin::new(Vec::new()), Spin::new(Vec::new()));
            concurrently(2, |role| {
                let mut client = cluster.leader(0).connect();
                while moments.lock(|all| all.len()) < 3 {
                    if role == 0 {
                        let reply = client.call(&format!(
                            "MULTI\nAPPEND key x\nPEXPIRE key {TTL_MS}\nPEXPIRETIME key\nEXEC"
                        ));
                        times.lock(|all| all.push(reply.items()[2].number() as u64 - TTL_MS));
                    } else {
                        await_moment(cluster, date_ms());
                        let end_ms = (0..shards).map(|it| newest_status(cluster, it).until_ms).min().unwrap();
                        let writes = value_at(cluster, end_ms).unwrap().len();
                        moments.lock(|all| all.push((end_ms, writes)));
                    }
                }
            });
            let times = times.lock(std::mem::take);
            for (end_ms, writes) in moments.lock(std::mem::take) {
                assert_eq!(writes, times.partition_point(|time_ms| *time_ms <= end_ms), "at {end_ms}");
            }
            assert_eq!(trace::count("an upload may lack writes in flight"), failures);
        });
    }
}

#[test]
fn a_writer_without_a_leader_dates_no_object_before_the_marker_of_another_writer() {
    scenario(3, "election_ms=5000", |cluster| {
        let archive = cluster.archive();
        let end = || {
            let names = archive.objects().into_iter().filter_map(|name| Name::parse(&name));
            names.filter(|it| it.kind != Kind::Base).max_by_key(|it| (it.last, it.time_ms)).unwrap()
        };
        let writer = writer(cluster);
        let mut client = writer.connect();
        await_moment(cluster, set(&mut client, "archived"));
        let known = end();
        set(&mut client, "applied");
        assert_eq!(client.call("GET key").text(), "applied");
        cluster.members(0).iter().filter(|it| it.id != writer.id).for_each(|member| member.freeze());

        let kind = Kind::Log { after: known.last, has_flush: false };
        let marker = Name { kind, time_ms: date_ms() + 1500, ..known };
        std::fs::write(archive.path().join(marker.to_string()), "").unwrap();
        time::sleep(MAX_LAG);
        assert!(end().last > known.last, "{known}");
        assert_eq!(end().time_ms, marker.time_ms);
    });
}

#[test]
fn a_short_outage_leaves_no_gap_and_a_long_one_does_not_fill_the_disk() {
    scenario(1, "snapshot_log_bytes=64KiB", |cluster| {
        let node = cluster.leader(0);
        let mut client = node.connect();
        for (kib, gaps) in [(160, 0), (4000, 1)] {
            cluster.archive().set_reachable(&node, false);
            let during_ms = set(&mut client, "during");
            fill(&mut client, kib);
            time::sleep(MAX_LAG);
            let status = newest_status(cluster, 0);
            assert!(status.age_ms > 5000 && status.problem.contains("cannot write"), "{status:?}");
            assert!(node.disk().used_bytes() < 2 << 20, "{}", node.disk().used_bytes());
            cluster.archive().set_reachable(&node, true);
            await_moment(cluster, date_ms());
            let after_ms = set(&mut client, "after");
            await_moment(cluster, after_ms);
            assert_eq!(value_at(cluster, after_ms).unwrap(), "after");
            assert_eq!(node.metric("kv_archive_gaps"), f64::from(gaps));
            match value_at(cluster, during_ms) {
                Ok(value) => assert_eq!((&*value, gaps), ("during", 0)),
                Err(error) => assert!(error.contains("is in a gap") && gaps == 1, "{error}"),
            }
        }
    });
}

#[test]
fn a_graceful_shutdown_uploads_the_last_writes_and_a_restart_continues() {
    scenario(1, "", |cluster| {
        let node = cluster.leader(0);
        let moment_ms = set(&mut node.connect(), "last");
        node.stop();
        assert_eq!(value_at(cluster, moment_ms).unwrap(), "last");
        time::sleep(MAX_LAG);
        let stopped_ms = date_ms();
        cluster.boot(&node);
        await_moment(cluster, date_ms());
        assert_eq!(value_at(cluster, stopped_ms).unwrap(), "last");
    });
}

#[test]
fn an_older_copy_of_the_directory_begins_another_timeline() {
    scenario(1, "", |cluster| {
        let node = cluster.leader(0);
        set(&mut node.connect(), "shared");
        node.stop();
        let copy = node.disk().fork();
        // Both histories get as many entries, with the same terms.
        let moments = ["first", "other"].map(|value| {
            node.insert_disk(copy.fork());
            cluster.archive().set_reachable(&node, false);
            cluster.boot(&node);
            cluster.await_health();
            set(&mut node.connect(), value);
            cluster.archive().set_reachable(&node, true);
            await_moment(cluster, date_ms());
            let moment_ms = date_ms();
            node.stop();
            moment_ms
        });
        assert_eq!(moments.map(|moment_ms| value_at(cluster, moment_ms).unwrap()), ["first", "other"]);
        assert_eq!(trace::count("the log does not continue the archive"), 1);
    });
}

#[test]
fn retention_removes_old_objects_only_behind_a_whole_base() {
    scenario(1, "archive_retention=20s", |cluster| {
        let node = cluster.leader(0);
        let mut client = node.connect();
        let archive = cluster.archive();
        let foreign = archive.path().join(format!("{:016x}{}", 7, &archive.objects()[0][16..]));
        std::fs::create_dir_all(foreign.parent().unwrap()).unwrap();
        std::fs::write(&foreign, "").unwrap();
        let mut write_for = |seconds| {
            let write = |_| {
                time::sleep(Duration::from_secs(1));
                set(&mut client, "value")
            };
            (0..seconds).map(write).collect::<Vec<u64>>()
        };
        let moments = write_for(60);
        std::fs::remove_file(&foreign).expect("an object of another cluster stays");
        assert!(value_at(cluster, moments[10]).unwrap_err().contains("is before the archive"));
        assert_eq!(value_at(cluster, moments[40]).unwrap(), "value");
        let reader = archive.reader();
        let inventory = kv_archive::inventory::Inventory::read(&reader.bucket, &reader.shards[&0]).unwrap();
        assert_eq!(inventory.lost_bases().unwrap(), [], "what retention removes is not lost");

        let objects = archive.objects();
        let mut bases = objects.iter().filter(|name| name.contains("/base/"));
        let oldest = archive.path().join(bases.next().unwrap());
        bases.for_each(|base| archive.damage(base));
        write_for(15);
        assert!(oldest.exists() && trace::count("old objects of the archive are not removed") > 0);
    });
}

#[test]
fn a_member_that_has_lost_its_log_yields_to_one_that_has_it_however_long_the_outage_is() {
    scenario(3, "snapshot_log_bytes=64KiB", |cluster| {
        let mut client = cluster.leader(0).connect();
        let members = cluster.members(0);
        await_moment(cluster, date_ms());
        members.iter().for_each(|member| cluster.archive().set_reachable(member, false));
        let during_ms = set(&mut client, "during");
        fill(&mut client, 160);
        let restarted = cluster.followers(0);
        for follower in &restarted {
            follower.stop();
            cluster.boot(follower);
            cluster.await_health();
        }
        time::sleep(Duration::from_secs(45));
        restarted.iter().for_each(|member| cluster.archive().set_reachable(member, true));
        time::sleep(Duration::from_secs(12));
        cluster.archive().set_reachable(&client.machine, true);
        await_moment(cluster, date_ms());
        assert_eq!(value_at(cluster, during_ms).unwrap(), "during");
        assert_eq!(trace::count("a new timeline begins"), 0);
    });
}

#[test]
fn a_new_timeline_begins_if_the_members_with_the_log_stay_cut_off() {
    scenario(3, "snapshot_log_bytes=64KiB", |cluster| {
        cluster.members(0).iter().for_each(|member| cluster.archive().set_reachable(member, false));
        fill(&mut cluster.leader(0).connect(), 160);
        let restarted = cluster.followers(0).remove(0);
        restarted.stop();
        cluster.archive().set_reachable(&restarted, true);
        cluster.boot(&restarted);
        time::sleep(Duration::from_secs(45));
        await_moment(cluster, date_ms());
        assert_eq!(newest_status(cluster, 0).gaps, 1);
    });
}

#[test]
fn an_emptied_archive_gets_a_new_base_within_a_minute() {
    scenario(1, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        time::sleep(MAX_LAG);
        std::fs::remove_dir_all(cluster.archive().path()).unwrap();
        std::fs::create_dir(cluster.archive().path()).unwrap();
        set(&mut client, "value");
        time::sleep(Duration::from_secs(60));
        assert_eq!(value_at(cluster, date_ms() - MAX_LAG.as_millis() as u64).unwrap(), "value");
        assert_eq!(trace::count("the archive has lost its newest base"), 1);
    });
}

#[test]
fn the_objects_from_before_shards_count_until_retention_removes_them() {
    scenario(1, "archive_retention=20s", |cluster| {
        let former = cluster.archive().objects()[0][..16].to_owned();
        within(SETTLE_TIME, || cluster.change_shards(&serde_json::json!("Enable")));
        for (seconds, remains) in [(10, true), (30, false)] {
            time::sleep(Duration::from_secs(seconds));
            assert_eq!(cluster.archive().objects().iter().any(|name| name.starts_with(&former)), remains);
            assert_eq!(newest_status(cluster, 0).gaps, u64::from(remains));
        }
    });
}

#[test]
fn a_restart_during_an_outage_does_not_reset_the_age() {
    scenario(1, "", |cluster| {
        let node = cluster.leader(0);
        cluster.archive().set_reachable(&node, false);
        node.stop();
        cluster.boot(&node);
        cluster.await_health();
        assert!(node.metric("kv_archive_age_seconds").is_infinite());
        cluster.archive().set_reachable(&node, true);
        await_moment(cluster, date_ms());
        assert!(node.metric("kv_archive_age_seconds") < 5.0);
    });
}

#[test]
fn an_idle_shard_writes_two_markers_a_minute_and_its_next_write_at_once() {
    scenario(3, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        set(&mut client, "idle");
        time::sleep(Duration::from_secs(30));
        let mut markers = Vec::new();
        for _ in 0..120 {
            time::sleep(Duration::from_secs(1));
            markers.extend(cluster.archive().objects().pop());
            for member in cluster.members(0) {
                assert!(member.archive_status().unwrap().age_ms <= MAX_LAG.as_millis() as u64);
            }
        }
        markers.dedup();
        assert!((4..=5).contains(&markers.len()), "{markers:?}");
        assert_eq!(value_at(cluster, date_ms()).unwrap(), "idle");
        assert!(await_moment(cluster, set(&mut client, "busy")) <= MAX_LAG);
    });
}

#[test]
fn an_idle_node_continues_at_once_after_a_graceful_shutdown() {
    scenario(1, "", |cluster| {
        let node = cluster.leader(0);
        time::sleep(Duration::from_secs(75));
        node.stop();
        cluster.boot(&node);
        within(SETTLE_TIME, || node.readiness());
        assert!(await_moment(cluster, set(&mut node.connect(), "next")) <= 2 * MAX_LAG);
    });
}

#[test]
fn old_log_objects_become_a_pack_with_the_same_moments_although_the_writer_crashes() {
    scenario(3, "", |cluster| {
        let mut client = cluster.leader(0).connect();
        let write = |number: usize| {
            time::sleep(Duration::from_secs(2));
            // A flush ends a pack.
            client.call(if number == 40 { "FLUSHALL" } else { "PING" });
            set(&mut client, &number.to_string())
        };
        let moments = Vec::from_iter((0..43).map(write));
        let count = |part: &str| cluster.archive().objects().iter().filter(|it| it.contains(part)).count();
        let assert_moments = || {
            for (number, moment_ms) in moments.iter().enumerate().step_by(3) {
                assert_eq!(value_at(cluster, *moment_ms), Ok(number.to_string()));
            }
        };
        time::sleep(Duration::from_secs(1100));
        within(SETTLE_TIME, || (count("pack") == 1).then_some(()).ok_or("no pack".to_owned()));
        writer(cluster).crash();
        assert!(count("/log/") > 40);
        assert_moments();
        time::sleep(Duration::from_secs(60));
        assert!(count("/log/") < 10, "{:?}", cluster.archive().objects());
        assert_moments();
        assert_eq!((newest_status(cluster, 0).gaps, trace::count("the archive has lost")), (0, 0));
    });
}
