//! Code that knows nothing of fibers waits in them for events without a descriptor: children,
//! threads and file locks.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::beside::beside_a_ticker;
use crate::common::{TIMEOUT, on_fibers, runtime};
use fiber_runtime::{spawn_local, time, with_timeout, yield_now};

#[test]
fn a_deadline_that_passes_does_not_keep_the_output_of_a_child_from_ending() {
    on_fibers(1, || {
        let start = Instant::now();
        // std reads both pipes without waiting when poll says that it can, and panics if that
        // fails.
        let output = || Command::new("sh").args(["-c", "sleep 0.1; echo late"]).output().map(drop);
        let ended = spawn_local(move || with_timeout(Duration::from_millis(20), output).map(drop)).join();
        assert!(start.elapsed() >= Duration::from_millis(20), "{ended:?}");
    });
}

#[test]
fn what_does_not_wait_is_done_past_a_deadline_too() {
    on_fibers(1, || {
        let (mut one, mut other) = UnixStream::pair().unwrap();
        one.set_nonblocking(true).unwrap();
        let outcomes = with_timeout(Duration::from_millis(5), || {
            std::thread::sleep(Duration::from_secs(60));
            let empty = one.read(&mut [0]).map_err(|error| error.kind());
            let sent = one.write(b"x").map_err(|error| error.kind());
            let waiting = other.read(&mut [0]).map_err(|error| error.kind());
            (empty, sent, waiting)
        });
        let blocked = io::ErrorKind::WouldBlock;
        assert_eq!(outcomes.unwrap(), (Err(blocked), Ok(1), Err(blocked)));
    });
}

#[test]
fn children_are_waited_for_side_by_side() {
    on_fibers(1, || {
        // The children end when the last fiber has run, which starts after all those that wait.
        let folder = tempfile::tempdir().unwrap();
        let go = folder.path().join("go");
        let script = format!("while [ ! -e {} ]; do sleep 0.01; done; exit $0", go.display());
        let wait = |number: i32| {
            let script = script.clone();
            spawn_local(move || {
                Command::new("sh").args(["-c", &script, &number.to_string()]).status().unwrap().code()
            })
        };
        let fibers: Vec<_> = (0..8).map(wait).collect();
        let last = spawn_local(move || {
            time::sleep(Duration::from_millis(1));
            File::create(go).unwrap();
        });
        let codes = fibers.into_iter().map(|fiber| fiber.join().unwrap()).collect::<Vec<_>>();
        assert_eq!(codes, (0..8).map(Some).collect::<Vec<_>>());
        last.join().unwrap();
    });
}

#[test]
fn a_childs_output_and_status_are_collected() {
    on_fibers(1, || {
        let (output, ticks) = beside_a_ticker(|| {
            // The child goes on when this fiber waits.
            let (input, writer) = std::io::pipe().unwrap();
            fiber_runtime::spawn_local(move || drop(writer)).detach();
            let script = "echo out; read line; echo err >&2; kill -9 $$";
            Command::new("sh").args(["-c", script]).stdin(input).output().unwrap()
        });
        assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"out\n"[..], &b"err\n"[..]));
        assert_eq!(output.status.signal(), Some(libc::SIGKILL));
        assert!(ticks > 0, "the worker was blocked");
        let mut child = Command::new("sh")
            .args(["-c", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        io::Write::write_all(child.stdin.as_mut().unwrap(), b"through a child").unwrap();
        drop(child.stdin.take());
        let mut text = String::new();
        child.stdout.take().unwrap().read_to_string(&mut text).unwrap();
        assert_eq!(text, "through a child");
        assert!(child.wait().unwrap().success());
    });
}

fn errno() -> Option<i32> {
    io::Error::last_os_error().raw_os_error()
}

#[test]
fn any_child_of_a_group_and_stops_are_reported() {
    on_fibers(1, || {
        let mut child = Command::new("sleep").arg("30").process_group(0).spawn().unwrap();
        let pid = child.id() as libc::pid_t;
        // The fiber that sends the signal runs only if the wait leaves the one worker free.
        let send = |signal| {
            // SAFETY: a child that has not been collected.
            spawn_local(move || assert_eq!(unsafe { libc::kill(pid, signal) }, 0))
        };
        let (mut status, stopping) = (0, send(libc::SIGSTOP));
        // SAFETY: the status lives through the call, here and below.
        let waited = unsafe { libc::waitpid(-pid, &raw mut status, libc::WUNTRACED) };
        assert_eq!((waited, libc::WIFSTOPPED(status)), (pid, true));
        let continuing = send(libc::SIGCONT);
        // SAFETY: as above.
        let waited = unsafe { libc::waitpid(pid, &raw mut status, libc::WCONTINUED) };
        assert_eq!((waited, libc::WIFCONTINUED(status)), (pid, true));
        let ending = send(libc::SIGTERM);
        // SAFETY: a structure of zeros is valid.
        let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
        // SAFETY: as above.
        let waited = unsafe { libc::wait4(-pid, &raw mut status, 0, &raw mut usage) };
        assert_eq!((waited, libc::WTERMSIG(status)), (pid, libc::SIGTERM));
        assert!(usage.ru_maxrss > 0);
        for sender in [stopping, continuing, ending] {
            sender.join().unwrap();
        }
        assert_eq!(child.wait().unwrap_err().raw_os_error(), Some(libc::ECHILD));
    });
}

#[test]
fn waitid_looks_before_it_takes() {
    on_fibers(1, || {
        let mut child =
            Command::new("sh").args(["-c", "read line; exit 3"]).stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id();
        // SAFETY: a structure of zeros is valid.
        let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
        // SAFETY: the structure lives through the calls.
        let mut wait = |options| unsafe {
            let result = libc::waitid(libc::P_PID, pid, &raw mut info, options);
            (result, info.si_pid() as u32, info.si_status())
        };
        assert_eq!(wait(0).0, -1);
        assert_eq!(errno(), Some(libc::EINVAL));
        assert_eq!(wait(libc::WEXITED | libc::WNOHANG), (0, 0, 0));
        // The child ends when this fiber waits.
        let input = child.stdin.take();
        spawn_local(move || drop(input)).detach();
        assert_eq!(wait(libc::WEXITED | libc::WNOWAIT), (0, pid, 3));
        assert_eq!(wait(libc::WEXITED | libc::WNOWAIT), (0, pid, 3));
        assert_eq!(wait(libc::WEXITED), (0, pid, 3));
        assert_eq!(wait(libc::WEXITED).0, -1);
        assert_eq!(errno(), Some(libc::ECHILD));
        assert_eq!(child.wait().unwrap_err().raw_os_error(), Some(libc::ECHILD));
        // SAFETY: no status is asked for.
        assert_eq!(unsafe { libc::waitpid(pid as i32, ptr::null_mut(), 0x4000) }, -1);
        assert_eq!(errno(), Some(libc::EINVAL));
    });
}

#[test]
fn a_cancelled_fiber_does_not_wait_for_a_child() {
    on_fibers(1, || {
        let mut child = Command::new("sleep").arg("30").spawn().unwrap();
        let pid = child.id() as libc::pid_t;
        let waiting = spawn_local(move || {
            // SAFETY: no status is asked for.
            let result = unsafe { libc::waitpid(pid, ptr::null_mut(), 0) };
            (result, errno())
        });
        yield_now();
        waiting.cancel();
        assert_eq!(waiting.join().unwrap(), (-1, Some(libc::ECANCELED)));
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    });
}

#[test]
fn a_thread_is_joined_while_other_fibers_run() {
    on_fibers(1, || {
        // The threads end when the last fiber has run, which starts after all those that join.
        let go = Arc::new(AtomicBool::new(false));
        let threads = (0..20).map(|number| {
            let go = go.clone();
            std::thread::spawn(move || {
                while !go.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                number
            })
        });
        let fibers: Vec<_> = threads.map(|thread| spawn_local(move || thread.join().unwrap())).collect();
        let last = spawn_local(move || {
            time::sleep(Duration::from_millis(1));
            go.store(true, Ordering::SeqCst);
        });
        assert_eq!(fibers.into_iter().map(|fiber| fiber.join().unwrap()).sum::<u32>(), 190);
        last.join().unwrap();
        let failed = std::thread::spawn(|| panic!("on purpose")).join().unwrap_err();
        assert_eq!(failed.downcast_ref(), Some(&"on purpose"));
        // SAFETY: joins no thread.
        let itself = unsafe { libc::pthread_join(libc::pthread_self(), ptr::null_mut()) };
        assert_eq!(itself, libc::EDEADLK);
    });
}

#[test]
fn a_cancelled_fiber_waits_for_its_thread_all_the_same() {
    on_fibers(1, || {
        let ended = Arc::new(AtomicBool::new(false));
        let flag = ended.clone();
        let waiting = spawn_local(move || {
            let thread = std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(50));
                flag.store(true, Ordering::SeqCst);
            });
            thread.join().unwrap();
        });
        yield_now();
        waiting.cancel();
        let _ = waiting.join();
        assert!(ended.load(Ordering::SeqCst));
    });
}

#[test]
fn a_thread_joins_as_ever() {
    let runtime = runtime(1);
    assert_eq!(std::thread::spawn(|| 7).join().unwrap(), 7);
    assert!(runtime.stop(TIMEOUT).is_clean());
}

#[test]
fn a_file_lock_parks_the_fiber_that_wants_it() {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    on_fibers(1, move || {
        let first = File::open(&path).unwrap();
        let second = File::open(&path).unwrap();
        first.lock().unwrap();
        assert!(second.try_lock().is_err());
        let waiting = spawn_local(move || {
            second.lock().unwrap();
            second.unlock().unwrap();
            second.lock_shared().unwrap();
        });
        let ((), ticks) = beside_a_ticker(|| time::sleep(Duration::from_millis(30)));
        assert!(ticks > 0 && !waiting.is_finished(), "{ticks}");
        first.unlock().unwrap();
        waiting.join().unwrap();
        first.lock_shared().unwrap();
        // SAFETY: the arguments are plain numbers.
        assert_eq!(unsafe { libc::flock(first.as_raw_fd(), 64) }, -1);
        assert_eq!(errno(), Some(libc::EINVAL));
    });
}

#[test]
fn two_processes_that_lock_in_opposite_order_are_notified_of_the_deadlock() {
    const CHILD: &str = "DEADLOCK_CHILD";
    const TEST: &str = "waits::two_processes_that_lock_in_opposite_order_are_notified_of_the_deadlock";

    /// Waits for the lock on the byte at `at`.
    fn lock(file: &File, at: i64) -> io::Result<()> {
        // SAFETY: a structure of zeros is valid.
        let mut lock: libc::flock = unsafe { std::mem::zeroed() };
        (lock.l_type, lock.l_start, lock.l_len) = (libc::F_WRLCK as _, at, 1);
        // SAFETY: the lock lives through the call.
        let result = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLKW, &raw const lock) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    let open = |path: &std::path::Path| File::options().read(true).write(true).open(path).unwrap();
    if let Some(path) = std::env::var_os(CHILD) {
        // The other process: a plain thread.
        let file = open(path.as_ref());
        lock(&file, 1).unwrap();
        println!("locked");
        lock(&file, 0).unwrap();
        return;
    }
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    on_fibers(1, move || {
        let file = open(&path);
        lock(&file, 0).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([TEST, "--exact", "--nocapture"])
            .env(CHILD, &*path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = io::BufReader::new(child.stdout.take().unwrap());
        let mut lines = io::BufRead::lines(output);
        assert!(lines.any(|line| line.unwrap().contains("locked")));
        let refused = with_timeout(TIMEOUT, || lock(&file, 1)).unwrap().unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(libc::EDEADLK));
        drop(file);
        assert!(child.wait().unwrap().success());
    });
}

#[test]
fn a_record_lock_of_an_open_file_parks_the_fiber_that_wants_it() {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    on_fibers(1, move || {
        let set = |file: &File, command, kind| {
            // SAFETY: a structure of zeros is valid.
            let mut lock: libc::flock = unsafe { std::mem::zeroed() };
            lock.l_type = kind;
            // SAFETY: the lock lives through the call.
            unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) }
        };
        let open = || File::options().read(true).write(true).open(&path).unwrap();
        let (first, second) = (open(), open());
        assert_eq!(set(&first, libc::F_OFD_SETLKW, libc::F_WRLCK as _), 0);
        assert_eq!(set(&second, libc::F_OFD_SETLK, libc::F_WRLCK as _), -1);
        let waiting = spawn_local(move || set(&second, libc::F_OFD_SETLKW, libc::F_WRLCK as _));
        yield_now();
        assert!(!waiting.is_finished());
        assert_eq!(set(&first, libc::F_OFD_SETLK, libc::F_UNLCK as _), 0);
        assert_eq!(waiting.join().unwrap(), 0);
        // SAFETY: the arguments are plain numbers.
        let lockf = |command| unsafe { libc::lockf(first.as_raw_fd(), command, 8) };
        for command in [libc::F_LOCK, libc::F_TLOCK, libc::F_TEST, libc::F_ULOCK] {
            assert_eq!(lockf(command), 0, "{command}");
        }
        assert_eq!((lockf(9), errno()), (-1, Some(libc::EINVAL)));
    });
}
