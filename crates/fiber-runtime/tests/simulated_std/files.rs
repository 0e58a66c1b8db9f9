//! The descriptors of a host end with its process, and those of a run with that run.

use std::fs::{self, File};
use std::io::{BufWriter, Read, Write};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::net::UnixStream;
use std::ptr::null_mut;
use std::sync::LazyLock;

use fiber_runtime::{hook, park};
use tempfile::NamedTempFile;

use super::*;

/// Returns how many descriptors the process has. Only a test that runs alone can compare that.
fn count() -> usize {
    hook::disabled(|| fs::read_dir("/proc/self/fd").unwrap().count())
}

fn null() -> File {
    File::options().write(true).open("/dev/null").unwrap()
}

/// Opens descriptors in many ways. Only some of them have an owner that could close them.
fn open_every_kind() -> impl Sized {
    let file = null();
    let fd = file.as_raw_fd();
    let mut ends = [0; 2];
    let mut template = [&b"/tmp/simulated-"[..], &[b'X'; 6], &[0]].concat();
    // SAFETY: the strings end in a zero byte, the arrays have room, and nothing else uses 200.
    unsafe {
        let raw = [
            libc::open(c"/dev/null".as_ptr(), libc::O_RDONLY),
            libc::openat(libc::AT_FDCWD, c"/dev/null".as_ptr(), libc::O_RDONLY),
            libc::creat(c"/dev/null".as_ptr(), 0),
            libc::dup(fd),
            libc::dup2(fd, 200),
            libc::fcntl(fd, libc::F_DUPFD, 0),
            libc::pipe(ends.as_mut_ptr()),
            libc::eventfd(0, 0),
            libc::epoll_create(1),
            libc::timerfd_create(libc::CLOCK_MONOTONIC, 0),
            libc::signalfd(-1, &std::mem::zeroed(), 0),
            libc::memfd_create(c"memory".as_ptr(), 0),
            libc::mkstemp(template.as_mut_ptr().cast()),
            libc::unlink(template.as_ptr().cast()),
            libc::syscall(libc::SYS_memfd_create, c"memory".as_ptr(), 0) as i32,
        ];
        assert!(raw.iter().all(|&result| result >= 0), "{raw:?}");
        assert!(![libc::fopen(c"/dev/null".as_ptr(), c"r".as_ptr()), libc::tmpfile()].contains(&null_mut()));
    }
    (
        file.try_clone().unwrap(),
        file,
        fs::read_dir("/").unwrap(),
        std::io::pipe().unwrap(),
        UnixStream::pair().unwrap(),
        fiber_runtime::pipe::pipe().unwrap(),
        fiber_runtime::fd::EventFd::new().unwrap(),
        #[cfg(not(feature = "sim-std"))]
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    )
}

#[test]
fn the_end_of_a_host_closes_every_kind_of_descriptor() {
    if !alone() {
        return;
    }
    for end in [Host::kill, Host::crash, |host: &Host| drop(host.spawn(|| std::process::exit(0)).join())] {
        for wait in [wait_for_a_channel, park] {
            check(|| {
                let host = Host::new("one");
                let before = count();
                host.spawn(move || {
                    let _held = open_every_kind();
                    wait();
                })
                .detach();
                time::sleep(SECOND);
                assert!(count() > before + 25);
                end(&host);
                assert_eq!(count(), before);
            });
        }
    }
}

#[test]
fn no_seed_runs_out_of_descriptors_because_of_earlier_ones() {
    if !alone() {
        return;
    }
    let limit = libc::rlimit { rlim_cur: 64, rlim_max: 64 };
    // SAFETY: the limit lives through the call.
    let result = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
    assert_eq!(result, 0);
    let before = count();
    crate::common::explorer(0..100).check(|| {
        hold(&Host::new("never killed"), null);
        let given = null();
        hold(&Host::new("given a file"), || given);
        spawn(|| (null(), wait_for_a_channel())).detach();
        time::sleep(SECOND);
    });
    crate::common::explorer(0..100).check(|| {
        spawn(|| (null().into_raw_fd(), park())).detach();
        Host::new("forgets").spawn(|| null().into_raw_fd()).join().unwrap();
        time::sleep(SECOND);
    });
    assert_eq!(count(), before);
}

#[test]
fn a_kill_leaves_the_files_of_others_open() {
    let outside = Arc::new(null());
    check(|| {
        let [killed, other] = ["killed", "other"].map(Host::new);
        let files = [
            other.spawn(null).join().unwrap(),
            killed.spawn(|| hook::disabled(null)).join().unwrap(),
            null(),
        ];
        let shared = Arc::clone(&outside);
        hold(&killed, move || shared.try_clone());
        killed.kill();
        files.iter().chain([&*outside]).for_each(|mut file| file.write_all(b"open").unwrap());
    });
}

#[test]
fn a_pipe_ends_with_the_host_that_writes() {
    if !alone() {
        return;
    }
    check(|| {
        let host = Host::new("one");
        let (reader, writer) = host.spawn(|| std::io::pipe().unwrap()).join().unwrap();
        let mut copy = reader.try_clone().unwrap();
        hold(&host, || writer);
        host.kill();
        assert_eq!(copy.read(&mut [0]).unwrap(), 0);
    });
}

#[test]
fn a_file_that_outlives_its_host_does_not_touch_later_files() {
    if !alone() {
        return;
    }
    let open = || {
        let host = Host::new("one");
        let opened = host.spawn(|| (null(), fs::read_dir("/").unwrap())).join().unwrap();
        host.kill();
        opened
    };
    let of_earlier_run = crate::common::simulation(1).run(open);
    // More hosts lose a file than there are numbers for them.
    crate::common::simulation(2).run(|| (0..600).for_each(|_| drop(open())));
    crate::common::simulation(3).run(|| {
        let stale = [of_earlier_run, open()];
        let later: Vec<File> = (0..20).flat_map(|_| [null(), hook::disabled(null)]).collect();
        for (mut file, _directory) in stale {
            assert_eq!(file.write(b"stale").unwrap_err().raw_os_error(), Some(libc::EBADF));
        }
        later.iter().for_each(|mut file| file.write_all(b"open").unwrap());
    });
}

#[test]
fn a_killed_host_loses_what_it_has_buffered() {
    let journal = NamedTempFile::new().unwrap();
    let path = journal.path().to_owned();
    crate::common::simulation(1).run(move || {
        let host = Host::new("one");
        host.spawn(move || {
            let mut writer = BufWriter::new(File::create(path).unwrap());
            writer.write_all(b"flushed").and_then(|()| writer.flush()).unwrap();
            writer.write_all(b", buffered").unwrap();
            park();
        })
        .detach();
        time::sleep(SECOND);
        host.kill();
    });
    assert_eq!(fs::read(&journal).unwrap(), b"flushed");
}

#[test]
fn a_killed_stream_of_c_writes_nothing_later() {
    crate::common::simulation(1).run(|| {
        let host = Host::new("one");
        // SAFETY: the stream is open, and the text ends in a zero byte.
        let write = || unsafe {
            let stream = libc::tmpfile();
            libc::fputs(c"buffered".as_ptr(), stream);
            stream.expose_provenance()
        };
        let stream = std::ptr::with_exposed_provenance_mut(host.spawn(write).join().unwrap());
        host.kill();
        // SAFETY: nothing has closed the stream. With bytes in its buffer, the flush would fail.
        unsafe {
            assert_eq!(libc::fflush(stream), 0);
            libc::fclose(stream);
        }
    });
}

#[test]
fn the_file_of_a_static_or_a_thread_local_serves_all_hosts_and_runs() {
    static LOG: LazyLock<File> = LazyLock::new(null);
    thread_local!(static CACHE: File = null());
    check(|| {
        let host = Host::new("one");
        hold(&host, || {
            (&*LOG).write_all(b"open").and(CACHE.with(|mut file| file.write_all(b"open"))).unwrap()
        });
        host.kill();
    });
}

#[test]
fn the_caller_of_a_run_keeps_the_files_that_it_gets() {
    let returned = crate::common::simulation(1).run(|| {
        hold(&Host::new("one"), null);
        null()
    });
    let mut captured = None;
    crate::common::simulation(1).run(|| captured = Some(null()));
    for mut file in [returned, captured.unwrap()] {
        file.write_all(b"open").unwrap();
    }
}
