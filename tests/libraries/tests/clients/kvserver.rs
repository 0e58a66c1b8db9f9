//! Drives kvserver's Redis port with the `redis` crate: as any program does, and from fibers, so
//! that client and server both run on fibers, in separate runtimes.

use std::collections::HashMap;

use moon_library_tests::descriptors;
use moon_library_tests::side_by_side::{Comparison, Fibers};
use moon_library_tests::work::redis::{connect, pipeline, set_count_and_get};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};
use redis::Commands;

#[test]
fn the_redis_crate_on_fibers_works_against_our_own_server() {
    let _turn = crate::alone();
    const CLIENTS: usize = 300;
    if !descriptors::allow(CLIENTS as u64 + 200) {
        return;
    }
    let cluster = Cluster::start(&Options::nodes(1));
    let url = format!("redis://{}/", cluster.addresses(0).resp);
    let at = url.clone();
    let work = move |number| set_count_and_get(&at, number);
    let comparison = Comparison::run("redis crate, kvserver", Fibers::on(1), CLIENTS, work);
    println!("{comparison}");
    assert!(comparison.fibers.threads < 20, "fibers became threads: {comparison:?}");
    let all: usize = connect(&url).unwrap().get("all").unwrap();
    assert_eq!(all, 2 * CLIENTS, "fibers and threads counted every client once");
}

#[test]
fn pipelines_of_fibers_keep_their_answers_apart_at_our_own_server() {
    let _turn = crate::beside_others();
    let cluster = Cluster::start(&Options::nodes(1));
    let url = format!("redis://{}/", cluster.addresses(0).resp);
    Fibers::on(1).run(20, move |number| pipeline(&url, number));
}

#[test]
fn the_redis_crate_works_unchanged() {
    let _turn = crate::beside_others();
    let cluster = Cluster::start(&Options::nodes(1));
    let url = format!("redis://{}/1", cluster.addresses(0).resp);
    let mut connection = connect(&url).unwrap();
    let () = connection.set("a", 1).unwrap();
    assert_eq!(connection.get::<_, i64>("a").unwrap(), 1);
    assert_eq!(connection.incr::<_, _, i64>("a", 41).unwrap(), 42);
    assert_eq!(connection.get::<_, Option<String>>("none").unwrap(), None);
    assert_eq!(connection.append::<_, _, u64>("text", "abc").unwrap(), 3);
    assert_eq!(connection.del::<_, u64>(&["a", "none"]).unwrap(), 1);
    assert!(connection.exists::<_, bool>("text").unwrap());
    let () = connection.mset(&[("x", "1"), ("y", "2")]).unwrap();
    assert_eq!(connection.mget::<_, Vec<Option<i64>>>(&["x", "y", "z"]).unwrap(), [Some(1), Some(2), None]);
    let pipeline: (String, i64, Option<String>) = redis::pipe()
        .set("p", "q")
        .ignore()
        .get("p")
        .incr("n", 7)
        .get("none")
        .query(&mut connection)
        .unwrap();
    assert_eq!(pipeline, ("q".into(), 7, None));
    let mut keys: Vec<String> = connection.scan::<String>().unwrap().map(Result::unwrap).collect();
    keys.sort();
    assert_eq!(keys, ["n", "p", "text", "x", "y"]);

    let mut connection = connect(&format!("{url}?protocol=resp3")).unwrap();
    assert_eq!(connection.get::<_, String>("p").unwrap(), "q");
    assert_eq!(connection.get::<_, Option<String>>("none").unwrap(), None);
    let config: HashMap<String, String> =
        redis::cmd("CONFIG").arg("GET").arg("appendonly").query(&mut connection).unwrap();
    assert_eq!(config["appendonly"], "yes");
}

#[test]
fn the_redis_crate_sees_the_code_of_a_cluster_without_a_leader() {
    let _turn = crate::beside_others();
    // One node of three elects no leader.
    let mut cluster = Cluster::prepare(&Options::nodes(3).set("request_timeout_ms", 300));
    cluster.start_node(0);
    cluster.wait_for_answer(0);
    let mut connection = connect(&format!("redis://{}/", cluster.addresses(0).resp)).unwrap();
    let mut refusal = || connection.get::<_, String>("a").unwrap_err();
    // A node answers before it has read its directory.
    wait_until("the end of the start", TIMEOUT, || refusal().code() != Some("LOADING"));
    let refused = refusal();
    assert_eq!(refused.code(), Some("CLUSTERDOWN"), "{refused}");
}
