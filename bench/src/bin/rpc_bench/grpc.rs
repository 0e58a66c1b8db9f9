//! What does a gRPC call cost the server? tonic's client calls each server, in a closed loop.
//!
//! Both servers decode and encode a message, run each call apart from its connection, and have the
//! same windows.

use moon_bench::contest::programs::Contestant;
use moon_bench::contest::table::Table;

use crate::Session;
use crate::contestants::{Observers, between, place};
use crate::loads::{Load, row_of};

const SERVERS: &[Contestant] = &[Contestant::Moon, Contestant::Tonic, Contestant::TonicMulti];

const LOADS: [Load; 7] = [
    Load::of(1, 1),
    Load::of(100, 1),
    Load::of(100, 100),
    Load::of(1000, 10),
    Load::of(1000, 1000),
    Load { callers: 4, connections: 1, payload: 1 << 20 },
    Load { callers: 16, connections: 16, payload: 1 << 20 },
];

pub(crate) fn measure(session: &Session) -> Table {
    let mut table = Table::new("gRPC calls of tonic's client: calls at once x connections, payload");
    table.notes.push(place());
    table.notes.push("The client limits the rate, so compare the CPU time of the server.".to_owned());
    table.notes.push("Moon's server needs a build with `--features moon-bench/grpc`.".to_owned());
    let run = |server, ask: &str| {
        let serve = if server == Contestant::Moon { "serve like=tonic" } else { "serve" };
        between(
            &session.programs,
            (server, serve),
            (Contestant::Tonic, ask),
            session.timeout(),
            &Observers::default(),
        )
    };
    for load in LOADS {
        table.rows.extend(row_of(session, load, &session.turns(SERVERS, session.rounds), None, run));
    }
    table
}
