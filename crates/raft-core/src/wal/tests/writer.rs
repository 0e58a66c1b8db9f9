//! The writer loop: which jobs share a sync, which wait for one, and what it reports.

use std::sync::Mutex;

use fiber_runtime::sync::channel;

use super::*;
use crate::wal::{WalEvent, WalJob};

fn persist(ticket: u64, write: Write) -> WalJob {
    WalJob::Persist { ticket, write, must_sync: true }
}

/// Runs the loop over these jobs, all queued before it starts. Returns what it reports, with the
/// syncs until then.
fn run(disk: &SimDisk, jobs: Vec<WalJob>) -> Vec<(WalEvent, u64)> {
    let (wal, _) = open(disk).unwrap();
    let (sender, receiver) = channel::bounded(jobs.len().max(1));
    jobs.into_iter().for_each(|job| sender.send(job).unwrap());
    drop(sender);
    let before = disk.syncs();
    let reports = Mutex::new(Vec::new());
    crate::wal::run(wal, &receiver, |event| reports.lock().unwrap().push((event, disk.syncs() - before)));
    reports.into_inner().unwrap()
}

#[test]
fn writes_that_wait_together_share_one_sync() {
    let disk = SimDisk::new(1);
    let mut jobs = vec![persist(1, vote(1, 2, 0))];
    jobs.extend((1..=20).map(|index| persist(index + 1, entries(1, index..=index, 10))));
    let reports = run(&disk, jobs);
    assert!(matches!(reports[..], [(WalEvent::Persisted { ticket: 21, .. }, 1)]), "{reports:?}");
    assert_eq!(open(&disk).unwrap().1.last_index(), 20);
}

#[test]
fn a_commit_index_alone_costs_no_sync_but_is_reported() {
    let disk = SimDisk::new(1);
    run(&disk, vec![persist(1, vote(1, 2, 0)), persist(2, entries(1, 1..=3, 10))]);
    let moved = WalJob::Persist { ticket: 1, write: vote(1, 2, 3), must_sync: false };
    let reports = run(&disk, vec![moved]);
    assert!(matches!(reports[..], [(WalEvent::Persisted { ticket: 1, .. }, 0)]), "{reports:?}");
    // It is written together with another write.
    let moved = WalJob::Persist { ticket: 1, write: vote(1, 2, 3), must_sync: false };
    run(&disk, vec![moved, persist(2, entries(1, 4..=4, 10))]);
    assert_eq!(open(&disk).unwrap().1.hard_state.commit_index, 3);
}

#[test]
fn large_jobs_are_not_gathered_without_end() {
    let disk = SimDisk::new(1);
    let mut jobs = vec![persist(1, vote(1, 2, 0))];
    jobs.extend((1..=5).map(|index| persist(index + 1, entries(1, index..=index, 9 << 20))));
    let reports = run(&disk, jobs);
    let tickets: Vec<u64> = reports
        .iter()
        .map(|(event, _)| match event {
            WalEvent::Persisted { ticket, .. } => *ticket,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(tickets, [3, 5, 6]);
}

#[test]
fn a_compaction_comes_after_the_writes_before_it() {
    let disk = SimDisk::new(1);
    let jobs = vec![
        persist(1, vote(1, 2, 0)),
        persist(2, entries(1, 1..=9, 10)),
        WalJob::Compact { meta: meta(1, 5) },
        persist(3, entries(1, 10..=10, 10)),
    ];
    let reports = run(&disk, jobs);
    assert!(matches!(reports[0].0, WalEvent::Persisted { ticket: 2, .. }), "{reports:?}");
    assert!(matches!(reports[1].0, WalEvent::Compacted { named: EntryId { term: 1, index: 5 }, .. }));
    assert!(matches!(reports[2].0, WalEvent::Persisted { ticket: 3, .. }));
    let recovered = open(&disk).unwrap().1;
    assert_eq!((recovered.entries.len(), recovered.snapshot), (5, Some(meta(1, 5))));
}

#[test]
fn a_failure_is_reported_once_and_nothing_after_it() {
    let disk = SimDisk::new(1);
    let mut jobs = vec![persist(1, vote(1, 2, 0)), WalJob::Compact { meta: SnapshotMeta::default() }];
    jobs.extend((1..=3).map(|index| persist(index + 1, entries(1, index..=index, 10 << 20))));
    let (wal, _) = open(&disk).unwrap();
    drop(wal);
    disk.fail_sync_after(4);
    let reports = run(&disk, jobs);
    let failures = reports.iter().filter(|(event, _)| matches!(event, WalEvent::Failed(_))).count();
    assert_eq!(failures, 1, "{reports:?}");
    assert!(matches!(reports.last(), Some((WalEvent::Failed(_), _))), "{reports:?}");
}

/// Runs the loop in a simulation in which a sync takes a millisecond. `body` gets a function that
/// queues jobs and returns the time until the ticket of the last one is reported.
fn timed(
    config: WalConfig,
    body: impl FnOnce(&SimDisk, &mut dyn FnMut(Vec<WalJob>) -> u128) + Send + 'static,
) {
    crate::testing::simulation(1).run(move || {
        let (disk, millisecond) = (SimDisk::new(1), std::time::Duration::from_millis(1));
        let (wal, _) = Wal::open(Arc::new(disk.clone()), dir(), config).unwrap();
        disk.set_sync_latency(millisecond, millisecond);
        let ((sender, jobs), (report, reports)) = (channel::bounded(8), channel::bounded(8));
        let writer = fiber_runtime::spawn(move || {
            crate::wal::run(wal, &jobs, |event| match event {
                WalEvent::Persisted { .. } => report.send(()).unwrap(),
                WalEvent::Compacted { .. } => {}
                WalEvent::Failed(error) => panic!("{error}"),
            });
        });
        body(&disk, &mut |jobs| {
            let began = fiber_runtime::time::now();
            jobs.into_iter().for_each(|job| sender.send(job).unwrap());
            reports.recv().unwrap();
            (fiber_runtime::time::now() - began).as_millis()
        });
        drop(sender);
        writer.join().unwrap();
    });
}

#[test]
fn small_batches_never_wait_for_zeros() {
    let config = WalConfig { segment_bytes: 128 << 10, fill_bytes: 8 << 10, ..config() };
    timed(config, |disk, write| {
        let slow = (1..=1000)
            .filter(|index| write(vec![persist(*index, entries(1, *index..=*index, 10))]) > 1)
            .count();
        // Once for each further segment. Zeros for all would be 63 times.
        assert_eq!(slow, segments(disk).len() - 1);
        assert_eq!(open(&disk.crash()).unwrap().1.last_index(), 1000);
    });
}

#[test]
fn a_long_log_is_removed_in_steps_between_batches() {
    timed(config(), |disk, write| {
        for index in 1..=300 {
            write(vec![persist(index, entries(1, index..=index, 10))]);
        }
        let before = segments(disk).len();
        write(vec![WalJob::Compact { meta: meta(1, 300) }, persist(301, entries(1, 301..=301, 10))]);
        assert!(segments(disk).len() > before / 2, "{} of {before} are left", segments(disk).len());
        fiber_runtime::time::sleep(std::time::Duration::from_secs(1));
        assert!(segments(disk).len() <= 2);
    });
}

#[test]
fn a_vote_that_arrives_while_the_log_waits_for_room_is_written() {
    crate::testing::simulation(1).run(|| {
        let pause = || fiber_runtime::time::sleep(std::time::Duration::from_secs(1));
        let disk = SimDisk::new(1);
        let (wal, _) = open(&disk).unwrap();
        let (sender, jobs) = channel::bounded(8);
        fiber_runtime::spawn(move || crate::wal::run(wal, &jobs, drop)).detach();
        let durable_term = || {
            let image = disk.fork();
            image.set_shortage(None, 0);
            open(&image).unwrap().1.hard_state.term
        };
        disk.set_shortage(Some(crate::sim::Shortage::CopyOnWrite), 0);
        for term in [1, 2] {
            sender.send(persist(term, vote(term, 2, 0))).unwrap();
            pause();
        }
        assert!(durable_term() < 2);
        disk.set_shortage(None, 0);
        pause();
        assert_eq!(durable_term(), 2);
    });
}
