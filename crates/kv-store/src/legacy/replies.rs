//! Restores the types of RESP3 in flat replies: those of a leader that runs 0.2.0, or of a
//! `Backend` that was written for that release.

use kv_protocol::command::{Program, Reply};
use kv_protocol::table::AsWords;

/// Gives a reply the types that this release returns. One that has them stays as it is.
pub fn restore_types(program: &Program, reply: &mut Reply) {
    match (program, reply) {
        (Program::Received(received), reply) => restore(received, reply),
        (Program::Single(call), reply) => restore(&&call.words[..], reply),
        (Program::Transaction { calls, .. }, Reply::Array(replies)) => {
            calls.iter().zip(replies).for_each(|(call, reply)| restore(&&call.words[..], reply));
        }
        (Program::Queued(queued), Reply::Array(replies)) => {
            queued.commands().iter().zip(replies).for_each(|(command, reply)| restore(command, reply));
        }
        (Program::Limited { program, .. }, reply) => restore_types(program, reply),
        _ => {}
    }
}

fn restore(words: &impl AsWords, reply: &mut Reply) {
    let is =
        |index: usize, word: &[u8]| index < words.count() && words.word(index).eq_ignore_ascii_case(word);
    match reply {
        Reply::Array(_) if is(0, b"lcs") || is(0, b"function") && is(1, b"stats") => into_map(reply),
        Reply::Array(libraries) if is(0, b"function") && is(1, b"list") => {
            libraries.iter_mut().for_each(into_map);
        }
        _ => {}
    }
}

fn into_map(reply: &mut Reply) {
    let Reply::Array(parts) = reply else { return };
    let mut parts = std::mem::take(parts).into_iter();
    let mut pairs = Vec::new();
    while let (Some(key), Some(mut value)) = (parts.next(), parts.next()) {
        if let (Reply::Bulk(name), Reply::Array(inner)) = (&key, &mut value) {
            match &name[..] {
                b"functions" => inner.iter_mut().for_each(into_map),
                b"flags" => value = Reply::Set(std::mem::take(inner)),
                b"engines" | b"LUA" => into_map(&mut value),
                _ => {}
            }
        }
        pairs.push((key, value));
    }
    *reply = Reply::Map(pairs);
}

#[cfg(test)]
mod tests {
    use kv_protocol::command::Call;
    use kv_protocol::command::program::{decode_replies, encode_replies};

    use super::*;

    #[test]
    fn flat_replies_get_their_types_back() {
        let function = Reply::fields([("name", Reply::text("f")), ("flags", Reply::Set(vec![Reply::OK]))]);
        let engines = Reply::fields([("LUA", Reply::fields([("libraries_count", Reply::Integer(1))]))]);
        let (lines, replies): (Vec<&str>, _) = [
            (
                "FUNCTION LIST",
                Reply::Array(vec![Reply::fields([("functions", Reply::Array(vec![function]))])]),
            ),
            ("function stats", Reply::fields([("running_script", Reply::Null), ("engines", engines)])),
            ("LCS a b IDX", Reply::fields([("matches", Reply::Array(Vec::new()))])),
            ("LCS a b", Reply::text("x")),
            ("MGET a b", Reply::Array(vec![Reply::text("x"), Reply::Null])),
        ]
        .into_iter()
        .unzip();
        let call =
            |line: &'static str| Call { database: 0, words: line.split(' ').map(Into::into).collect() };
        let calls = lines.into_iter().map(call).collect();
        let program = Program::Transaction { watched: Vec::new(), calls };
        let typed = Reply::Array(replies);
        let flat = decode_replies(encode_replies(std::slice::from_ref(&typed))).unwrap().remove(0);
        for mut reply in [flat, typed.clone()] {
            restore_types(&program, &mut reply);
            assert_eq!(reply, typed);
        }
    }
}
