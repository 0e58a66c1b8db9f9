//! A cache of pages, which makes snapshots and eviction frequent, and a client that stops reading.
//! A page is the one that was written, or has been evicted.

use super::session::{Outcome, Session, connect};
use crate::client::Value;
use crate::draw::{below, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;

const PAGE_BYTES: usize = 4000;

/// The number of pages that are kept; older ones are deleted. They do not all fit into the memory
/// of a run that evicts.
const KEPT_PAGES: usize = 40;

pub(super) fn run(run: &Run) {
    concurrently(2, |client| if client == 0 { write_pages(run) } else { stop_reading(run) });
}

fn name(number: usize) -> String {
    format!("{}page{number}", TAGS[number % TAGS.len()])
}

fn page(number: usize) -> String {
    format!("{number:08}").repeat(PAGE_BYTES / 8)
}

fn write_pages(run: &Run) {
    let mut session = Session::new(run);
    if run.evicts {
        let policy = pick(&["volatile-lru", "volatile-random", "volatile-ttl"]);
        session.ask(&format!("CONFIG SET maxmemory 120kb maxmemory-policy {policy}"));
    }
    let mut is_written = Vec::new();
    while run.is_on() {
        let newest = is_written.len();
        let outcome = session.ask(&format!("SET {} {} EX 3600", name(newest), page(newest)));
        is_written.push(matches!(outcome, Outcome::Done(_)));
        if let Some(oldest) = newest.checked_sub(KEPT_PAGES) {
            session.ask(&format!("DEL {}", name(oldest)));
        }
        let number = newest.saturating_sub(below(KEPT_PAGES));
        match session.ask(&format!("GET {}", name(number))) {
            Outcome::Done(Value::Null) if is_written[number] => {
                assert!(run.evicts, "{} is lost", name(number));
                tracing::debug!("a key is evicted");
            }
            Outcome::Done(Value::Text(text)) => {
                assert!(text == page(number), "{} is {text:.40}", name(number))
            }
            _ => {}
        }
        pause(1..300);
    }
}

/// Asks for more than its socket holds, and sometimes for more than its backlog may have. The
/// invariants of all other clients show that it holds nobody up, and leaves nothing behind.
fn stop_reading(run: &Run) {
    pause(500..6000);
    let mut client = connect(run);
    let round = format!("GET {}\nECHO {}\n", name(0), "x".repeat(32 << 10));
    client.send(&round.repeat(pick(&[4, 48])));
    pause(500..3000);
}
