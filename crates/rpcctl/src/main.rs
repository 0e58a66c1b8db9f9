//! `rpcctl`: lists the services of a fiber-rpc server, calls their methods with JSON, pings the
//! server, and shows its figures.
//!
//! It knows no service in advance: it gets all information from the server's
//! [`Reflection`](fiber_rpc::builtin) and `Diagnostics`.
#![deny(unsafe_code)]

mod arguments;
mod call;
mod connection;
mod failure;
mod figures;
mod output;
mod ping;
mod schema;

use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use fiber_runtime::Runtime;

use arguments::{Arguments, Command};
use connection::Connection;
use failure::Failure;

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the output early, for example `head`.
        Err(Failure::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("rpcctl: {failure}");
            ExitCode::from(failure.exit_status())
        }
    }
}

#[allow(unsafe_code, reason = "the one place where the program starts a runtime")]
fn start_runtime() -> std::io::Result<Runtime> {
    // No fiber waits in a way that needs symbols.
    let builder = Runtime::builder().workers(1).allow_stripped(true);
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }
}

fn run(arguments: Arguments) -> Result<(), Failure> {
    let runtime = start_runtime().map_err(Failure::Runtime)?;
    let outcome = runtime.block_on(move || {
        let connection = Connection::new(&arguments.target)?;
        let outcome = match arguments.command {
            Command::List => schema::list(&connection),
            Command::Describe { name } => schema::describe(&connection, &name),
            Command::Call { method, arguments } => call::call(&connection, &method, arguments),
            Command::Ping { count, interval } => ping::ping(&connection, count, interval),
            Command::Stats => figures::stats(&connection),
            Command::Channels => figures::channels(&connection),
            Command::Metrics => figures::metrics(&connection),
        };
        connection.close();
        outcome
    });
    // A thread that still reads standard input does not delay the end of the program.
    runtime.stop(Duration::ZERO);
    outcome
}
