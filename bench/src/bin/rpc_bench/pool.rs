//! Compares a thousand calls over kept connections with a new connection for each call.

use moon_bench::contest::programs::{Contestant, find};
use moon_bench::contest::table::{Better, Row, Table, Target};

use crate::Session;
use crate::contestants::{ONCE, exchange, place};

/// Target: the most connections that the pool may open.
const MOST_CONNECTIONS: f64 = 10.0;

/// One call at a time, and a hundred.
pub(crate) fn measure(session: &Session) -> Table {
    let calls = if session.quick { 100 } else { 1000 };
    let mut table = Table::new(&format!("{calls} calls, connections kept and a new one for each call"));
    table.notes.push(place());
    table.notes.push(
        "Kept: our pool; the rivals have none, so that all their calls share one connection.".to_owned(),
    );
    table
        .notes
        .push("The time includes connecting. The connections are those that our server accepted.".to_owned());
    for callers in [1, 100] {
        for kept in [true, false] {
            let how = if kept { "kept" } else { "a new one each" };
            let target = kept.then_some(Target::AtMost(MOST_CONNECTIONS));
            let mut rows = [
                ("took", Row::new(format!("{callers} at once, {how}"), "ms", Better::Lower, None)),
                ("p50", Row::new("  p50", "us", Better::Lower, None)),
                ("p99", Row::new("  p99", "us", Better::Lower, None)),
                ("client", Row::new("  CPU time of the client, each", "us", Better::Lower, None)),
                ("server", Row::new("  CPU time of the server, each", "us", Better::Lower, None)),
                ("accepted", Row::new("  connections", "", Better::Lower, target)),
            ];
            for contestant in session.turns(ONCE, session.rounds) {
                let question = match (kept, contestant) {
                    (false, _) => "reconnect",
                    (true, Contestant::Moon) => "pool",
                    (true, _) => "drive",
                };
                let ask = format!("{question} calls={calls} callers={callers}");
                let results = exchange(&session.programs, contestant, &ask, session.timeout());
                for (name, row) in &mut rows {
                    if *name != "accepted" || contestant == Contestant::Moon {
                        row.add(contestant, find(&results, name));
                    }
                }
            }
            table.rows.extend(rows.into_iter().map(|(_, row)| row));
        }
    }
    table
}
