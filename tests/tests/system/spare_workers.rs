//! With many workers and large batches, the executor, apply and the writers to the peers run on
//! threads of their own. A simulation has one thread, so only processes show their races.

use moon_testkit::resp::{Client, Reply};
use moon_tests::cluster::{Cluster, Options};

const CLIENTS: usize = 4;
const ROUNDS: i64 = 12;

/// The times that one pipeline has each of its commands.
const DEPTH: i64 = 150;

/// Counts in a string and in a field of a hash that all clients share, and replaces a long value.
fn count(mut client: Client, name: &str) {
    let page = format!("page:{name}");
    for round in 0..ROUNDS {
        let numbers = round * DEPTH + 1..=(round + 1) * DEPTH;
        let values = Vec::from_iter(numbers.clone().map(|number| format!("{number:2000}")));
        let (name, page) = (name.as_bytes(), page.as_bytes());
        let commands = Vec::from_iter(values.iter().flat_map(|value| {
            [
                vec![b"INCR".as_slice(), name],
                vec![b"HINCRBY".as_slice(), b"shared", name, b"1"],
                vec![b"SET".as_slice(), page, value.as_bytes(), b"EX", b"3600"],
                vec![b"GET".as_slice(), page],
            ]
        }));
        let replies = client.pipeline(&Vec::from_iter(commands.iter().map(Vec::as_slice))).unwrap();
        for ((number, value), replies) in numbers.zip(&values).zip(replies.chunks(4)) {
            let counted = Reply::Integer(number);
            assert_eq!(replies, [counted.clone(), counted, Reply::Simple("OK".into()), Reply::bulk(value)]);
        }
    }
}

#[test]
fn large_pipelines_get_exact_replies_and_all_nodes_agree() {
    let mut cluster = Cluster::start(&Options::nodes(3).set("workers", 8));
    let leader = cluster.wait_for_leader();
    // The hash is large, so the executor edits it in place.
    let fields = Vec::from_iter((0..2000).map(|number| number.to_string()));
    let words = Vec::from_iter(["HSET", "shared"].into_iter().chain(fields.iter().map(String::as_str)));
    assert_eq!(cluster.client(leader).call(&words).unwrap(), Reply::Integer(1000));
    std::thread::scope(|scope| {
        for index in 0..CLIENTS {
            let client = cluster.client((leader + index) % 3);
            scope.spawn(move || count(client, &format!("client{index}")));
        }
    });
    cluster.wait_for_agreement();
    for (node, index) in (0..3).flat_map(|node| (0..CLIENTS).map(move |index| (node, index))) {
        let field = cluster.client(node).call(&["HGET", "shared", &format!("client{index}")]).unwrap();
        assert_eq!(field.string(), (ROUNDS * DEPTH).to_string());
    }
}
