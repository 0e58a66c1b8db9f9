//! The clerk against a server that loses replies, refuses, and forgets.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Server, ServerHandle, Status};
use fiber_runtime::sim::Host;
use fiber_runtime::sync::Mutex;
use fiber_runtime::{JoinHandle, Runtime, time};
use kv_protocol::command::{
    Command, CommandError, Error, Refusal, Reply, Request, Response, Write, decode_requests, encode_answers,
};
use kv_protocol::wire::proto::{
    ChangeMemberRequest, ExecuteRequest, ExecuteResponse, Kv, KvMembers, KvMembersServer, KvServer, KvStream,
    KvStreamServer, ListMembersRequest, MemberList, StatusRequest, StatusResponse, TransferRequest,
    TransferResponse,
};
use kv_store::machine::KvMachine;

use super::{Attempts, Clerk, ClerkConfig, ClerkError, Operation, Transaction};
use crate::testing::simulation;

/// What happens to one call.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// It is executed, and its reply is lost.
    LoseReply,
    /// It is not executed, and the caller cannot know.
    LoseCall,
    /// It is refused.
    Refuse(Refusal),
    /// All sessions are gone before it is executed.
    Forget,
    /// Only its first request is started.
    Stop,
    /// It is refused as a whole, as for a user without the rights for one request.
    Deny,
    /// Its reply comes after a second.
    Delay,
}

/// A cluster of one, without a log.
struct Fake {
    state: Mutex<State>,
    /// Said to be the leader; empty if unknown.
    leader: String,
}

struct State {
    machine: KvMachine,

    faults: VecDeque<Fault>,
    writes: Vec<Request>,
    /// The number of requests in each call.
    calls: Vec<usize>,
}

struct Service(Arc<Fake>);

impl Kv for Service {
    fn execute(&self, _cx: &CallContext, request: ExecuteRequest) -> Result<ExecuteResponse, Status> {
        let mut batch = decode_requests(request.batch).unwrap();
        let mut guard = self.0.state.lock();
        let state = &mut *guard;
        state.calls.push(batch.len());
        let fault = state.faults.pop_front();
        let mut answers = Vec::new();
        match fault {
            Some(Fault::LoseCall) => return Err(Status::application("lost")),
            Some(Fault::Refuse(reason)) => {
                answers.resize(batch.len(), Err(Error::refused(reason)));
                return Ok(ExecuteResponse {
                    answers: encode_answers(&answers),
                    leader: self.0.leader.clone(),
                });
            }
            Some(Fault::Forget) => state.machine = KvMachine::new(),
            Some(Fault::Stop) => batch.truncate(1),
            Some(Fault::Deny) => return Err(Status::invalid_argument("denied")),
            Some(Fault::LoseReply | Fault::Delay) | None => {}
        }
        for request in batch {
            match &request {
                Request::Write(command) => {
                    let outcome = state.machine.execute(1, |batch| batch.execute_write(command.clone()));
                    answers.push(Ok(Response::Written(outcome)));
                    state.writes.push(request);
                }
                Request::Read(read) => {
                    answers.push(Ok(Response::Read(state.machine.store().read(read))));
                }
            }
        }
        drop(guard);
        if let Some(Fault::Delay) = fault {
            time::sleep(Duration::from_secs(1));
        }
        if let Some(Fault::LoseReply) = fault {
            return Err(Status::application("lost"));
        }
        Ok(ExecuteResponse { answers: encode_answers(&answers), leader: self.0.leader.clone() })
    }

    fn status(&self, _cx: &CallContext, _request: StatusRequest) -> Result<StatusResponse, Status> {
        Err(Status::application("a fake has no status"))
    }
}

impl KvStream for Service {
    fn execute(
        &self,
        cx: &CallContext,
        request: ExecuteRequest,
        replies: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        replies.send(&Kv::execute(self, cx, request)?)
    }
}

fn serve(faults: &[Fault], leader: Option<SocketAddr>) -> (Arc<Fake>, ServerHandle) {
    let state = State {
        machine: KvMachine::new(),
        faults: faults.iter().copied().collect(),
        writes: Vec::new(),
        calls: Vec::new(),
    };
    let leader = leader.map(|leader| leader.to_string()).unwrap_or_default();
    let fake = Arc::new(Fake { state: Mutex::new(state), leader });
    let service = || Service(Arc::clone(&fake));
    let server = Server::builder().service(KvServer::new(service())).service(KvStreamServer::new(service()));
    let server = server.bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
    (fake, server)
}

/// Only a fault causes a retry, and a stall does not: the tests count the calls.
fn config(timeout_ms: u64) -> ClerkConfig {
    let timeout = Duration::from_millis(timeout_ms);
    ClerkConfig { timeout, attempt_timeout: timeout, ..ClerkConfig::default() }
}

fn in_runtime(test: impl FnOnce() + Send + 'static) {
    let runtime = crate::runtime::start(Runtime::builder().workers(2)).unwrap();
    runtime.block_on(test);
    runtime.stop(Duration::from_secs(5));
}

fn in_simulation(test: impl FnOnce() + Send + 'static) {
    simulation(1).hooks(false).run(move || Host::new("both").spawn(test).join().unwrap());
}

/// Runs `test` with a clerk of a server with these faults.
fn with_clerk(faults: &'static [Fault], test: impl FnOnce(&Clerk, &Fake) + Send + 'static) {
    in_runtime(move || {
        let (fake, server) = serve(faults, None);
        let clerk = Clerk::new(vec![server.local_addr()], config(10_000)).unwrap();
        test(&clerk, &fake);
        server.shutdown(time::now() + Duration::from_secs(1));
    });
}

#[test]
fn operations_give_what_the_store_gives() {
    with_clerk(&[], |clerk, _| {
        assert_eq!(clerk.get("k"), Ok(None));
        clerk.put("k", "a").unwrap();
        assert_eq!(clerk.append("k", "bc"), Ok(3));
        assert_eq!(clerk.get("k"), Ok(Some(Bytes::from("abc"))));
        assert_eq!(clerk.compare_and_swap("k", None, "x"), Ok((false, Some(Bytes::from("abc")))));
        assert_eq!(clerk.increment("k", 1), Err(ClerkError::Rejected(CommandError::NotAnInteger)));
        assert_eq!(clerk.increment("n", 5), Ok(5));
        let page = clerk.scan("", None, 10, false).unwrap();
        assert_eq!(page.entries.len(), 2);
        assert_eq!(clerk.delete(vec![Bytes::from("k"), Bytes::from("z")]), Ok(1));
    });
}

#[test]
fn a_write_whose_reply_was_lost_is_applied_once() {
    with_clerk(&[Fault::LoseReply, Fault::LoseReply, Fault::LoseCall, Fault::LoseReply], |clerk, fake| {
        assert_eq!(clerk.append("k", "a"), Ok(1));
        assert_eq!(clerk.append("k", "b"), Ok(2));
        let state = fake.state.lock();
        let sequences: Vec<u64> = state
            .writes
            .iter()
            .map(|request| match request {
                Request::Write(command) => command.session.expect("clerks use sessions").sequence,
                Request::Read(_) => unreachable!(),
            })
            .collect();
        assert!(sequences.is_sorted(), "{sequences:?}");
        assert!(sequences.len() > 3, "{sequences:?}");
    });
}

#[test]
fn a_transaction_whose_reply_was_lost_is_executed_once() {
    with_clerk(&[Fault::LoseReply, Fault::LoseReply, Fault::LoseCall, Fault::LoseReply], |clerk, _| {
        let add = || Transaction::new().when_missing("stop").then(Operation::increment("n", 1));
        for number in 1..=3 {
            let outcome = clerk.transact(add().then(Operation::revision("n"))).unwrap();
            let revision = Reply::Integer(outcome.revision as i64);
            assert_eq!((outcome.holds, outcome.replies), (true, vec![Reply::Integer(number), revision]));
        }
        let failed = clerk.batch(vec![Operation::put("k", "v"), Operation::increment("k", 1)]).unwrap_err();
        assert!(
            matches!(&failed, ClerkError::Invalid { message } if message.contains("operation 2")),
            "{failed}"
        );
        assert_eq!(clerk.get("k"), Ok(None));
    });
}

#[test]
fn refusals_are_tried_again() {
    let faults = &[Fault::Refuse(Refusal::NoLeader), Fault::Refuse(Refusal::Overloaded)];
    with_clerk(faults, |clerk, fake| {
        clerk.put("k", "a").unwrap();
        assert_eq!(fake.state.lock().writes.len(), 2, "a session and a put");
    });
}

#[test]
fn a_session_that_was_evicted_between_writes_is_replaced() {
    with_clerk(&[], |clerk, fake| {
        clerk.put("k", "a").unwrap();
        fake.state.lock().faults.push_back(Fault::Forget);
        clerk.put("k", "b").unwrap();
        assert_eq!(clerk.get("k"), Ok(Some(Bytes::from("b"))));
    });
}

#[test]
fn a_session_that_was_evicted_between_attempts_leaves_the_outcome_unknown() {
    with_clerk(&[], |clerk, fake| {
        clerk.put("k", "a").unwrap();
        fake.state.lock().faults.extend([Fault::LoseReply, Fault::Forget]);
        assert!(matches!(clerk.append("k", "b"), Err(ClerkError::OutcomeUnknown { .. })));
    });
}

#[test]
fn an_error_at_the_deadline_says_whether_the_outcome_is_unknown() {
    in_simulation(|| {
        let (_, server) = serve(&[Fault::Refuse(Refusal::NoLeader); 1_000], None);
        let clerk = Clerk::new(vec![server.local_addr()], config(150)).unwrap();
        assert!(matches!(clerk.put("k", "a"), Err(ClerkError::NotAppended { .. })));
        assert!(matches!(clerk.get("k"), Err(ClerkError::NotAppended { .. })));

        let (fake, server) = serve(&[], None);
        let clerk = Clerk::new(vec![server.local_addr()], config(150)).unwrap();
        clerk.put("k", "a").unwrap();
        fake.state.lock().faults.extend([Fault::LoseCall; 1_000]);
        assert!(matches!(clerk.put("k", "b"), Err(ClerkError::OutcomeUnknown { .. })));
        assert!(matches!(clerk.get("k"), Err(ClerkError::NotAppended { .. })));
    });
}

#[test]
fn a_write_to_a_cluster_that_does_not_answer_is_not_done() {
    in_runtime(|| {
        // Bound and closed again: the port has no listener.
        let free = std::net::TcpListener::bind("127.0.0.2:0").unwrap().local_addr().unwrap();
        let clerk = Clerk::new(vec![free], config(200)).unwrap();
        assert!(matches!(clerk.put("k", "a"), Err(ClerkError::NotAppended { .. })));
    });
}

#[test]
fn an_attempt_that_the_deadline_cuts_short_does_not_hide_the_cause() {
    simulation(1).run(|| {
        let timeout = Duration::from_secs(1);
        let mut attempts = Attempts {
            deadline: time::now() + timeout,
            backoff: timeout,
            max_backoff: timeout,
            nodes: 1,
            silent: 0,
            reason: String::new(),
            extension: None,
        };
        attempts.note("no leader".to_owned());
        attempts.note_silence("refused".to_owned());
        time::sleep(timeout);
        attempts.note_silence("timed out".to_owned());
        assert_eq!(attempts.reason, "refused");
        attempts.reason.clear();
        attempts.note_silence("timed out".to_owned());
        assert_eq!(attempts.reason, "timed out");
    });
}

#[test]
fn a_clerk_that_knows_many_nodes_finds_the_one_that_runs_quickly() {
    simulation(1).run(|| {
        let millis = Duration::from_millis;
        let mut attempts = Attempts {
            deadline: time::now() + millis(60_000),
            backoff: millis(4),
            max_backoff: millis(200),
            nodes: 8,
            silent: 0,
            reason: String::new(),
            extension: None,
        };
        let mut pause = |has_answered| {
            let before = time::now();
            let note = if has_answered { Attempts::note } else { Attempts::note_silence };
            note(&mut attempts, String::new());
            assert!(attempts.pause());
            time::now() - before
        };
        assert!((0..8).all(|_| pause(false) <= millis(4)), "the first round");
        assert!((0..8).all(|_| (millis(4)..=millis(8)).contains(&pause(false))), "the second round");
        let refused: Vec<Duration> = (0..4).map(|_| pause(true)).collect();
        assert!(refused.is_sorted() && refused[3] >= millis(64), "{refused:?}");
    });
}

#[test]
fn the_leader_is_learned_and_asked_first() {
    in_runtime(|| {
        let (leader, server) = serve(&[], None);
        let refusals = &[Fault::Refuse(Refusal::NotLeader); 1_000];
        let (_, follower) = serve(refusals, Some(server.local_addr()));
        let clerk = Clerk::new(vec![follower.local_addr()], config(5_000)).unwrap();
        clerk.put("k", "a").unwrap();
        assert_eq!(leader.state.lock().writes.len(), 2, "a session and a put");
    });
}

#[test]
fn writes_of_many_fibers_use_sessions_of_their_own() {
    with_clerk(&[Fault::LoseReply, Fault::LoseCall, Fault::LoseReply], |clerk, fake| {
        let fibers: Vec<_> = (0..20)
            .map(|_| {
                let clerk = clerk.clone();
                fiber_runtime::spawn(move || {
                    for _ in 0..10 {
                        clerk.increment("n", 1).unwrap();
                    }
                })
            })
            .collect();
        for fiber in fibers {
            fiber.join().unwrap();
        }
        assert_eq!(clerk.get("n"), Ok(Some(Bytes::from("200"))));
        assert!(fake.state.lock().machine.summary().sessions <= 20);
    });
}

/// Has `count` fibers of this worker each increment one key, and returns the sorted results.
fn increment_at_once(clerk: &Clerk, count: usize) -> Vec<i64> {
    let fibers = Vec::from_iter((0..count).map(|_| start_increment(clerk, "n".to_owned())));
    let mut sums = Vec::from_iter(fibers.into_iter().map(|fiber| fiber.join().unwrap()));
    sums.sort_unstable();
    sums
}

fn start_increment(clerk: &Clerk, key: String) -> JoinHandle<i64> {
    let clerk = clerk.clone();
    fiber_runtime::spawn_local(move || clerk.increment(key, 1).unwrap())
}

/// Runs `test` on one worker, with a clerk that has `sessions` idle sessions.
fn with_sessions(sessions: usize, test: impl FnOnce(&Clerk, &Fake) + Send + 'static) {
    in_simulation(move || {
        let (fake, server) = serve(&[], None);
        let clerk = Clerk::new(vec![server.local_addr()], config(5_000)).unwrap();
        increment_at_once(&clerk, sessions);
        clerk.delete(vec!["n".into()]).unwrap();
        assert_eq!(fake.state.lock().machine.summary().sessions, sessions as u64);
        fake.state.lock().calls.clear();
        test(&clerk, &fake);
    });
}

#[test]
fn concurrent_writes_share_calls_and_are_applied_once_through_each_fault() {
    let refusal = Fault::Refuse(Refusal::NoLeader);
    for fault in [Fault::Delay, Fault::LoseReply, Fault::LoseCall, refusal, Fault::Stop, Fault::Deny] {
        with_sessions(600, move |clerk, fake| {
            fake.state.lock().faults.extend([fault; 2]);
            assert_eq!(increment_at_once(clerk, 600), Vec::from_iter(1..=600), "{fault:?}");
            let calls = fake.state.lock().calls.clone();
            assert!(calls[0] > 1 && calls.iter().all(|requests| *requests <= 256), "{fault:?}: {calls:?}");
        });
    }
}

#[test]
fn writes_outlive_the_fiber_that_sends_their_call() {
    with_sessions(10, |clerk, fake| {
        fake.state.lock().faults.extend([Fault::Delay; 10]);
        fake.state.lock().writes.clear();
        let mut fibers = Vec::from_iter((0..10).map(|key| start_increment(clerk, key.to_string())));
        time::sleep(Duration::from_millis(500));
        let state = fake.state.lock();
        let first_shared = state.calls.iter().position(|requests| *requests > 1).unwrap();
        let Request::Write(Command { write: Write::Increment { key, .. }, .. }) = &state.writes[first_shared]
        else {
            unreachable!()
        };
        fibers.remove(str::from_utf8(key).unwrap().parse().unwrap()).fiber().cancel();
        drop(state);
        assert!(fibers.into_iter().all(|fiber| fiber.join().unwrap() == 1));
        assert!(fake.state.lock().writes.len() > 10, "no write is sent again");
    });
}

#[test]
fn a_write_does_not_try_each_of_many_evicted_sessions() {
    with_sessions(600, |clerk, fake| {
        fake.state.lock().faults.push_back(Fault::Forget);
        assert_eq!(clerk.increment("n", 1), Ok(1));
        assert_eq!(fake.state.lock().calls, [1, 1, 1], "a refusal, a session and the write");
    });
}

/// Takes a minute for a change, and this time for a list.
struct SlowMembers(Duration);

impl KvMembers for SlowMembers {
    fn list(&self, _: &CallContext, _: ListMembersRequest) -> Result<MemberList, Status> {
        time::sleep(self.0);
        Ok(MemberList::default())
    }

    fn change(&self, _: &CallContext, _: ChangeMemberRequest) -> Result<MemberList, Status> {
        time::sleep(Duration::from_secs(60));
        Ok(MemberList::default())
    }

    fn transfer(&self, _: &CallContext, _: TransferRequest) -> Result<TransferResponse, Status> {
        Err(Status::application("a fake has no other member"))
    }
}

#[test]
fn the_outcome_of_a_change_is_unknown_only_if_it_was_sent() {
    in_simulation(|| {
        let errors = [60, 0].map(|seconds| {
            let service = KvMembersServer::new(SlowMembers(Duration::from_secs(seconds)));
            let server =
                Server::builder().service(service).bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
            let clerk = Clerk::new(vec![server.local_addr()], config(300)).unwrap();
            let error = clerk.change_member(&ChangeMemberRequest::default()).unwrap_err();
            server.shutdown(time::now() + Duration::from_secs(90));
            error
        });
        let is_right = matches!(errors, [ClerkError::NotAppended { .. }, ClerkError::OutcomeUnknown { .. }]);
        assert!(is_right, "{errors:?}");
    });
}
