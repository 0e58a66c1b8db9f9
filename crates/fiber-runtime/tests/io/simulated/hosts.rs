//! Simulated hosts: their fibers, their clocks, and how they stop.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use fiber_runtime::sim::{Group, network};
use fiber_runtime::{
    FiberBuilder, Handle, JoinError, offload, park, random, shielded, spawn, time, with_timeout,
};

use super::*;
use crate::common::{explore, simulation};

/// A value whose destructor takes time, and tries to reach others.
struct LastWords(TcpStream);

impl Drop for LastWords {
    fn drop(&mut self) {
        time::sleep(SECOND);
        assert!(self.0.write_all(b"goodbye").is_err());
        assert!(TcpListener::bind("0.0.0.0:0").is_err());
        Host::current().unwrap().spawn(|| panic!("a destructor starts the host")).detach();
    }
}

fn park_with(host: &Host, stream: &TcpStream) {
    let words = LastWords(stream.try_clone().unwrap());
    host.spawn(move || {
        let _words = words;
        park();
    })
    .detach();
    time::sleep(SECOND);
}

#[test]
fn children_inherit_the_host() {
    simulation(1).run(|| {
        let host = Host::new("one");
        let handle = Handle::current();
        let children = on(&host, move || {
            [
                spawn(|| offload(Host::current)),
                handle.spawn(Host::current),
                FiberBuilder::new().balanced().spawn(Host::current),
                Group::new("group").spawn(Host::current),
            ]
        });
        for child in children {
            assert_eq!(child.join().unwrap().as_ref(), Some(&host));
        }
        assert_eq!(Host::current(), None);
    });
}

#[test]
fn frozen_host_accepts_and_buffers_but_runs_nothing() {
    explore(SEEDS, || {
        let Pair { client, server, listener, .. } = pair();
        let reader = server.spawn(move || std::io::read_to_string(listener.accept()?.0));
        server.freeze();
        connect(&client).unwrap().write_all(b"kept").unwrap();
        time::sleep(SECOND);
        assert!(!reader.is_finished());
        server.thaw();
        assert_eq!(reader.join().unwrap().unwrap(), "kept");
        // A simulation may end with a frozen host.
        server.spawn(|| Host::current().unwrap().freeze()).detach();
        time::sleep(SECOND);
    });
}

#[test]
fn crashed_host_is_silent_and_resets_after_its_start() {
    explore(SEEDS, || {
        let Pair { client, server, mut near, mut far, listener: _listener } = pair();
        park_with(&server, &far);
        far.write_all(b"in flight").unwrap();
        server.crash();
        assert_eq!(connect(&client).unwrap_err(), ErrorKind::TimedOut);
        let _again = on(&server, || TcpListener::bind("0.0.0.0:80")).unwrap();
        assert_reads(&near, "", Some(ErrorKind::TimedOut));
        near.write_all(b"x").unwrap();
        assert_reads(&near, "", Some(ErrorKind::ConnectionReset));
        connect(&client).unwrap();
    });
}

#[test]
fn blocked_writer_gets_a_reset_when_its_peer_is_back() {
    explore(SEEDS, || {
        network::set_buffer_bytes(4);
        let Pair { server, mut near, far: _far, .. } = pair();
        let writer = spawn(move || near.write_all(b"too much"));
        time::sleep(SECOND);
        server.crash();
        time::sleep(SECOND);
        assert!(!writer.is_finished());
        server.spawn(|| ()).detach();
        assert_eq!(writer.join().unwrap().unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn killed_process_has_its_sockets_closed() {
    explore(SEEDS, || {
        let Pair { client, server, near, mut far, listener: _listener } = pair();
        let unaccepted = connect(&client).unwrap();
        park_with(&server, &far);
        far.write_all(b"in flight").unwrap();
        server.kill();
        assert_reads(&near, "in flight", None);
        assert_reads(&unaccepted, "", Some(ErrorKind::ConnectionReset));
        assert_eq!(connect(&client).unwrap_err(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn no_fiber_of_a_frozen_host_goes_on_when_it_ends() {
    for end in [Host::crash, Host::kill] {
        explore(SEEDS, || {
            let Pair { server, near: _near, far, .. } = pair();
            let fibers = [
                server.spawn(|| time::sleep(SECOND)),
                server.spawn(move || drop(far.peek(&mut [0]))),
                server.spawn(|| (0..1000).for_each(|_| offload(|| ()))),
                on(&server, || Group::new("group").spawn(park)),
            ];
            time::sleep(SECOND / 1000);
            server.freeze();
            time::sleep(2 * SECOND);
            let began = time::now();
            end(&server);
            assert_eq!(time::now(), began);
            for fiber in fibers {
                assert!(fiber.is_finished());
                assert!(matches!(fiber.join(), Err(JoinError::Cancelled)));
            }
            let own = server.spawn(move || end(&Host::current().unwrap()));
            assert!(matches!(own.join(), Err(JoinError::Cancelled)));
            assert_eq!(on(&server, || 7), 7);
        });
    }
}

#[test]
#[should_panic = "fibers of host stubborn do not end"]
fn crash_names_the_fibers_that_do_not_end() {
    simulation(1).run(|| {
        let host = Host::new("stubborn");
        host.spawn(|| shielded(|| time::sleep(86_400 * SECOND))).detach();
        time::sleep(SECOND);
        host.crash();
    });
}

#[test]
fn each_host_has_its_own_date() {
    let seconds = || time::date().duration_since(UNIX_EPOCH).unwrap().as_secs();
    simulation(1).run(|| {
        let host = Host::new("late");
        host.set_date(UNIX_EPOCH + 100 * SECOND);
        time::sleep(5 * SECOND);
        host.crash();
        assert_eq!(on(&host, seconds), 105);
        assert_eq!(on(&host, time::now), time::now());
        assert_eq!([seconds(), on(&Host::new("new"), seconds)], [1_893_456_005; 2]);
    });
    assert!((SystemTime::now()..).contains(&time::date()));
}

#[test]
fn drift_changes_the_clocks_and_the_timers_that_are_armed() {
    for (drift, virtual_millis) in [(1_000_000, 6000), (-500_000, 18_000)] {
        simulation(1).run(|| {
            let host = Host::new("drifting");
            let began = time::now();
            let date = time::date();
            let sleeper = host.spawn(move || {
                time::sleep(5 * SECOND);
                with_timeout(5 * SECOND, park).unwrap_err();
                [time::now() - began, time::date().duration_since(date).unwrap()].map(|it| it.as_millis())
            });
            time::sleep(2 * SECOND);
            host.set_drift(drift);
            assert_eq!(sleeper.join().unwrap(), [10_000; 2]);
            assert_eq!((time::now() - began).as_millis(), virtual_millis);
        });
    }
}

#[test]
fn offload_takes_time_only_on_a_host() {
    let takes_time = || {
        let began = time::now();
        offload(|| ());
        time::now() > began
    };
    assert_eq!(simulation(1).run(|| [takes_time(), on(&Host::new("one"), takes_time)]), [false, true]);
}

#[test]
fn random_follows_the_seed_only_in_a_simulation() {
    assert_eq!(simulation(1).run(random), simulation(1).run(fiber_runtime::sim::random_u64));
    assert_ne!(simulation(1).run(random), simulation(2).run(random));
    let [one, other] = [(); 2].map(|()| std::thread::spawn(random).join().unwrap());
    assert_ne!(one, other);
}

#[test]
fn simulation_has_a_stop_token() {
    assert!(!simulation(1).run(|| Handle::current().stop_token().is_cancelled()));
}
