//! Latency, cuts and resets between simulated hosts.

use std::io::Write;
use std::net::SocketAddr;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::*;
use crate::common::explore;

#[test]
fn each_direction_has_its_latency() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, .. } = pair();
        network::set_latency(Duration::ZERO..=Duration::ZERO);
        network::set_link_latency(&client, &server, SECOND..=2 * SECOND);
        let began = time::now();
        near.write_all(b"x").unwrap();
        far.read_exact(&mut [0]).unwrap();
        assert!((SECOND..=2 * SECOND).contains(&(time::now() - began)));
        far.write_all(b"unread").unwrap();
        assert!(!near.is_peer_closed());
        drop(far);
        assert!(near.is_peer_closed());
        assert_reads(&near, "unread", None);
    });
}

#[test]
fn cut_holds_one_direction_until_it_heals() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, .. } = pair();
        near.write_all(b"one ").unwrap();
        network::cut(&client, &server);
        near.write_all(b"two ").unwrap();
        far.write_all(b"back").unwrap();
        assert_reads(&near, "back", Some(ErrorKind::TimedOut));
        assert_reads(&far, "", Some(ErrorKind::TimedOut));
        near.write_all(b"three").unwrap();
        drop(near);
        network::heal(&client, &server);
        assert_reads(&far, "one two three", None);
    });
}

#[test]
fn connect_needs_both_directions() {
    explore(SEEDS, || {
        let Pair { client, server, listener, .. } = pair();
        listener.set_nonblocking(true).unwrap();
        for (from, to) in [(&client, &server), (&server, &client)] {
            network::cut(from, to);
            assert_eq!(connect(&client).unwrap_err(), ErrorKind::TimedOut);
            let waiting = client.spawn(|| TcpStream::connect("server:80"));
            time::sleep(SECOND);
            network::heal_all();
            waiting.join().unwrap().unwrap();
            assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
        }
    });
}

#[test]
fn silent_address_does_not_hold_up_the_next() {
    explore(SEEDS, || {
        let pair = pair();
        let silent = Host::new("silent");
        silent.crash();
        let addresses = [&silent, &pair.client, &pair.server].map(|host| SocketAddr::new(host.ip(), 80));
        let stream = TcpStream::connect_until(&addresses[..], Some(time::now() + SECOND)).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), addresses[2]);
    });
}

#[test]
fn reset_loses_the_bytes_in_flight() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, far, .. } = pair();
        near.write_all(b"arrived").unwrap();
        time::sleep(SECOND);
        near.write_all(b"lost").unwrap();
        network::reset(&server, &client);
        time::sleep(SECOND);
        assert_reads(&far, "arrived", Some(ErrorKind::ConnectionReset));
        assert_reads(&near, "", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn keepalive_survives_a_short_cut_and_detects_a_crash() {
    explore(SEEDS, || {
        let Pair { client, server, near: _near, mut far, .. } = pair();
        far.set_keepalive(Some((10 * SECOND, SECOND))).unwrap();
        network::cut(&client, &server);
        time::sleep(15 * SECOND);
        network::heal_all();
        time::sleep(100 * SECOND);
        let began = time::now();
        client.crash();
        assert_eq!(far.read(&mut [0]).unwrap_err().raw_os_error(), Some(libc::ETIMEDOUT));
        assert_eq!(time::now() - began, 19 * SECOND);
    });
}

#[test]
fn a_long_packet_stalls_its_direction_until_the_link_heals() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, listener: _listener, .. } = pair();
        network::set_splits(false);
        network::limit_packets(&client, &server, 4);
        near.write_all(b"one ").unwrap();
        near.write_all(b"three ").unwrap();
        near.write_all(b"two").unwrap();
        far.write_all(b"a long answer").unwrap();
        assert_reads(&near, "a long answer", Some(ErrorKind::TimedOut));
        assert_reads(&far, "one ", Some(ErrorKind::TimedOut));
        connect(&client).unwrap();
        network::heal(&client, &server);
        assert_reads(&far, "three two", Some(ErrorKind::TimedOut));
    });
}

#[test]
fn a_stalled_connection_holds_both_directions_and_no_new_connection() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, listener: _listener, .. } = pair();
        assert!(network::stall_connection(&client, &server));
        near.write_all(b"there").unwrap();
        far.write_all(b"back").unwrap();
        assert_reads(&far, "", Some(ErrorKind::TimedOut));
        assert_reads(&near, "", Some(ErrorKind::TimedOut));
        connect(&client).unwrap();
        network::heal_all();
        assert_reads(&far, "there", Some(ErrorKind::TimedOut));
        assert_reads(&near, "back", Some(ErrorKind::TimedOut));
    });
}

#[test]
fn narrow_and_lossy_links_deliver_all_bytes_in_order_and_late() {
    let defects: [fn(&Host, &Host); 2] =
        [|from, to| network::limit_rate(from, to, 50_000), |from, to| network::lose_packets(from, to, 50)];
    for (defect, at_least) in defects.into_iter().zip([2 * SECOND, SECOND / 5]) {
        explore(SEEDS, move || {
            let Pair { client, server, mut near, mut far, .. } = pair();
            defect(&client, &server);
            let sent = Vec::from_iter((0..100_000_u32).map(|place| (place % 251) as u8));
            let began = time::now();
            near.write_all(&sent).unwrap();
            drop(near);
            let mut received = Vec::new();
            far.set_read_timeout(None).unwrap();
            far.read_to_end(&mut received).unwrap();
            assert!(received == sent && time::now() - began >= at_least);
        });
    }
}
