//! Logins: no right password is refused, and no stranger is served. In such a run the clients of
//! all other workloads log in, too, and [`Client`] checks their replies.

use std::sync::Arc;

use super::session::{Outcome, Session};
use crate::client::Client;
use crate::draw::{pause, pick};
use crate::machine::{Machine, RESP_PORT};
use crate::run::Run;
use crate::simulate::concurrently;

/// Each of them would give a client without a password something.
const GRANTS: [&str; 9] = [
    "AUTH default wrong",
    "HELLO 3 AUTH app wrong",
    "GET k",
    "CLIENT TRACKING ON BCAST",
    "SUBSCRIBE news",
    "MONITOR",
    "CLIENT LIST",
    "CONFIG GET *",
    "ACL LIST",
];

/// The number of users that get new passwords in turn.
const USERS: usize = 5;

pub(crate) fn run(run: &Run) {
    concurrently(2, |part| {
        let mut session = Session::new(run);
        for number in (0..).take_while(|_| run.is_on()) {
            if part == 0 {
                try_stranger(run)
            } else {
                try_new_password(run, &mut session, number)
            }
            pause(20..400);
        }
    });
}

/// Connects to any node, and prefers one that is not ready.
fn stranger(run: &Run) -> Option<Client> {
    let machines = run.cluster.machines();
    let is_starting = |it: &&Arc<Machine>| it.node().is_some() && it.readiness().is_err();
    let candidates = [pick(&machines), pick(&machines), pick(&machines)];
    Client::stranger(candidates.iter().find(is_starting).unwrap_or(&candidates[0]), RESP_PORT)
}

fn try_stranger(run: &Run) {
    let Some(mut client) = stranger(run) else { return };
    let request = pick(&GRANTS);
    client.send(request);
    let Ok(reply) = client.receive(run.longest_request()) else { return };
    assert!(reply.error_code().is_some(), "{client} has no password, and gets {reply:?} for {request}");
    if reply.is_unavailable() {
        tracing::debug!("a stranger must wait");
    }
}

/// A password is right at every node from the moment at which its change is acknowledged.
fn try_new_password(run: &Run, session: &mut Session<'_>, number: usize) {
    let user = format!("user{}", number % USERS);
    // A change whose outcome is unknown may come late, so none removes a password.
    let Outcome::Done(_) = session.ask(&format!("ACL SETUSER {user} on >pw{number} +ping")) else { return };
    let Some(mut client) = stranger(run) else { return };
    client.send(&format!("AUTH {user} pw{number}"));
    let Ok(reply) = client.receive(run.longest_request()) else { return };
    let is_true = reply.error_code().is_none() || reply.is_unavailable();
    assert!(is_true, "{client} has the right password of {user}, and gets {reply:?}");
}
