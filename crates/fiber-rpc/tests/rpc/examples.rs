//! The examples work.
// Their command lines are not used here.
#![allow(dead_code, unreachable_pub, missing_docs, clippy::unwrap_used)]

#[path = "../../examples/chat.rs"]
mod chat_room;
#[path = "../../examples/file_transfer.rs"]
mod file_transfer;
#[path = "../../examples/friend_rpc.rs"]
mod friend_rpc;
#[path = "../../examples/pool_health.rs"]
mod pool_health;

use crate::support::{run, simulate};

#[test]
fn friends_are_listed_and_an_error_says_why() {
    run(1, || {
        let friends = friend_rpc::demonstrate(1000).unwrap();
        assert_eq!(friends, ["gao yang", "liu hong", "wang shuo"]);
        let error = friend_rpc::demonstrate(0).unwrap_err();
        assert!(error.contains("user 0 has no friends"), "{error}");
    });
}

#[test]
fn transfer_that_broke_off_goes_on_where_it_ended_and_arrives_as_it_was_sent() {
    run(2, || {
        let folder = tempfile::tempdir().unwrap();
        let report = file_transfer::demonstrate(folder.path(), 5_000_000).unwrap();
        assert!(report.broken.starts_with("stopped at 2"), "{report:?}");
        assert!(report.resumed.began_at > 0 && report.resumed.began_at < 5_000_000, "{report:?}");
        assert_eq!((report.fetched.began_at, report.fetched.size), (0, 5_000_000));
        assert!(report.same, "{report:?}");
        assert!(report.refusal.contains("begin anew"), "{report:?}");
    });
}

#[test]
fn large_and_small_calls_share_one_connection_of_a_pool() {
    run(1, || {
        let lines = pool_health::call_through_a_pool(&[10_000_000]).unwrap();
        assert_eq!(lines, ["10000000 bytes came back unchanged", "connections for 1000 calls: 1"]);
    });
}

#[test]
fn channel_goes_through_the_states_that_the_manual_shows() {
    crate::support::simulation(1).run(|| {
        let output = pool_health::watch_a_channel().unwrap().join("\n");
        let manual = include_str!("../../docs/rpc.md");
        assert!(manual.contains(&format!("calls: 1\n{output}\n```")), "{output}");
    });
}

#[test]
fn member_that_does_not_read_misses_messages_and_delays_no_other() {
    simulate(|| {
        let report = chat_room::demonstrate(5, 200).unwrap();
        assert_eq!(report.heard, [1000; 5], "each member that reads gets all messages: {report:?}");
        let (heard, missed) = report.slow;
        assert!(missed > 0, "there was too little to miss: {report:?}");
        assert_eq!(heard + missed, report.said, "what was missed is counted: {report:?}");
    });
}
