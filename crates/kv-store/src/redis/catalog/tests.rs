//! The catalog finds each row by its name, and by no other.

use bytes::Bytes;
use kv_protocol::command::since::OLDEST_VERSION;
use kv_protocol::command::{Call, Program};
use kv_protocol::table::keys::use_names;

use super::*;
use crate::redis::spec::{container, missing};

fn words(line: &'static str) -> Vec<Bytes> {
    line.split(' ').map(Bytes::from).collect()
}

#[test]
fn names_are_found_in_any_case() {
    for row in rows() {
        let words: Vec<Bytes> =
            row.name.to_ascii_uppercase().split('|').map(|word| word.to_owned().into()).collect();
        let expected = (!row.command().has(MISSING)).then_some(row.id);
        assert_eq!(find(&&words[..]).map(|found| found.id), expected, "{}", row.name);
    }
    for name in [&b""[..], b"nosuch", b"config|get", b"eval\x7fro", b"gget", b"gt", &[b'a'; 1000]] {
        assert!(command(name).is_none(), "{name:?}");
    }
}

#[test]
fn a_name_with_another_byte_is_another_name() {
    for row in commands() {
        for (index, byte) in (0..row.name.len()).flat_map(|index| (0..=255).map(move |byte| (index, byte))) {
            let mut name = row.name.as_bytes().to_vec();
            name[index] = byte;
            let is_found = command(&name).is_some_and(|found| found.id == row.id);
            assert_eq!(is_found, name.eq_ignore_ascii_case(row.name.as_bytes()), "{name:?}");
        }
    }
}

#[test]
fn a_row_replaces_the_missing_command_of_its_name() {
    let declared = [container("xinfo"), plain("xinfo|stream key", help)];
    let absent = missing("", "xinfo xinfo|stream xinfo|groups hset", 0);
    let rows = link(declared.into_iter().chain(absent).collect());
    let found: Vec<_> = rows.iter().map(|row| (row.name, row.has(MISSING))).collect();
    let subcommands = [("xinfo|stream", false), ("xinfo|groups", true), ("xinfo|help", false)];
    assert_eq!(found, [&[("xinfo", false), ("hset", true)][..], &subcommands].concat());
}

#[test]
fn every_listed_row_has_a_summary() {
    for row in rows().iter().filter(|row| row.is_listed()) {
        assert!(row.summary.ends_with('.'), "{}", row.name);
    }
}

#[test]
fn every_command_of_clients_has_a_case_at_two_sizes() {
    let file = include_str!("../../../../../bench/complexity.txt");
    let cases = file.lines().skip_while(|line| *line != "[constant]").filter(|line| !line.starts_with('#'));
    let counted = cases.filter_map(|case| case.rsplit(';').next());
    let counted = counted.map(|command| words(command.trim_start_matches(['}', ' ', '!'])));
    let covered: Vec<_> = counted.filter_map(|words| find(&&words[..])).collect();
    let lacks_case = |row: &&Spec| !covered.iter().any(|case| case.id == row.id || case.command_id == row.id);
    let rows = rows().iter().filter(|row| !row.has(MISSING) && !row.command().has(MISSING | INTERNAL));
    let names: Vec<_> = rows.filter(lacks_case).map(|row| row.name).collect();
    assert!(names.is_empty(), "add a line to bench/complexity.txt for each of {names:?}");
}

#[test]
fn a_new_command_names_its_version() {
    let is_old = |row: &&Spec| !row.has(LOCAL | MISSING) && row.since == OLDEST_VERSION;
    let old = rows().iter().filter(is_old).count();
    assert_eq!(old, 278, "give the new row a version, the number of APPLICATION_VERSION");
}

#[test]
fn a_program_needs_the_version_of_its_commands() {
    let since = |line| Program::Single(Call { database: 0, words: words(line) }).since();
    assert_eq!(["GET lcs", "nosuch", "ONCE k 1 SET a b", "ONCE"].map(since), [OLDEST_VERSION; 4]);
}

#[test]
fn keys_are_found_with_their_uses() {
    for (line, expected) in [
        ("GET k", "1 RO access"),
        ("SET k get", "1 OW update"),
        ("SET k v NX GET", "1 RW access update"),
        ("SET k v IFEQ w", "1 RW access update"),
        ("DELEX k", "1 RM delete"),
        ("DELEX k IFEQ v", "1 RW access delete"),
        ("MSET a 1 b 2", "1 OW update, 3 OW update"),
        ("MSETEX 2 a 1 b 2 EX 9", "2 OW update, 4 OW update"),
        ("RENAME a b", "1 RW access delete, 2 OW update"),
        ("COPY a b DB 1", "1 RO access, 2 OW update"),
        ("BITOP AND a b c", "2 OW update, 3 RO access, 4 RO access"),
        ("BITFIELD a GET u8 0", "1 RO access"),
        ("BITFIELD a GET u8 0 SET u8 0 1", "1 RW access update"),
        ("MEMORY USAGE a SAMPLES 1", "2 RO"),
        ("EVAL code 2 a b c", "3 RW access update, 4 RW access update"),
        ("EVAL_RO code 1 a", "3 RO access"),
        ("EVAL code 3 a b", ""),
        ("EVAL code -1 a b", ""),
        ("EVAL code", ""),
        ("GET", ""),
        ("OBJECT HELP", ""),
    ] {
        let words = &words(line)[..];
        let text = |(index, uses)| format!("{index} {}", use_names(uses).collect::<Vec<_>>().join(" "));
        let keys: Vec<String> = find(&words).unwrap().keys_of(&words).map(text).collect();
        assert_eq!(keys.join(", "), expected, "{line}");
    }
}
