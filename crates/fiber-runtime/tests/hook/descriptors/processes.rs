//! Descriptors that several processes use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

#[test]
fn a_forked_child_blocks_as_a_plain_process_and_takes_nothing_from_its_parent() {
    on_fibers(1, || {
        let (mut one, mut other) = UnixStream::pair().unwrap();
        let (numbers, (report_receiver, mut report_sender)) =
            ([one.as_raw_fd(), other.as_raw_fd()], std::io::pipe().unwrap());
        let reader = spawn_local(move || {
            let mut bytes = [0; 3];
            one.read_exact(&mut bytes).unwrap();
            bytes
        });
        yield_now();
        // SAFETY: the child makes system calls on numbers of its own table, and ends.
        let child = unsafe { libc::fork() };
        if child == 0 {
            // SAFETY: as above.
            unsafe {
                libc::close(numbers[0]);
                libc::close(numbers[1]);
                // Nothing to read yet: this blocks, and no fiber of the parent's goes on here.
                let count = libc::read(report_receiver.as_raw_fd(), [0u8].as_mut_ptr().cast(), 1);
                libc::usleep(1_000);
                libc::_exit(if count == 1 { 7 } else { 1 });
            }
        }
        time::sleep(Duration::from_millis(20));
        report_sender.write_all(b"!").unwrap();
        let mut status = 0;
        // SAFETY: the child is the test's own.
        assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
        assert_eq!((libc::WIFEXITED(status), libc::WEXITSTATUS(status)), (true, 7));
        other.write_all(b"abc").unwrap();
        assert_eq!(&reader.join().unwrap(), b"abc");
    });
}

#[test]
fn a_forked_child_accepts_although_threads_of_its_parent_were_about_to() {
    let listener = Arc::new(TcpListener::bind("127.0.0.1:0").unwrap());
    listener.set_nonblocking(true).unwrap();
    let first = listener.clone();
    // After this first accept by a fiber, all callers take turns.
    on_fibers(1, move || first.accept().map(drop).unwrap_err());
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    listener.accept().map(drop).unwrap_err();
                }
            });
        }
        let mut children = (0..50).map(|_| {
            // SAFETY: the child makes system calls, and ends.
            let child = unsafe { libc::fork() };
            if child == 0 {
                // SAFETY: as above. A child that hangs is killed by its alarm.
                unsafe {
                    libc::alarm(5);
                    libc::accept(listener.as_raw_fd(), std::ptr::null_mut(), std::ptr::null_mut());
                    libc::_exit(7);
                }
            }
            let mut status = 0;
            // SAFETY: the child is the test's own.
            assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
            status
        });
        let stuck = children.find(|&status| !libc::WIFEXITED(status));
        done.store(true, Ordering::Relaxed);
        assert_eq!(stuck, None);
    });
}

#[test]
fn a_socket_that_another_process_uses_too_is_waited_for_here_as_well() {
    on_fibers(1, || {
        let (mut one, mut other) = UnixStream::pair().unwrap();
        let reader = spawn_local(move || {
            let mut bytes = [0; 6];
            one.read_exact(&mut bytes).unwrap();
            bytes
        });
        yield_now();
        // The child writes into the same open file, closes it, and is gone.
        let status = std::process::Command::new("sh")
            .args(["-c", "printf abc"])
            .stdout(OwnedFd::from(other.try_clone().unwrap()))
            .status()
            .unwrap();
        assert!(status.success());
        time::sleep(Duration::from_millis(2));
        assert!(!reader.is_finished());
        other.write_all(b"def").unwrap();
        assert_eq!(&reader.join().unwrap(), b"abcdef");
    });
}
