//! Options and states of sockets that decide how long a call waits.

use crate::common::tcp_pair;

use super::*;

#[test]
fn a_receive_waits_for_as_many_bytes_as_the_socket_says() {
    on_fibers(1, || {
        let (one, mut other) = tcp_pair();
        let wanted: i32 = 4;
        let value = (&raw const wanted).cast();
        // SAFETY: the value lives through the call, and the length is its own.
        let set = unsafe { libc::setsockopt(one.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, 4) };
        assert_eq!(set, 0);
        other.write_all(b"ab").unwrap();
        let twin = one.try_clone().unwrap();
        let reader = spawn_local(move || (&twin).read(&mut [0; 8]).unwrap());
        until_it_waits(&reader);
        other.write_all(b"cd").unwrap();
        assert_eq!(reader.join().unwrap(), 4);
        other.write_all(b"xyz").unwrap();
        assert_eq!((&one).read(&mut [0; 2]).unwrap(), 2, "there is no room for more");
        one.set_read_timeout(Some(Duration::from_millis(5))).unwrap();
        assert_eq!((&one).read(&mut [0; 8]).unwrap(), 1, "the time is up");
    });
}

#[test]
fn a_socket_that_lingers_at_its_end_parks_the_fiber() {
    on_fibers(1, || {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        client.set_nonblocking(true).unwrap();
        while client.write(&[0; 16_384]).is_ok() {}
        client.set_nonblocking(false).unwrap();
        socket2::SockRef::from(&client).set_linger(Some(crate::common::TIMEOUT * 2)).unwrap();
        let reader = spawn_local(move || peer.read_to_end(&mut Vec::new()).unwrap());
        // It hangs unless the neighbour reads meanwhile.
        drop(client);
        assert!(reader.join().unwrap() > 65_536);
    });
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_timeout_set_past_libc_before_the_first_wait_is_heard() {
    on_fibers(1, || {
        let (one, _other) = UnixStream::pair().unwrap();
        let value = libc::timeval { tv_sec: 0, tv_usec: 10_000 };
        let outcome: isize;
        // SAFETY: setsockopt reads the value, which lives through the call.
        unsafe {
            std::arch::asm!(
                "syscall",
                inlateout("rax") libc::SYS_setsockopt as isize => outcome,
                in("rdi") one.as_raw_fd() as isize,
                in("rsi") libc::SOL_SOCKET as isize,
                in("rdx") libc::SO_RCVTIMEO as isize,
                in("r10") &raw const value,
                in("r8") size_of::<libc::timeval>(),
                lateout("rcx") _,
                lateout("r11") _,
            );
        }
        assert_eq!(outcome, 0);
        let reader = spawn_local(move || would_block(&one));
        assert!(reader.join_timeout(Duration::from_secs(10)).expect("the read has a timeout").unwrap());
    });
}

#[test]
fn a_send_that_connects_waits_for_the_connection() {
    /// What a send with `MSG_FASTOPEN` returns, and what arrives.
    fn send(by_message: bool, nonblocking: bool) -> (isize, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket2::SockAddr::from(listener.local_addr().unwrap());
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.set_nonblocking(nonblocking).unwrap();
        let mut part = libc::iovec { iov_base: c"hello".as_ptr().cast_mut().cast(), iov_len: 5 };
        // SAFETY: a message of zeros is valid.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        (message.msg_iov, message.msg_iovlen) = (&raw mut part, 1);
        (message.msg_name, message.msg_namelen) = (address.as_ptr().cast_mut().cast(), address.len());
        let fd = socket.as_raw_fd();
        // SAFETY: buffer, address and message live through the call.
        let sent = unsafe {
            if by_message {
                libc::sendmsg(fd, &raw const message, libc::MSG_FASTOPEN)
            } else {
                let bytes = part.iov_base;
                libc::sendto(fd, bytes, 5, libc::MSG_FASTOPEN, address.as_ptr().cast(), address.len())
            }
        };
        if sent < 0 {
            return (sent, std::io::Error::last_os_error().to_string());
        }
        drop(socket);
        let mut received = String::new();
        listener.accept().unwrap().0.read_to_string(&mut received).unwrap();
        (sent, received)
    }

    for (by_message, nonblocking) in [(false, false), (true, false), (false, true), (true, true)] {
        let on_thread = send(by_message, nonblocking);
        assert_eq!(on_fibers(1, move || send(by_message, nonblocking)), on_thread);
    }
}

#[test]
fn connect_leaves_a_socket_as_a_blocking_one_does_and_its_flags_alone() {
    fn check() {
        // A closed listener would live on in a child that another test has forked.
        let refused = std::net::UdpSocket::bind("127.0.0.2:0").unwrap().local_addr().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        set_flags(socket.as_raw_fd(), |flags| flags | libc::O_ASYNC);
        let flags = || {
            // SAFETY: reads the flags of a descriptor of the test's own.
            unsafe { libc::fcntl(socket.as_raw_fd(), libc::F_GETFL) }
        };
        let before = flags();
        for _ in 0..2 {
            // A socket that was refused can be connected again.
            let error = socket.connect(&refused.into()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
        socket.connect(&listener.local_addr().unwrap().into()).unwrap();
        let error = socket.connect(&listener.local_addr().unwrap().into()).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EISCONN));
        assert_eq!(flags(), before);
        // A connection that was begun without waiting is waited for.
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.set_nonblocking(true).unwrap();
        let error = socket.connect(&listener.local_addr().unwrap().into()).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EINPROGRESS));
        socket.set_nonblocking(false).unwrap();
        socket.connect(&listener.local_addr().unwrap().into()).unwrap();
        assert_eq!(TcpStream::from(socket).peer_addr().unwrap(), listener.local_addr().unwrap());
    }
    check();
    on_fibers(1, check);
}
