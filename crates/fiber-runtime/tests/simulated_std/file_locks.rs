//! Hosts lock files as processes do, and lose their locks when they end.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::*;

/// Locks a whole file, with a wait if the second argument is true. Returns whether it has the lock.
type Locker = fn(&File, bool) -> bool;

const LOCKERS: [Locker; 4] = [
    |file, waits| if waits { file.lock().is_ok() } else { file.try_lock().is_ok() },
    |file, waits| records(file, if waits { libc::F_OFD_SETLKW } else { libc::F_OFD_SETLK }, 0, 0).is_some(),
    |file, waits| records(file, if waits { libc::F_SETLKW } else { libc::F_SETLK }, 0, 0).is_some(),
    // SAFETY: the arguments are plain numbers.
    |file, waits| unsafe {
        libc::lockf(file.as_raw_fd(), if waits { libc::F_LOCK } else { libc::F_TLOCK }, 0) == 0
    },
];

/// Calls `fcntl` for a write lock on bytes after the file's position. Returns the lock afterwards.
fn records(file: &File, command: i32, start: i64, length: i64) -> Option<libc::flock> {
    let (l_type, l_whence) = (libc::F_WRLCK as i16, libc::SEEK_CUR as i16);
    let mut lock = libc::flock { l_type, l_whence, l_start: start, l_len: length, l_pid: 0 };
    // SAFETY: the lock lives through the call.
    (unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } == 0).then_some(lock)
}

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

/// Calls `body` with each kind of lock and the path of a file, for some seeds.
fn check_lockers(body: impl Fn(Locker, PathBuf)) {
    // A child of another test would share the open files for a moment, and with them their locks.
    if alone() {
        let journal = NamedTempFile::new().unwrap();
        LOCKERS.into_iter().for_each(|lock| check(|| body(lock, journal.path().to_owned())));
    }
}

fn hold_lock(host: &Host, lock: Locker, path: &Path) {
    let path = path.to_owned();
    hold(host, move || Some(open(&path)).filter(|file| lock(file, false)).expect("the file is not locked"));
}

#[test]
fn a_lock_excludes_others_until_its_host_or_its_run_ends() {
    check_lockers(|lock, path| {
        let host = Host::new("one");
        for end in [Host::kill, Host::crash] {
            hold_lock(&host, lock, &path);
            assert!(!lock(&open(&path), false));
            end(&host);
            assert!(lock(&open(&path), false));
        }
        hold_lock(&host, lock, &path);
    });
}

#[test]
fn a_standby_gets_the_lock_when_its_holder_is_killed() {
    check_lockers(|lock, path| {
        let [primary, dead, standby] = ["primary", "dead", "standby"].map(Host::new);
        hold_lock(&primary, lock, &path);
        let waiters = [&dead, &standby].map(|host| {
            let path = path.clone();
            host.spawn(move || lock(&open(&path), true))
        });
        time::sleep(SECOND);
        dead.kill();
        time::sleep(SECOND);
        assert!(!waiters[1].is_finished());
        primary.kill();
        assert_eq!(waiters.map(|waiter| waiter.join().ok()), [None, Some(true)]);
    });
}

#[test]
fn a_close_passes_the_lock_on() {
    check_lockers(|lock, path| {
        let file = open(&path);
        assert!(lock(&file, false));
        let waiter = Host::new("one").spawn(move || lock(&open(&path), true));
        time::sleep(SECOND);
        assert!(!waiter.is_finished());
        drop(file);
        assert!(waiter.join().unwrap());
    });
}

#[test]
fn a_host_loses_its_lock_on_a_file_that_it_was_given() {
    check_lockers(|lock, path| {
        let host = Host::new("one");
        let given = open(&path);
        hold(&host, move || Some(given).filter(|file| lock(file, false)).unwrap());
        host.kill();
        assert!(lock(&open(&path), false));
    });
}

#[test]
fn record_locks_belong_to_the_process_of_a_host() {
    let journal = NamedTempFile::new().unwrap();
    check(|| {
        let host = Host::new("one");
        let path = journal.path().to_owned();
        let lock_twice = move || {
            let mut first = open(&path);
            first.seek(SeekFrom::Start(100)).unwrap();
            records(&first, libc::F_SETLK, 0, 10).unwrap();
            records(&first, libc::F_SETLK, 100, 10).unwrap();
            let second = open(&path);
            records(&second, libc::F_SETLK, 105, 10).unwrap();
            (first, second)
        };
        let (_first, second) = host.spawn(lock_twice).join().unwrap();
        let file = open(journal.path());
        let holder = |start| {
            records(&file, libc::F_GETLK, start, 50).filter(|it| i32::from(it.l_type) != libc::F_UNLCK)
        };
        let held = || [0, 100, 200].map(|start| holder(start).map(|lock| (lock.l_start, lock.l_len)));
        assert_eq!(held(), [None, Some((100, 15)), Some((200, 10))]);
        host.spawn(|| drop(second)).join().unwrap();
        assert_eq!(held(), [None; 3]);
    });
}
