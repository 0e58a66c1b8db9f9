//! Words: names and comments use the terms of Redis, etcd and Raft, and each doc comment stands
//! alone. Strings are not checked: they are messages and formats.

use super::{Source, assert_none, files, sources};

/// The beginnings of the paths of the general libraries. Every other crate is part of the store.
const LIBRARIES: [&str; 3] = ["crates/fiber-", "crates/raft-core/", "crates/rpcctl/"];

/// Words that no name and no comment has, also in the plural, each with the term to use.
#[rustfmt::skip]
const WORDS: &[(&str, &str)] = &[
    ("audience", "subscriber counts"), ("brake", "throttle"), ("chore", "task"), ("detour", "proxy"),
    ("door", "listener"), ("draft", "write batch"), ("heir", "transferee"), ("patience", "timeout"),
    ("surroundings", "environment"), ("tap", "change capture"), ("tell", "send, report"),
    ("steward", "driver"), ("told", "sent, reported"), ("under way", "in flight"),
    ("wish", "reshard request"), ("habit", "variation"), ("lineup", "replica set"),
    ("premise", "precondition"),
];

/// Words that only the store avoids. In the libraries, a ticket is a position in a queue, and
/// a hazard pointer is a term of the field.
const STORE_WORDS: &[(&str, &str)] = &[("hazard", "cross-slot effect"), ("ticket", "request ID")];

/// Whole names that the store's code does not have. As English words they have other meanings.
#[rustfmt::skip]
const NAMES: &[(&str, &str)] = &[
    ("Caches", "TrackingTable"), ("Elsewhere", "Redirect"), ("Failure", "an error named by its source"),
    ("Feed", "PushQueue"), ("Findings", "CheckResult"), ("Front", "Listener"), ("Holding", "SlotEpoch"),
    ("Hop", "ForwardTarget"), ("Introduction", "NodeInfo"), ("Leases", "Registrations"),
    ("Notice", "ApplyEvent"), ("Place", "Address, Position"),
    ("Presence", "BlockedClients"), ("Terms", "Options"), ("Trouble", "NotExecuted"),
    ("hand_over", "transfer_leadership"), ("is_guess", "is_speculative"), ("notice", "event"),
    ("notices", "events"), ("place", "address, index"), ("places", "addresses, indices"),
];

/// Released names stay: the end of a file's path, and what it may contain.
const RELEASED: &[(&str, &str)] = &[
    (".rs", "Listen { door"),
    (".rs", "label `door`"),
    (".rs", "ticket: request_id"),
    ("kv-node/src/error.rs", "door:"),
    ("peers/introduction.rs", "Place"),
    ("peers/introduction.rs", "places"),
    ("service/shards.rs", "notices"),
    ("wire/shards.rs", "notices"),
    (".rs", "response.notices"),
    ("replica/preference.rs", "heir = %"),
];

/// Beginnings of a doc comment that refer to the comment of another item.
const OPENINGS: [&str; 7] = ["as above", "the same", "that of", "those", "likewise", "ditto", "the reverse"];

/// Phrases of a doc comment that stand in for the name of a constant or a parameter.
const PLACEHOLDERS: [&str; 3] = ["so many", "so much", "so long"];

#[test]
fn names_and_comments_use_the_terms_of_the_field() {
    assert_none(&sources().iter().flat_map(private_words).collect::<Vec<_>>());
}

#[test]
fn doc_comments_stand_alone() {
    let all = [sources(), files("operator", "rs"), files("fuzz/src", "rs"), files("crates", "proto")];
    assert_none(&all.iter().flatten().flat_map(dependent_comments).collect::<Vec<_>>());
}

fn dependent_comments(source: &Source) -> Vec<String> {
    let marks: &[&str] = if source.path.ends_with(".proto") { &["//"] } else { &["///", "//!"] };
    let is_comment = |line: &str| marks.iter().any(|mark| line.starts_with(mark));
    let lines: Vec<(usize, &str)> = (1..).zip(source.text.lines().map(str::trim_start)).collect();
    let mut complaints = Vec::new();
    for comment in lines.chunk_by(|one, next| is_comment(one.1) && is_comment(next.1)) {
        let (number, first) = comment[0];
        if !is_comment(first) {
            continue;
        }
        let joined: String = comment.iter().map(|(_, line)| split_words(line)).collect();
        let text = format!(" {} ", joined.split_whitespace().collect::<Vec<_>>().join(" "));
        for opening in OPENINGS.iter().filter(|it| text.starts_with(&format!(" {it} "))) {
            complaints.push(format!("{}:{number}: `{opening}`: say what the item is", source.path));
        }
        for phrase in PLACEHOLDERS.iter().filter(|it| text.contains(&format!(" {it} "))) {
            complaints.push(format!("{}:{number}: `{phrase}`: name the quantity", source.path));
        }
    }
    complaints
}

fn private_words(source: &Source) -> Vec<String> {
    let mut text = without_strings(&source.text);
    for (_, released) in RELEASED.iter().filter(|(file, _)| source.path.ends_with(file)) {
        text = text.replace(released, "");
    }
    let is_in = |folder: &str| source.path.starts_with(folder);
    let is_store = is_in("crates/") && !LIBRARIES.into_iter().any(is_in);
    let words = if is_store { [WORDS, STORE_WORDS].concat() } else { WORDS.to_vec() };
    let whole_names = if is_store { NAMES } else { &[] };
    let mut complaints = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let (code, comment) = line.split_once("//").unwrap_or((line, ""));
        let names = code.replace(|letter: char| !letter.is_alphanumeric() && letter != '_', " ");
        for (text, refused, plural) in [
            (split_words(code), &words[..], "s"),
            (split_words(comment), &words[..], "s"),
            (names, whole_names, ""),
        ] {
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
    let count = |text: &str| private_words(&source("crates/new/a.rs", text)).len();
    for refused in ["MAX_TICKETS", "struct RedisDoor;", "// Calls under way.", "f('\"', \"\\\"\", place)"] {
        assert_eq!(count(refused), 1, "{refused}");
    }
    for allowed in ["their_tape", "// In place.", "f(\"a\ndoor\")", "NodeError::Listen { door, .. }"] {
        assert_eq!(count(allowed), 0, "{allowed}");
    }
}

#[test]
fn libraries_are_checked_without_the_words_of_the_store() {
    let count = |text: &str| private_words(&source("crates/raft-core/a.rs", text)).len();
    assert_eq!(["let ticket;", "let heir;"].map(count), [0, 1]);
}

#[test]
fn dependent_comments_are_found_across_lines() {
    let count = |text: &str| dependent_comments(&source("a.rs", text)).len();
    for refused in ["/// The same, sorted.", "f();\n  /// That of the map.", "/// After so\n/// many keys."] {
        assert_eq!(count(refused), 1, "{refused}");
    }
    for allowed in ["/// Delays.\n/// The same seed repeats them.", "/// Also many.", "f(\"so many\")"] {
        assert_eq!(count(allowed), 0, "{allowed}");
    }
}

fn source(path: &str, text: &str) -> Source {
    Source { path: path.to_owned(), text: text.to_owned() }
}
