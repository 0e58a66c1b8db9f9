//! Lookups on a host whose name server is slow, and the answers that its callers share.

use std::io::ErrorKind;
use std::time::Duration;

use fiber_runtime::net::{lookup, lookup_until};
use fiber_runtime::sim::{Host, network};
use fiber_runtime::{spawn, time};

use super::{SECOND, on};
use crate::common::simulation;

/// Runs `body` on a host whose lookups take `delay`.
fn with_lookup_time(delay: Duration, body: fn()) {
    simulation(1).run(|| {
        let [client, _server] = ["client", "server"].map(Host::new);
        network::set_lookup_time(&client, delay);
        on(&client, body);
    });
}

/// Returns the whole seconds that a lookup of the server takes.
fn seconds_of_lookup() -> u64 {
    let began = time::now();
    assert_eq!(lookup("server", 80).unwrap()[0].port(), 80);
    (time::now() - began).as_secs_f64().round() as u64
}

fn give_up_after(timeout: Duration) {
    let error = lookup_until("server", 81, Some(time::now() + timeout)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
}

#[test]
fn callers_of_one_name_share_a_lookup_and_its_error() {
    with_lookup_time(5 * SECOND, || {
        let unknown = [(); 2].map(|()| spawn(|| lookup("nobody", 80).unwrap_err().to_string()));
        give_up_after(2 * SECOND);
        assert_eq!(seconds_of_lookup(), 3);
        for caller in unknown {
            assert!(caller.join().unwrap().contains("no host named"));
        }
    });
}

#[test]
fn a_late_answer_waits_a_minute_for_the_next_caller() {
    with_lookup_time(5 * SECOND, || {
        for (pause, seconds) in [(60, 0), (70, 5)] {
            give_up_after(SECOND);
            time::sleep(pause * SECOND);
            assert_eq!(seconds_of_lookup(), seconds);
            time::sleep(6 * SECOND);
        }
    });
}

#[test]
fn only_a_slow_answer_is_reused_and_for_as_long_as_it_took() {
    with_lookup_time(5 * SECOND, || {
        assert_eq!(seconds_of_lookup(), 5);
        time::sleep(4 * SECOND);
        assert_eq!(seconds_of_lookup(), 0);
        time::sleep(2 * SECOND);
        assert_eq!(seconds_of_lookup(), 5);
    });
    with_lookup_time(Duration::from_millis(900), || {
        assert_eq!([seconds_of_lookup(), seconds_of_lookup()], [1, 1]);
    });
}

#[test]
fn a_restarted_host_has_no_answers() {
    simulation(1).run(|| {
        let [client, _server] = ["client", "server"].map(Host::new);
        network::set_lookup_time(&client, 5 * SECOND);
        on(&client, || give_up_after(SECOND));
        client.kill();
        assert_eq!(on(&client, seconds_of_lookup), 5);
        client.kill();
        assert_eq!(on(&client, seconds_of_lookup), 5);
        assert_eq!(seconds_of_lookup(), 0, "other hosts have name servers of their own");
    });
}
