//! Gives the commands from the peer port their rows, once, as a Redis connection does.

use bytes::Bytes;

use super::flags::{INTERNAL, LOCAL};
use super::{AsWords, find};
use crate::command::codec::DecodeError;
use crate::command::received::{Checked, Input};
use crate::command::span::Span;
use crate::command::{Program, forwarded};

/// Reads [encoded](crate::command::program::encode_programs) programs for execution. Internal,
/// local and malformed commands stay [`Call`](crate::command::Call)s.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn receive_programs(bytes: Bytes) -> Result<Vec<Program>, DecodeError> {
    forwarded::decode(bytes, check)
}

fn check(input: &Input, span: Span, database: u8) -> Option<Checked> {
    let words = Words { bytes: &input.bytes, spans: &input.spans[span.range()] };
    let row = find(&words)?;
    let is_valid = !row.has(INTERNAL | LOCAL) && row.fits(span.len()) && !row.lacks_subcommand(&words);
    is_valid.then(|| Checked::new(input, span, database, row.id, row.request_flags()))
}

struct Words<'a> {
    bytes: &'a [u8],
    spans: &'a [Span],
}

impl AsWords for Words<'_> {
    fn count(&self) -> usize {
        self.spans.len()
    }

    fn word(&self, index: usize) -> &[u8] {
        &self.bytes[self.spans[index].range()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::program::{decode_programs, encode_programs};
    use crate::command::{Call, Watched};
    use crate::table::{Needs, Route, runs_lua};

    fn call(line: &'static str) -> Call {
        Call { database: 3, words: line.split_whitespace().map(Bytes::from).collect() }
    }

    fn transaction(lines: &[&'static str]) -> Program {
        let watched = vec![Watched { database: 1, key: "w".into(), revision: 7 }];
        Program::Transaction { watched, calls: lines.iter().copied().map(call).collect() }
    }

    /// Programs, and whether they get their rows.
    fn programs() -> (Vec<Program>, Vec<bool>) {
        let valid = ["SET k v", "mget a b", "XINFO STREAM s", "EVAL x 1 k", "dbsize"];
        let others = ["", "SET k", "nothing k", "XINFO what s", "SELECT 1", "await 1 2 3 blpop k 0"];
        let single = |line| Program::Single(call(line));
        let mut all = Vec::from(valid.map(|line| (single(line), true)));
        all.extend(others.map(|line| (single(line), false)));
        all.extend([
            (transaction(&valid), true),
            (transaction(&[]), true),
            (transaction(&["GET k", "GET"]), false),
        ]);
        all.push((Program::Limited { user: "u".into(), program: Box::new(single("EVAL x 0")) }, false));
        all.into_iter().unzip()
    }

    #[test]
    fn valid_commands_of_clients_get_their_rows_and_keep_their_meaning() {
        let (sent, have_rows) = programs();
        let received = receive_programs(encode_programs(&sent)).unwrap();
        assert_eq!(Vec::from_iter(received.iter().map(|it| it.received().is_some())), have_rows);
        let meaning = |it: &Program| {
            (
                it.to_public(),
                it.payload_bytes(),
                Needs::of_program(it).writes,
                Route::of(it, true),
                runs_lua(it),
            )
        };
        assert_eq!(Vec::from_iter(received.iter().map(meaning)), Vec::from_iter(sent.iter().map(meaning)));
        assert_eq!(encode_programs(&received), encode_programs(&sent));
    }

    #[test]
    fn both_decoders_agree_on_damaged_frames() {
        let whole = encode_programs(&programs().0);
        let flipped = (0..8 * whole.len()).map(|bit| {
            let mut bytes = whole.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            Bytes::from(bytes)
        });
        for bytes in flipped.chain((0..whole.len()).map(|length| whole.slice(..length))) {
            let received = receive_programs(bytes.clone());
            assert_eq!(
                received.map(|all| all.iter().map(Program::to_public).collect()),
                decode_programs(bytes)
            );
        }
    }
}
