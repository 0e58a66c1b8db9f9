//! `tiny_http` and `ureq`, unmodified and with their threads, on simulated hosts.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

use std::collections::HashSet;
use std::thread;
use std::time::{Duration, Instant};

use fiber_runtime::random;
use fiber_runtime::sim::{Explorer, Host, Sim, network};
use moon_testkit::twice::assert_same_in_two_processes;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Replies with the different words of a request, in the order of a `HashSet`.
fn serve() {
    for mut request in tiny_http::Server::http("0.0.0.0:80").unwrap().incoming_requests() {
        let Ok(text) = std::io::read_to_string(request.as_reader()) else { continue };
        let words = Vec::from_iter(text.split(' ').collect::<HashSet<_>>());
        // It fails if the client has given up.
        let _ = request.respond(tiny_http::Response::from_string(words.join(" ")));
    }
}

/// Returns the date and the body of a reply.
fn ask(agent: &ureq::Agent) -> Result<String, ureq::Error> {
    let mut reply = agent.post("http://web/").send("a b c d e f a b")?;
    let body = reply.body_mut().read_to_string()?;
    let mut words: Vec<_> = body.split(' ').collect();
    words.sort_unstable();
    assert_eq!(words.concat(), "abcdef");
    Ok(format!("{:?} {body}", reply.headers()["date"]))
}

/// Asks before, during and after each fault, and returns what the client has seen.
fn ask_through_faults() -> Vec<String> {
    let [web, client] = ["web", "client"].map(Host::new);
    let agent = ureq::Agent::config_builder().proxy(None).timeout_global(Some(TIMEOUT)).build().new_agent();
    let begin = || {
        let agent = agent.clone();
        client.spawn(move || ask(&agent))
    };
    let faults: [&dyn Fn(); 3] = [&|| network::cut(&web, &client), &|| web.crash(), &|| web.freeze()];
    let mut seen = Vec::new();
    for fault in faults {
        web.spawn(serve).detach();
        seen.push(begin().join().unwrap().unwrap());
        let in_flight = begin();
        thread::sleep(Duration::from_micros(random() % 1000));
        fault();
        seen.push(format!("{:?}", in_flight.join().unwrap()));

        let began = Instant::now();
        let error = begin().join().unwrap().unwrap_err();
        assert!(matches!(error, ureq::Error::Timeout(_)), "{error}");
        assert_eq!(began.elapsed().as_secs(), TIMEOUT.as_secs());
        network::heal_all();
        web.kill();
    }
    seen
}

#[test]
fn requests_survive_faults_and_a_seed_gives_one_trace_in_two_processes() {
    assert_same_in_two_processes(|| {
        // SAFETY: no fiber waits while it uses a thread-local.
        let explorer =
            unsafe { Explorer::with_seeds(0..20) }.configure(Sim::threads_as_fibers).check_determinism();
        explorer.check(|| drop(ask_through_faults()));
        // SAFETY: no fiber waits while it uses a thread-local.
        let sim = unsafe { Sim::with_seed(7) }.threads_as_fibers();
        (sim.run(ask_through_faults), sim.trace_hash())
    });
}
