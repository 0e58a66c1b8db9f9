//! What faults and the passing of time do to the send queue and the port of a closed socket.

use std::io::Write;

use fiber_runtime::net::TcpSocket;
use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::*;
use crate::common::explore;

/// Returns a pair with "sent" in the client's receive buffer, and "kept" in the server's queue.
fn stalled_pair() -> Pair {
    network::set_buffer_bytes(8);
    let mut pair = pair();
    pair.far.write_all(b"sentkept").unwrap();
    time::sleep(SECOND);
    pair
}

fn is_port_free(host: &Host) -> bool {
    on(host, || TcpSocket::new_v4()?.bind(([0; 4], 80).into())).is_ok()
}

#[test]
fn send_queue_outlives_a_killed_process() {
    explore(SEEDS, || {
        let pair = stalled_pair();
        pair.server.kill();
        assert_reads(&pair.near, "sentkept", None);
    });
}

#[test]
fn kill_with_unread_input_loses_the_send_queue() {
    explore(SEEDS, || {
        let mut pair = stalled_pair();
        pair.near.write_all(b"x").unwrap();
        time::sleep(SECOND);
        pair.server.kill();
        assert_reads(&pair.near, "sent", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn crash_loses_the_send_queue_and_frees_the_port() {
    explore(SEEDS, || {
        let Pair { server, near, far, .. } = stalled_pair();
        drop(far);
        server.crash();
        assert_reads(&near, "sent", Some(ErrorKind::TimedOut));
        assert!(is_port_free(&server));
        assert_reads(&near, "", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn reset_of_the_link_loses_the_send_queue_and_frees_the_port() {
    explore(SEEDS, || {
        let Pair { client, server, near, far, .. } = stalled_pair();
        drop(far);
        network::reset(&client, &server);
        assert!(is_port_free(&server));
        assert_reads(&near, "sent", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn closed_socket_gives_up_when_its_peer_reads_nothing_for_five_minutes() {
    for (seconds, text, error) in [(299, "sentkept", None), (300, "sent", Some(ErrorKind::ConnectionReset))] {
        explore(SEEDS, move || {
            let Pair { near, far, .. } = stalled_pair();
            drop(far);
            near.set_keepalive(Some((SECOND, SECOND))).unwrap();
            time::sleep(seconds * SECOND);
            assert_reads(&near, text, error);
        });
    }
}

#[test]
fn input_after_a_close_loses_what_a_cut_holds() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, .. } = pair();
        network::cut(&server, &client);
        far.write_all(b"held").unwrap();
        drop(far);
        time::sleep(SECOND);
        near.write_all(b"x").unwrap();
        time::sleep(SECOND);
        network::heal_all();
        assert_reads(&near, "", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn abort_during_a_cut_loses_the_bytes_in_flight() {
    explore(SEEDS, || {
        let Pair { client, server, near, mut far, .. } = pair();
        network::cut(&server, &client);
        far.write_all(b"lost").unwrap();
        far.set_linger(Some(Duration::ZERO)).unwrap();
        drop(far);
        time::sleep(SECOND);
        network::heal_all();
        assert_reads(&near, "", Some(ErrorKind::ConnectionReset));
    });
}

#[test]
fn time_wait_ends_a_minute_after_the_last_fin() {
    explore(SEEDS, || {
        let Pair { server, near, far, .. } = pair();
        drop(far);
        time::sleep(30 * SECOND);
        drop(near);
        time::sleep(59 * SECOND);
        assert!(!is_port_free(&server));
        time::sleep(2 * SECOND);
        assert!(is_port_free(&server));
    });
}
