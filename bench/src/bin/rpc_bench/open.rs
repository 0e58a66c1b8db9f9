//! An open loop: calls begin at a fixed rate, and each wait counts from when its call was due.
//!
//! In a closed loop a server that pauses gets fewer calls. Here the calls that arrive meanwhile
//! wait, and the waits show the pause.

use moon_bench::contest::programs::{Contestant, find};
use moon_bench::contest::table::{Better, Row, Table};

use crate::Session;
use crate::contestants::{ALL, exchange, place};

const CONNECTIONS: u64 = 10;
/// Calls that may be in flight while the highest rate is measured.
const SATURATED: u64 = 256;
/// Calls that are due in one measurement, at least. A rival that stalls has a rate near zero, at
/// which no contestant would have a result.
const FEWEST_CALLS: f64 = 50.0;

/// A rate above that of every contestant.
const BEYOND: u64 = 1_000_000;

/// Measures the highest rate of each contestant, the waits at half and four fifths of it, at four
/// fifths of tarpc's rate, and those of all at one rate.
pub(crate) fn measure(session: &Session) -> Table {
    let mut table =
        Table::new("Waits at a fixed rate: calls begin when they are due, whatever the earlier ones do");
    table.notes.push(format!("64 B, {CONNECTIONS} connections, a fiber or task per call. {}", place()));
    table.notes.push(format!(
        "The highest throughput is what {SATURATED} calls in flight give. A wait counts from the time at which its call was due."
    ));
    let highest = highest(session);
    let rates: Vec<(Contestant, f64)> = highest
        .cells
        .iter()
        .filter_map(|cell| cell.median().map(|median| (cell.contestant, median)))
        .collect();
    table.rows.push(highest);
    for part in [0.5, 0.8] {
        let percent = part * 100.0;
        let rate = |contestant| rates.iter().find(|(one, _)| *one == contestant).map(|(_, rate)| rate * part);
        table.rows.extend(waits(session, &format!("at {percent:.0} % of its own highest rate"), rate));
    }
    // The waits at its own rate say little when another contestant answers half as many calls.
    if let Some(rate) = rates.iter().find_map(|(one, rate)| (*one == Contestant::Tarpc).then_some(rate * 0.8))
    {
        let both = |contestant| matches!(contestant, Contestant::Moon | Contestant::Tarpc).then_some(rate);
        table.rows.extend(waits(session, "at 80 % of tarpc's highest rate", both));
    }
    // One rate for all, which the slowest contestant can reach.
    if let Some(slowest) = rates.iter().map(|(_, rate)| *rate).min_by(f64::total_cmp) {
        let what = "at one rate for all, half of the lowest of these";
        table.rows.extend(waits(session, what, |_| Some(slowest / 2.0)));
    }
    table
}

fn highest(session: &Session) -> Row {
    let mut row = Row::new("highest rate", "calls/s", Better::Higher, None);
    let ask = format!(
        "open connections={CONNECTIONS} rate={BEYOND} most={SATURATED} {}",
        length(session, BEYOND as f64)
    );
    for contestant in session.turns(ALL, session.rounds) {
        let results = exchange(&session.programs, contestant, &ask, session.timeout());
        row.add(contestant, find(&results, "rate"));
    }
    row
}

fn waits(session: &Session, what: &str, rate: impl Fn(Contestant) -> Option<f64>) -> Vec<Row> {
    let mut rows = [
        ("rate", Row::new(what, "calls/s", Better::Higher, None)),
        ("p50", Row::new("  p50", "us", Better::Lower, None)),
        ("p99", Row::new("  p99", "us", Better::Lower, None)),
        ("p999", Row::new("  p99.9", "us", Better::Lower, None)),
        ("server", Row::new("  CPU time of the server", "us", Better::Lower, None)),
        ("dropped", Row::new("  not begun, with 20,000 in flight", "calls", Better::Lower, None)),
    ];
    for contestant in session.turns(ALL, session.rounds) {
        let Some(rate) = rate(contestant) else { continue };
        let rate = rate.max(FEWEST_CALLS * 1000.0 / session.millis as f64);
        let ask = format!("open connections={CONNECTIONS} rate={rate:.0} {}", length(session, rate));
        let results = exchange(&session.programs, contestant, &ask, session.timeout());
        for (name, row) in &mut rows {
            row.add(contestant, find(&results, name));
        }
    }
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Returns the length of a measurement, as a parameter. With `--quick` it is a number of calls, not
/// a time, in which a busy machine might begin no call at all.
fn length(session: &Session, rate: f64) -> String {
    match session.quick {
        true => format!("calls={:.0}", rate * session.millis as f64 / 1000.0),
        false => format!("millis={}", session.millis),
    }
}
