//! Compares the RPC server with an epoll loop that only echoes, at one call per connection.

use moon_bench::contest::programs::{
    self, Contestant, Reading, Server, find, first_processor, last_processor,
};
use moon_bench::contest::table::{Better, Row, Table, Target};

use crate::Session;
use crate::contestants::{exchange, place};
use crate::loads::Load;

/// Measures the calls per second of the server's CPU time. The two servers have different clients,
/// so their calls per second of real time do not compare.
pub(crate) fn measure(session: &Session) -> Table {
    let mut table = Table::new("Calls per second of the server's CPU time, beside an echo loop");
    table.notes.push(place());
    for connections in [100, 1000] {
        let load = Load::of(connections, connections);
        let target = Target::Share(Contestant::Epoll, 0.85);
        let mut row = Row::new(load.name(), "calls/CPU s", Better::Higher, Some(target));
        for contestant in session.turns(&[Contestant::Moon, Contestant::Epoll], session.rounds) {
            let results = if contestant == Contestant::Epoll {
                echo(session, load)
            } else {
                let ask = format!("drive {} millis={}", load.words(), session.millis);
                exchange(&session.programs, contestant, &ask, session.timeout())
            };
            row.add(contestant, find(&results, "server").map(|micros| 1e6 / micros));
        }
        table.rows.push(row);
    }
    table
}

/// Runs the epoll loop under the load of `echo_load`.
fn echo(session: &Session, load: Load) -> Result<Vec<Reading>, String> {
    let program = session.programs.rival("peer-epoll").to_string_lossy().into_owned();
    let server = Server::start(&[program, "echo".to_owned()], Some(&last_processor()))?;
    let words = [
        session.programs.ours("echo_load").to_string_lossy().into_owned(),
        "drive".to_owned(),
        format!("connections={}", load.connections),
        format!("bytes={}", load.payload),
        format!("millis={}", session.millis),
        format!("address={}", server.address),
        format!("server={}", server.id()),
    ];
    programs::ask(&words, Some(first_processor()), session.timeout())
}
