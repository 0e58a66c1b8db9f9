//! Has another node execute the programs of this node's clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::intercept::{ClientInterceptor, Intercepted};
use fiber_rpc::{CallError, Caller, ClientStream, Request};
use fiber_runtime::{time, with_deadline};
use kv_protocol::command::stop::OVER_BUDGET;
use kv_protocol::command::{Error, Origin, Program};
use kv_protocol::turn;
use kv_protocol::wire::programs::{self, ORIGIN, ProgramAnswer, RunError, TYPED};
use kv_protocol::wire::requests::Options;
use kv_protocol::wire::ticks::{Reading, ReceiverClock, START_BY};
use kv_values::budget::{Budget, Part, SMALL_BYTES, Scratch};

/// While the answers to a write do not come, the log is asked at this interval.
const LOG_PERIOD: Duration = Duration::from_millis(20);

/// What a node needs to forward a batch with a write.
pub struct Writing<'a> {
    /// The newest reading of the receiver's clock.
    pub(crate) clock: &'a ReceiverClock,
    /// Returns the answers if a log has them. An empty list means that nothing was executed.
    pub(crate) logged: &'a dyn Fn() -> Option<Vec<ProgramAnswer>>,
}

/// What a call returns.
#[derive(Default)]
struct Answered {
    answers: Vec<ProgramAnswer>,
    index: u64,
    reading: Option<Reading>,
}

#[derive(Clone)]
struct AsNode {
    origin: Origin,
    start_by: Option<u64>,
}

impl ClientInterceptor for AsNode {
    fn open(&self, mut request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        request.options.metadata.push(TYPED, "");
        request.options.metadata.push(ORIGIN, self.origin.to_string());
        if let Some(ticks) = self.start_by {
            request.options.metadata.push(START_BY, ticks.to_string());
        }
        next.open(request)
    }
}

/// Does what [`programs::run`] does, but asks for the types of RESP3. Also returns the highest log
/// index that the answers may reflect. If no answer has begun by `give_up`, the outcome is unknown.
pub(crate) fn forward<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    options: Options,
    budget: &Arc<Budget>,
    origin: Origin,
    give_up: Instant,
    writing: Option<&Writing<'_>>,
) -> Result<(Vec<ProgramAnswer>, u64), RunError> {
    let send = |start_by| {
        let caller = Intercepted::new(caller.clone(), AsNode { origin, start_by });
        call(&caller, programs, options, budget, give_up, writing)
    };
    let Some(Writing { clock, .. }) = writing else { return send(None).map(|it| (it.answers, it.index)) };
    let mut index = 0;
    let answers = clock.send_in_time(origin.start_by(options.deadline), |ticks| {
        let answered = send(Some(ticks))?;
        index = answered.index;
        Ok::<_, RunError>((answered.answers, answered.reading))
    })?;
    Ok((answers, index))
}

fn call<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    options: Options,
    budget: &Arc<Budget>,
    give_up: Instant,
    writing: Option<&Writing<'_>>,
) -> Result<Answered, RunError> {
    let late = || RunError::Unknown("the deadline passed".to_owned());
    // The deadline of the call is later, so that long answers can arrive.
    let mut parts =
        with_deadline(give_up, || programs::send(caller, programs, options)).map_err(|_| late())??;
    if writing.is_none() && !parts.wait_until(give_up) {
        return Err(late());
    }
    let mut answers = Vec::new();
    let mut scratch = Scratch::default();
    let mut executed = None;
    let mut trailer = String::new();
    loop {
        while let Some(writing) = writing
            && !parts.wait_until(time::now() + LOG_PERIOD)
        {
            // A receipt lacks long replies, which may still arrive as the answer of the call.
            let is_unknown = |it: &ProgramAnswer| matches!(it, Err(Error::OutcomeUnknown { .. }));
            if let Some(answers) = (writing.logged)().filter(|all| !all.iter().any(is_unknown)) {
                tracing::debug!(
                    target: "kvserver::forward::programs",
                    "a forwarded write is answered from the log"
                );
                return Ok(Answered { answers, ..Answered::default() });
            }
            if answers.is_empty() && time::now() >= give_up {
                return Err(late());
            }
        }
        let Some(part) = parts.recv()? else { break };
        turn::append(&mut answers, &part.answers);
        trailer = part.leader;
        if answers.len() < SMALL_BYTES {
            continue;
        }
        if writing.is_some() {
            // The write is already executed, so its reply must not be refused for lack of memory.
            executed.get_or_insert_with(|| budget.charge(Part::Replies)).set(answers.capacity());
            continue;
        }
        let is_charged = scratch.set(budget, Part::Replies, answers.capacity());
        if !is_charged {
            drop((parts, answers, scratch));
            if programs.len() > 1 {
                // The large reply may be that of a later program.
                return call(caller, &programs[..1], options, budget, give_up, None);
            }
            let refusal = Error::Rejected { message: format!("the command {OVER_BUDGET}") };
            return Ok(Answered { answers: vec![Err(refusal)], ..Answered::default() });
        }
    }
    let (index, reading) = Reading::split(&trailer);
    let index = index.parse().unwrap_or(0);
    Ok(Answered { answers: programs::decode(answers, programs)?, index, reading })
}
