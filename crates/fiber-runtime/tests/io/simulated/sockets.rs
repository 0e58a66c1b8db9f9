//! The calls of simulated sockets on a healthy network.

use std::io::{IoSlice, IoSliceMut, Write};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use fiber_runtime::net::{Acceptor, TcpSocket, UdpSocket, UnixDatagram, UnixStream, lookup};
use fiber_runtime::sim::network;
use fiber_runtime::{Cancelled, no_yield, random, select, spawn, time, with_timeout};

use super::*;
use crate::common::{explore, simulation};

#[test]
fn bytes_arrive_in_order_through_small_buffers() {
    explore(SEEDS, || {
        network::set_buffer_bytes(1 + random() as usize % 200);
        let Pair { client, server, listener, .. } = pair();
        let acceptor = Acceptor::new(listener.try_clone().unwrap());
        let serving = server.spawn(|| acceptor.serve(|(it, _)| drop(std::io::copy(&mut &it, &mut &it))));
        let (mut reader, mut writer) = connect(&client).unwrap().into_split();
        let sent: Vec<u8> = (0..3000).map(|_| random() as u8).collect();
        let reading = spawn(move || {
            let mut bytes = vec![0; 3000];
            reader.read_exact(&mut bytes).map(|()| bytes)
        });
        writer.write_all(&sent).unwrap();
        assert_eq!(reading.join().unwrap().unwrap(), sent);
        listener.shutdown().unwrap();
        serving.join().unwrap().unwrap();
    });
}

#[test]
fn some_vectored_writes_and_reads_are_short() {
    simulation(1).run(|| {
        network::set_latency(Duration::ZERO..=Duration::ZERO);
        let Pair { mut near, mut far, .. } = pair();
        let mut counts = Vec::new();
        for _ in 0..100 {
            let written = near.write_vectored(&[IoSlice::new(b"abc"), IoSlice::new(b"def")]).unwrap();
            let mut parts = [[0; 2]; 2];
            let read = far.read_vectored(&mut parts.each_mut().map(|part| IoSliceMut::new(part))).unwrap();
            let mut bytes = parts.as_flattened()[..read].to_vec();
            while bytes.len() < written {
                let mut rest = [0; 8];
                let count = far.read_append_and(&mut bytes, 1, &mut rest).unwrap();
                bytes.extend(&rest[..count - 1]);
            }
            assert_eq!(bytes, b"abcdef"[..written]);
            counts.push((written, read));
        }
        assert!(counts.iter().any(|&(written, _)| written < 6));
        assert!(counts.iter().any(|&(written, read)| written == 6 && read < 4));
    });
}

#[test]
fn without_splits_a_write_arrives_in_one_piece() {
    simulation(1).run(|| {
        network::set_splits(false);
        let Pair { mut near, mut far, .. } = pair();
        for _ in 0..100 {
            assert_eq!(near.write(b"abcdef").unwrap(), 6);
            assert_eq!(far.read(&mut [0; 10]).unwrap(), 6);
        }
    });
}

#[test]
fn full_buffer_stops_the_writer_until_the_peer_reads() {
    explore(SEEDS, || {
        network::set_buffer_bytes(4);
        let Pair { mut near, mut far, .. } = pair();
        near.write_all(b"full").unwrap();
        assert_eq!(near.try_write_vectored(&[IoSlice::new(b"x")]).unwrap_err().kind(), ErrorKind::WouldBlock);
        near.set_write_timeout(Some(SECOND)).unwrap();
        assert_eq!(near.write(b"x").unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(select! { writable(near) => false, after(SECOND) => true });
        let _reader = spawn(move || far.read_exact(&mut [0]).map(|()| far));
        select! { ready = writable(near) => ready.unwrap() }
        assert_eq!(near.write(b"xy").unwrap(), 1);
    });
}

#[test]
fn select_wakes_for_bytes_and_for_connections() {
    explore(SEEDS, || {
        let Pair { client, listener, mut near, mut far, .. } = pair();
        near.write_all(b"x").unwrap();
        assert!(select! { ready = readable(far) => ready.is_ok(), readable(listener) => false });
        far.read_exact(&mut [0]).unwrap();
        spawn(move || connect(&client)).detach();
        assert!(select! { readable(far) => false, ready = readable(listener) => ready.is_ok() });
    });
}

#[test]
fn deadline_and_cancellation_end_a_wait() {
    explore(SEEDS, || {
        let Pair { listener, near: _near, mut far, .. } = pair();
        listener.set_deadline(Some(time::now() + SECOND));
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(with_timeout(SECOND, || far.read(&mut [0]).unwrap_err().kind()), Ok(ErrorKind::TimedOut));
        let reader = spawn(move || far.read(&mut [0]));
        time::sleep(SECOND);
        reader.cancel();
        assert!(Cancelled::is_in(&reader.join().unwrap().unwrap_err()));
    });
}

#[test]
fn fiber_that_holds_its_worker_receives_bytes_in_flight() {
    simulation(1).run(|| {
        let Pair { mut near, mut far, .. } = pair();
        near.write_all(b"x").unwrap();
        assert_eq!(no_yield(|| far.read(&mut [0]).unwrap()), 1);
    });
}

#[test]
fn each_host_has_its_own_addresses_and_ports() {
    simulation(1).run(|| {
        let Pair { client, server, listener, near, far } = pair();
        let address = SocketAddr::new(server.ip(), 80);
        assert_eq!(lookup("server", 80).unwrap(), [address]);
        assert!(lookup("nobody", 80).unwrap_err().to_string().contains("no host named"));
        assert_eq!(far.local_addr().unwrap(), address);
        assert_eq!(far.peer_addr().unwrap(), near.local_addr().unwrap());
        assert_eq!(far.peer_addr().unwrap().ip(), client.ip());
        let bind = move || TcpListener::bind(address).unwrap_err().kind();
        assert_eq!(on(&server, bind), ErrorKind::AddrInUse);
        assert_eq!(on(&client, bind), ErrorKind::AddrNotAvailable);
        drop(listener);
        let _private = on(&server, || TcpListener::bind("127.0.0.1:80")).unwrap();
        assert_eq!(connect(&client).unwrap_err(), ErrorKind::ConnectionRefused);
        let local = || TcpStream::connect("localhost:80").is_ok();
        assert_eq!([on(&server, local), on(&client, local), local()], [true, false, false]);
    });
}

#[test]
fn full_backlog_delays_connects_and_a_closed_listener_resets_them() {
    simulation(1).run(|| {
        let socket = TcpSocket::new_v6().unwrap();
        socket.set_ttl(9).unwrap();
        assert_eq!(socket.ttl().unwrap(), 9);
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let _first = TcpStream::connect(address).unwrap();
        let second = spawn(move || TcpSocket::new_v6()?.connect(address, None));
        time::sleep(5 * SECOND);
        assert!(!second.is_finished());
        listener.accept().unwrap();
        let second = second.join().unwrap().unwrap();
        drop(listener);
        assert_reads(&second, "", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn other_kinds_of_sockets_are_refused() {
    let errors = simulation(1).run(|| {
        [
            UdpSocket::bind("127.0.0.1:0").err(),
            UnixStream::connect("absent").err(),
            UnixDatagram::unbound().err(),
        ]
    });
    for error in errors {
        assert!(error.unwrap().to_string().contains("not simulated"));
    }
}

#[test]
#[should_panic = "a simulated socket has no file descriptor"]
fn simulated_socket_has_no_descriptor() {
    simulation(1).run(|| pair().near.as_raw_fd());
}

#[test]
fn socket_of_another_simulation_reaches_nothing() {
    let mut old = simulation(1).run(pair);
    simulation(1).run(|| {
        let new = pair();
        assert!(old.near.write(b"x").is_err());
        drop(old);
        assert_reads(&new.far, "", Some(ErrorKind::TimedOut));
    });
}

#[test]
#[should_panic = "waits: simulated read"]
fn read_that_nobody_answers_is_a_deadlock() {
    simulation(1).run(|| {
        let mut pair = pair();
        pair.far.set_keepalive(Some((SECOND, SECOND))).unwrap();
        pair.far.read_exact(&mut [0]).unwrap();
    });
}
