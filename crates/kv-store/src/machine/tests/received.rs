//! The forms in which a connection passes its commands on mean what the public forms mean.

use std::sync::Arc;

use kv_protocol::command::program::encode_programs;
use kv_protocol::command::queued::Queued;
use kv_protocol::command::received::{Checked, Input, Received, SharedInput};
use kv_protocol::command::span::Span;
use kv_protocol::command::{Limits, Program, Watched};
use kv_protocol::table::{only_reads, runs_lua, runs_scripts};

use super::programs::{START, call};
use super::{Driver, bytes};
use crate::keyspace::Pending;
use crate::redis;

/// The command as a connection passes it on.
pub(super) fn received(line: &str) -> Received {
    let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
    let span = |word: &&[u8]| {
        let start = word.as_ptr().addr() - line.as_ptr().addr();
        Span::from(start..start + word.len())
    };
    let input = SharedInput::new(Input::new(bytes(line), words.iter().map(span).collect()));
    let spec = redis::find(&&words[..]).unwrap();
    let checked = Checked::new(&input, Span::from(0..words.len()), 0, spec.id, spec.request_flags());
    Received::new(input, checked)
}

#[test]
fn a_queued_transaction_has_the_bytes_the_limits_and_the_effects_of_a_public_one() {
    let limits = [
        Limits::default(),
        Limits { key_bytes: 3, value_bytes: 3, ..Limits::default() },
        Limits { command_bytes: 20, ..Limits::default() },
    ];
    let describe = |program: Program| {
        let kinds = [only_reads, runs_lua, runs_scripts].map(|is| is(&program));
        let verdicts = limits.each_ref().map(|limits| program.check(limits));
        let size = program.payload_bytes();
        let programs = [program];
        let effects = Driver::new().entry_after(&mut Pending::default(), 1, START, &programs);
        (kinds, verdicts, size, encode_programs(&programs), effects)
    };
    for lines in ["", "GET k", "SET k value,INCR k,GET k", "RPUSH l a b,LINDEX l 1,BLPOP none 0"] {
        for watched in [vec![], vec![Watched { database: 0, key: bytes("k"), revision: 0 }]] {
            let each = || lines.split_terminator(',');
            let queued =
                Program::Queued(Arc::new(Queued::new(watched.clone(), each().map(received).collect())));
            let public = Program::Transaction { watched, calls: each().map(|line| call(0, line)).collect() };
            assert_eq!(queued.to_public(), public);
            assert_eq!(describe(queued), describe(public), "{lines}");
        }
    }
}
