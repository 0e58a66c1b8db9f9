//! Compares the RPC server, and the echo server on fibers, with an epoll loop that only echoes.
//!
//! One generator drives both sides, with one message in flight per connection. A slower client
//! would let its server sleep more often, which costs that server CPU time.

use std::path::PathBuf;

use moon_bench::contest::programs::{
    self, Contestant, Reading, Server, find, first_processor, last_processor,
};
use moon_bench::contest::table::{Better, Row, Table, Target};

use crate::Session;
use crate::contestants::place;

/// One of Moon's servers.
struct Ours {
    protocol: &'static str,
    program: &'static str,
    question: &'static str,
    /// The least requests per CPU time, as a share of the epoll loop's.
    target: f64,
}

const SERVERS: [Ours; 2] = [
    Ours { protocol: "echo", program: "fiber_ours", question: "echo", target: 0.97 },
    Ours { protocol: "rpc", program: "rpc_ours", question: "serve", target: 0.85 },
];

/// Measures the servers' CPU time per request, and the ratio within each round.
pub(crate) fn measure(session: &Session) -> Table {
    let mut table = Table::new("The server's CPU time per request, beside an echo loop");
    table.notes.push(place());
    for ours in &SERVERS {
        for connections in [100, 1000] {
            let name = format!("{}, {connections} connections", ours.protocol);
            let mut times = Row::new(name, "us", Better::Lower, None);
            let target = Target::AtLeast(ours.target);
            let mut ratios = Row::new("  epoll loop / Moon", "", Better::Higher, Some(target));
            for _ in 0..session.rounds {
                let results = pair(session, ours, connections);
                let [moon, epoll] = ["server", "rival"].map(|name| find(&results, name));
                times.add(Contestant::Moon, moon.clone());
                times.add(Contestant::Epoll, epoll.clone());
                ratios.add(Contestant::Moon, moon.and_then(|moon| Ok(epoll? / moon)));
            }
            table.rows.extend([times, ratios]);
        }
    }
    table
}

/// Starts one of Moon's servers and the epoll loop, and has `echo_load` drive them in turns.
fn pair(session: &Session, ours: &Ours, connections: u64) -> Result<Vec<Reading>, String> {
    let text = |program: PathBuf| program.to_string_lossy().into_owned();
    let start = |program, question: &str| {
        Server::start(&[text(program), question.to_owned(), "workers=1".to_owned()], Some(&last_processor()))
    };
    let server = start(session.programs.ours(ours.program), ours.question)?;
    let rival = start(session.programs.rival("peer-epoll"), "echo")?;
    let words = [
        text(session.programs.ours("echo_load")),
        "pair".to_owned(),
        format!("protocol={}", ours.protocol),
        format!("connections={connections}"),
        format!("millis={}", session.millis),
        format!("address={}", server.address),
        format!("server={}", server.id()),
        format!("rival_address={}", rival.address),
        format!("rival={}", rival.id()),
    ];
    programs::ask(&words, Some(first_processor()), session.timeout())
}
