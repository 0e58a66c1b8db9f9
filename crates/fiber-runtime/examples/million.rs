//! A million fibers: starts them, parks each on a channel of its own, wakes them all, joins them,
//! and says what each phase took and what memory it needed. The fibers have small stacks, which
//! saves 2 KiB of page tables for each.
//!
//! ```text
//! cargo run --release -p fiber-runtime --example million -- 1000000
//! ```

use std::fs;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, JoinHandle, Runtime, stacks, time};

const HELP: &str = "\
Starts COUNT fibers, each parked on a channel, wakes them all and joins them.

Usage: million [OPTIONS] [COUNT]

  COUNT             how many fibers (default 1000000)
  --workers N       worker threads (default: one for each CPU)
  --stack KIB       stack of each fiber in KiB; only what is touched costs memory (default 16; a runtime has 1024)
  -h, --help        this text

Memory is checked before the start: a fiber that waits needs about 5 KiB, most of it the one page of its stack that it
has touched. Before Linux 6.13, more than about 30,000 fibers need a higher vm.max_map_count, which is checked, too.";

/// The most memory that a parked fiber needs, with its channel and its handles. It is measured and
/// rounded up.
const BYTES_A_FIBER: u64 = 6 * 1024;
/// Bytes of stack that one byte of page table covers.
const STACK_A_TABLE_BYTE: u64 = 512;

struct Arguments {
    count: usize,
    workers: Option<usize>,
    stack: usize,
}

impl Arguments {
    /// Parses the command line. Returns `None` if the user asks for help.
    fn parse(mut words: impl Iterator<Item = String>) -> Result<Option<Self>, String> {
        let mut arguments = Arguments { count: 1_000_000, workers: None, stack: 16 << 10 };
        while let Some(word) = words.next() {
            let mut value = |name: &str| {
                let word = words.next().ok_or_else(|| format!("{name} needs a number"))?;
                number(&word)
            };
            match word.as_str() {
                "-h" | "--help" => return Ok(None),
                "--workers" => arguments.workers = Some(value("--workers")?),
                "--stack" => arguments.stack = value("--stack")?.saturating_mul(1024),
                word if word.starts_with('-') => return Err(format!("unknown option {word}")),
                word => arguments.count = number(word)?,
            }
        }
        if arguments.count == 0 {
            return Err("no fibers are not worth starting: COUNT is at least 1".to_owned());
        }
        Ok(Some(arguments))
    }
}

fn number(word: &str) -> Result<usize, String> {
    word.replace('_', "").parse().map_err(|_| format!("{word:?} is not a number"))
}

/// A number of a file in /proc, in the unit it has there.
fn field(file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// Returns the available memory in bytes: that of the machine or of this process's cgroup,
/// whichever is less.
fn available() -> Option<u64> {
    let machine = field("/proc/meminfo", "MemAvailable:")? * 1024;
    let read = |file: &str| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok();
    let group = read("/sys/fs/cgroup/memory.max")
        .zip(read("/sys/fs/cgroup/memory.current"))
        .map_or(u64::MAX, |(limit, used)| limit.saturating_sub(used));
    Some(machine.min(group))
}

/// Checks that the requested number of fibers fits into memory. The error says why not.
fn check_memory(arguments: &Arguments) -> Result<(), String> {
    let each = BYTES_A_FIBER + arguments.stack as u64 / STACK_A_TABLE_BYTE;
    let needed = (arguments.count as u64).saturating_mul(each);
    match available() {
        Some(available) if needed > available => Err(format!(
            "{} fibers need about {} MiB, and {} MiB are available; about {} fibers would fit",
            arguments.count,
            needed >> 20,
            available >> 20,
            available / each
        )),
        _ => Ok(()),
    }
}

/// Resident memory in bytes, and the number of mappings.
fn memory() -> (u64, usize) {
    let maps = fs::read_to_string("/proc/self/maps").map_or(0, |maps| maps.lines().count());
    (field("/proc/self/status", "VmRSS:").unwrap_or(0) * 1024, maps)
}

/// Bytes of page tables, which do not count as resident.
fn page_tables() -> u64 {
    field("/proc/self/status", "VmPTE:").unwrap_or(0) * 1024
}

/// One line of the table.
fn report(phase: &str, took: Duration, count: usize) {
    let (resident, maps) = memory();
    println!(
        "{phase:<8} {:>9.1} ms {:>8} ns a fiber {:>9.1} MiB resident {:>6} maps",
        took.as_secs_f64() * 1e3,
        took.as_nanos() / count as u128,
        resident as f64 / f64::from(1 << 20),
        maps
    );
}

fn run(arguments: &Arguments) -> Result<(), String> {
    let (count, stack) = (arguments.count, arguments.stack);
    check_memory(arguments)?;
    let mut builder = Runtime::builder().name("million");
    if let Some(workers) = arguments.workers {
        builder = builder.workers(workers);
    }
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { builder.start() }.map_err(|error| format!("cannot start the runtime: {error}"))?;
    stacks::check_room(count + 1).map_err(|error| format!("{count} fibers do not fit: {error}"))?;
    let limit = fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    println!("{count} fibers on {} workers; vm.max_map_count is {}", runtime.workers(), limit.trim());
    let (before, _) = memory();
    let tables_before = page_tables();
    report("begin", Duration::ZERO, count);

    runtime.block_on(|| {
        let arrived = Arc::new(AtomicUsize::new(0));
        let began = Instant::now();
        let mut senders = Vec::with_capacity(count);
        let mut fibers: Vec<JoinHandle<usize>> = Vec::with_capacity(count);
        for _ in 0..count {
            let (sender, receiver) = oneshot::channel();
            let arrived = Arc::clone(&arrived);
            // Only the parked fibers get small stacks. This fiber prints and reads files, which
            // needs more.
            fibers.push(FiberBuilder::new().stack_size(stack).spawn(move || {
                arrived.fetch_add(1, Ordering::Relaxed);
                receiver.recv().unwrap_or(0)
            }));
            senders.push(sender);
        }
        report("spawn", began.elapsed(), count);

        let began = Instant::now();
        let mut started = 0;
        while started < count {
            time::sleep(Duration::from_millis(1));
            let earlier = std::mem::replace(&mut started, arrived.load(Ordering::Relaxed));
            // A fiber ends before it has got its value only if it has got no stack.
            if started == earlier
                && let Some(index) = fibers.iter().position(JoinHandle::is_finished)
                && let Err(error) = fibers.swap_remove(index).join()
            {
                return Err(format!("{started} of {count} fibers started: {error}"));
            }
        }
        report("park", began.elapsed(), count);
        let (resident, _) = memory();
        let resident = resident.saturating_sub(before) / count as u64;
        let tables = page_tables().saturating_sub(tables_before) / count as u64;
        println!("         {resident} bytes resident a parked fiber, and {tables} of page tables");

        let began = Instant::now();
        for (number, sender) in senders.into_iter().enumerate() {
            let _ = sender.send(number);
        }
        report("wake", began.elapsed(), count);

        let began = Instant::now();
        let mut sum = 0;
        for fiber in fibers {
            sum += fiber.join().map_err(|error| error.to_string())?;
        }
        report("join", began.elapsed(), count);
        let expected = count * (count - 1) / 2;
        if sum != expected {
            return Err(format!("the fibers returned {sum} in all, not {expected}"));
        }
        Ok(())
    })?;
    let report = runtime.stop(Duration::from_secs(10));
    if report.is_clean() { Ok(()) } else { Err(format!("{report}")) }
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse(std::env::args().skip(1)) {
        Ok(None) => {
            println!("{HELP}");
            Ok(())
        }
        Ok(Some(arguments)) => run(&arguments),
        Err(error) => Err(format!("{error}\n\n{HELP}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("million: {error}");
            ExitCode::FAILURE
        }
    }
}
