//! Sentences: no program decides by the words of a message for people. What a caller must
//! distinguish is a variant or a field.

use super::{assert_none, files};

/// The methods that look for words in a text.
const SEARCHES: [&str; 8] = [
    "contains",
    "starts_with",
    "ends_with",
    "strip_prefix",
    "strip_suffix",
    "split",
    "split_once",
    "rsplit_once",
];

/// The names of variables and fields that hold a message.
const MESSAGES: [&str; 7] = ["cause", "error", "message", "note", "problem", "reason", "why"];

/// The ends of the paths of the files that may look for words, each with the reason.
#[rustfmt::skip]
const EXCEPTIONS: &[(&str, &str)] = &[
    ("fiber-rpc/src/tls/explain.rs", "rustls has only a text for this error"),
    ("fiber-runtime/src/panic_hook.rs", "a panic has only a text"),
    ("kv-admin/src/resharding/joining.rs", "a witness of 0.6.0 refuses with a sentence"),
    ("kv-ctl/src/causes.rs", "it shortens a message for a terminal, and decides nothing"),
    ("kv-node/src/peers/full_status.rs", "a node of 0.6.0 has only a note"),
    ("kv-protocol/src/command/error.rs", "nodes of 0.6.0 send a redirect as a sentence"),
    ("kv-store/src/redis/replay.rs", "the words are those of Redis"),
    ("kv-transfer/src/follow/gather.rs", "the words are those of Redis"),
    ("kv-transfer/src/load/preflight.rs", "the words are those of Redis"),
    ("operator/src/verdict.rs", "a node of 0.6.0 has only a note"),
];

/// Whether a line of code looks for several words in any text, or for a constant in a message. The
/// error codes of Redis, which are in capitals, do not count.
fn reads_words(line: &str) -> bool {
    let calls =
        SEARCHES.iter().flat_map(|method| line.match_indices(&format!(".{method}(")).collect::<Vec<_>>());
    calls.into_iter().any(|(at, call)| {
        let argument = &line[at + call.len()..];
        let Some(literal) = argument.strip_prefix('"').and_then(|rest| rest.split('"').next()) else {
            let name = argument.split(')').next().and_then(|path| path.rsplit("::").next()).unwrap_or("");
            let is_constant = name.len() > 1 && name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
            return is_constant && MESSAGES.iter().any(|message| line[..at].ends_with(message));
        };
        let is_word = |word: &&str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_lowercase());
        !literal.starts_with("ERR ") && literal.split(' ').filter(is_word).count() >= 2
    })
}

#[test]
fn a_search_for_words_is_found_and_one_for_an_error_code_is_not() {
    assert!(reads_words(r#"if self.note.contains("voting nodes have theirs") {"#));
    assert!(reads_words("if problem.ends_with(store::UNKNOWN) {"));
    assert!(!reads_words(r#"if error.starts_with("OOM ") || key.starts_with(RESERVED) {"#));
}

#[test]
fn no_program_decides_by_the_words_of_a_message() {
    let mut complaints = Vec::new();
    for source in ["crates", "operator"].into_iter().flat_map(|folder| files(folder, "rs")) {
        let is_test = ["tests", "testing.rs", "/sim/"].iter().any(|part| source.path.contains(part));
        if is_test || EXCEPTIONS.iter().any(|(end, _)| source.path.ends_with(end)) {
            continue;
        }
        let product = source.code().take_while(|(_, line)| !line.ends_with("mod tests {"));
        for (number, line) in product.filter(|(_, line)| reads_words(line)) {
            complaints.push(format!("{}:{number}: use a variant or a field: {}", source.path, line.trim()));
        }
    }
    assert_none(&complaints);
}
