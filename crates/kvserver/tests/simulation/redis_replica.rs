//! A Redis replica of a node. It checks the counters `lasting` and `expiring`, which only grow.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::net::TcpStream;
use fiber_runtime::time;
use kv_values::rdb::{Part, Reader};
use kv_values::replication::stream::take_unit;
use kv_values::value::Value;

use crate::machine::{Machine, RESP_PORT};

/// The length of a silence after which a replica reconnects.
pub(crate) const SILENCE: Duration = Duration::from_secs(3);

/// The value of the counter `lasting` in an RDB file.
fn count_in(file: &[u8]) -> u64 {
    let mut reader = Reader::new(file).unwrap();
    while let Some(part) = reader.next().unwrap() {
        if let Part::Key { key, value: Ok(Value::String(count)), .. } = part
            && key == b"lasting"
        {
            return str::from_utf8(&count).unwrap().parse().unwrap();
        }
    }
    0
}

/// Is a replica while `goes_on`, and returns its commands without their values. In a full copy,
/// the counter `lasting` must have reached `acknowledged`.
pub(crate) fn replicate(
    node: &Arc<Machine>,
    position: &str,
    acknowledged: u64,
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
    let mut newest = 0;
    if greeting.starts_with("+FULLRESYNC") {
        let line = until(b"\r\n")?;
        newest = count_in(&until(&line[b"$EOF:".len()..line.len() - 2])?);
        assert!(newest >= acknowledged, "a copy of {node} has {newest} of {acknowledged} increments");
        (&stream).write_all(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n")?;
    } else if !greeting.starts_with("+CONTINUE") {
        return Err(io::Error::other(greeting));
    }
    let mut commands = Vec::new();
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
