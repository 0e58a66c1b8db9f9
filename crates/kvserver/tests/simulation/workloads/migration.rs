//! The store as the replica of a master, and as the master of a replica.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::net::TcpStream;
use fiber_runtime::time;
use kv_protocol::source::{Link, Source, Step};
use kv_store::replication::Commands;
use kv_store::replication::stream::take_unit;

use super::session::{Outcome, Session, ask_healthy};
use crate::client::Value;
use crate::draw::{below, pause, pick};
use crate::machine::{Machine, RESP_PORT};
use crate::run::Run;
use crate::simulate::{SETTLE_TIME, concurrently, within};

const COPY: u64 = 7;
const ID: &str = "master";

/// The length of a silence after which a replica reconnects.
const SILENCE: Duration = Duration::from_secs(3);

/// A replica of any node gets whole transactions, in order, and at last the newest state.
pub(crate) fn serve_replica(run: &Run) {
    concurrently(2, |part| {
        let mut session = Session::new(run);
        while run.is_on() {
            match part {
                0 => drop(session.ask("MULTI\nINCR lasting\nINCR expiring\nEXEC")),
                _ => drop(replicate(&pick(&run.cluster.machines()), "? -1", |_| run.is_on())),
            }
            pause(1..300);
        }
    });
    let goes_on = |commands: &[String]| {
        if commands.is_empty() {
            ask_healthy(run, "DEL lasting expiring\nSET replicated 1");
        }
        !commands.contains(&"SET replicated".to_owned())
    };
    replicate(&pick(&run.cluster.members(0)), "? -1", goes_on).unwrap();
}

/// Each command of the master is applied once, no key expires meanwhile, and the store takes over
/// only at the master's offset. Other clients cannot write, so this workload runs alone.
pub(crate) fn follow_master(run: &Run) {
    let settle = |step: Step| within(SETTLE_TIME, || take(run, &step, Bytes::new()));
    let source = settle(Step::Begin { copy: COPY, former: None, address: ID.to_owned() }).unwrap();
    settle(Step::Stream { copy: COPY, links: vec![Link { id: ID.to_owned(), ..Link::default() }] });
    let unit = transaction(source.frozen_ms + 1);
    concurrently(3, |part| if part == 0 { read(run) } else { relay(run, &unit) });
    let offset = settle(Step::Offer { copy: COPY }).unwrap().offset();
    let count = Value::Text((offset / unit.len() as u64).to_string());
    assert!(offset > 0 && ask_healthy(run, "MGET lasting expiring").items() == [count.clone(), count]);
    let node = pick(&run.cluster.members(0));
    let refusal = replicate(&node, &format!("{ID} {offset}"), |_| false).unwrap_err();
    assert!(refusal.to_string().starts_with("-NOMASTERLINK"), "a master that lacks a byte gets {refusal}");
    let goes_on = |commands: &[String]| !commands.contains(&"UNLINK expiring".to_owned());
    replicate(&node, &format!("{ID} {}", offset + 1), goes_on).unwrap();
    assert_eq!(ask_healthy(run, "DEL lasting expiring").number(), 1);
}

/// The master repeats it for ever. The deadline has long passed for all clocks but the log's.
fn transaction(deadline: u64) -> Vec<u8> {
    let mut commands = Commands::new(Vec::new(), 0);
    for line in ["MULTI", "INCR lasting", "INCR expiring", &format!("PEXPIREAT expiring {deadline}"), "EXEC"]
    {
        commands.put(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap();
    }
    commands.out
}

pub(super) fn take(run: &Run, step: &Step, stream: Bytes) -> Result<Option<Source>, String> {
    let replies = run.cluster.clerk(0).replies(&[step.program(["key".into(), stream])]);
    Source::of_reply(&replies.map_err(|error| error.to_string())?[0])
}

/// Sends parts of the stream, of which another relay may have applied any.
fn relay(run: &Run, unit: &[u8]) {
    let mut offset = 0;
    while run.is_on() {
        let step = Step::Apply { copy: COPY, link: 0, id: ID.to_owned(), offset, is_same_history: true };
        match take(run, &step, unit.repeat(1 + below(20)).into()) {
            Ok(source) => offset = source.unwrap().offset(),
            Err(problem) => assert!(!problem.contains("offset") && !problem.contains("stream"), "{problem}"),
        }
        pause(1..200);
    }
}

fn read(run: &Run) {
    let mut session = Session::new(run);
    while run.is_on() {
        if let Outcome::Done(both) = session.ask("MGET lasting expiring") {
            assert_eq!(both.items()[0], both.items()[1]);
        }
        let client = session.client();
        client.send("INCR lasting");
        let reply = client.receive(SILENCE);
        assert!(!reply.is_ok_and(|reply| reply.error_code().is_none()), "a client has written");
        session.close();
        pause(1..400);
    }
}

/// Is a replica while `goes_on`, and returns its commands without their values.
fn replicate(
    node: &Arc<Machine>,
    position: &str,
    goes_on: impl Fn(&[String]) -> bool,
) -> io::Result<Vec<String>> {
    let mut stream = TcpStream::connect_until((node.host.ip(), RESP_PORT), Some(time::now() + SILENCE))?;
    write!(stream, "REPLCONF capa eof\r\nPSYNC {position}\r\n")?;
    let receive = |input: &mut Vec<u8>, timeout| {
        stream.set_read_deadline(Some(time::now() + timeout));
        if stream.read_append(input, 16 << 10)? == 0 { Err(io::Error::other("closed")) } else { Ok(()) }
    };
    let mut input = Vec::new();
    let mut until = |end: &[u8]| loop {
        match input.windows(end.len()).position(|part| part == end) {
            Some(at) => break io::Result::Ok(Vec::from_iter(input.drain(..at + end.len()))),
            None => receive(&mut input, 3 * SILENCE)?,
        }
    };
    until(b"\r\n")?;
    let greeting = String::from_utf8(until(b"\r\n")?).unwrap();
    if greeting.starts_with("+FULLRESYNC") {
        let line = until(b"\r\n")?;
        until(&line[b"$EOF:".len()..line.len() - 2])?;
        (&stream).write_all(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n")?;
    } else if !greeting.starts_with("+CONTINUE") {
        return Err(io::Error::other(greeting));
    }
    let mut commands = Vec::new();
    let mut newest = 0;
    while goes_on(&commands) {
        let mut rest = &input[..];
        while let Some(round) = take_unit(&mut rest).unwrap() {
            let sets = round
                .iter()
                .filter(|words| words[0] == b"SET" && [&b"lasting"[..], b"expiring"].contains(&words[1]));
            let counts =
                Vec::from_iter(sets.map(|words| str::from_utf8(words[2]).unwrap().parse::<u64>().unwrap()));
            match counts[..] {
                [] => {}
                [one, other] if one == other && one > newest => newest = one,
                _ => panic!("after {newest}, a round of {node} sets {counts:?}"),
            }
            let shown =
                |words: &Vec<&[u8]>| words[..words.len().min(2)].join(&b' ').escape_ascii().to_string();
            commands.extend(round.iter().map(shown));
        }
        input.drain(..input.len() - rest.len());
        receive(&mut input, SILENCE)?;
    }
    Ok(commands)
}
