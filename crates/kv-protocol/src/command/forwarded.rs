//! Reads the programs of another node or of a Rust client as [`Received`] commands, which stay in
//! their frame. So they take the same way through the leader as the commands of its Redis clients.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::sync::Stock;

use super::call::{MAX_CALLS, MAX_WORDS, database};
use super::codec::{DecodeError, Reader};
use super::limits::MAX_VALUE_BYTES;
use super::program::{MAX_PROGRAMS, Program, SINGLE, TRANSACTION, decode_programs, take_watched};
use super::queued::{Queued, Watched};
use super::received::{Checked, Input, Received, SharedInput};
use super::span::Span;

/// Looks up the command with these words in a database. `None` leaves it a [`Call`](super::Call).
pub(crate) type Check = fn(&Input, Span, u8) -> Option<Checked>;

/// A program whose commands are indices of [`Frame::commands`].
enum Outline {
    Single(usize),
    Transaction(Vec<Watched>, Range<usize>),
    Other(Program),
}

struct Frame {
    reader: Reader,
    input: Input,
    /// The words and the database of each command.
    commands: Vec<(Span, u8)>,
}

/// Returns what [`decode_programs`] returns, but in the forms that only a node has.
pub(crate) fn decode(bytes: Bytes, check: Check) -> Result<Vec<Program>, DecodeError> {
    if bytes.len() > Span::MAX {
        return decode_programs(bytes);
    }
    let mut reader = Reader::new(bytes.clone());
    reader.version()?;
    let count = reader.count(MAX_PROGRAMS)?;
    let input = Input::new(bytes, Vec::with_capacity(4 * count));
    let mut frame = Frame { reader, input, commands: Vec::with_capacity(count) };
    let mut outlines = Vec::with_capacity(count);
    for _ in 0..count {
        outlines.push(frame.take_program()?);
    }
    let Frame { reader, input, commands } = frame;
    reader.finish()?;

    let input = SharedInput::new(input);
    let mut stock = Stock::default();
    let mut received = |&(words, database): &(Span, u8)| {
        check(&input, words, database).map(|it| Received::new(stock.clone_of(&input, commands.len()), it))
    };
    let call = |&(words, database): &(Span, u8)| input.call(words, database);
    let program = |outline| match outline {
        Outline::Single(index) => received(&commands[index])
            .map_or_else(|| Program::Single(call(&commands[index])), Program::Received),
        Outline::Transaction(watched, own) => match commands[own.clone()].iter().map(&mut received).collect()
        {
            Some(all) => Program::Queued(Arc::new(Queued::new(watched, all))),
            None => Program::Transaction { watched, calls: commands[own].iter().map(call).collect() },
        },
        Outline::Other(program) => program,
    };
    Ok(outlines.into_iter().map(program).collect())
}

impl Frame {
    fn take_program(&mut self) -> Result<Outline, DecodeError> {
        let first = self.commands.len();
        match self.reader.byte()? {
            SINGLE => self.take_command().map(|()| Outline::Single(first)),
            TRANSACTION => {
                let watched = take_watched(&mut self.reader)?;
                for _ in 0..self.reader.count(MAX_CALLS)? {
                    self.take_command()?;
                }
                Ok(Outline::Transaction(watched, first..self.commands.len()))
            }
            tag => Program::take_tagged(&mut self.reader, tag).map(Outline::Other),
        }
    }

    fn take_command(&mut self) -> Result<(), DecodeError> {
        let Frame { reader, input: Input { bytes, spans }, commands } = self;
        let database = database(reader.byte()?)?;
        let first = spans.len();
        for _ in 0..reader.count(MAX_WORDS)? {
            let length = reader.skip("word", MAX_VALUE_BYTES)?;
            let end = bytes.len() - reader.remaining();
            spans.push((end - length..end).into());
        }
        commands.push(((first..spans.len()).into(), database));
        Ok(())
    }
}
