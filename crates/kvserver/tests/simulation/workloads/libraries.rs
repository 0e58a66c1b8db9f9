//! Applications that push numbers through a [`Library`], which retries by itself.
//!
//! Under faults, no acknowledged write is lost, and only an attempt without a reply may double a
//! write. Through maintenance, no application sees an error, and each write is stored once.

use std::collections::BTreeMap;

use super::library::{Library, Mode, Request};
use super::session::{Outcome, ask_healthy};
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;

/// The beginnings of log messages that a long search must reach.
pub(crate) const PATHS: &[&str] = &[
    "a library resends a refused pipeline",
    "a library resends an unanswered pipeline",
    "a library closes on +switch-master",
    "a library follows MOVED",
    "a library sends a pipeline in pieces",
    "a client gets NOTEXECUTED",
    "maintenance moves a slot",
];

/// `is_planned` if the run has maintenance and no faults.
pub(crate) fn run(run: &Run, is_planned: bool) {
    let mut modes = vec![Mode::Standalone, Mode::Sentinel];
    // Only strict ports send cluster clients away before a restart.
    if run.has_strict_ports || !is_planned {
        modes.push(Mode::Cluster);
    }
    concurrently(2 * modes.len(), |application| {
        let mode = modes[application / 2];
        let name = format!("{mode:?}{application}");
        let mut library = Library::new(run, mode);
        let mut requests = Vec::new();
        while run.is_on() {
            let first = requests.len();
            let numbers = first..first + pick(&[1, 1, 2, 4, 12]);
            let width = if one_in(8) { 400 } else { 1 };
            requests.extend(numbers.map(|number| draw_request(&name, &format!("{number:0width$}"))));
            library.execute(&mut requests[first..]);
            for request in &requests[first..] {
                let is_served = request.reply.as_ref().is_some_and(|reply| reply.error_code().is_none());
                assert!(is_served || !is_planned, "{name} sees maintenance: {request:?}");
            }
            pause(pick(&[0..1, 1..150, 1..150]));
        }
        check(run, &name, &requests, is_planned);
    });
}

fn draw_request(name: &str, element: &str) -> Request {
    let tag = below(TAGS.len());
    let push = format!("RPUSH {}{name} {element}", TAGS[tag]);
    let lines = if one_in(5) { format!("MULTI\n{push}\nEXEC") } else { push };
    Request { tag, lines, reply: None, unsure_attempts: 0 }
}

fn check(run: &Run, name: &str, requests: &[Request], is_planned: bool) {
    let mut copies = BTreeMap::<usize, usize>::new();
    for tag in TAGS {
        for element in ask_healthy(run, &format!("LRANGE {tag}{name} 0 -1")).items() {
            *copies.entry(element.number()).or_default() += 1;
        }
    }
    assert!(!copies.is_empty(), "{name} has stored nothing");
    for (number, request) in requests.iter().enumerate() {
        let excused = if is_planned { 0 } else { request.unsure_attempts };
        let allowed = match request.reply.clone().map(Outcome::of) {
            Some(Outcome::Done(_)) => 1..=1 + excused,
            Some(Outcome::Unknown) => 0..=1 + excused,
            Some(Outcome::Refused | Outcome::Rejected) | None => 0..=excused,
        };
        let stored = copies.get(&number).copied().unwrap_or(0);
        assert!(allowed.contains(&stored), "a write of {name} is stored {stored} times: {request:?}");
    }
}
