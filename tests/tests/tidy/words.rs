//! Words: the crates of the store use the terms of Redis, etcd and Raft in names and comments.
//! Strings are not checked: they are messages and formats.

use super::{KV_CRATES, Source, assert_none, files};

/// Words that no name and no comment has, also in the plural, each with the term to use.
#[rustfmt::skip]
const WORDS: &[(&str, &str)] = &[
    ("audience", "subscriber counts"), ("brake", "throttle"), ("chore", "task"), ("detour", "proxy"),
    ("door", "listener"), ("draft", "write batch"), ("heir", "transferee"), ("patience", "timeout"),
    ("surroundings", "environment"), ("tap", "change capture"), ("tell", "send, report"),
    ("ticket", "request ID"), ("told", "sent, reported"), ("under way", "in flight"),
    ("wish", "reshard request"),
];

/// Whole names that the code does not have. As English words they have other meanings.
#[rustfmt::skip]
const NAMES: &[(&str, &str)] = &[
    ("Caches", "TrackingTable"), ("Elsewhere", "Redirect"), ("Failure", "an error named by its source"),
    ("Feed", "PushQueue"), ("Findings", "CheckResult"), ("Front", "Listener"), ("Holding", "SlotEpoch"),
    ("Hop", "ForwardTarget"), ("Introduction", "NodeInfo"), ("Leases", "Registrations"),
    ("Notice", "ApplyEvent"), ("Openings", "Exposure"), ("Place", "Address, Position"),
    ("Presence", "BlockedClients"), ("Terms", "Options"), ("Trouble", "NotExecuted"),
    ("hand_over", "transfer_leadership"), ("is_guess", "is_speculative"), ("notice", "event"),
    ("notices", "events"), ("place", "address, index"), ("places", "addresses, indices"),
];

/// Released names stay: the end of a file's path, and what it may contain.
const RELEASED: &[(&str, &str)] = &[
    (".rs", "Listen { door"),
    (".rs", "label `door`"),
    (".rs", "ticket: request_id"),
    ("kvserver/src/error.rs", "door:"),
    ("peers/introduction.rs", "Place"),
    ("peers/introduction.rs", "places"),
    ("service/shards.rs", "notices"),
    ("wire/shards.rs", "notices"),
    (".rs", "response.notices"),
];

#[test]
fn the_store_uses_the_terms_of_its_field() {
    let all = KV_CRATES.iter().flat_map(|name| files(&format!("crates/{name}"), "rs"));
    let written = all.filter(|source| !source.path.contains("/generated/"));
    assert_none(&written.flat_map(|source| private_words(&source)).collect::<Vec<_>>());
}

fn private_words(source: &Source) -> Vec<String> {
    let mut text = without_strings(&source.text);
    for (_, released) in RELEASED.iter().filter(|(file, _)| source.path.ends_with(file)) {
        text = text.replace(released, "");
    }
    let mut complaints = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        let names = code.replace(|letter: char| !letter.is_alphanumeric() && letter != '_', " ");
        for (text, refused, plural) in [(split_words(line), WORDS, "s"), (names, NAMES, "")] {
            for (word, term) in refused.iter().filter(|(word, _)| text.contains(word)) {
                if ["", plural].iter().any(|end| format!(" {text} ").contains(&format!(" {word}{end} "))) {
                    complaints.push(format!("{}:{}: `{word}`: use {term}", source.path, number + 1));
                }
            }
        }
    }
    complaints
}

/// Returns `max bytes` for `MAX_BYTES` and for `MaxBytes`.
fn split_words(line: &str) -> String {
    let mut words = String::new();
    let mut previous = ' ';
    for letter in line.chars() {
        if letter.is_uppercase() && previous.is_lowercase() {
            words.push(' ');
        }
        words.push(if letter.is_alphabetic() { letter.to_ascii_lowercase() } else { ' ' });
        previous = letter;
    }
    words
}

/// Removes the string literals, and keeps the numbers of the lines.
fn without_strings(text: &str) -> String {
    let text = text.replace("\\\\", "").replace("\\\"", "");
    let mut kept = String::new();
    let mut rest = &text[..];
    while let Some((before, after)) = rest.split_once('"') {
        kept.push_str(before);
        rest = after;
        let is_comment = kept.rsplit('\n').next().is_some_and(|line| line.contains("//"));
        if !is_comment && !before.ends_with('\'') {
            let end = if before.ends_with("r#") { "\"#" } else { "\"" };
            let (string, after) = rest.split_once(end).unwrap_or((rest, ""));
            kept.extend(string.matches('\n'));
            rest = after;
        }
    }
    kept + rest
}

#[test]
fn private_words_are_found_in_names_and_comments_only() {
    let count = |text: &str| private_words(&Source { path: "a.rs".to_owned(), text: text.to_owned() }).len();
    for refused in ["MAX_TICKETS", "struct RedisDoor;", "// Calls under way.", "f('\"', \"\\\"\", place)"] {
        assert_eq!(count(refused), 1, "{refused}");
    }
    for allowed in ["their_tape", "// In place.", "f(\"a\ndoor\")", "NodeError::Listen { door, .. }"] {
        assert_eq!(count(allowed), 0, "{allowed}");
    }
}
