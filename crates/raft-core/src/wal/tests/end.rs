//! The record of the end: a shorter log is damage, and a whole one never is.

use std::io;
use std::time::Duration;

use fiber_runtime::sync::channel::{self, Receiver, Sender};
use fiber_runtime::time;
use moon_testkit::effort::few_or_all;

use super::*;
use crate::sim::{Shortage, SimFile};
use crate::testing::simulation;
use crate::wal::{Disk, WalEvent, WalJob};

/// A little more than the period of the recorder.
const SOON: Duration = Duration::from_millis(1100);

fn record() -> PathBuf {
    dir().join("0000000000000000.end")
}

/// Writes the entries up to `last` in a batch each, and drops the log.
fn write_up_to(disk: &SimDisk, last: Index) {
    let (mut wal, recovered) = open(disk).unwrap();
    for index in recovered.last_index() + 1..=last {
        wal.append(&[vote(1, 1, 0), entries(1, index..=index, 100)]).unwrap();
    }
}

/// Turns the last written sector of the log into zeros.
fn zero_last_sector(disk: &SimDisk) {
    disk.damage(segments(disk).last().unwrap(), |content| {
        let last = content.iter().rposition(|byte| *byte != 0).unwrap();
        content[last / 512 * 512..].fill(0);
    });
}

/// Whether a power cut now, and then the loss of the last batch, is detected.
fn detects_loss(disk: &SimDisk) -> bool {
    let image = disk.crash_with(&mut |_| 0);
    image.set_shortage(None, 0);
    zero_last_sector(&image);
    open(&image).is_err_and(|error| error.is_corruption())
}

/// Starts the writer loop on a fiber.
fn start(disk: &SimDisk) -> (Sender<WalJob>, Receiver<WalEvent>) {
    serve(open(disk).unwrap().0)
}

fn serve(wal: Wal<SimDisk>) -> (Sender<WalJob>, Receiver<WalEvent>) {
    let (sender, jobs) = channel::unbounded();
    let (report, reports) = channel::unbounded();
    fiber_runtime::spawn(move || crate::wal::run(wal, &jobs, |event| drop(report.send(event)))).detach();
    (sender, reports)
}

/// Returns the report that follows a write.
fn persist((jobs, reports): &(Sender<WalJob>, Receiver<WalEvent>), write: Write) -> WalEvent {
    jobs.send(WalJob::Persist { ticket: 1, write, must_sync: true }).unwrap();
    reports.iter().find(|event| !matches!(event, WalEvent::Compacted { .. })).unwrap()
}

#[test]
fn a_dropped_log_is_refused_after_any_loss_of_its_end() {
    let disk = SimDisk::new(1);
    write_up_to(&disk, 18);
    let last = segments(&disk).pop().unwrap();
    let older = disk.content(&last).unwrap();
    write_up_to(&disk, 22);
    assert_eq!(segments(&disk), [first_segment(), last.clone()]);
    let used = disk.content(&last).unwrap().iter().rposition(|byte| *byte != 0).unwrap();

    let refuse = |what: &str, damage: &dyn Fn(&SimDisk)| {
        let image = disk.crash_with(&mut |_| 0);
        damage(&image);
        let files = || Vec::from_iter(image.paths().iter().map(|path| image.content(path)));
        let before = files();
        let error = open(&image).map(drop).unwrap_err();
        assert!(error.is_corruption(), "{what}: {error}");
        assert!(error.to_string().contains("0000000000000002.wal"), "{what}: {error}");
        assert!(files() == before, "{what}: a refused log has changed");
    };
    for at in (0..used).step_by(512) {
        refuse("zeros", &|image| image.damage(&last, |content| content[at..].fill(0)));
        refuse("cut", &|image| image.damage(&last, |content| content.truncate(at)));
    }
    refuse("older copy", &|image| image.damage(&last, |content| content.clone_from(&older)));
    refuse("no last segment", &|image| image.remove(&last).unwrap());
    refuse("no segment", &|image| segments(image).iter().for_each(|path| image.remove(path).unwrap()));
}

#[test]
fn a_recorded_batch_with_a_sector_of_zeros_is_not_taken_for_a_torn_one() {
    let disk = SimDisk::new(1);
    open(&disk).unwrap().0.append(&[vote(1, 1, 0), entries(1, 1..=1, 2000)]).unwrap();
    assert!(detects_loss(&disk));
}

#[test]
fn removing_the_record_accepts_the_loss() {
    let disk = SimDisk::new(1);
    write_up_to(&disk, 3);
    zero_last_sector(&disk);
    let message = open(&disk).map(drop).unwrap_err().to_string();
    assert!(message.contains(&format!("up to batch 4, as {} records", record().display())), "{message}");
    disk.remove(&record()).unwrap();
    assert_eq!(open(&disk).unwrap().1.last_index(), 2);
}

#[test]
fn a_log_without_a_record_gets_one_and_an_unusable_record_is_damage() {
    let disk = SimDisk::new(1);
    write_up_to(&disk, 3);
    let longer = SimDisk::new(2);
    let other = WalConfig { new_store_id: 7, ..config() };
    let (mut wal, _) = Wal::open(Arc::new(longer.clone()), dir(), other).unwrap();
    (1..=9).for_each(|term| wal.append(&[vote(term, 1, 0)]).unwrap());
    drop(wal);

    let mend = |damage: &dyn Fn(&SimDisk)| {
        let image = disk.fork();
        damage(&image);
        assert_eq!(open(&image).unwrap().1.last_index(), 3);
        assert!(detects_loss(&image));
    };
    mend(&|image| image.remove(&record()).unwrap());
    mend(&|image| image.damage(&record(), |content| *content = longer.content(&record()).unwrap()));

    let refuse = |damage: &dyn Fn(&SimDisk)| {
        let image = disk.fork();
        damage(&image);
        zero_last_sector(&image);
        assert!(open(&image).map(drop).unwrap_err().is_corruption());
    };
    refuse(&|image| image.make_unreadable(&record(), 0));
    for byte in 0..48 {
        refuse(&|image| image.flip_bit(&record(), byte, 6));
        refuse(&|image| image.damage(&record(), |content| content.truncate(byte)));
    }
}

#[test]
fn a_log_opens_after_a_release_without_the_record_has_continued_it() {
    let disk = SimDisk::new(1);
    write_up_to(&disk, 3);
    let stale = disk.content(&record()).unwrap();
    write_up_to(&disk, 50);
    open(&disk).unwrap().0.compact(&meta(1, 45)).unwrap();
    assert!(!segments(&disk).contains(&first_segment()));
    disk.damage(&record(), |content| *content = stale);
    assert_eq!(open(&disk).unwrap().1.last_index(), 50);
}

#[test]
fn the_end_is_recorded_a_second_after_a_batch_and_no_batch_waits_for_that() {
    simulation(1).run(|| {
        let (disk, sync) = (SimDisk::new(1), Duration::from_millis(20));
        // The segment has room for all batches, so no other sync is needed.
        let wide = WalConfig { segment_bytes: 128 << 10, fill_bytes: 128 << 10, ..config() };
        let writer = serve(Wal::open(Arc::new(disk.clone()), dir(), wide).unwrap().0);
        disk.set_sync_latency(sync, sync);
        let before = disk.syncs();
        // Two and a half seconds of batches, and then none.
        for term in 1..=125 {
            let began = time::now();
            persist(&writer, vote(term, 1, 0));
            assert!(time::now() < began + 2 * sync, "term {term}");
        }
        time::sleep(SOON);
        assert!(detects_loss(&disk));
        time::sleep(10 * SOON);
        assert_eq!(disk.syncs() - before, 125 + 3);
    });
}

#[test]
fn a_record_without_room_stops_nothing_and_follows_when_there_is_room() {
    for shortage in [Shortage::CopyOnWrite, Shortage::Quota, Shortage::Inodes] {
        simulation(1).run(move || {
            let disk = SimDisk::new(1);
            let writer = start(&disk);
            persist(&writer, vote(1, 1, 0));
            disk.set_shortage(Some(shortage), 0);
            time::sleep(3 * SOON);
            assert!(!detects_loss(&disk));
            disk.set_shortage(None, 0);
            time::sleep(SOON);
            assert!(detects_loss(&disk));
            assert!(matches!(persist(&writer, vote(2, 1, 0)), WalEvent::Persisted { .. }));
        });
    }
}

#[test]
fn a_failed_sync_of_the_record_fails_the_log() {
    simulation(1).run(|| {
        let disk = SimDisk::new(1);
        let writer = start(&disk);
        persist(&writer, vote(1, 1, 0));
        disk.fail_sync_after(0);
        time::sleep(SOON);
        let report = persist(&writer, vote(2, 1, 0));
        assert!(matches!(report, WalEvent::Failed(WalError::Io { action: "sync", .. })), "{report:?}");
    });
}

/// The histories cut suffixes, install snapshots, compact, reuse files and restart.
#[test]
fn no_power_cut_leaves_a_record_that_is_ahead_of_the_log() {
    for seed in 0..few_or_all(6, 100) {
        simulation(seed).run(move || {
            let (disk, mut random) = (SimDisk::new(seed), Rng::new(seed, "recorded history"));
            let mut model = Model::default();
            disk.set_sync_latency(Duration::from_millis(1), Duration::from_millis(300));
            disk.record_history();
            for life in 0..2 {
                let writer = start(&disk);
                for _ in 0..20 {
                    if !model.entries.is_empty() && random.chance(0.2) {
                        let at = random.pick(&model.entries).id;
                        writer.0.send(WalJob::Compact { meta: meta(at.term, at.index) }).unwrap();
                        model.write(&Write { snapshot: Some(meta(at.term, at.index)), ..Write::default() });
                    }
                    let write = model.random_write(&mut random, 1500);
                    model.write(&write);
                    assert!(matches!(persist(&writer, write), WalEvent::Persisted { .. }));
                    time::sleep(Duration::from_millis(random.below(600)));
                }
                let (jobs, reports) = writer;
                drop(jobs);
                reports.iter().for_each(drop);
                for point in disk.take_history() {
                    open(&point.crash()).unwrap_or_else(|error| panic!("seed {seed}, life {life}: {error}"));
                }
                assert!(model.is(&open(&disk.crash()).unwrap().1), "seed {seed}, life {life}");
            }
        });
    }
}

/// A disk that reports that it skips its syncs, in some boot of its machine.
struct Unsynced(SimDisk, u64);

impl Disk for Unsynced {
    type File = SimFile;
    type Lock = <SimDisk as Disk>::Lock;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<SimFile> {
        self.0.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<SimFile> {
        self.0.open(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        self.0.lock(path)
    }

    fn unsynced_boot(&self) -> u64 {
        self.1
    }
}

#[test]
fn without_syncs_a_shorter_log_is_damage_only_in_the_same_boot() {
    let disk = SimDisk::new(1);
    let open_in = |boot| Wal::open(Arc::new(Unsynced(disk.clone(), boot)), dir(), config());
    open_in(1).unwrap().0.append(&[vote(1, 1, 0)]).unwrap();
    zero_last_sector(&disk);
    assert!(open_in(1).map(drop).unwrap_err().is_corruption());
    assert_eq!(open_in(2).unwrap().1.hard_state.term, 0);
}
