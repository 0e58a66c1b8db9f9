//! Descriptors that are closed while fibers wait for them, and numbers that are used again.

use std::net::UdpSocket;
use std::os::fd::IntoRawFd;
use std::os::unix::net::{UnixDatagram, UnixListener};

use super::*;

/// A duplicate with the lowest free number from `least`.
fn duplicate_from(fd: &impl AsRawFd, least: RawFd) -> OwnedFd {
    // SAFETY: the number that fcntl returns is new, and owned by no other code.
    unsafe { OwnedFd::from_raw_fd(libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, least)) }
}

#[test]
fn a_new_file_is_asked_anew_although_its_number_is_old() {
    on_fibers(1, || {
        // No other test of this process uses this descriptor number.
        const NUMBER: RawFd = 700;
        let (one, other) = UnixStream::pair().unwrap();
        let one = UnixStream::from(duplicate_from(&one, NUMBER));
        receive_one(&one, &other);
        receive_one(&one, &other);
        // Non-blocking from the start, so that no call sets it.
        // SAFETY: the arguments are plain numbers; what is returned is owned by no other code.
        let fresh = unsafe {
            OwnedFd::from_raw_fd(libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_NONBLOCK, 0))
        };
        drop(one);
        let socket = std::net::UdpSocket::from(duplicate_from(&fresh, NUMBER));
        assert_eq!(socket.as_raw_fd(), NUMBER);
        assert_eq!(socket.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

/// A C stream around `fd`, which it owns.
fn stream_of(fd: OwnedFd) -> *mut libc::FILE {
    // SAFETY: the descriptor is open, and the stream's from now on.
    let stream = unsafe { libc::fdopen(fd.into_raw_fd(), c"r+".as_ptr()) };
    assert!(!stream.is_null());
    stream
}

#[test]
fn a_number_that_libc_has_closed_by_itself_works_for_the_next_file() {
    type Close = fn(OwnedFd);
    let ways: [(&str, Close); 3] = [
        // SAFETY: the descriptor is the call's, here and below.
        ("fclose", |fd| assert_eq!(unsafe { libc::fclose(stream_of(fd)) }, 0)),
        ("close_range", |fd| {
            let number = fd.into_raw_fd() as u32;
            // SAFETY: as above.
            assert_eq!(unsafe { libc::close_range(number, number, 0) }, 0);
        }),
        ("syscall(SYS_close)", |fd| {
            // SAFETY: as above.
            assert_eq!(unsafe { libc::syscall(libc::SYS_close, fd.into_raw_fd()) }, 0);
        }),
    ];
    on_fibers(1, move || {
        // No other test of this process uses these descriptor numbers.
        for (number, (way, close)) in (900..).zip(ways) {
            let (one, other) = UnixStream::pair().unwrap();
            let old = UnixStream::from(duplicate_from(&one, number));
            assert_eq!(old.as_raw_fd(), number);
            receive_one(&old, &other);
            close(old.into());
            let (one, mut other) = UnixStream::pair().unwrap();
            let mut fresh = UnixStream::from(duplicate_from(&one, number));
            assert_eq!(fresh.as_raw_fd(), number, "{way}");
            let reader = spawn_local(move || fresh.read_exact(&mut [0]).unwrap());
            until_it_waits(&reader);
            other.write_all(b"x").unwrap();
            assert!(reader.join_timeout(Duration::from_secs(10)).is_ok(), "{way}: the reader is never woken");
        }
    });
}

#[test]
fn the_output_of_popen_leaves_a_number_that_works() {
    on_fibers(1, || {
        let mut bytes = [0_u8; 8];
        // SAFETY: strings of C; the stream is closed once, by its own function.
        let number = unsafe {
            let stream = libc::popen(c"sleep 0.01; echo x".as_ptr(), c"r".as_ptr());
            let number = libc::fileno(stream);
            assert_eq!(libc::read(number, bytes.as_mut_ptr().cast(), 8), 2);
            assert_eq!(libc::pclose(stream), 0);
            number
        };
        let (one, mut other) = UnixStream::pair().unwrap();
        let mut fresh = UnixStream::from(duplicate_from(&one, number));
        let reader = spawn_local(move || fresh.read_exact(&mut [0]).unwrap());
        until_it_waits(&reader);
        other.write_all(b"x").unwrap();
        assert!(reader.join_timeout(Duration::from_secs(10)).is_ok(), "the reader is never woken");
    });
}

#[test]
fn a_child_in_the_memory_of_its_parent_closes_descriptors_of_its_own() {
    /// Closes all descriptors, as libraries do before `exec`.
    extern "C" fn close_all(_: *mut libc::c_void) -> i32 {
        // SAFETY: the child uses none of them.
        unsafe { libc::close_range(3, u32::MAX, 0) }
    }

    on_fibers(1, || {
        let (mut one, mut other) = UnixStream::pair().unwrap();
        let reader = spawn_local(move || one.read_exact(&mut [0]).unwrap());
        until_it_waits(&reader);
        let mut stack = vec![0_u128; 16 << 10];
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
        let mut status = -1;
        // SAFETY: as `vfork`: this thread goes on when the child has ended, which runs on the stack
        // given here.
        unsafe {
            let child =
                libc::clone(close_all, stack.as_mut_ptr_range().end.cast(), flags, std::ptr::null_mut());
            assert_eq!(libc::waitpid(child, &raw mut status, 0), child);
        }
        assert_eq!(status, 0);
        other.write_all(b"x").unwrap();
        reader.join().unwrap();
    });
}

/// A call in which a fiber waits. It returns its result, or its negated error number.
type Wait = fn(RawFd) -> i32;

const WAITS: [(&str, Wait); 4] = [
    ("recv", |fd| {
        // SAFETY: there is room for the byte.
        outcome(unsafe { libc::recv(fd, [0u8].as_mut_ptr().cast(), 1, 0) } as i32)
    }),
    ("read", |fd| {
        // SAFETY: there is room for the byte.
        outcome(unsafe { libc::read(fd, [0u8].as_mut_ptr().cast(), 1) } as i32)
    }),
    ("poll", |fd| {
        let mut entry = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        // SAFETY: one entry.
        outcome(unsafe { libc::poll(&raw mut entry, 1, -1) })
    }),
    ("send", |fd| {
        let block = vec![0u8; 4 << 20];
        // SAFETY: the bytes live through the call.
        let sent = unsafe { libc::send(fd, block.as_ptr().cast(), block.len(), libc::MSG_NOSIGNAL) };
        if sent == 4 << 20 { 1 } else { outcome(sent as i32) }
    }),
];

/// A result of libc's as one number: the value, or the negated `errno`.
fn outcome(value: i32) -> i32 {
    if value < 0 { -errno() } else { value }
}

/// Makes every wait of [`WAITS`] end well: a byte to receive, or room to send.
fn satisfy(other: &UnixStream, what: &str) {
    if what == "send" {
        let _ = { other }.read_exact(&mut vec![0; 4 << 20]);
    } else {
        { other }.write_all(b"x").unwrap();
    }
}

#[test]
fn closing_a_descriptor_ends_the_waits_for_it_from_wherever_it_is_closed() {
    on_fibers(2, || {
        for (what, wait) in WAITS {
            for (place, close) in [
                ("a fiber of the worker", (|one| drop(one)) as fn(OwnedFd)),
                ("a fiber of another worker", |one| spawn_on(1, move || drop(one)).join().unwrap()),
                ("a thread", |one| std::thread::spawn(move || drop(one)).join().unwrap()),
            ] {
                let (one, other) = UnixStream::pair().unwrap();
                let number = one.as_raw_fd();
                let waiter = spawn_on(0, move || wait(number));
                until_it_waits(&waiter);
                close(one.into());
                let ended = waiter.join().unwrap();
                if what == "send" {
                    // What there was room for was sent, and is reported.
                    assert!((1..4 << 20).contains(&ended), "{ended}, {place}");
                } else {
                    assert_eq!(ended, -libc::ECANCELED, "{what}, {place}");
                }
                drop(other);
            }
        }
    });
}

#[test]
fn a_dup_that_fails_disturbs_no_wait_for_the_number() {
    on_fibers(1, || {
        let (one, mut other) = UnixStream::pair().unwrap();
        let number = one.as_raw_fd();
        let waiter = spawn_local(move || WAITS[0].1(number));
        until_it_waits(&waiter);
        for (old, flags) in [(number, 0), (other.as_raw_fd(), 1), (-1, 0), (999_999, libc::O_CLOEXEC)] {
            // SAFETY: nothing is replaced.
            assert_eq!(unsafe { libc::dup3(old, number, flags) }, -1, "{old}, {flags}");
        }
        // SAFETY: as above.
        assert_eq!(unsafe { libc::dup2(-1, number) }, -1);
        for _ in 0..10 {
            yield_now();
        }
        assert!(!waiter.is_finished());
        other.write_all(b"x").unwrap();
        assert_eq!(waiter.join().unwrap(), 1);
    });
}

#[test]
fn accept_of_what_does_not_listen_fails_at_once() {
    fn errors() -> Vec<i32> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connected = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (stream, _other) = UnixStream::pair().unwrap();
        let (pipe, _writer) = std::io::pipe().unwrap();
        // SAFETY: no address is asked for.
        let refused = unsafe {
            libc::accept4(listener.as_raw_fd(), std::ptr::null_mut(), std::ptr::null_mut(), libc::SOCK_RAW)
        };
        assert_eq!((refused, errno()), (-1, libc::EINVAL), "there is no such flag");
        let numbers =
            [connected.as_raw_fd(), datagrams.as_raw_fd(), stream.as_raw_fd(), pipe.as_raw_fd(), 999_999];
        // SAFETY: no address is asked for.
        let accept = |fd| unsafe { libc::accept(fd, std::ptr::null_mut(), std::ptr::null_mut()) };
        numbers.map(|fd| if accept(fd) < 0 { errno() } else { 0 }).to_vec()
    }

    let expected = [libc::EINVAL, libc::EOPNOTSUPP, libc::EINVAL, libc::ENOTSOCK, libc::EBADF];
    assert_eq!(fiber_runtime::hook::disabled(errors), expected);
    assert_eq!(on_fibers(1, errors), expected);
}

#[test]
fn a_number_that_is_used_again_while_a_fiber_waits_is_of_the_new_file_alone() {
    on_fibers(2, || {
        // No other test of this process uses these descriptor numbers.
        for (turn, (what, wait)) in WAITS.into_iter().enumerate().take(3) {
            for worker in [0, 1] {
                let number = 800 + 10 * turn as RawFd + worker as RawFd;
                let (one, other) = UnixStream::pair().unwrap();
                let (fresh, fresh_other) = UnixStream::pair().unwrap();
                let old = duplicate_from(&one, number);
                assert_eq!(old.as_raw_fd(), number);
                let before = spawn_on(worker, move || wait(number));
                until_it_waits(&before);
                // The old file lives on by its other number, so that its registration would, too.
                // SAFETY: `old` owns the number, before and after.
                assert_eq!(unsafe { libc::dup2(fresh.as_raw_fd(), number) }, number);
                assert_eq!(before.join().unwrap(), -libc::ECANCELED, "{what}");
                let after = spawn_on(worker, move || wait(number));
                until_it_waits(&after);
                satisfy(&other, what);
                time::sleep(Duration::from_millis(2));
                assert!(!after.is_finished(), "{what}: woken by the old file");
                satisfy(&fresh_other, what);
                assert_eq!(after.join().unwrap(), 1, "{what}");
                // The same is checked for a close, after which the number is used again.
                { &one }.read_exact(&mut [0]).unwrap();
                drop(old);
                let again = duplicate_from(&one, number);
                assert_eq!(again.as_raw_fd(), number);
                let waiter = spawn_on(worker, move || wait(number));
                until_it_waits(&waiter);
                satisfy(&other, what);
                assert_eq!(waiter.join().unwrap(), 1, "{what}");
            }
        }
    });
}

#[test]
fn closing_one_of_two_duplicates_disturbs_no_wait_for_the_other() {
    on_fibers(2, || {
        for (what, wait) in WAITS {
            for closer in [0, 1] {
                let (one, other) = UnixStream::pair().unwrap();
                let twin = duplicate(&one);
                let (number, twin_number) = (one.as_raw_fd(), twin.as_raw_fd());
                let waiter = spawn_on(0, move || wait(number));
                until_it_waits(&waiter);
                if what == "send" {
                    spawn_on(closer, move || drop(twin)).join().unwrap();
                } else {
                    let waiter_of_twin = spawn_on(0, move || wait(twin_number));
                    until_it_waits(&waiter_of_twin);
                    spawn_on(closer, move || drop(twin)).join().unwrap();
                    assert_eq!(waiter_of_twin.join().unwrap(), -libc::ECANCELED, "{what}");
                }
                time::sleep(Duration::from_millis(1));
                assert!(!waiter.is_finished(), "{what}");
                satisfy(&other, what);
                assert_eq!(waiter.join().unwrap(), 1, "{what}");
            }
        }
    });
}

#[test]
fn shutdown_ends_waits_as_it_does_those_of_threads() {
    /// What a wait for `socket` ends with when `shut` shuts it down.
    fn ended(in_fiber: bool, socket: &impl AsRawFd, wait: impl FnOnce(RawFd) -> i32 + Send + 'static) -> i32 {
        let fd = socket.as_raw_fd();
        // SAFETY: the arguments are plain numbers; the socket is the test's own.
        let shut = move || assert_eq!(unsafe { libc::shutdown(fd, libc::SHUT_RDWR) }, 0);
        if !in_fiber {
            let waiter = std::thread::spawn(move || wait(fd));
            std::thread::sleep(Duration::from_millis(10));
            shut();
            return waiter.join().unwrap();
        }
        on_fibers(2, move || {
            let waiter = spawn_on(0, move || wait(fd));
            until_it_waits(&waiter);
            spawn_on(1, shut).join().unwrap();
            waiter.join().unwrap()
        })
    }
    let accept = |fd| {
        // SAFETY: no address is asked for.
        outcome(unsafe { libc::accept4(fd, std::ptr::null_mut(), std::ptr::null_mut(), libc::SOCK_CLOEXEC) })
    };
    for in_fiber in [false, true] {
        for (what, wait) in WAITS {
            let (one, _other) = UnixStream::pair().unwrap();
            let expected = match what {
                "send" => -libc::EPIPE,
                "poll" => 1,
                _ => 0,
            };
            if what == "send" {
                // The socket is filled first, so that the next send has to wait.
                one.set_nonblocking(true).unwrap();
                while { &one }.write(&[0; 4096]).is_ok() {}
                one.set_nonblocking(false).unwrap();
            }
            assert_eq!(ended(in_fiber, &one, wait), expected, "{what}, in a fiber: {in_fiber}");
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(ended(in_fiber, &listener, accept), -libc::EINVAL, "in a fiber: {in_fiber}");
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join("socket")).unwrap();
        assert_eq!(ended(in_fiber, &listener, accept), -libc::EINVAL, "in a fiber: {in_fiber}");
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(socket.local_addr().unwrap()).unwrap();
        assert_eq!(ended(in_fiber, &socket, WAITS[0].1), 0, "in a fiber: {in_fiber}");
        let (one, _other) = UnixDatagram::pair().unwrap();
        // Calls that begin after the shutdown end in the same way.
        let twice = |fd| WAITS[1].1(fd) + WAITS[0].1(fd);
        assert_eq!(ended(in_fiber, &one, twice), 0, "in a fiber: {in_fiber}");
    }
}
