//! The cost of a call in figures that do not depend on the load of the machine: system calls,
//! instructions, allocations, bytes on the wire.
//!
//! Each pair of server and client runs twice, with few calls and with more; the difference excludes
//! the cost of starting and connecting. Only one of the two is observed at a time. The number of
//! calls that share a system call depends on the machine a little.

use std::cell::RefCell;
use std::time::Duration;

use moon_bench::contest::programs::Contestant;
use moon_bench::contest::table::{Better, Row, Table};
use moon_bench::contest::tools::{self, ALL_CALLS, Executed, Scratch, Tracer};

use crate::Session;
use crate::contestants::{ONCE, Observers, observed, place};
use crate::loads::Load;
use crate::wire::CountingProxy;

/// Time limit of a pair, though one of them runs fifty times as slow as without the tool.
const LIMIT: Duration = Duration::from_secs(120);

const LARGE: Load = Load { callers: 16, connections: 4, payload: 1 << 20 };

/// The two sides.
#[derive(Clone, Copy)]
enum Side {
    Server,
    Client,
}

/// Returns the table; without the tools, the reason for its absence.
pub(crate) fn measure(session: &Session) -> Table {
    let mut table = Table::new("System calls, instructions, allocations and bytes per call");
    table.notes.push(place());
    let scratch = Scratch::default();
    // With `--quick` it only shows that counting works: starting the programs takes longer than
    // their calls.
    let quick = |loads: usize| if session.quick { 1 } else { loads };
    match Tracer::find() {
        Some(tracer) => {
            table.notes.push(format!("System calls were counted by {tracer:?}."));
            let loads = [Load::of(1, 1), Load::of(100, 1), Load::of(100, 100), LARGE];
            for &load in &loads[..quick(loads.len())] {
                table.rows.extend(system_calls(session, load, tracer, &scratch));
            }
        }
        None => {
            table.notes.push("No system calls were counted: neither perf nor strace works here.".to_owned())
        }
    }
    if tools::found("valgrind") {
        table
            .notes
            .push("Instructions and allocations are those of user space, counted by callgrind.".to_owned());
        let loads = [Load::of(1, 1), Load::of(100, 1), Load::of(100, 100)];
        for &load in &loads[..quick(loads.len())] {
            table.rows.extend(instructions(session, load, &scratch));
        }
    } else {
        table.notes.push("No instructions were counted: valgrind is not installed.".to_owned());
    }
    table
        .notes
        .push("Bytes on the wire are those of both ways, without the headers of TCP and IP.".to_owned());
    for load in [Load::of(1, 1), Load::of(100, 1)] {
        let (what, ask) = (format!("bytes on the wire, {}", load.name()), format!("drive {}", load.words()));
        table.rows.push(bytes(session, &what, &ask, ONCE));
    }
    table
}

/// Returns the difference of two runs, per call. `count` runs a pair with a number of calls and
/// counts something.
fn difference<const N: usize>(
    sizes: [u64; 2],
    count: impl Fn(u64) -> Result<[f64; N], String>,
) -> Result<[f64; N], String> {
    let (low, high) = (count(sizes[0])?, count(sizes[1])?);
    Ok(std::array::from_fn(|at| (high[at] - low[at]).max(0.0) / (sizes[1] - sizes[0]) as f64))
}

/// Fills rows with the counts of every contestant.
fn fill<const N: usize>(
    session: &Session,
    contestants: &[Contestant],
    mut rows: [Row; N],
    count: impl Fn(Contestant) -> Result<[f64; N], String>,
) -> [Row; N] {
    for contestant in session.turns(contestants, 1) {
        let counted = count(contestant);
        for (at, row) in rows.iter_mut().enumerate() {
            row.add(contestant, counted.as_ref().map(|counted| counted[at]).map_err(Clone::clone));
        }
    }
    rows
}

/// Runs a number of calls of a pair, one side of which runs under a tool.
fn calls(
    session: &Session,
    contestant: Contestant,
    load: Load,
    calls: u64,
    observers: &Observers<'_>,
) -> Result<(), String> {
    let ask = format!("drive {} calls={calls}", load.words());
    observed(&session.programs, contestant, &ask, LIMIT, observers).map(drop)
}

fn under(side: Side, tool: Vec<String>) -> Observers<'static> {
    match side {
        Side::Server => Observers { server: tool, ..Observers::default() },
        Side::Client => Observers { client: tool, ..Observers::default() },
    }
}

impl Side {
    fn name(self) -> &'static str {
        match self {
            Side::Server => "server",
            Side::Client => "client",
        }
    }
}

fn system_calls(session: &Session, load: Load, tracer: Tracer, scratch: &Scratch) -> Vec<Row> {
    const RECEIVE: &[&str] = &["recvfrom", "recvmsg", "read", "readv"];
    const SEND: &[&str] = &["sendto", "sendmsg", "write", "writev"];
    const WAIT: &[&str] = &["epoll_wait", "epoll_pwait", "epoll_pwait2"];
    let sizes = match (session.quick, load.payload) {
        (true, _) => [100, 400],
        (false, 64) => [5000, 50_000],
        (false, _) => [100, 1000],
    };
    let sides = [Side::Server, Side::Client].map(|side| {
        let new = |what: String| Row::new(what, "", Better::Lower, None);
        let rows = [
            new(format!("system calls of the {}, {}", side.name(), load.name())),
            new("  receive".to_owned()),
            new("  send".to_owned()),
            new("  epoll_wait".to_owned()),
        ];
        fill(session, ONCE, rows, |contestant| {
            difference(sizes, |count| {
                let output = scratch.file("system-calls");
                calls(session, contestant, load, count, &under(side, tracer.prefix(&output)))?;
                let counted = tracer.read(&output)?;
                Ok([&[ALL_CALLS], RECEIVE, SEND, WAIT].map(|names| tools::sum(&counted, names)))
            })
        })
    });
    sides.into_iter().flatten().collect()
}

fn instructions(session: &Session, load: Load, scratch: &Scratch) -> Vec<Row> {
    let sizes = if session.quick { [200, 700] } else { [2000, 12_000] };
    let sides = [Side::Server, Side::Client].map(|side| {
        let rows = [
            Row::new(
                format!("instructions of the {}, {}", side.name(), load.name()),
                "",
                Better::Lower,
                None,
            ),
            Row::new("  allocations", "", Better::Lower, None),
        ];
        // With `--quick` the rivals may be unoptimised, and then take minutes under callgrind.
        fill(session, if session.quick { &[Contestant::Moon] } else { ONCE }, rows, |contestant| {
            difference(sizes, |count| {
                let output = scratch.file("callgrind");
                calls(session, contestant, load, count, &under(side, tools::callgrind(&output)))?;
                let Executed { instructions, allocations } = Executed::read(&output)?;
                Ok([instructions, allocations])
            })
        })
    });
    sides.into_iter().flatten().collect()
}

/// Bytes that pass between client and server per call.
pub(crate) fn bytes(session: &Session, what: &str, ask: &str, contestants: &[Contestant]) -> Row {
    let [row] = fill(session, contestants, [Row::new(what, "B", Better::Lower, None)], |contestant| {
        difference([20, 220], |count| {
            let proxy = RefCell::new(None);
            let between = |server| {
                let new = CountingProxy::new(server)?;
                let address = new.address;
                proxy.replace(Some(new));
                Ok(address)
            };
            let observers = Observers { between: Some(&between), ..Observers::default() };
            let ask = format!("{ask} calls={count}");
            observed(&session.programs, contestant, &ask, LIMIT, &observers)?;
            Ok([proxy.take().map_or(0.0, |proxy| proxy.bytes() as f64)])
        })
    });
    row
}
