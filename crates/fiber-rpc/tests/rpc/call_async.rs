//! Calls that are started and waited for later.

use std::sync::Arc;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::{
    CallError, CallOptions, Caller, ChannelState, ClientStream, NotSent, PendingCall, Reply, Request,
    ServerLimits,
};
use fiber_runtime::sync::Notify;
use fiber_runtime::time;

fn request(method: &'static str, payload: &str) -> Request {
    Request::new(ANY, method, payload.to_owned(), soon())
}

fn payload(outcome: Result<Reply, CallError>) -> Bytes {
    outcome.expect("the call succeeds").payload
}

#[test]
fn calls_that_were_started_run_at_the_same_time_and_any_may_be_waited_for_first() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let mut calls: Vec<_> = (0..20).map(|_| channel.call_async(request("sleep", "300"))).collect();
        eventually("all run", || server.stats().calls_running == 20);
        assert_eq!(channel.in_flight(), 20);
        let last = calls.pop().unwrap();
        assert_eq!(payload(last.wait()), "300");
        for call in calls {
            assert_eq!(payload(call.wait()), "300");
        }
        assert_eq!(channel.in_flight(), 0);
    });
}

#[test]
fn call_on_a_connected_channel_takes_no_fiber() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        channel.connect();
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        let fibers = |call: &PendingCall| format!("{call:?}").contains("fiber");
        let call = channel.call_async(request("echo", "direct"));
        assert!(!fibers(&call), "{call:?}");
        assert_eq!(payload(call.wait()), "direct");
        // Behind any caller except the channel itself there is a fiber.
        let wrapped = Arc::new(channel).call_async(request("echo", "wrapped"));
        assert!(fibers(&wrapped), "{wrapped:?}");
        assert_eq!(payload(wrapped.wait()), "wrapped");
    });
}

#[test]
fn finished_call_says_so_and_a_wait_that_is_too_short_leaves_it_going_on() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        // The first one waits for the connection in a fiber, the second is queued.
        for _ in 0..2 {
            let mut call = channel.call_async(request("sleep", "100"));
            assert!(!call.is_finished());
            assert!(!call.wait_until(time::now() + millis(10)));
            assert!(!call.wait_until(time::now()));
            eventually("it ends", || call.is_finished());
            assert!(call.is_finished(), "and stays so");
            assert!(call.wait_until(time::now()));
            assert_eq!(payload(call.wait()), "100");
        }
    });
}

#[test]
fn dropped_call_ends_on_both_sides() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for name in ["in a fiber", "queued"] {
            let begin = time::now();
            let call = channel.call_async(request("sleep", "4000"));
            assert!(format!("{call:?}").contains(name), "{call:?}");
            eventually("it runs", || server.stats().calls_running == 1);
            assert_eq!(channel.in_flight(), 1);
            call.cancel();
            eventually("it is off the channel", || channel.in_flight() == 0);
            eventually("and off the server", || server.stats().calls_running == 0);
            assert!(time::now() - begin < millis(3500), "it was not the reply that ended it");
        }
        assert_eq!(payload(channel.call_async(request("echo", "after")).wait()), "after");
    });
}

#[test]
fn deadline_ends_a_call_even_if_no_fiber_waits_for_it() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for _ in 0..2 {
            let options = CallOptions::within(millis(60));
            let late = Request::new(ANY, "sleep", "5000", options.clone());
            let waited = channel.call_async(late.clone());
            let mut watched = channel.call_async(late.clone());
            let forgotten = channel.call_async(late);
            assert!(waited.wait().unwrap_err().is_deadline());
            eventually("the call that is only looked at ends", || watched.is_finished());
            assert!(watched.wait().unwrap_err().is_deadline());
            assert!(forgotten.wait().unwrap_err().is_deadline());
        }
        let past = channel.call_async(Request::new(ANY, "echo", "", time::now()));
        let error = past.wait().unwrap_err();
        assert!(matches!(error, CallError::NotSent { reason: NotSent::DeadlineExceeded, .. }), "{error}");
    });
}

#[test]
fn plain_thread_starts_calls_and_waits_for_them() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let done = Arc::new(Notify::new());
        let thread = std::thread::spawn({
            let done = Arc::clone(&done);
            move || {
                // The first one finds no connection and needs a fiber of the channel's runtime; so
                // does the wrapped one.
                let texts = ["one", "two", "three"];
                let calls: Vec<_> = texts.map(|text| channel.call_async(request("echo", text))).into();
                let wrapped = Arc::new(channel).call_async(request("echo", "wrapped"));
                let replies: Vec<_> = calls.into_iter().map(|call| payload(call.wait())).collect();
                done.notify_one();
                (replies, payload(wrapped.wait()))
            }
        });
        done.wait();
        let (replies, wrapped) = thread.join().unwrap();
        assert_eq!(replies, ["one", "two", "three"]);
        assert_eq!(wrapped, "wrapped");
    });
}

#[test]
fn connection_that_ends_ends_the_calls_that_were_started() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let first = channel.call_async(request("sleep", "10000"));
        eventually("it runs", || server.stats().calls_running == 1);
        let second = channel.call_async(request("sleep", "10000"));
        eventually("they run", || server.stats().calls_running == 2);
        channel.close();
        for call in [first, second] {
            let error = call.wait().unwrap_err();
            assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        }
    });
}

/// A caller that panics.
#[derive(Clone)]
struct Faulty;

impl Caller for Faulty {
    fn unary(&self, _request: Request) -> Result<Reply, CallError> {
        panic!("an interceptor with a bug")
    }

    fn open(&self, _request: Request) -> Result<ClientStream, CallError> {
        Err(CallError::NotSent {
            peer: "127.0.0.1:1".parse().expect("it is an address"),
            reason: NotSent::Closed,
        })
    }

    fn one_way(&self, _request: Request) -> Result<(), CallError> {
        Ok(())
    }
}

#[test]
fn panic_of_a_call_reaches_the_fiber_that_waits_for_it() {
    run(1, || {
        let mut call = Faulty.call_async(request("echo", ""));
        assert!(call.wait_until(soon()), "it is finished, though not well");
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| call.wait())).unwrap_err();
        assert_eq!(panic.downcast_ref::<&str>(), Some(&"an interceptor with a bug"));
    });
}
