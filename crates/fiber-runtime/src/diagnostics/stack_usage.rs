//! The table of stack usage, which shows how deep ended and living fibers have used their stacks.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::engine::fiber::header::Phase;
use crate::engine::scheduler::port::{Control, State};
use crate::engine::scheduler::shared::Shared;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::marks::{Mark, Marks, used_between};
use crate::engine::stack::stack_size;
use crate::sync::oneshot;

/// How long a worker may take to inspect the next stacks of its living fibers.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The number of fibers that a worker inspects before it runs fibers again.
const PIECE: usize = 16;

/// The stack usage of the fibers of one name and stack size.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StackUsage {
    /// The fibers' name.
    pub name: String,
    /// The bytes of stack that each fiber had.
    pub size: usize,
    /// The most bytes that one of the fibers has used.
    pub used: usize,
    /// The number of these fibers that have ended.
    pub ended: u64,
    /// The number of these fibers that are alive. Their stacks were inspected while they waited.
    pub alive: u64,
}

/// How deep stacks were used, by name of fiber, those used most first. See
/// [`diagnostics`](crate::diagnostics#stack-sizes).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StackUsageTable {
    /// One row for each name and size.
    pub rows: Vec<StackUsage>,
    /// Workers that did not answer in time: their fibers that have not ended are not counted.
    pub silent: Vec<usize>,
}

impl StackUsageTable {
    /// Returns the row with the highest usage among those with this name.
    pub fn get(&self, name: &str) -> Option<&StackUsage> {
        self.rows.iter().find(|row| row.name == name)
    }
}

impl fmt::Display for StackUsageTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>10} {:>10} {:>10} {:>8}  fiber", "used", "of", "ended", "alive")?;
        for row in &self.rows {
            writeln!(
                f,
                "{:>10} {:>10} {:>10} {:>8}  {}",
                row.used, row.size, row.ended, row.alive, row.name
            )?;
        }
        for worker in &self.silent {
            writeln!(f, "worker {worker} did not answer: its fibers that have not ended are missing")?;
        }
        Ok(())
    }
}

/// The table of a runtime; empty if it has no probe. Blocks the fiber or the thread for a moment.
pub(crate) fn table(shared: &Shared) -> StackUsageTable {
    let Some(probe) = &shared.probe else { return StackUsageTable::default() };
    let mut silent = Vec::new();
    let mut alive = Marks::default();
    for (index, &port) in shared.ports().iter().enumerate() {
        if port.state() == State::Away {
            silent.push(index);
            continue;
        }
        let (sender, receiver) = oneshot::channel();
        let pieces = Arc::new(AtomicU32::new(0));
        let request = Request { sender, pieces: pieces.clone() };
        port.send(Control::Visit(Box::new(move |worker| visit(worker, 0, Marks::default(), request))));
        let mut seen = 0;
        let answer = loop {
            let answer = receiver.recv_until(Instant::now() + TIMEOUT);
            // Relaxed: the count only shows that the worker makes progress.
            let pieces = pieces.load(Ordering::Relaxed);
            if answer.is_ok() || pieces == seen {
                break answer;
            }
            seen = pieces;
        };
        match answer {
            Ok(marks) => {
                for ((name, class), mark) in marks.0 {
                    let sum = alive.of(&name, class);
                    sum.used = sum.used.max(mark.used);
                    sum.alive += mark.alive;
                }
            }
            Err(_) => silent.push(index),
        }
    }
    probe.ended.lock(|marks| {
        for ((name, class), mark) in &marks.0 {
            let sum = alive.of(name, *class);
            sum.used = sum.used.max(mark.used);
            sum.ended += mark.ended;
        }
    });
    let row = |((name, class), mark): ((String, u8), Mark)| StackUsage {
        name,
        size: stack_size(class),
        used: mark.used,
        ended: mark.ended,
        alive: mark.alive,
    };
    let mut rows: Vec<StackUsage> = alive.0.into_iter().map(row).collect();
    rows.sort_by(|one, other| other.used.cmp(&one.used).then_with(|| one.name.cmp(&other.name)));
    StackUsageTable { rows, silent }
}

/// A caller that waits for the marks of a worker's fibers.
struct Request {
    sender: oneshot::Sender<Marks>,
    /// How many pieces have been looked at.
    pieces: Arc<AtomicU32>,
}

/// Looks at the stacks of the worker's started fibers, from this place of its table on, a few at a
/// time.
fn visit(worker: &Worker, from: u32, mut marks: Marks, request: Request) {
    if request.sender.is_closed() {
        // The caller has given up.
        return;
    }
    let mut left = PIECE;
    let next = worker.for_each_started(from, |fiber| {
        if left == 0 {
            return false;
        }
        left -= 1;
        // A fiber that counts as running here blocks its thread during a panic, and its stack is in
        // use.
        if matches!(fiber.phase.get(), Phase::Parked | Phase::Ready) {
            let guard = fiber.stack_guard.get();
            let used = used_between(guard.1, guard.1 + stack_size(fiber.class));
            marks.add(fiber, used).alive += 1;
        }
        true
    });
    request.pieces.fetch_add(1, Ordering::Relaxed);
    match next {
        Some(next) => {
            let go_on = move |worker: &Worker| visit(worker, next, marks, request);
            worker.port().send(Control::Visit(Box::new(go_on)));
        }
        None => drop(request.sender.send(marks)),
    }
}
