//! Reads the stream of a master: arrays of bulk strings, and nothing else.

use crate::value::parse_integer;

/// Most bytes of one command, or of one transaction with all its commands. One entry of the log
/// holds its effects, and one frame carries it there.
pub const MAX_UNIT_BYTES: usize = 30 << 20;

/// The words of a command. There is at least one.
pub type Command<'a> = Vec<&'a [u8]>;

const MALFORMED: &str = "the stream of the master is not valid RESP";
pub(super) const TOO_LARGE: &str = "a command or a transaction of the master has more than 30 MiB";

/// Takes what is applied as one off a stream: a command, or all from `MULTI` to `EXEC`. Returns
/// `None` and takes nothing if that is not complete yet.
///
/// # Errors
/// The bytes are no commands, or are beyond [`MAX_UNIT_BYTES`].
pub fn take_unit<'a>(stream: &mut &'a [u8]) -> Result<Option<Vec<Command<'a>>>, &'static str> {
    let mut rest = &stream[..stream.len().min(MAX_UNIT_BYTES)];
    let available = rest.len();
    let mut unit: Vec<Command<'a>> = Vec::new();
    while let Some(command) = take_command(&mut rest)? {
        let is_last = match unit.is_empty() {
            true => !command[0].eq_ignore_ascii_case(b"multi"),
            false => command[0].eq_ignore_ascii_case(b"exec"),
        };
        unit.push(command);
        if is_last {
            *stream = &stream[available - rest.len()..];
            return Ok(Some(unit));
        }
    }
    if available == MAX_UNIT_BYTES { Err(TOO_LARGE) } else { Ok(None) }
}

pub(super) fn take_command<'a>(rest: &mut &'a [u8]) -> Result<Option<Command<'a>>, &'static str> {
    let Some(count) = take_length(rest, b'*')? else { return Ok(None) };
    let mut words = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        let Some(length) = take_length(rest, b'$')? else { return Ok(None) };
        let Some(word) = rest.split_off(..length + 2) else { return Ok(None) };
        words.push(word.strip_suffix(b"\r\n").ok_or(MALFORMED)?);
    }
    if words.is_empty() { Err(MALFORMED) } else { Ok(Some(words)) }
}

/// Takes a line with `mark` and a number.
fn take_length(rest: &mut &[u8], mark: u8) -> Result<Option<usize>, &'static str> {
    const MAX_LINE_BYTES: usize = 24;
    if rest.first().is_some_and(|first| *first != mark) {
        return Err(MALFORMED);
    }
    let Some(end) = rest.iter().take(MAX_LINE_BYTES).position(|byte| *byte == b'\n') else {
        return if rest.len() < MAX_LINE_BYTES { Ok(None) } else { Err(MALFORMED) };
    };
    let length =
        rest[1..end].strip_suffix(b"\r").and_then(parse_integer).and_then(|it| usize::try_from(it).ok());
    *rest = &rest[end + 1..];
    match length.ok_or(MALFORMED)? {
        length if length > MAX_UNIT_BYTES => Err(TOO_LARGE),
        length => Ok(Some(length)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSACTION: &[u8] = b"*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nDEL\r\n$2\r\n\r\n\r\n*1\r\n$4\r\nexec\r\n";

    #[test]
    fn a_transaction_is_taken_whole_or_not_at_all() {
        for length in 0..TRANSACTION.len() {
            let mut part = &TRANSACTION[..length];
            assert_eq!((take_unit(&mut part), part.len()), (Ok(None), length));
        }
        let stream = [TRANSACTION, b"*1"].concat();
        let mut rest = &stream[..];
        assert_eq!(take_unit(&mut rest).unwrap().unwrap()[1], [&b"DEL"[..], b"\r\n"]);
        assert_eq!(rest, b"*1");
    }

    #[test]
    fn what_is_no_command_or_too_large_is_refused_at_once() {
        for bad in [
            &b"PING\r\n"[..],
            b"*0\r\n",
            b"*-1\r\n",
            b"*1\n",
            b"*1\r\n:1\r\n",
            b"*1\r\n$1\r\nab\r\n",
            &[b'*'; 24],
        ] {
            assert_eq!(take_unit(&mut &*bad), Err(MALFORMED), "{}", bad.escape_ascii());
        }
        assert_eq!(take_unit(&mut &b"*1\r\n$536870912\r\n"[..]), Err(TOO_LARGE));
    }
}
