//! Every input of the fuzz targets' corpus, without a fuzzer.
// Shared with the fuzz targets, which use all of it.
#![allow(unreachable_pub, missing_docs, dead_code)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use kv_protocol::table::flags::INTERNAL;

#[path = "../../../../fuzz/src/node.rs"]
mod node;
#[path = "../../../../fuzz/src/store.rs"]
mod store;

/// Gives each input of a target's corpus to the target.
fn replay(target: &str, mut body: impl FnMut(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target);
    let mut inputs = 0;
    for entry in fs::read_dir(&folder).expect("the corpus is part of the tree") {
        let path = entry.expect("the folder can be read").path();
        println!("{}", path.display());
        body(&fs::read(&path).expect("an input can be read"));
        inputs += 1;
    }
    assert!(inputs >= 10, "only {inputs} inputs in {}", folder.display());
}

/// A fuzzer varies what its corpus reaches, and seldom finds a valid command by itself.
#[test]
fn redis_clients_may_send_anything_and_the_corpus_executes_every_command_with_keys() {
    // The Redis port does not offer the internal commands of the tools.
    let offered = kv_store::redis::rows().iter().filter(|row| !row.has(INTERNAL));
    let with_keys = offered.filter(|row| !row.key_specs.is_empty());
    let mut missing: BTreeSet<&str> = with_keys.map(|row| row.name).collect();
    println!("{} commands have keys", missing.len());
    assert!(missing.len() > 200, "{missing:?}");
    replay("redis", |input| {
        let statistics = store::redis_statistics(input);
        for (name, figures) in
            statistics.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.rsplit_once(':'))
        {
            let figure =
                |key| figures.split(',').find_map(|pair| pair.strip_prefix(key)?.parse::<u64>().ok());
            if figure("calls=").unwrap() > figure("failed_calls=").unwrap() {
                missing.remove(name);
            }
        }
    });
    assert!(missing.is_empty(), "no input in fuzz/corpus/redis executes these without an error: {missing:?}");
}

#[test]
fn the_first_client_waits_while_the_second_has_its_turn() {
    let input = b"\x07BLPOP list 0\r\nGET a\r\n~~\r\nRPUSH list x\r\n";
    assert!(store::redis_statistics(input).contains("cmdstat_get:calls=1,"));
}

#[test]
fn http_clients_may_send_anything() {
    replay("web", store::web);
}

#[test]
fn conf_files_may_contain_anything() {
    replay("conf", store::conf);
}

#[test]
fn files_and_flags_of_redis_may_contain_anything() {
    replay("redis_conf", store::redis_conf);
}

#[test]
fn a_master_may_send_anything() {
    replay("master", store::master);
}

#[test]
fn append_only_files_may_contain_anything() {
    replay("append_only", store::append_only);
}

#[test]
fn an_archive_may_contain_anything() {
    replay("archive", store::archive);
}
