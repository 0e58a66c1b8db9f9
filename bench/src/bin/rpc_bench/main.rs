//! What do calls cost on fiber-rpc, and how does it compare with tarpc and tonic?
//!
//! Each contestant is a server and a client in processes of their own, each bound to one processor,
//! with one worker each; in turns, in several rounds. One table at the end has medians, spread, the
//! ratio to fiber-rpc, and the target. The code of the contestants is in `rpc_ours` and in
//! `bench/peers/{tarpc,tonic}`; the load is the same (`bench_kit::load`).

mod contestants;
mod counts;
mod epoll;
mod growth;
mod grpc;
mod loads;
mod open;
mod pool;
mod wire;

use std::error::Error;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use moon_bench::conditions::Conditions;
use moon_bench::contest::programs::{Contestant, Programs, raise_descriptor_limit};
use moon_bench::contest::{self, Report};

/// Measures fiber-rpc beside tarpc and tonic.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// What to measure; everything but `epoll`, `growth` and `grpc` without it.
    #[arg(value_enum)]
    questions: Vec<Question>,
    /// Rounds; in each, every contestant has one turn.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of one measurement; a fifth of it, at most a second, comes before as warm-up.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(10..))]
    millis: u64,
    /// A look in seconds instead of a measurement: small sizes, one round.
    #[arg(long)]
    quick: bool,
    /// Only these contestants.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Contestant>,
    /// Takes the rivals' programs as they are instead of building them first.
    #[arg(long)]
    no_build: bool,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
}

/// What can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Question {
    /// Calls a second and waits, by calls at once and connections.
    Loads,
    /// Waits at a fixed rate, half and four fifths of the highest.
    Open,
    /// System calls, instructions, allocations and bytes on the wire per call.
    Counts,
    /// A thousand calls over kept connections and with a new one each.
    Pool,
    /// The CPU time of the RPC and echo servers beside a bare epoll loop; only when asked for.
    Epoll,
    /// How cost grows with the payload, calls at once and connections; only when asked for.
    Growth,
    /// gRPC servers under the same client; only when asked for, and with the feature `grpc`.
    Grpc,
}

/// State that all measurements need.
#[derive(Debug)]
struct Session {
    programs: Programs,
    rounds: u32,
    millis: u64,
    quick: bool,
    only: Vec<Contestant>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let conditions = Conditions::now();
    let rivals = arguments.only.is_empty() || arguments.only.iter().any(|one| *one != Contestant::Moon);
    let session = Session {
        programs: Programs::find(rivals && !arguments.no_build, &["rpc_ours", "fiber_ours", "echo_load"])?,
        rounds: if arguments.quick { 1 } else { arguments.rounds },
        millis: if arguments.quick { 100 } else { arguments.millis },
        quick: arguments.quick,
        only: arguments.only,
    };
    let asked = match arguments.questions.is_empty() {
        true => Question::value_variants()
            .iter()
            .copied()
            .filter(|one| !matches!(one, Question::Epoll | Question::Growth | Question::Grpc))
            .collect(),
        false => arguments.questions,
    };
    raise_descriptor_limit();
    let mut tables = Vec::new();
    for question in asked {
        eprintln!("measuring {question:?}");
        match question {
            Question::Loads => tables.push(loads::measure(&session)),
            Question::Open => tables.push(open::measure(&session)),
            Question::Counts => tables.push(counts::measure(&session)),
            Question::Pool => tables.push(pool::measure(&session)),
            Question::Epoll => tables.push(epoll::measure(&session)),
            Question::Grpc => tables.push(grpc::measure(&session)),
            Question::Growth => tables.extend(growth::measure(&session)),
        }
    }
    Report::new(conditions, session.rounds, session.quick, tables).print(arguments.json)
}

impl Session {
    /// Returns the contestants of the list that take part, in turns.
    fn turns(&self, contestants: &[Contestant], rounds: u32) -> Vec<Contestant> {
        let takes_part = |one: &Contestant| self.only.is_empty() || self.only.contains(one);
        let present: Vec<_> = contestants.iter().copied().filter(takes_part).collect();
        contest::turns(&present, rounds)
    }

    /// Returns the time limit of a program whose measurement has the session's length.
    fn timeout(&self) -> Duration {
        Duration::from_secs(30) + 20 * Duration::from_millis(self.millis)
    }
}
