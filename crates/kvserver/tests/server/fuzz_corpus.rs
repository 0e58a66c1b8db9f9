//! Every input of the fuzz targets' corpus, without a fuzzer.
// Shared with the fuzz targets, which use all of it.
#![allow(unreachable_pub, missing_docs)]

use std::fs;
use std::path::Path;

use crate::support::memory;

#[path = "../../../../fuzz/src/store.rs"]
mod store;

/// Gives each input of a target's corpus to the target.
fn replay(target: &str, body: fn(&[u8])) {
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

#[test]
fn redis_clients_may_send_anything() {
    replay("redis", store::redis);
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
