//! The contestants, and how a client and a server of each are run.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use moon_bench::contest::programs::{
    self, Contestant, Programs, Reading, Server, first_processor, last_processor,
};

/// All contestants. The others run on both of tokio's runtimes, as neither is the better one for
/// every load.
pub(crate) const ALL: &[Contestant] =
    &[Contestant::Moon, Contestant::Tarpc, Contestant::TarpcMulti, Contestant::Tonic, Contestant::TonicMulti];

/// Each contestant on the runtime that is the better one for most loads, for growth tables.
pub(crate) const ONCE: &[Contestant] = &[Contestant::Moon, Contestant::Tarpc, Contestant::Tonic];

/// Returns the program of a contestant with the arguments for this question.
pub(crate) fn words(programs: &Programs, contestant: Contestant, ask: &str) -> Vec<String> {
    let (program, fixed) = match contestant {
        Contestant::Moon => (programs.ours("rpc_ours"), None),
        Contestant::Tarpc => (programs.rival("peer-tarpc"), Some("flavor=current")),
        Contestant::TarpcMulti => (programs.rival("peer-tarpc"), Some("flavor=multi")),
        Contestant::Tonic => (programs.rival("peer-tonic"), Some("flavor=current")),
        Contestant::TonicMulti => (programs.rival("peer-tonic"), Some("flavor=multi")),
        fibers => unreachable!("{fibers} takes part in fiber_bench alone"),
    };
    let mut words = vec![program.to_string_lossy().into_owned()];
    words.extend(ask.split(' ').map(str::to_owned));
    words.extend(fixed.map(str::to_owned));
    words
}

/// Starts a server, runs a client against it, and returns the results of both, the client's first.
///
/// # Errors
/// The text to print in place of a result.
pub(crate) fn exchange(
    programs: &Programs,
    contestant: Contestant,
    ask: &str,
    limit: Duration,
) -> Result<Vec<Reading>, String> {
    observed(programs, contestant, ask, limit, &Observers::default())
}

/// Observers of an exchange: tools that run server and client, and a proxy between them.
#[derive(Default)]
pub(crate) struct Observers<'a> {
    pub(crate) server: Vec<String>,
    pub(crate) client: Vec<String>,
    pub(crate) between: Option<&'a dyn Fn(SocketAddr) -> io::Result<SocketAddr>>,
}

/// As [`exchange`], with observers.
pub(crate) fn observed(
    programs: &Programs,
    contestant: Contestant,
    ask: &str,
    limit: Duration,
    observers: &Observers<'_>,
) -> Result<Vec<Reading>, String> {
    between(programs, (contestant, "serve"), (contestant, ask), limit, observers)
}

/// As [`observed`], for a server and a client of any contestants, each with its question.
pub(crate) fn between(
    programs: &Programs,
    (serving, serve): (Contestant, &str),
    (calling, ask): (Contestant, &str),
    limit: Duration,
    observers: &Observers<'_>,
) -> Result<Vec<Reading>, String> {
    let under = |tool: &[String], contestant, ask: &str| [tool, &words(programs, contestant, ask)].concat();
    let server = Server::start(&under(&observers.server, serving, serve), Some(&last_processor()))?;
    let address = match observers.between {
        Some(between) => between(server.address).map_err(|error| error.to_string())?,
        None => server.address,
    };
    let ask = format!("{ask} address={address} server={}", server.id());
    let mut results =
        programs::ask(&under(&observers.client, calling, &ask), Some(first_processor()), limit)?;
    match programs::find(&Ok(results.clone()), "errors") {
        Ok(0.0) | Err(_) => {}
        Ok(errors) => return Err(format!("{errors} errors")),
    }
    results.extend(server.finish());
    Ok(results)
}

/// Describes the processors on which they run.
pub(crate) fn place() -> String {
    format!("Server on CPU {}, client on CPU {}; one worker each.", last_processor(), first_processor())
}
