//! How many puts or gets a second does a server answer, and how long are the slowest waits?
//!
//! A closed loop over RESP: each client waits for its reply before it sends the next request. With
//! `--rate` an open loop: requests are due at fixed times, and a wait begins when its request is
//! due. Clients share connections, and the ready requests of one connection are sent in one write.
//! It drives kvserver and redis-server with the same code, so a comparison differs in the server
//! only. Run it in a process of its own, alternate the servers, and make at least five runs.

use std::collections::VecDeque;
use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bench_kit::splitmix::SplitMix64;
use clap::{Parser, ValueEnum};
use fiber_runtime::net::TcpStream;
use fiber_runtime::{Runtime, time};
use moon_bench::conditions::Conditions;
use moon_bench::failure::exit_code;
use moon_bench::latency::{Latencies, Summary};
use moon_bench::nodes::{Sample, Work};
use moon_bench::resp;
use serde::Serialize;

/// Drives a server that speaks RESP with a closed or an open loop of puts or gets.
#[derive(Clone, Parser)]
#[command(version)]
struct Arguments {
    /// Servers; connections are spread over them.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:6379")]
    address: Vec<SocketAddr>,
    /// What the clients do.
    #[arg(long, value_enum, default_value_t = Operation::Put)]
    operation: Operation,
    /// Clients, each with one request in flight.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    clients: u64,
    /// Requests a second that are due at fixed times, whatever the server does. Without it each
    /// client begins when it has its reply.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    rate: Option<u64>,
    /// Connections the clients share.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    connections: u64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(0..=64 << 20))]
    value_bytes: u64,
    /// Keys, each as likely as the other. Their names repeat after 10^12.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// The keys have values already: gets do not put each of them first.
    #[arg(long)]
    filled: bool,
    /// Sends `WAITAOF 1 1 0` after the puts that a connection has ready, which finish with its
    /// reply. For Redis or Valkey with a replica.
    #[arg(long)]
    wait_aof: bool,
    /// Seconds that are measured.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Seconds before, which are not.
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    /// Threads of this program.
    #[arg(long, default_value_t = 1)]
    workers: usize,
    /// HTTP addresses of the nodes, to read their syncs from; kvserver only.
    #[arg(long, value_delimiter = ',')]
    http: Vec<SocketAddr>,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    /// SET
    Put,
    /// GET of keys that are there.
    Get,
}

#[derive(Serialize)]
struct Report {
    conditions: Conditions,
    address: Vec<SocketAddr>,
    operation: Operation,
    clients: u64,
    rate: Option<u64>,
    connections: u64,
    value_bytes: u64,
    keys: u64,
    seconds: f64,
    operations: u64,
    operations_per_second: f64,
    errors: u64,
    first_error: Option<String>,
    latency: Summary,
    work: Option<Work>,
}

/// State that all connections share.
struct Run {
    arguments: Arguments,
    /// Replies before this moment are warm-up.
    measure_from: Instant,
    measure_until: Instant,
}

#[derive(Default)]
struct Tally {
    latencies: Latencies,
    errors: u64,
    first_error: Option<String>,
}

fn main() -> ExitCode {
    exit_code("kv_bench", run_all())
}

fn run_all() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let json = arguments.json;
    let runtime =
        moon_bench::runtime::start(Runtime::builder().workers(arguments.workers.max(1)).name("bench"))?;
    let report = runtime.block_on(move || measure(arguments).map_err(|error| error.to_string()))?;
    if json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print(&report);
    }
    if report.errors > 0 {
        std::process::exit(1);
    }
    Ok(())
}

fn measure(arguments: Arguments) -> Result<Report, Box<dyn Error>> {
    let conditions = Conditions::now();
    if arguments.operation == Operation::Get && !arguments.filled {
        fill(&arguments)?;
    }
    let start = time::now();
    let measure_from = start + Duration::from_secs_f64(arguments.warmup);
    let run = Arc::new(Run {
        measure_from,
        measure_until: measure_from + Duration::from_secs_f64(arguments.seconds),
        arguments,
    });
    let sampler = {
        let run = run.clone();
        fiber_runtime::spawn(move || sample(&run))
    };
    let connections = run.arguments.connections.min(run.arguments.clients);
    let fibers: Vec<_> = (0..connections)
        .map(|index| {
            let run = run.clone();
            // If the clients do not divide evenly, the first connections get one more.
            let clients =
                run.arguments.clients / connections + u64::from(index < run.arguments.clients % connections);
            fiber_runtime::spawn(move || {
                let mut tally = Tally::default();
                if let Err(error) = drive(&run, index, clients, &mut tally) {
                    tally.errors += 1;
                    tally.first_error.get_or_insert(error.to_string());
                }
                tally
            })
        })
        .collect();
    let mut total = Tally::default();
    for fiber in fibers {
        let tally = fiber.join()?;
        total.latencies.merge(&tally.latencies);
        total.errors += tally.errors;
        total.first_error = total.first_error.or(tally.first_error);
    }
    let work = sampler.join()?;
    let latency = total.latencies.summary();
    let Arguments { address, operation, clients, rate, value_bytes, keys, seconds, .. } =
        run.arguments.clone();
    Ok(Report {
        conditions,
        address,
        operation,
        clients,
        rate,
        connections,
        value_bytes,
        keys,
        seconds,
        operations: latency.count,
        operations_per_second: latency.count as f64 / seconds,
        errors: total.errors,
        first_error: total.first_error,
        latency,
        work,
    })
}

/// Returns the work of the nodes during the measurement.
fn sample(run: &Run) -> Option<Work> {
    time::sleep_until(run.measure_from);
    let before = Sample::take(&run.arguments.http);
    time::sleep_until(run.measure_until);
    (!before.is_empty()).then(|| before.work_until(&Sample::take(&run.arguments.http)))
}

/// Digits of the number in a key.
const KEY_DIGITS: usize = 12;

/// An encoded request in which only the key changes. The load shares the processors with the
/// servers, so a request must cost little.
struct Template {
    bytes: Vec<u8>,
    /// The position of the number of the key.
    digits: usize,
}

impl Template {
    fn new(operation: Operation, value_bytes: u64) -> Template {
        let (key, mut bytes) = (format!("key:{:0KEY_DIGITS$}", 0), Vec::new());
        match operation {
            Operation::Put => {
                resp::put_request(&mut bytes, &[b"SET", key.as_bytes(), &vec![b'x'; value_bytes as usize]]);
            }
            Operation::Get => resp::put_request(&mut bytes, &[b"GET", key.as_bytes()]),
        }
        let digits = 1 + bytes.iter().position(|byte| *byte == b':').expect("the key has a colon");
        Template { bytes, digits }
    }

    /// Appends the request for the key with this number.
    fn append(&self, output: &mut Vec<u8>, mut number: u64) {
        let digits = output.len() + self.digits;
        output.extend_from_slice(&self.bytes);
        for digit in output[digits..digits + KEY_DIGITS].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
    }
}

/// Puts every key once, so that gets find a value.
fn fill(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    const AT_ONCE: u64 = 256;
    let stream = TcpStream::connect(arguments.address[0])?;
    let template = Template::new(Operation::Put, arguments.value_bytes);
    let mut buffer = Vec::new();
    let mut first = 0;
    while first < arguments.keys {
        let last = (first + AT_ONCE).min(arguments.keys);
        let mut bytes = Vec::new();
        (first..last).for_each(|index| template.append(&mut bytes, index));
        (&stream).write_all(&bytes)?;
        for _ in first..last {
            take_reply(&stream, &mut buffer)?;
        }
        first = last;
    }
    Ok(())
}

/// Waits for one reply, which must not be an error.
fn take_reply(stream: &TcpStream, buffer: &mut Vec<u8>) -> Result<(), Box<dyn Error>> {
    let mut chunk = vec![0; 16 * 1024];
    loop {
        match resp::reply(buffer) {
            Ok(Some(reply)) if reply.is_error => {
                return Err(String::from_utf8_lossy(&buffer[..reply.length]).trim().to_owned().into());
            }
            Ok(Some(reply)) => {
                buffer.drain(..reply.length);
                return Ok(());
            }
            Ok(None) => {}
            Err(byte) => return Err(format!("unexpected reply that starts with {byte}").into()),
        }
        match (&mut &*stream).read(&mut chunk)? {
            0 => return Err("the server closed the connection".into()),
            read => buffer.extend_from_slice(&chunk[..read]),
        }
    }
}

/// When the requests of one connection are due.
struct Pace {
    interval: Duration,
    next: Instant,
}

impl Pace {
    /// The connections take turns. `None` for a closed loop.
    fn new(run: &Run, index: u64) -> Option<Pace> {
        let turn = Duration::from_secs(1).div_f64(run.arguments.rate? as f64);
        let connections = run.arguments.connections.min(run.arguments.clients) as u32;
        let start = run.measure_from - Duration::from_secs_f64(run.arguments.warmup);
        Some(Pace { interval: turn * connections, next: start + turn * index as u32 })
    }

    /// The time of the next request, if that has come.
    fn due(&mut self, now: Instant) -> Option<Instant> {
        let due = (self.next <= now).then_some(self.next)?;
        self.next += self.interval;
        Some(due)
    }
}

/// Drives one connection for its clients: as many requests in flight as there are clients, a new
/// one for each reply, or when it is due.
fn drive(run: &Run, index: u64, clients: u64, tally: &mut Tally) -> Result<(), Box<dyn Error>> {
    let arguments = &run.arguments;
    let address = arguments.address[index as usize % arguments.address.len()];
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut random = SplitMix64::new(index + 1);
    let template = Template::new(arguments.operation, arguments.value_bytes);
    let mut sent: VecDeque<Instant> = VecDeque::with_capacity(clients as usize);
    let mut output = Vec::new();
    let mut input = Vec::new();
    let mut taken = 0; // of input
    let mut chunk = vec![0; (clients * (arguments.value_bytes + 64)).clamp(4 * 1024, 256 * 1024) as usize];
    let mut pace = Pace::new(run, index);
    let waits_for_aof = arguments.wait_aof && arguments.operation == Operation::Put;
    // The number of puts that each `WAITAOF` in flight covers.
    let mut covered: VecDeque<usize> = VecDeque::new();
    loop {
        let now = time::now();
        if now < run.measure_until {
            output.clear();
            let in_flight = sent.len();
            while (sent.len() as u64) < clients {
                let Some(begin) = pace.as_mut().map_or(Some(now), |pace| pace.due(now)) else { break };
                template.append(&mut output, random.below(arguments.keys));
                sent.push_back(begin);
            }
            if waits_for_aof && sent.len() > in_flight {
                resp::put_request(&mut output, &[b"WAITAOF", b"1", b"1", b"0"]);
                covered.push_back(sent.len() - in_flight);
            }
            (&stream).write_all(&output)?;
        } else if sent.is_empty() {
            return Ok(());
        }
        let next = pace.as_ref().filter(|_| (sent.len() as u64) < clients && now < run.measure_until);
        let next = next.map(|pace| pace.next.min(run.measure_until));
        if sent.is_empty() {
            time::sleep_until(next.unwrap_or(run.measure_until));
            continue;
        }
        stream.set_read_deadline(Some(next.unwrap_or(run.measure_until + Duration::from_secs(30))));
        let read = match (&stream).read(&mut chunk) {
            Ok(0) => return Err("the server closed the connection".into()),
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::TimedOut && next.is_some() => continue,
            Err(error) => return Err(error.into()),
        };
        input.extend_from_slice(&chunk[..read]);
        let now = time::now();
        while let Some(reply) = resp::reply(&input[taken..]).map_err(|byte| format!("bad reply: {byte}"))? {
            let text = || String::from_utf8_lossy(&input[taken..taken + reply.length]).trim().to_owned();
            let finished = match input[taken] {
                _ if !waits_for_aof => 1,
                b'+' => 0,
                b'*' => covered.pop_front().ok_or("a reply without a request")?,
                _ => return Err(text().into()),
            };
            for _ in 0..finished {
                let began = sent.pop_front().ok_or("a reply without a request")?;
                if reply.is_error {
                    tally.errors += 1;
                    tally.first_error.get_or_insert_with(text);
                } else if now >= run.measure_from && now < run.measure_until {
                    tally.latencies.record(now - began);
                }
            }
            taken += reply.length;
        }
        input.drain(..taken);
        taken = 0;
    }
}

fn print(report: &Report) {
    println!("{}", report.conditions);
    println!(
        "{:?} {} bytes, {} keys, {} clients on {} connections to {:?}, {} s",
        report.operation,
        report.value_bytes,
        report.keys,
        report.clients,
        report.connections,
        report.address,
        report.seconds
    );
    if let Some(rate) = report.rate {
        println!("open loop: {rate} requests/s are due at fixed times");
    }
    println!("throughput  {:.0} ops/s, {} errors", report.operations_per_second, report.errors);
    println!("latency     {}", report.latency);
    if let Some(error) = &report.first_error {
        println!("first error {error}");
    }
    if let Some(work) = report.work {
        let operations = report.operations.max(1) as f64;
        println!(
            "nodes       {} fsyncs ({:.4} per op), {} WAL bytes ({:.1} per op), {} elections",
            work.fsyncs,
            work.fsyncs as f64 / operations,
            work.wal_bytes,
            work.wal_bytes as f64 / operations,
            work.elections
        );
    }
}
