//! The usual subscriber of `tracing` shows each fiber's own spans, without `FiberSubscriber`.

use std::io::{self, Write};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use crate::common::child::alone;
use crate::common::on_fibers;
use crate::common::simulation;
use fiber_runtime::{spawn, yield_now};
use tracing::{info, info_span};

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the lines since the last call, in sorted order.
fn take_lines() -> Vec<String> {
    let text = String::from_utf8(std::mem::take(&mut *LOG.lock().unwrap())).unwrap();
    let mut lines: Vec<String> =
        text.lines().filter(|line| line.contains("billed")).map(Into::into).collect();
    lines.sort();
    lines
}

/// Lets five fibers wait inside spans, and logs once outside them.
fn bill() {
    let order = |user: u32| {
        spawn(move || {
            let _order = info_span!("order", user).entered();
            thread::sleep(Duration::from_millis(2));
            info_span!("pay").in_scope(|| (yield_now(), info!("billed")));
        })
    };
    let orders = Vec::from_iter((0..5).map(order));
    yield_now();
    info!("billed");
    orders.into_iter().for_each(|order| order.join().unwrap());
}

#[test]
fn a_line_has_only_the_spans_of_its_fiber() {
    if !alone() {
        return;
    }
    let format = tracing_subscriber::fmt().without_time().with_level(false).with_target(false);
    format.with_ansi(false).with_writer(|| Log).init();
    let mut expected = vec!["billed".to_owned()];
    expected.extend((0..5).map(|user| format!("order{{user={user}}}:pay: billed")));
    for workers in [1, 1, 3] {
        on_fibers(workers, bill);
        assert_eq!(take_lines(), expected);
    }
    let _test = info_span!("test").entered();
    simulation(1).run(bill);
    assert_eq!(take_lines(), expected);
    info!("billed");
    assert_eq!(take_lines(), ["test: billed"]);
}
