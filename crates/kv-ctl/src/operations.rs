//! The text form of batches and transactions: one operation a line, as in `kvctl batch --help` and
//! `kvctl txn --help`.

use std::io::{self, BufRead};
use std::time::Duration;

use bytes::Bytes;
use kv_client::{Operation, Transaction};
use kv_protocol::command::{Relation, Test};
use kv_protocol::text::{decode_whole, is_utf16};

/// Help for the operations.
pub(crate) const OPERATIONS: &str = "Operations, one a line:\n  \
    get KEY\n  \
    set KEY VALUE [--ttl TIME]\n  \
    append KEY VALUE\n  \
    incr KEY [NUMBER]\n  \
    delete KEY\n  \
    expire KEY TIME           set the TTL: 500ms, 10s, 5min, 2h or 1d\n  \
    persist KEY               remove the TTL\n  \
    ttl KEY                   the TTL in milliseconds; -1: no expiry, -2: no such key\n  \
    revision KEY              the revision that has set the key; 0: there is no key\n\n\
    Quotes keep blanks: set greeting \"hello world\". In double quotes \\n, \\t, \\\", \\\\ and \\x00 to \\xff are special.\n\
    A line that begins with # is a comment.";

/// Help for the conditions.
pub(crate) const CONDITIONS: &str = "Form:\n  \
    if\n    \
    missing lock\n    \
    number stock >= 1\n  \
    then\n    \
    set lock mine --ttl 10s\n    \
    incr stock -1\n  \
    else\n    \
    get lock\n\n\
    If all conditions hold, the `then` branch is executed, otherwise the `else` branch. Each part may be left \
    out. The output begins with `then` or `else`; one line for each reply follows. The exit status is 1 after `else`.\n\n\
    Conditions, one a line:\n  \
    exists KEY\n  \
    missing KEY\n  \
    value KEY = VALUE         also != < <= > >=, byte by byte\n  \
    number KEY = NUMBER       the value as an integer\n  \
    revision KEY = REVISION   the revision that has set the key; 0: there is no key\n";

/// Reads a time such as `10s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let unit = match &text[digits..] {
        "ms" => 1,
        "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(format!("{text:?} is not a time such as 500ms, 10s, 5min, 2h or 1d")),
    };
    let millis = text[..digits].parse::<u64>().ok().and_then(|number| number.checked_mul(unit));
    match millis {
        // The store counts in signed milliseconds since 1970.
        Some(millis) if (1..=1 << 53).contains(&millis) => Ok(Duration::from_millis(millis)),
        _ => Err(format!("{text:?} is not a time of at least 1ms")),
    }
}

/// Reads a list of operations.
///
/// # Errors
/// The first line that is none, with its number.
pub(crate) fn batch(text: &[u8]) -> Result<Vec<Operation>, String> {
    let operations = lines(text).map(|(number, line)| at(number, line.and_then(|line| operation(&line))));
    let operations: Vec<Operation> = operations.collect::<Result<_, _>>()?;
    if operations.is_empty() { Err("there are no operations".to_owned()) } else { Ok(operations) }
}

/// Reads a transaction.
///
/// # Errors
/// The first line that does not fit, with its number.
pub(crate) fn transaction(text: &[u8]) -> Result<Transaction, String> {
    const PARTS: [&[u8]; 3] = [b"if", b"then", b"else"];
    let mut transaction = Transaction::new();
    let mut part = None;
    let mut has_operation = false;
    for (number, line) in lines(text) {
        let line = at(number, line)?;
        let heading = PARTS.iter().position(|name| line.len() == 1 && name.eq_ignore_ascii_case(&line[0]));
        if let Some(next) = heading {
            if part.is_some_and(|part| part >= next) {
                let name = String::from_utf8_lossy(PARTS[next]);
                return at(number, Err(format!("`{name}` comes once, and the order is if, then, else")));
            }
            part = Some(next);
            continue;
        }
        transaction = match part {
            None => return at(number, Err("the first line must be `if` or `then`".to_owned())),
            Some(0) => {
                let (key, test) = at(number, condition(&line))?;
                transaction.when(key, test)
            }
            Some(part) => {
                has_operation = true;
                let operation = at(number, operation(&line))?;
                if part == 1 { transaction.then(operation) } else { transaction.otherwise(operation) }
            }
        };
    }
    if has_operation {
        Ok(transaction)
    } else {
        Err("there are no operations after `then` or `else`".to_owned())
    }
}

fn at<T>(number: usize, result: Result<T, String>) -> Result<T, String> {
    result.map_err(|problem| format!("line {number}: {problem}"))
}

/// The words of each line that has some, with its number.
fn lines(text: &[u8]) -> impl Iterator<Item = (usize, Result<Vec<Bytes>, String>)> {
    let lines = read_lines(text).map(|line| words(&line.map_err(|error| error.to_string())?));
    (1..).zip(lines).filter(|(_, words)| words.as_ref().map_or(true, |words| !words.is_empty()))
}

/// Returns lines as they arrive, whether they end with LF, CRLF or CR. UTF-16 becomes UTF-8, and is
/// read to its end first.
pub(crate) fn read_lines<'a>(mut input: impl BufRead + 'a) -> impl Iterator<Item = io::Result<Vec<u8>>> + 'a {
    let lines: Box<dyn Iterator<Item = io::Result<Vec<u8>>>> = if input.fill_buf().is_ok_and(is_utf16) {
        let mut bytes = Vec::new();
        match input.read_to_end(&mut bytes).and_then(|_| whole_utf16(&bytes)) {
            Ok(text) => Box::new(io::Cursor::new(text).split(b'\n')),
            Err(error) => Box::new([Err(error)].into_iter()),
        }
    } else {
        Box::new(input.split(b'\n'))
    };
    lines.flat_map(|line| match line {
        Ok(line) => split_at_carriage_returns(&line).into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}

/// Decodes UTF-16. A damaged character would change a value, so it is an error.
fn whole_utf16(bytes: &[u8]) -> io::Result<String> {
    decode_whole(bytes)
        .map(String::from)
        .ok_or_else(|| io::Error::other("the text is UTF-16 with a damaged character"))
}

/// Splits at each CR that ends a line. One between quotes belongs to a value.
fn split_at_carriage_returns(text: &[u8]) -> Vec<Vec<u8>> {
    let text = text.strip_suffix(b"\r").unwrap_or(text);
    let lines: Vec<Vec<u8>> = text.split(|byte| *byte == b'\r').map(<[u8]>::to_vec).collect();
    if lines.len() == 1 || lines.iter().all(|line| words(line).is_ok()) { lines } else { vec![text.to_vec()] }
}

/// Splits a line into words as a shell does.
///
/// # Errors
/// The line is not UTF-8, a quote is not closed, or something follows it at once.
pub(crate) fn words(line: &[u8]) -> Result<Vec<Bytes>, String> {
    let mut words = Vec::new();
    let mut rest = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
    if rest.first() == Some(&b'#') {
        return Ok(words);
    }
    // Latin-1 would be stored as other bytes than the same text of any other client.
    if std::str::from_utf8(rest).is_err() {
        return Err(r#"the text is not UTF-8: save it as UTF-8, or write other bytes as "\xe9""#.to_owned());
    }
    while let Some(first) = rest.first() {
        let mut word = Vec::new();
        match first {
            b'"' => rest = double_quoted(&rest[1..], &mut word)?,
            b'\'' => {
                let end = rest[1..].iter().position(|byte| *byte == b'\'').ok_or("a quote is not closed")?;
                word.extend_from_slice(&rest[1..=end]);
                rest = &rest[end + 2..];
            }
            _ => {
                let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
                word.extend_from_slice(&rest[..end]);
                rest = &rest[end..];
            }
        }
        if rest.first().is_some_and(|next| !next.is_ascii_whitespace()) {
            return Err("a blank must follow a closed quote".to_owned());
        }
        rest = rest.trim_ascii_start();
        words.push(Bytes::from(word));
    }
    Ok(words)
}

/// Reads up to the closing quote and gives what follows.
fn double_quoted<'a>(mut rest: &'a [u8], word: &mut Vec<u8>) -> Result<&'a [u8], String> {
    loop {
        let (byte, used) = match rest {
            [b'"', after @ ..] => return Ok(after),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', byte @ (b'"' | b'\\'), ..] => (*byte, 2),
            [b'\\', b'x', high, low, ..] => {
                let digit = |byte: u8| char::from(byte).to_digit(16);
                let (high, low) = digit(*high).zip(digit(*low)).ok_or("\\x needs two hexadecimal digits")?;
                ((high * 16 + low) as u8, 4)
            }
            [b'\\', ..] => return Err("after \\ comes n, t, r, x and two digits, \" or \\".to_owned()),
            [byte, ..] => (*byte, 1),
            [] => return Err("a quote is not closed".to_owned()),
        };
        word.push(byte);
        rest = &rest[used..];
    }
}

fn text(word: &Bytes) -> String {
    String::from_utf8_lossy(word).into_owned()
}

fn integer<T: std::str::FromStr>(word: &Bytes) -> Result<T, String> {
    text(word).parse().map_err(|_| format!("{:?} is not a whole number that fits", text(word)))
}

fn operation(words: &[Bytes]) -> Result<Operation, String> {
    let usage = |usage: &str| Err(format!("write: {usage}"));
    let (name, words) = words.split_first().expect("a line has words");
    Ok(match (&*text(name).to_ascii_lowercase(), words) {
        ("get", [key]) => Operation::get(key.clone()),
        ("get", _) => return usage("get KEY"),
        ("set" | "put", [key, value]) => Operation::put(key.clone(), value.clone()),
        ("set" | "put", [key, value, flag, time]) if flag == "--ttl" => {
            Operation::put(key.clone(), value.clone()).ending_after(duration(&text(time))?)
        }
        ("set" | "put", _) => {
            return usage("set KEY VALUE [--ttl TIME], with quotes around a value with blanks");
        }
        ("append", [key, value]) => Operation::append(key.clone(), value.clone()),
        ("append", _) => return usage("append KEY VALUE"),
        ("incr", [key]) => Operation::increment(key.clone(), 1),
        ("incr", [key, delta]) => Operation::increment(key.clone(), integer(delta)?),
        ("incr", _) => return usage("incr KEY [NUMBER]"),
        ("delete" | "del", [key]) => Operation::delete(key.clone()),
        ("delete" | "del", _) => return usage("delete KEY"),
        ("expire", [key, time]) => Operation::expire(key.clone(), duration(&text(time))?),
        ("expire", _) => return usage("expire KEY TIME"),
        ("persist", [key]) => Operation::persist(key.clone()),
        ("persist", _) => return usage("persist KEY"),
        ("ttl", [key]) => Operation::time_to_live(key.clone()),
        ("ttl", _) => return usage("ttl KEY"),
        ("revision", [key]) => Operation::revision(key.clone()),
        ("revision", _) => return usage("revision KEY"),
        (other, _) => {
            return Err(format!(
                "{other:?} is no operation; there are get, set, append, incr, delete, expire, persist, ttl, revision"
            ));
        }
    })
}

fn condition(words: &[Bytes]) -> Result<(Bytes, Test), String> {
    let relation = |word: &Bytes| match &word[..] {
        b"=" | b"==" => Ok(Relation::Equal),
        b"!=" => Ok(Relation::NotEqual),
        b"<" => Ok(Relation::Less),
        b"<=" => Ok(Relation::LessOrEqual),
        b">" => Ok(Relation::Greater),
        b">=" => Ok(Relation::GreaterOrEqual),
        _ => Err(format!("{:?} is none of = != < <= > >=", text(word))),
    };
    let name = text(&words[0]).to_ascii_lowercase();
    Ok(match (&*name, &words[1..]) {
        ("exists", [key]) => (key.clone(), Test::Exists),
        ("missing", [key]) => (key.clone(), Test::Missing),
        ("value", [key, sign, value]) => (key.clone(), Test::Value(relation(sign)?, value.clone())),
        ("number", [key, sign, number]) => (key.clone(), Test::Number(relation(sign)?, integer(number)?)),
        ("revision", [key, sign, number]) => (key.clone(), Test::Revision(relation(sign)?, integer(number)?)),
        ("exists" | "missing", _) => return Err(format!("write: {name} KEY")),
        ("value" | "number" | "revision", _) => {
            return Err(format!("write: {name} KEY = VALUE, with blanks around the sign"));
        }
        _ => {
            return Err(format!(
                "{name:?} is no condition; there are exists, missing, value, number, revision"
            ));
        }
    })
}

#[cfg(test)]
mod tests {
    use kv_process::logging::is_control;
    use kv_transfer::terminal::quoted;

    use super::*;

    #[test]
    fn a_transaction_is_read_as_it_is_documented() {
        let text = b"# take the lock\nif\n  missing lock\n  number stock >= 1\nthen\n  set lock 'my own' --ttl 10s\n\
            else\n  get lock\n";
        let expected = Transaction::new()
            .when_missing("lock")
            .when("stock", Test::Number(Relation::GreaterOrEqual, 1))
            .then(Operation::put("lock", "my own").ending_after(Duration::from_secs(10)))
            .otherwise(Operation::get("lock"));
        assert_eq!(transaction(text), Ok(expected));
        assert_eq!(batch(b"set k \"a\\x00\\\"b\\n\"\r\n"), Ok(vec![Operation::put("k", "a\0\"b\n")]));
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        for (text, problem) in [
            ("", "there are no operations"),
            ("get k", "line 1: the first line must be"),
            ("then\nget", "line 2: write: get KEY"),
            ("then\n\nfly k", "line 3: \"fly\" is no operation"),
            ("then\nget k\nif", "line 3: `if` comes once"),
            ("if\nvalue k x", "line 2: write: value KEY = VALUE"),
            ("if\nvalue k ~ x", "line 2: \"~\" is none of"),
            ("if\nnumber k = x", "line 2: \"x\" is not a whole number"),
            ("if\nexists k", "there are no operations after"),
            ("then\nset k \"v", "line 2: a quote is not closed"),
            ("then\nset k 'v'w", "line 2: a blank must follow"),
            ("then\nset k v --ttl 10", "line 2: \"10\" is not a time such as"),
            ("then\nexpire k 0s", "line 2: \"0s\" is not a time of at least 1ms"),
        ] {
            let found = transaction(text.as_bytes()).unwrap_err();
            assert!(found.contains(problem), "{text:?}: {found}");
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them_and_as_users_of_redis_write() {
        let text = "# größe\nIF\nMissing k\nTHEN\nSET k größe\nGET k\n";
        let expected = Transaction::new().when_missing("k").then(Operation::put("k", "größe"));
        let expected = Ok(expected.then(Operation::get("k")));
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for bytes in [utf16(&marked), utf16(text), marked.into_bytes(), text.replace('\n', "\r").into_bytes()]
        {
            assert_eq!(transaction(&bytes), expected, "{bytes:?}");
        }
        assert_eq!(batch(b"# gr\xf6\xdfe\nset k 'a\rb'\r\n"), Ok(vec![Operation::put("k", "a\rb")]));
        assert!(
            batch(b"get k\r\nset k gr\xf6\xdfe").unwrap_err().starts_with("line 2: the text is not UTF-8")
        );
    }

    #[test]
    fn times_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7200)));
        assert!(
            ["", "s", "1.5s", "-1s", "10", "99999999999999999d", "1 s"]
                .iter()
                .all(|bad| duration(bad).is_err())
        );
    }

    #[test]
    fn quoted_data_has_no_control_character_and_is_read_back() {
        assert_eq!(quoted("größe {\"a\": 1}".as_bytes()), "größe {\"a\": 1}");
        assert_eq!(quoted(b"a\n\x1b[2J\xff"), r#""a\n\x1b[2J\xff""#);
        let all: Vec<u8> = (0..=255).collect();
        for data in [&all[..], b"\"a\\n\"", "é\u{9b}\u{202e}".as_bytes()] {
            let text = quoted(data);
            assert!(!text.contains(is_control), "{text:?}");
            assert_eq!(words(text.as_bytes()).unwrap(), [data]);
        }
    }
}
