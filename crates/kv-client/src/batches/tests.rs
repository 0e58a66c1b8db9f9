//! Batches against a slow or failing server, on virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Server, Status};
use fiber_runtime::sim::Host;
use kv_protocol::command::Refusal;
use kv_protocol::command::program::{decode_programs, encode_answers};
use kv_protocol::command::reply::Types;
use kv_protocol::wire::proto::{ExecuteRequest, ExecuteResponse, KvProgram, KvProgramServer};

use super::*;
use crate::ClerkConfig;
use crate::testing::simulation;

const SECOND: Duration = Duration::from_secs(1);
const NEVER: Duration = Duration::from_secs(1_000_000);

/// The time for each program.
struct Slow {
    write: Duration,
    read: Duration,
}

impl KvProgram for Slow {
    fn run(
        &self,
        _: &CallContext,
        request: ExecuteRequest,
        out: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        let programs = decode_programs(request.batch).unwrap();
        let each = if programs[0].calls()[0].words[0] == "SET" { self.write } else { self.read };
        let needed = each * programs.len() as u32;
        let timeout = Duration::from_millis(request.timeout_ms).min(20 * SECOND);
        time::sleep(needed.min(timeout));
        let answer = if needed < timeout {
            Ok(Reply::OK)
        } else {
            Err(Error::OutcomeUnknown { reason: "late".into() })
        };
        let answers = encode_answers(&vec![answer; programs.len()], Types::Flat);
        out.send(&ExecuteResponse { answers, leader: String::new() })?;
        Ok(())
    }
}

/// Returns whether 100 writes succeed, and the time that they take.
fn load(server: Slow) -> (bool, Duration) {
    let body = || {
        let builder = Server::builder().service(KvProgramServer::new(server));
        let server = builder.bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
        let clerk = Clerk::new(vec![server.local_addr()], ClerkConfig::default()).unwrap();
        let program =
            Program::Single(Call { database: 0, words: vec!["SET".into(), "k".into(), "v".into()] });
        let began = time::now();
        let result = clerk.repeat_until_done(&vec![program; 100]);
        (result.is_ok(), time::now() - began)
    };
    simulation(1).hooks(false).run(|| Host::new("both").spawn(body).join().unwrap())
}

#[test]
fn a_late_batch_is_halved_until_it_fits() {
    for write in [SECOND, 8 * SECOND] {
        let (is_done, took) = load(Slow { write, read: Duration::ZERO });
        assert!(is_done && took < 150 * write, "{write:?}: {is_done} after {took:?}");
    }
}

#[test]
fn a_batch_fails_soon_if_reads_fail_too_and_otherwise_after_the_longest_stall() {
    for (read, expected) in [(NEVER, SECOND..11 * SECOND), (Duration::ZERO, MAX_STALL..2 * MAX_STALL)] {
        let (is_done, took) = load(Slow { write: NEVER, read });
        assert!(!is_done && expected.contains(&took), "{read:?}: {is_done} after {took:?}");
    }
}

/// Takes what a node with the lowest limits takes, and gives each program the same answer.
struct Strict(Result<ProgramAnswer, Status>);

impl KvProgram for Strict {
    fn run(
        &self,
        _: &CallContext,
        request: ExecuteRequest,
        out: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        if request.batch.len() > 1 << 20 {
            return Err(Status::invalid_argument("the frame is too long"));
        }
        let programs =
            decode_programs(request.batch).map_err(|it| Status::invalid_argument(it.to_string()))?;
        let answers = encode_answers(&vec![self.0.clone()?; programs.len()], Types::Flat);
        out.send(&ExecuteResponse { answers, leader: String::new() })?;
        Ok(())
    }
}

/// Returns the number of replies to `count` times a command with a key of `bytes`.
fn replies(server: Strict, command: &'static str, count: usize, bytes: usize) -> Result<usize, ClerkError> {
    let body = move || {
        let builder = Server::builder().service(KvProgramServer::new(server));
        let server = builder.bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
        let clerk = Clerk::new(vec![server.local_addr()], ClerkConfig::default()).unwrap();
        let program =
            Program::Single(Call { database: 0, words: vec![command.into(), vec![0; bytes].into()] });
        clerk.replies(&vec![program; count]).map(|replies| replies.len())
    };
    simulation(1).hooks(false).stack_size(1 << 20).run(|| Host::new("both").spawn(body).join().unwrap())
}

#[test]
fn a_batch_is_split_by_the_count_and_the_bytes_of_a_request() {
    for (count, bytes) in [(10 * MAX_PROGRAMS + 1, 1), (100, 60_000), (2, REQUEST_BYTES + 1)] {
        assert_eq!(replies(Strict(Ok(Ok(Reply::OK))), "DEL", count, bytes).unwrap(), count);
    }
}

#[test]
fn the_outcome_is_unknown_only_if_a_write_may_have_been_executed() {
    let lost = || Ok(Err(Error::OutcomeUnknown { reason: "lost".into() }));
    assert!(matches!(replies(Strict(lost()), "DEL", 2, 1), Err(ClerkError::OutcomeUnknown { .. })));
    for (answer, command) in [
        (lost(), "GET"),
        (Ok(Err(Error::refused(Refusal::NoLeader))), "DEL"),
        (Err(Status::invalid_argument("unknown")), "DEL"),
    ] {
        let result = replies(Strict(answer), command, 2, 1);
        assert!(matches!(result, Err(ClerkError::NotAppended { .. })), "{command}: {result:?}");
    }
}

/// Fails its first call, with an error as the answer or without an answer.
struct FailsOnce {
    error: Option<Error>,
    calls: Arc<AtomicUsize>,
}

impl KvProgram for FailsOnce {
    fn run(
        &self,
        _: &CallContext,
        _: ExecuteRequest,
        out: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        let answer = match (self.calls.fetch_add(1, Ordering::Relaxed), &self.error) {
            (0, None) => return Ok(()),
            (0, Some(error)) => Err(error.clone()),
            _ => Ok(Reply::OK),
        };
        out.send(&ExecuteResponse {
            answers: encode_answers(&[answer], Types::Flat),
            leader: String::new(),
        })?;
        Ok(())
    }
}

/// Returns whether a command succeeds at such a server, and how often it is sent.
fn send(line: &'static str, error: Option<Error>) -> (bool, usize) {
    let body = move || {
        let calls = Arc::new(AtomicUsize::new(0));
        let service = KvProgramServer::new(FailsOnce { error, calls: Arc::clone(&calls) });
        let server = Server::builder().service(service).bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
        let clerk = Clerk::new(vec![server.local_addr()], ClerkConfig::default()).unwrap();
        let program = Program::Single(Call { database: 0, words: line.split(' ').map(Into::into).collect() });
        (clerk.repeat_until_done(&[program]).is_ok(), calls.load(Ordering::Relaxed))
    };
    simulation(1).hooks(false).run(|| Host::new("both").spawn(body).join().unwrap())
}

#[test]
fn lua_code_is_sent_again_only_after_a_refusal() {
    let unknown = || Some(Error::OutcomeUnknown { reason: "lost".into() });
    for line in
        ["FUNCTION LOAD code", "FUNCTION RESTORE dump", "SCRIPT LOAD code", "EVAL_RO code 0", "FCALL f 0"]
    {
        assert_eq!(send(line, None), (false, 1), "{line}");
        assert_eq!(send(line, unknown()), (false, 1), "{line}");
        assert_eq!(send(line, Some(Error::refused(Refusal::NoLeader))), (true, 2), "{line}");
    }
    for line in ["SET k v", "FUNCTION FLUSH", "SCRIPT EXISTS digest"] {
        assert_eq!(send(line, None), (true, 2), "{line}");
        assert_eq!(send(line, unknown()), (true, 2), "{line}");
    }
}
