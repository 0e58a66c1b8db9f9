//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

#[derive(Parser)]
#[command(
    name = "rpcctl",
    version,
    about = "Lists, calls, pings and watches the services of a fiber-rpc server",
    after_help = "Exit status: 0 done; 1 the server answered with an error, or (ping) not at all; 2 wrong usage, or arguments \
        that do not fit the method; 3 outcome unknown: the call may have been executed; 4 not sent: no connection.\n\n\
        list, describe and call need a server with `reflection(true)`; stats, channels and metrics one with \
        `diagnostics(..)`.\n\n\
        Examples:\n  \
        rpcctl 127.0.0.1:7000 list\n  \
        rpcctl 127.0.0.1:7000 describe moon.echo.Echo\n  \
        rpcctl 127.0.0.1:7000 call moon.echo.Echo.Echo '{\"payload\": \"aGVsbG8=\"}'\n  \
        rpcctl --tls-ca ca.pem --tls-name db.example 10.0.0.7:7000 ping --count 3"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The server, and the options of all calls.
#[derive(Args)]
pub(crate) struct Target {
    /// The server: an address and a port, or a name and a port
    #[arg(value_name = "ADDRESS")]
    pub(crate) address: String,
    /// Time for each call, connecting included: 500ms, 5s, 2m
    #[arg(long, value_name = "TIME", default_value = "5s", global = true, value_parser = duration)]
    pub(crate) deadline: Duration,
    /// Send a name and a value beside the arguments; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", global = true, value_parser = pair)]
    pub(crate) metadata: Vec<(String, String)>,
    /// Use TLS, and trust the CA certificates in this PEM file
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) tls_ca: Option<PathBuf>,
    /// The name in the server's certificate, if it is not the address
    #[arg(long, value_name = "NAME", global = true, requires = "tls_ca")]
    pub(crate) tls_name: Option<String>,
    /// Show this certificate (PEM, with its chain) to the server
    #[arg(long, value_name = "FILE", global = true, requires_all = ["tls_ca", "tls_key"])]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The private key of the certificate (PEM)
    #[arg(long, value_name = "FILE", global = true, requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List services and their methods
    List,
    /// Show the schema of a service or a method
    Describe {
        /// SERVICE or SERVICE.METHOD
        name: String,
    },
    /// Call a method with JSON and print what it answers as JSON, a line for each message
    Call {
        /// SERVICE.METHOD
        method: String,
        /// The arguments as a JSON object, for a method that takes a stream any number of them; {}
        /// if left out; read from standard input if `-`, for a stream line by line
        #[arg(value_name = "JSON")]
        arguments: Vec<String>,
    },
    /// Measure round trips
    Ping {
        /// How many
        #[arg(short, long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
        /// Time from one to the next
        #[arg(short, long, value_name = "TIME", default_value = "1s", value_parser = duration)]
        interval: Duration,
    },
    /// Show connections and calls of the server, and the figures of each method
    Stats,
    /// Show channels and pools of the server's process
    Channels,
    /// Print the metrics of the server's process in the text format of Prometheus
    Metrics,
}

/// Parses a number with a unit.
fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let seconds = match unit {
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        _ => return Err("a number with us, ms, s, m or h, as in 500ms".to_owned()),
    };
    let number: f64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
    Duration::try_from_secs_f64(number * seconds).map_err(|error| error.to_string())
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("a name and a value, as in tenant=blue")?;
    if name.is_empty() {
        Err("the name is empty".to_owned())
    } else {
        Ok((name.to_owned(), value.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for wrong in ["", "5", "s", "-1s", "1 s", "1..2s", "1d", "999999999999999999999h"] {
            assert!(duration(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn value_of_metadata_may_contain_an_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(pair("a").is_err() && pair("=b").is_err());
    }
}
