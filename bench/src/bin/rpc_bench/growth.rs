//! Measures how cost grows with the payload, with concurrent calls, and with connections; also the
//! effect of compression, and that of a large call on small ones.

use moon_bench::contest::programs::{Contestant, find};
use moon_bench::contest::table::{Better, Row, Table};

use crate::Session;
use crate::contestants::{ONCE, exchange, place};
use crate::counts;
use crate::loads::{self, Load, size};

/// The rounds of a growth table: only its shape matters.
const ROUNDS: u32 = 3;

/// Returns all growth tables.
pub(crate) fn measure(session: &Session) -> [Table; 5] {
    [payload(session), concurrency(session), connections(session), compression(session), beside(session)]
}

/// From no byte to a hundred million, one call at a time.
fn payload(session: &Session) -> Table {
    const SIZES: [u64; 8] = [0, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
    let sizes = if session.quick { &SIZES[..6] } else { &SIZES };
    let mut table = Table::new("How cost grows with the payload, one call at a time");
    table.notes.push(place());
    table.notes.push("Each reply is as large as its request and comes back whole.".to_owned());
    for bytes in sizes {
        let mut rows = [
            ("p50", Row::new(format!("a call with {}", size(*bytes)), "us", Better::Lower, None)),
            ("p99", Row::new("  p99", "us", Better::Lower, None)),
            ("client", Row::new("  CPU time of the client", "us", Better::Lower, None)),
            ("server", Row::new("  CPU time of the server", "us", Better::Lower, None)),
            ("server_resident", Row::new("  resident memory of the server", "MB", Better::Lower, None)),
        ];
        // As many calls as take about the time of the other measurements, and at least ten.
        let calls = (session.millis * 10_000_000 / (bytes + 10_000) / 10).clamp(10, 20_000);
        let ask = format!("drive payload={bytes} calls={calls}");
        for contestant in session.turns(ONCE, session.rounds.min(ROUNDS)) {
            let results = exchange(&session.programs, contestant, &ask, 2 * session.timeout());
            for (name, row) in &mut rows {
                row.add(contestant, find(&results, name));
            }
        }
        table.rows.extend(rows.into_iter().map(|(_, row)| row));
    }
    table
}

/// From one call at a time to ten thousand, over ten connections.
fn concurrency(session: &Session) -> Table {
    let callers: &[u64] = if session.quick { &[1, 100] } else { &[1, 10, 100, 1000, 10_000] };
    grow(session, "How cost grows with calls at once, on ten connections", callers, |callers| {
        Load::of(callers, callers.min(10))
    })
}

/// From one connection to a thousand, with a thousand calls at once.
fn connections(session: &Session) -> Table {
    let connections: &[u64] = if session.quick { &[1, 100] } else { &[1, 10, 100, 1000] };
    grow(session, "How cost grows with connections, a thousand calls at once", connections, |connections| {
        Load::of(1000, connections)
    })
}

fn grow(session: &Session, title: &str, steps: &[u64], load: impl Fn(u64) -> Load) -> Table {
    let mut table = Table::new(title);
    table.notes.push(place());
    for step in steps {
        table.rows.extend(loads::row(session, load(*step), session.rounds.min(ROUNDS), ONCE, None));
    }
    table
}

/// Measures text of several sizes, plain and compressed, one call at a time.
fn compression(session: &Session) -> Table {
    let sizes: &[u64] = if session.quick { &[10_000] } else { &[1000, 10_000, 100_000, 1_000_000] };
    let mut table = Table::new("What compression costs and saves: text, one call at a time");
    table.notes.push(place());
    table
        .notes
        .push("Request and reply are compressed. Bytes on the wire are those of both ways.".to_owned());
    let mut methods = vec!["none", "lz4"];
    if cfg!(feature = "zstd") {
        methods.push("zstd");
    } else {
        table.notes.push("The rows for zstd need a build with `--features moon-bench/zstd`.".to_owned());
    }
    for bytes in sizes {
        for how in &methods {
            let mut rows = [
                ("p50", Row::new(format!("{}, {how}", size(*bytes)), "us", Better::Lower, None)),
                ("client", Row::new("  CPU time of the client", "us", Better::Lower, None)),
                ("server", Row::new("  CPU time of the server", "us", Better::Lower, None)),
            ];
            let ask = format!("drive payload={bytes} content=text compression={how}");
            let calls = (session.millis * 2_000_000 / (bytes + 10_000) / 10).clamp(10, 20_000);
            for contestant in session.turns(&[Contestant::Moon], session.rounds.min(ROUNDS)) {
                let ask = format!("{ask} calls={calls}");
                let results = exchange(&session.programs, contestant, &ask, session.timeout());
                for (name, row) in &mut rows {
                    row.add(contestant, find(&results, name));
                }
            }
            table.rows.extend(rows.into_iter().map(|(_, row)| row));
            table.rows.push(counts::bytes(session, "  bytes on the wire", &ask, &[Contestant::Moon]));
        }
    }
    table
}

/// Measures the waits of small calls, alone and while calls of 100 MB, one after the other, use the
/// same connection.
fn beside(session: &Session) -> Table {
    let large: u64 = if session.quick { 1_000_000 } else { 100_000_000 };
    let mut table = Table::new("Small calls beside large ones on the same connection, ten at once");
    table.notes.push(place());
    for (bytes, what) in [(0, "alone".to_owned()), (large, format!("beside calls of {}", size(large)))] {
        let mut rows = [
            ("p50", Row::new(format!("64 B, {what}: p50"), "us", Better::Lower, None)),
            ("p99", Row::new("  p99", "us", Better::Lower, None)),
            ("max", Row::new("  longest", "us", Better::Lower, None)),
            ("rate", Row::new("  small calls", "calls/s", Better::Higher, None)),
            ("beside", Row::new("  large calls meanwhile", "calls", Better::Higher, None)),
        ];
        // Long enough for several of the large ones.
        let length = match (session.quick, bytes) {
            (true, _) => "calls=1000".to_owned(),
            (false, 0) => format!("millis={}", session.millis),
            (false, _) => format!("millis={}", 4 * session.millis),
        };
        let ask = format!("drive callers=10 large={bytes} {length}");
        for contestant in session.turns(ONCE, session.rounds.min(ROUNDS)) {
            let results = exchange(&session.programs, contestant, &ask, 2 * session.timeout());
            for (name, row) in &mut rows {
                row.add(contestant, find(&results, name));
            }
        }
        table.rows.extend(rows.into_iter().map(|(_, row)| row));
    }
    table
}
