//! `std::net` on the simulated network.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Seek, Write};
use std::net::{Shutdown, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd;

use fiber_runtime::sim::network;
use libc::{POLLHUP, POLLIN, POLLOUT, POLLRDHUP};

use super::*;

/// A whole number of ticks of any kernel.
const TIMEOUT: Duration = Duration::from_millis(20);

/// Runs `body` on the kernel's sockets, and on simulated ones with and without latency.
fn check_like_linux(body: fn()) {
    crate::common::on_fibers(1, body);
    check(body);
    check(|| {
        network::set_latency(Duration::ZERO..=Duration::ZERO);
        body();
    });
}

fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (far, address) = listener.accept().unwrap();
    assert_eq!([near.local_addr().unwrap(), far.peer_addr().unwrap()], [address; 2]);
    (near, far)
}

fn poll<const N: usize>(fds: [&dyn AsRawFd; N], events: i16, timeout_ms: i32) -> [i16; N] {
    let mut fds = fds.map(|it| libc::pollfd { fd: it.as_raw_fd(), events, revents: 0 });
    // SAFETY: the array has this length.
    let ready = unsafe { libc::poll(fds.as_mut_ptr(), N as _, timeout_ms) };
    assert_eq!(ready as usize, fds.iter().filter(|it| it.revents != 0).count());
    fds.map(|it| it.revents)
}

#[test]
fn clones_share_the_socket_and_its_options() {
    check_like_linux(|| {
        let (near, far) = pair();
        let mut clone = near.try_clone().unwrap();
        near.set_nodelay(true).unwrap();
        near.set_ttl(7).unwrap();
        near.set_read_timeout(Some(TIMEOUT)).unwrap();
        drop(near);
        assert!(clone.nodelay().unwrap() && clone.take_error().unwrap().is_none());
        assert_eq!(clone.ttl().unwrap(), 7);
        assert_eq!([clone.read_timeout().unwrap(), clone.write_timeout().unwrap()], [Some(TIMEOUT), None]);
        clone.write_all(b"open").unwrap();
        drop(clone);
        assert_eq!(io::read_to_string(far).unwrap(), "open");
    });
}

#[test]
fn shutdown_ends_a_waiting_read_and_later_writes() {
    check_like_linux(|| {
        let (mut near, _far) = pair();
        let clone = near.try_clone().unwrap();
        let reader = spawn(|| io::read_to_string(clone));
        fiber_runtime::yield_now();
        near.shutdown(Shutdown::Both).unwrap();
        assert_eq!(reader.join().unwrap().unwrap(), "");
        assert_eq!(near.write(b"x").unwrap_err().kind(), ErrorKind::BrokenPipe);
    });
}

#[test]
fn peek_and_vectored_calls_keep_the_order_of_bytes() {
    check_like_linux(|| {
        let (mut near, mut far) = pair();
        assert_eq!(near.write_vectored(&["ab", "", "cde"].map(|it| IoSlice::new(it.as_bytes()))).unwrap(), 5);
        let mut bytes = [0; 5];
        assert_eq!((far.peek(&mut bytes[4..]).unwrap(), bytes[4]), (1, b'a'));
        let mut buffers: Vec<_> = bytes.chunks_mut(2).map(IoSliceMut::new).collect();
        let mut rest = &mut buffers[..];
        while !rest.is_empty() {
            let count = far.read_vectored(rest).unwrap();
            IoSliceMut::advance_slices(&mut rest, count);
        }
        assert_eq!(&bytes, b"abcde");
    });
}

#[test]
fn a_blocking_write_takes_everything_and_a_file_can_be_copied() {
    check_like_linux(|| {
        let (mut near, far) = pair();
        let reader = spawn(|| io::read_to_string(far));
        let text = "0123456".repeat(100_000);
        assert_eq!(near.write(text.as_bytes()).unwrap(), text.len());
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"file").unwrap();
        file.rewind().unwrap();
        io::copy(&mut file, &mut near).unwrap();
        drop(near);
        assert!(reader.join().unwrap().unwrap() == text + "file");
    });
}

#[test]
fn timeouts_end_reads_and_writes() {
    check_like_linux(|| {
        let (mut near, _far) = pair();
        near.set_read_timeout(Some(TIMEOUT)).unwrap();
        near.set_write_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(near.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(io::copy(&mut io::repeat(0), &mut near).unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn a_loop_around_a_non_blocking_call_makes_progress() {
    check_like_linux(|| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        let mut near = TcpStream::connect_timeout(&listener.local_addr().unwrap(), 60 * SECOND).unwrap();
        let mut far = listener.incoming().flatten().next().unwrap();
        far.set_nonblocking(true).unwrap();
        assert_eq!(far.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        near.write_all(b"x").unwrap();
        while far.read(&mut [0]).is_err() {}
        drop(near);
        while poll([&far], POLLIN, 0) == [0] {}
    });
}

#[test]
fn poll_reports_each_state() {
    check_like_linux(|| {
        let (mut near, far) = pair();
        assert_eq!(poll([&near, &far], POLLIN | POLLOUT, -1), [POLLOUT; 2]);
        assert_eq!(poll([&near, &far], POLLIN, 1), [0; 2]);
        near.write_all(b"x").unwrap();
        assert_eq!(poll([&near, &far], POLLIN, -1), [0, POLLIN]);
        let (reader, mut writer) = io::pipe().unwrap();
        let _writes = spawn(move || writer.write_all(b"x").map(|()| writer));
        assert_eq!(poll([&near, &reader], POLLIN, -1), [0, POLLIN]);
        near.shutdown(Shutdown::Write).unwrap();
        assert_eq!(poll([&far], POLLRDHUP, -1), [POLLRDHUP]);
        far.shutdown(Shutdown::Write).unwrap();
        assert_eq!(poll([&near], POLLIN, -1), [POLLIN | POLLHUP]);
    });
}

#[test]
fn a_lookup_takes_the_lookup_time_of_its_host() {
    check(|| {
        let client = Host::new("client");
        network::set_lookup_time(&client, 5 * SECOND);
        let began = fiber_runtime::time::now();
        assert!(client.spawn(|| "client:80".to_socket_addrs().is_ok()).join().unwrap());
        assert_eq!((fiber_runtime::time::now() - began).as_secs(), 5);
    });
}

#[test]
fn connects_meet_names_refusals_and_cuts() {
    check(|| {
        let [server, client] = ["server", "client"].map(Host::new);
        let address = "server:80".to_socket_addrs().unwrap().next().unwrap();
        assert_eq!(address, (server.ip(), 80).into());
        assert!("nobody.invalid:80".to_socket_addrs().is_err());
        let connect =
            || client.spawn(move || TcpStream::connect_timeout(&address, 5 * SECOND)).join().unwrap();
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);

        let _listener = server.spawn(|| TcpListener::bind("[::]:80")).join().unwrap().unwrap();
        network::cut(&client, &server);
        let began = time::now();
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), 5);
        network::heal_all();
        let mut stream = connect().unwrap();
        network::reset(&client, &server);
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn keepalive_finds_a_crashed_peer() {
    check(|| {
        let server = Host::new("server");
        let _listener = server.spawn(|| TcpListener::bind("0.0.0.0:80")).join().unwrap().unwrap();
        let mut stream = TcpStream::connect("server:80").unwrap();
        server.crash();
        let keepalive = socket2::TcpKeepalive::new().with_time(10 * SECOND).with_interval(SECOND);
        socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive).unwrap();
        let began = time::now();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), 19);
    });
}

#[test]
fn a_socket_that_outlives_its_run_is_closed() {
    let (mut near, _far) = crate::common::simulation(1).run(pair);
    assert_eq!(near.write(b"x").unwrap_err().raw_os_error(), Some(libc::EBADF));
}

#[test]
fn a_socket_of_an_earlier_run_is_no_socket_of_a_later_one() {
    let (mut old, _peer) = crate::common::simulation(1).run(pair);
    crate::common::simulation(1).run(|| {
        let (mut new, _peer) = pair();
        assert_eq!(old.write(b"old").unwrap_err().raw_os_error(), Some(libc::EBADF));
        drop(old);
        new.write_all(b"new").unwrap();
    });
}

#[test]
fn a_read_of_nothing_does_not_wait() {
    check(|| assert_eq!(pair().0.read(&mut []).unwrap(), 0));
}

#[test]
fn an_ipv6_listener_maps_ipv4_addresses() {
    check(|| {
        let listener = TcpListener::bind("[::]:80").unwrap();
        for address in ["127.0.0.1:80", "[::ffff:127.0.0.1]:80"] {
            let near = TcpStream::connect(address).unwrap();
            assert_eq!(near.peer_addr().unwrap().to_string(), address);
            let (far, peer) = listener.accept().unwrap();
            for address in [peer, far.peer_addr().unwrap(), far.local_addr().unwrap()] {
                assert_eq!(address.ip().to_string(), "::ffff:127.0.0.1");
            }
        }
    });
}
