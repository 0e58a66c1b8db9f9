//! Finds a fault in a small server of blocking code, by running it on a simulated bad network.
//!
//! A client makes numbered deposits, and retries each on a new connection until it has an answer.
//! The server must count a deposit once. The planted fault: it recognises only the last number.

mod common;

use std::io::{self, BufRead, BufReader, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use common::{Flag, numbers};
use fiber_runtime::net::{Acceptor, TcpListener, TcpStream};
use fiber_runtime::sim::{Host, Sim, network};
use fiber_runtime::sync::Mutex;
use fiber_runtime::{random, time};

const DEPOSITS: u64 = 10;
const TIMEOUT: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    let [first, seeds, fixed] = numbers(
        "Runs a server with a planted fault on a simulated network, until a seed finds the fault.",
        [
            Flag { name: "--seed", default: 0, help: "the first seed" },
            Flag { name: "--seeds", default: 1000, help: "how many seeds to try" },
            Flag { name: "--fixed", default: 0, help: "1: the server does not have the fault" },
        ],
    );
    for seed in first..first.saturating_add(seeds) {
        // SAFETY: no fiber waits while it uses a thread-local.
        let balance = unsafe { Sim::with_seed(seed) }.run(|| simulate(fixed != 0));
        if balance != DEPOSITS {
            println!("seed {seed}: the balance is {balance} after {DEPOSITS} deposits");
            return ExitCode::FAILURE;
        }
    }
    println!("{seeds} seeds: every deposit counts once");
    ExitCode::SUCCESS
}

/// Returns the balance at the end. Only this function knows of the simulation.
fn simulate(is_fixed: bool) -> u64 {
    let bank = Host::new("bank");
    let client = Host::new("client");
    let account = Arc::new(Mutex::new(Account { balance: 0, last_number: 0, is_fixed }));
    let served = Arc::clone(&account);
    bank.spawn(move || serve(served)).detach();
    let deposits = client.spawn(|| (1..=DEPOSITS).for_each(|number| while deposit(number).is_err() {}));
    while !deposits.is_finished() {
        match random() % 10 {
            0 => network::cut(&bank, &client),
            1 => network::reset(&bank, &client),
            2 => bank.freeze(),
            3 => network::set_latency(Duration::from_millis(1)..=2 * TIMEOUT),
            _ => network::set_latency(Duration::from_millis(1)..=Duration::from_millis(10)),
        }
        time::sleep(Duration::from_millis(random() % 50));
        network::heal_all();
        bank.thaw();
    }
    time::sleep(Duration::from_secs(60));
    account.lock().balance
}

struct Account {
    balance: u64,
    last_number: u64,
    is_fixed: bool,
}

impl Account {
    fn deposit(&mut self, number: u64) {
        // The request of an abandoned connection may arrive after a newer deposit.
        let is_new = if self.is_fixed { number > self.last_number } else { number != self.last_number };
        if is_new {
            self.last_number = number;
            self.balance += 1;
        }
    }
}

fn serve(account: Arc<Mutex<Account>>) -> io::Result<()> {
    // A connection that fails concerns only its client, which retries.
    Acceptor::new(TcpListener::bind("0.0.0.0:7000")?).serve(move |(stream, _)| drop(answer(stream, &account)))
}

fn answer(mut stream: TcpStream, account: &Mutex<Account>) -> io::Result<()> {
    let number = read_number(&stream)?;
    account.lock().deposit(number);
    writeln!(stream, "{number}")
}

fn deposit(number: u64) -> io::Result<u64> {
    let deadline = Some(time::now() + TIMEOUT);
    let mut stream = TcpStream::connect_until("bank:7000", deadline)?;
    stream.set_read_deadline(deadline);
    writeln!(stream, "{number}")?;
    read_number(&stream)
}

fn read_number(stream: &TcpStream) -> io::Result<u64> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    line.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?.parse().map_err(io::Error::other)
}
