//! Batches of a leader in the simulator. The workloads of `tests/simulation` add real connections.

use bytes::BytesMut;
use fiber_runtime::JoinHandle;
use fiber_runtime::sim::Sim;
use kv_protocol::command::{APPLICATION_VERSION, Reply};
use kv_store::redis;

use super::*;
use crate::group::testing::Network;
use crate::resp::decode::{self, Decoder};

const TIMEOUT: Duration = Duration::from_secs(2);

type Connection = JoinHandle<Option<(Combined, Option<Answer>)>>;

fn combiner(node: &Arc<Group>) -> Arc<Combiner> {
    Combiner::new(node, Limits { value_bytes: 100, ..Limits::default() }, 1 << 20)
}

/// Runs a test with the leader of three nodes, and with batches that gather for a while.
fn with_leader(test: fn(&Arc<Network>, &Arc<Combiner>)) {
    let gathers = |choice: &u64| {
        kv_store::tunable::CHOICE.set(Some(*choice));
        let is_wide = MAX_COMMANDS.get() > 100 && REPLY_BYTES.get() > 1000;
        is_wide && MIN_EXPECTED.get() == 0 && GATHERING_MICROS.get() > 0
    };
    (0..).find(gathers).unwrap();
    Sim::new(1).run(move || {
        let network = Network::start(1, APPLICATION_VERSION, 0);
        time::sleep(TIMEOUT);
        test(&network, &combiner(&network.nodes().into_iter().find(|node| node.leads()).unwrap()));
        network.stop();
    });
}

/// Starts a connection with one command.
fn send(combiner: &Arc<Combiner>, line: &str) -> Connection {
    let mut batch = decode::Batch::default();
    let mut input = BytesMut::from(format!("{line}\r\n").as_str());
    Decoder::new(decode::Limits::default()).decode(&mut input, &mut batch).unwrap();
    let spec = redis::find(&batch.request(0)).unwrap();
    let command = batch.checked(0, spec.id, spec.request_flags(), 0);
    let combiner = Arc::clone(combiner);
    fiber_runtime::spawn(move || {
        let waiter = Waiter::for_this_fiber();
        let combined = combiner.execute(batch.input(), &command, &waiter, || TIMEOUT);
        combined.map(|combined| (combined, waiter.answer.take()))
    })
}

fn answer(connection: Connection) -> Answer {
    let Some((Combined::Answered, Some(answer))) = connection.join().unwrap() else {
        panic!("it has no answer")
    };
    answer
}

/// Returns whether the batch of a command that it has not executed has failed.
fn has_failed(connection: Connection) -> bool {
    let Some((Combined::NotExecuted { has_failed, .. }, None)) = connection.join().unwrap() else {
        panic!("it was executed, or has joined no batch")
    };
    has_failed
}

fn open_commands() -> [usize; 2] {
    time::sleep(Duration::from_micros(1));
    OPEN.with_borrow(|open| open.each_ref().map(|batch| batch.upgrade().map_or(0, |batch| batch.len())))
}

#[test]
fn each_connection_gets_its_own_reply_also_if_the_first_one_is_killed() {
    with_leader(|_, leader| {
        let first = send(leader, "set other 1");
        assert_eq!(open_commands(), [0, 1]);
        let writes = Vec::from_iter((0..20).map(|n| send(leader, &format!("incrby key{n} {n}"))));
        let [wrong, read] = ["incrby key0 x", "get nothing"].map(|line| send(leader, line));
        assert_eq!(open_commands(), [1, 22]);
        first.fiber().cancel();

        assert_eq!(answer(read), Ok(Reply::Null));
        assert!(matches!(answer(wrong), Ok(Reply::Error(_))));
        (0..).zip(writes).for_each(|(n, write)| assert_eq!(answer(write), Ok(Reply::Integer(n))));
        let reads = Vec::from_iter((0..20).map(|n| send(leader, &format!("get key{n}"))));
        (0..).zip(reads).for_each(|(n, read)| assert_eq!(answer(read), Ok(Reply::text(format!("{n}")))));
    });
}

#[test]
fn a_full_batch_is_followed_by_another_one() {
    with_leader(|_, leader| {
        let count = MAX_COMMANDS.get() as i64 + 5;
        let writes = Vec::from_iter((0..count).map(|_| send(leader, "incr key")));
        assert_eq!(open_commands(), [0, 5]);
        let replies = Vec::from_iter(writes.into_iter().map(answer));
        assert!((1..=count).all(|number| replies.contains(&Ok(Reply::Integer(number)))), "{replies:?}");
    });
}

#[test]
fn slow_reads_scripts_commands_beyond_a_limit_and_followers_stay_alone() {
    with_leader(|network, leader| {
        let too_long = format!("set key {}", "x".repeat(101));
        for line in ["keys *", "lrange list 0 -1", "eval return 0", &too_long] {
            assert!(send(leader, line).join().unwrap().is_none(), "{line}");
        }
        let follower = network.nodes().into_iter().find(|node| !node.leads()).unwrap();
        assert!(send(&combiner(&follower), "get key").join().unwrap().is_none());
    });
}

#[test]
fn commands_behind_a_large_reply_are_left_to_their_connections() {
    with_leader(|_, leader| {
        let large = kv_protocol::command::Call {
            database: 0,
            words: vec!["set".into(), "large".into(), vec![0; REPLY_BYTES.get()].into()],
        };
        leader
            .group
            .execute(&[Program::Single(large)], RequestOptions::until(time::now() + TIMEOUT))
            .unwrap();
        let first = send(leader, "getdel large");
        assert_eq!(open_commands(), [0, 1]);
        assert!(!has_failed(send(leader, "set key 1")));
        assert_eq!(answer(first), Ok(Reply::Bulk(vec![0; REPLY_BYTES.get()].into())));
        assert_eq!(answer(send(leader, "get key")), Ok(Reply::Null));
    });
}

#[test]
fn without_a_majority_writes_have_an_unknown_outcome_and_reads_are_not_executed() {
    with_leader(|network, leader| {
        assert_eq!(answer(send(leader, "incr key")), Ok(Reply::Integer(1)));
        *network.cut_off.lock().unwrap() = Some(leader.group.id());
        let writes = ["incr key", "incr other"].map(|line| send(leader, line));
        assert!(has_failed(send(leader, "get key")));
        for write in writes {
            assert!(matches!(answer(write), Err(Error::OutcomeUnknown { .. })));
        }
    });
}
