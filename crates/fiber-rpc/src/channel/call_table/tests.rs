//! The outcome of a call, and the event that decides it.

use std::time::Duration;

use super::*;
use crate::error::NotSent;

fn answer(payload: &'static str) -> Arrived {
    let message = Message { payload: payload.into(), ..Message::default() };
    Arrived { message, metadata: Metadata::new(), peer: "127.0.0.1:1".parse().expect("it is an address") }
}

fn far() -> Instant {
    Instant::now() + Duration::from_secs(1000)
}

fn open(calls: &Calls) -> (u64, oneshot::Receiver<Outcome>) {
    match calls.open() {
        Ok(opened) => opened,
        Err(_) => panic!("there is room for a call"),
    }
}

fn ended(sent: bool) -> CallError {
    let peer = "127.0.0.1:1".parse().expect("it is an address");
    if sent {
        CallError::OutcomeUnknown { peer, reason: Unknown::Closed }
    } else {
        CallError::NotSent { peer, reason: NotSent::Closed }
    }
}

#[test]
fn answer_reaches_its_own_call_once() {
    let calls = Calls::new(10);
    let ((first, first_reply), (second, second_reply)) = (open(&calls), open(&calls));
    assert!(calls.complete(second, Ok(answer("2"))));
    assert!(calls.complete(first, Ok(answer("1"))));
    assert!(!calls.complete(first, Ok(answer("again"))), "a second reply has no caller");
    assert!(!calls.complete(99, Ok(answer(""))), "nor does a reply to an unknown call");
    assert_eq!(first_reply.try_recv().unwrap(), Ok(answer("1")));
    assert_eq!(second_reply.try_recv().unwrap(), Ok(answer("2")));
    assert_eq!(calls.len(), 0);
}

#[test]
fn call_that_gives_up_before_it_leaves_was_not_sent() {
    let calls = Calls::new(10);
    let (id, _reply) = open(&calls);
    assert_eq!(calls.give_up(id), GaveUp::Unsent);
    assert!(!calls.depart(id, far(), Instant::now()), "and never will be");
}

#[test]
fn call_that_gives_up_after_it_left_may_have_been_executed() {
    let calls = Calls::new(10);
    let (id, _reply) = open(&calls);
    assert!(calls.depart(id, far(), Instant::now()));
    assert!(!calls.depart(id, far(), Instant::now()), "a request is sent once");
    assert_eq!(calls.give_up(id), GaveUp::Sent);
    assert!(!calls.complete(id, Ok(answer(""))), "the late reply is dropped");
}

#[test]
fn answer_before_giving_up_wins() {
    let calls = Calls::new(10);
    let (id, reply) = open(&calls);
    calls.complete(id, Ok(answer("in time")));
    assert_eq!(calls.give_up(id), GaveUp::TooLate);
    assert_eq!(reply.try_recv().unwrap(), Ok(answer("in time")));
}

#[test]
fn expired_call_does_not_leave_and_stays_unsent() {
    let calls = Calls::new(10);
    let now = Instant::now();
    let (id, _reply) = open(&calls);
    assert!(!calls.depart(id, now, now));
    assert_eq!(calls.give_up(id), GaveUp::Unsent);
}

#[test]
fn end_of_the_connection_distinguishes_sent_calls_from_unsent_ones() {
    let calls = Calls::new(10);
    let ((sent, sent_reply), (_, unsent_reply)) = (open(&calls), open(&calls));
    assert!(calls.depart(sent, far(), Instant::now()));
    calls.fail_all(&"gone".into(), ended);
    assert_eq!(sent_reply.try_recv().unwrap(), Err(ended(true)));
    assert_eq!(unsent_reply.try_recv().unwrap(), Err(ended(false)));
    assert!(matches!(calls.open(), Err(Refused::Ended(cause)) if &*cause == "gone"));
}

#[test]
fn connection_to_be_left_is_not_left_under_a_call_and_takes_none_once_it_is() {
    let calls = Calls::new(10);
    let (id, _reply) = open(&calls);
    assert!(!calls.end_if_idle(&"left".into()));
    calls.complete(id, Ok(answer("")));
    assert!(calls.end_if_idle(&"left".into()));
    assert!(matches!(calls.open(), Err(Refused::Ended(cause)) if &*cause == "left"));
}

#[test]
fn calls_beyond_the_limit_are_refused() {
    let calls = Calls::new(2);
    let (first, _reply) = open(&calls);
    let _second = open(&calls);
    assert!(matches!(calls.open(), Err(Refused::TooManyCalls)));
    calls.give_up(first);
    open(&calls);
}

#[test]
fn receiver_is_used_again_once_its_call_has_its_outcome() {
    let calls = Calls::new(10);
    let (first, reply) = open(&calls);
    assert!(calls.complete(first, Ok(answer("1"))));
    // The outcome was not taken: the next call must not get it.
    calls.recycle(reply);
    let (second, reply) = open(&calls);
    assert_eq!(calls.state.lock(|state| state.spare.len()), 0);
    assert!(reply.try_recv().is_err());
    assert!(calls.complete(second, Ok(answer("2"))));
    assert_eq!(reply.try_recv().unwrap(), Ok(answer("2")));
}
