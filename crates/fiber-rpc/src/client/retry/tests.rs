//! Which calls are repeated, how often and when, and what ends the repetitions.

use fiber_runtime::sync::Mutex;

use super::*;
use crate::client::testing::*;
use crate::status::Status;
use crate::testing::simulation;

/// Fails the first `times` calls with `error`, then answers.
fn failing(times: usize, error: CallError) -> Fake {
    Fake::new(move |call, request| if call < times { Err(error.clone()) } else { echo(request) })
}

fn config(max_attempts: u32) -> RetryConfig {
    RetryConfig { max_attempts, ..RetryConfig::default() }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn call_that_was_not_executed_is_made_again() {
    simulation(1).run(|| {
        let full = CallError::NotSent { peer: peer(1), reason: NotSent::PoolFull { waiting: 7 } };
        for error in [disconnected(), overloaded(), full] {
            let fake = failing(2, error);
            let retry = Retry::new(fake.clone(), config(3));
            assert_eq!(retry.unary(request("x", SECOND)).unwrap().payload, "x");
            assert_eq!(fake.calls(), 3);
            let stats = retry.stats();
            assert_eq!((stats.calls, stats.retries, stats.recovered), (1, 2, 1));
        }
    });
}

#[test]
fn call_of_unknown_outcome_is_made_again_only_if_it_is_idempotent() {
    simulation(1).run(|| {
        let error = || CallError::Remote(Status::new(Code::Unavailable, "the service was at it"));
        for error in [lost(), error()] {
            let fake = failing(1, error.clone());
            let retry = Retry::new(fake.clone(), config(3));
            assert_eq!(retry.unary(request("x", SECOND)).unwrap_err(), error);
            assert_eq!(fake.calls(), 1, "it may have been executed");

            let fake = failing(1, error);
            let retry = Retry::new(fake.clone(), config(3));
            assert_eq!(retry.unary(idempotent("x", SECOND)).unwrap().payload, "x");
            assert_eq!(fake.calls(), 2);
        }
    });
}

#[test]
fn failure_that_would_come_again_is_not_waited_out() {
    simulation(1).run(|| {
        let not_sent = |reason| CallError::NotSent { peer: peer(1), reason };
        let errors = [
            CallError::Remote(Status::application("no")),
            CallError::Remote(Status::new(Code::Internal, "panic")),
            CallError::Remote(Status::unknown_service("test.Any")),
            not_sent(NotSent::TooLarge { size: 2, limit: 1 }),
            not_sent(NotSent::Closed),
            CallError::OutcomeUnknown { peer: peer(1), reason: Unknown::Closed },
        ];
        for error in errors {
            let fake = failing(1, error.clone());
            let began = time::now();
            let retry = Retry::new(fake.clone(), config(3));
            assert_eq!(retry.unary(idempotent("x", SECOND)).unwrap_err(), error);
            assert_eq!((fake.calls(), millis_since(began)), (1, 0), "{error}");
        }
    });
}

#[test]
fn attempts_have_a_limit_and_the_last_failure_is_the_calls() {
    simulation(1).run(|| {
        let fake = failing(usize::MAX, overloaded());
        let retry = Retry::new(fake.clone(), config(4));
        assert_eq!(retry.unary(request("x", SECOND)).unwrap_err(), overloaded());
        assert_eq!((fake.calls(), retry.stats().exhausted), (4, 1));
        let once = Retry::new(fake.clone(), config(1));
        assert!(once.unary(request("x", SECOND)).is_err());
        assert_eq!(fake.calls(), 5);
    });
}

#[test]
fn delays_grow_and_follow_from_the_seed() {
    let delays = |seed| {
        simulation(seed).run(|| {
            let times = Arc::new(Mutex::new(Vec::new()));
            let fake = Fake::new({
                let times = Arc::clone(&times);
                move |_, _| {
                    times.lock().push(time::now());
                    Err(overloaded())
                }
            });
            let backoff = BackoffConfig { initial: millis(100), max: millis(400) };
            let retry = Retry::new(fake, RetryConfig { backoff, ..config(5) });
            assert!(retry.unary(request("x", SECOND * 60)).is_err());
            let times = times.lock();
            times.windows(2).map(|pair| pair[1] - pair[0]).collect::<Vec<_>>()
        })
    };
    for seed in 0..20 {
        let delays = delays(seed);
        for (delay, base) in delays.iter().zip([100, 200, 400, 400]) {
            assert!((millis(base) / 2..=millis(base)).contains(delay), "seed {seed}: {delays:?}");
        }
    }
    assert_eq!(delays(7), delays(7));
    assert_ne!(delays(7), delays(8));
}

#[test]
fn no_attempt_begins_after_the_deadline_and_no_caller_waits_for_one() {
    simulation(1).run(|| {
        let backoff = BackoffConfig { initial: millis(100), max: millis(100) };
        let fake = failing(usize::MAX, disconnected());
        let retry = Retry::new(fake.clone(), RetryConfig { backoff, ..config(100) });
        let began = time::now();
        assert_eq!(retry.unary(request("x", millis(220))).unwrap_err(), disconnected());
        let took = millis_since(began);
        // Delays are 50 to 100 ms: the last attempt was at most one delay before the deadline, and
        // the call did not wait for the deadline.
        assert!((120..220).contains(&took), "{took} ms");
        assert!((2..=5).contains(&fake.calls()), "{} attempts", fake.calls());
        assert_eq!(retry.stats().out_of_time, 1);
    });
}

#[test]
fn dead_server_sees_no_more_than_the_budget_allows() {
    simulation(1).run(|| {
        let fake = failing(usize::MAX, overloaded());
        let budget = BudgetConfig { share: 0.1, min_per_second: 0.0, burst: 10 };
        let retry = Retry::new(fake.clone(), RetryConfig { budget, ..config(3) });
        for _ in 0..1000 {
            assert!(retry.unary(request("x", SECOND)).is_err());
        }
        let more = fake.calls() - 1000;
        assert!((90..=100).contains(&more), "{more} attempts more than calls");
        assert!(retry.stats().over_budget >= 900, "{:?}", retry.stats());
    });
}

#[test]
fn server_learns_which_attempt_a_call_is_and_the_rest_stays_as_it_was() {
    simulation(1).run(|| {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let fake = Fake::new({
            let seen = Arc::clone(&seen);
            move |call, request| {
                let metadata = &request.options.metadata;
                let text = |name| metadata.get(name).map(|value| String::from_utf8_lossy(value).into_owned());
                seen.lock().push((text(ATTEMPT_METADATA), text("tenant")));
                if call < 2 { Err(overloaded()) } else { echo(request) }
            }
        });
        let mut request = request("x", SECOND);
        request.options.metadata.push("tenant", "blue");
        Retry::new(fake, config(3)).unary(request).unwrap();
        let tenant = || Some("blue".to_owned());
        assert_eq!(
            *seen.lock(),
            [(None, tenant()), (Some("2".into()), tenant()), (Some("3".into()), tenant())]
        );
    });
}

#[test]
fn attempt_that_hangs_is_given_up_for_another_one_if_the_request_is_idempotent() {
    simulation(1).run(|| {
        let hang_once = || {
            Fake::new(|call, request| {
                echo_after(if call == 0 { Duration::from_secs(3600) } else { millis(5) }, request)
            })
        };
        let config = RetryConfig { attempt_timeout: Some(millis(100)), ..config(3) };
        let retry = Retry::new(hang_once(), config.clone());
        let began = time::now();
        assert_eq!(retry.unary(idempotent("x", SECOND)).unwrap().payload, "x");
        assert!(time::now() - began < millis(200));

        let retry = Retry::new(hang_once(), config);
        let began = time::now();
        let error = retry.unary(request("x", SECOND)).unwrap_err();
        assert!(error.is_deadline(), "{error}");
        assert!(time::now() - began >= SECOND, "the call's own deadline ended it");
    });
}

#[test]
fn attempts_of_a_call_share_the_list_of_peers_tried() {
    simulation(1).run(|| {
        let fake = Fake::new(|call, request| {
            let tried = request.options.tried.as_ref().expect("retries keep the list");
            assert_eq!(tried.peers().len(), call);
            tried.note(peer(call as u8));
            if call < 2 { Err(overloaded()) } else { echo(request) }
        });
        let retry = Retry::new(fake.clone(), config(3));
        retry.unary(request("x", SECOND)).unwrap();
        assert_eq!(fake.calls(), 3);
    });
}
