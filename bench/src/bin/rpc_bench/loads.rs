//! A closed loop, by concurrent calls and connections: the rows of the targets.

use moon_bench::contest::programs::{Contestant, Reading, find};
use moon_bench::contest::table::{Better, Row, Table, Target};

use crate::Session;
use crate::contestants::{ALL, exchange, place};

/// The load on the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) callers: u64,
    pub(crate) connections: u64,
    pub(crate) payload: u64,
}

impl Load {
    /// Returns a load of `callers` on `connections`, with a payload of 64 bytes.
    pub(crate) const fn of(callers: u64, connections: u64) -> Load {
        Load { callers, connections, payload: 64 }
    }

    /// As parameters.
    pub(crate) fn words(self) -> String {
        let Load { callers, connections, payload } = self;
        format!("callers={callers} connections={connections} payload={payload}")
    }

    /// For the reader of a table.
    pub(crate) fn name(self) -> String {
        let Load { callers, connections, payload } = self;
        format!("{callers} x {connections}, {}", size(payload))
    }
}

/// `1 MiB` of 1048576.
pub(crate) fn size(bytes: u64) -> String {
    match bytes {
        whole if whole > 0 && whole % (1 << 20) == 0 => format!("{} MiB", whole >> 20),
        bytes if bytes >= 1_000_000 => format!("{} MB", bytes / 1_000_000),
        bytes if bytes >= 1000 => format!("{} KB", bytes / 1000),
        bytes => format!("{bytes} B"),
    }
}

/// Concurrent calls, connections, payload, and the target as a multiple of tarpc's rate.
const TARGETS: [(Load, f64); 6] = [
    (Load::of(1, 1), 1.0),
    (Load::of(100, 1), 1.5),
    (Load::of(100, 100), 1.3),
    (Load::of(1000, 10), 1.5),
    (Load::of(1000, 1000), 2.0),
    (Load { callers: 16, connections: 4, payload: 1 << 20 }, 3.0),
];

/// The table of the targets.
pub(crate) fn measure(session: &Session) -> Table {
    let mut table = Table::new("Calls, closed loop: calls at once x connections, payload");
    table.notes.push(place());
    table.notes.push("CPU time is that of the whole process, per call.".to_owned());
    for (load, times) in TARGETS {
        let target = Target::Times(times, [Contestant::Tarpc, Contestant::TarpcMulti]);
        table.rows.extend(row(session, load, session.rounds, ALL, Some(target)));
    }
    table
}

/// Rate, waits and CPU time under this load.
pub(crate) fn row(
    session: &Session,
    load: Load,
    rounds: u32,
    contestants: &[Contestant],
    target: Option<Target>,
) -> Vec<Row> {
    let run = |contestant, ask: &str| exchange(&session.programs, contestant, ask, session.timeout());
    row_of(session, load, &session.turns(contestants, rounds), target, run)
}

/// As [`row`]; `run` makes the exchange of each turn.
pub(crate) fn row_of(
    session: &Session,
    load: Load,
    turns: &[Contestant],
    target: Option<Target>,
    run: impl Fn(Contestant, &str) -> Result<Vec<Reading>, String>,
) -> Vec<Row> {
    let mut rows = [
        ("rate", Row::new(load.name(), "calls/s", Better::Higher, target)),
        ("p50", Row::new("  p50", "us", Better::Lower, None)),
        ("p99", Row::new("  p99", "us", Better::Lower, None)),
        ("client", Row::new("  CPU time of the client", "us", Better::Lower, None)),
        ("server", Row::new("  CPU time of the server", "us", Better::Lower, None)),
        ("server_resident", Row::new("  resident memory of the server", "MB", Better::Lower, None)),
    ];
    // With `--quick` the length is a number of calls, not a time, in which a busy machine might
    // finish no call at all.
    let length = match session.quick {
        true => format!("calls={}", 3 * load.callers.max(10)),
        false => format!("millis={}", session.millis),
    };
    let ask = format!("drive {} {length}", load.words());
    for &contestant in turns {
        let results = run(contestant, &ask);
        for (name, row) in &mut rows {
            row.add(contestant, find(&results, name));
        }
    }
    rows.into_iter().map(|(_, row)| row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_named_as_people_write_them() {
        for (bytes, name) in
            [(0, "0 B"), (100, "100 B"), (10_000, "10 KB"), (1 << 20, "1 MiB"), (100_000_000, "100 MB")]
        {
            assert_eq!(size(bytes), name);
        }
    }
}
