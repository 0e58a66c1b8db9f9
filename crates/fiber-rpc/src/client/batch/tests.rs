//! Order, bounds and ends of batches.

use std::time::Duration;

use fiber_runtime::{spawn, time};

use super::*;
use crate::client::testing::*;
use crate::testing::simulation;

const SECOND: Duration = Duration::from_secs(1);

fn numbered(count: u64) -> Vec<Request> {
    (0..count).map(|n| request(n.to_string(), SECOND * 60)).collect()
}

#[test]
fn outcomes_are_in_order_and_no_more_calls_run_than_are_allowed() {
    for seed in 0..20 {
        simulation(seed).run(|| {
            let fake = Fake::new(|call, request| {
                if call % 10 == 3 {
                    return Err(overloaded());
                }
                echo_after(millis(1 + (call as u64 * 7) % 20), request)
            });
            let outcomes = Batch::new().concurrency(8).all(&fake, numbered(200));
            assert_eq!(outcomes.len(), 200);
            for (n, outcome) in outcomes.iter().enumerate() {
                match outcome {
                    Ok(reply) => assert_eq!(reply.payload, n.to_string()),
                    Err(error) => assert_eq!(*error, overloaded()),
                }
            }
            assert_eq!(outcomes.iter().filter(|outcome| outcome.is_err()).count(), 20);
            assert_eq!((fake.calls(), fake.most()), (200, 8));
        });
    }
}

#[test]
fn slow_call_holds_up_none_behind_it() {
    simulation(1).run(|| {
        let slow_first =
            |call, request: &Request| echo_after(millis(if call == 0 { 100 } else { 1 }), request);
        let fake = Fake::new(slow_first);
        let began = time::now();
        let replies = Batch::new().concurrency(2).first_error(&fake, numbered(100)).unwrap();
        assert_eq!(millis_since(began), 100);
        let texts: Vec<_> = replies.iter().map(|reply| reply.payload.clone()).collect();
        assert_eq!(texts, (0..100).map(|n| n.to_string()).collect::<Vec<_>>());
    });
}

#[test]
fn first_error_ends_the_batch_and_cancels_what_runs() {
    simulation(1).run(|| {
        let fake = Fake::new(|call, request| {
            if call == 2 {
                time::sleep(millis(10));
                return Err(disconnected());
            }
            echo_after(SECOND, request)
        });
        let began = time::now();
        let error = Batch::new().concurrency(4).first_error(&fake, numbered(100)).unwrap_err();
        assert_eq!(error, BatchError { index: error.index, error: disconnected() });
        assert!(error.index < 4, "{error}");
        assert_eq!(millis_since(began), 10);
        assert_eq!((fake.calls(), fake.running(), fake.ended()), (4, 0, 1));
    });
}

#[test]
fn deadline_of_a_batch_holds_for_each_of_its_calls() {
    simulation(1).run(|| {
        let fake = Fake::new(|_, request| echo_after(millis(40), request));
        let began = time::now();
        let batch = Batch::new().concurrency(1).deadline(began + millis(100));
        let outcomes = batch.all(&fake, numbered(4));
        assert_eq!(millis_since(began), 100);
        let ok: Vec<_> = outcomes.iter().map(Result::is_ok).collect();
        assert_eq!(ok, [true, true, false, false]);
        assert!(outcomes[3].as_ref().unwrap_err().is_deadline());
    });
}

#[test]
fn batch_of_nothing_is_nothing() {
    simulation(1).run(|| {
        let fake = Fake::new(|_, request| echo(request));
        assert_eq!(Batch::new().all(&fake, []), []);
        assert_eq!(Batch::new().first_error(&fake, []), Ok(Vec::new()));
    });
}

#[test]
fn batch_that_is_cancelled_cancels_its_calls() {
    simulation(1).run(|| {
        let fake = Fake::new(|_, request| echo_after(SECOND, request));
        let batch = spawn({
            let fake = fake.clone();
            move || Batch::new().concurrency(5).all(&fake, numbered(50))
        });
        time::sleep(millis(10));
        assert_eq!(fake.running(), 5);
        batch.cancel();
        assert!(batch.join().unwrap_err().is_cancelled());
        time::sleep(millis(1));
        assert_eq!((fake.calls(), fake.running(), fake.ended()), (5, 0, 0));
    });
}

#[test]
fn panic_of_a_call_is_the_batches() {
    let panic = std::panic::catch_unwind(|| {
        simulation(1).run(|| {
            let fake = Fake::new(|call, request| if call == 1 { panic!("a bug") } else { echo(request) });
            Batch::new().all(&fake, numbered(4))
        })
    });
    assert_eq!(panic.unwrap_err().downcast_ref::<&str>(), Some(&"a bug"));
}
