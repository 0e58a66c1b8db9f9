//! The `redis` crate's blocking client on fibers, against a real redis-server.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use moon_library_tests::descriptors;
use moon_library_tests::program::TIMEOUT;
use moon_library_tests::redis_server::RedisServer;
use moon_library_tests::side_by_side::{Comparison, Fibers, run_on_threads};
use moon_library_tests::work::redis::{connect, pipeline, wait_in_vain};
use moon_testkit::wait::wait_until;
use redis::Commands;

#[test]
fn a_thousand_fibers_wait_a_second_each_on_one_worker_at_once() {
    let _turn = crate::alone();
    const FIBERS: usize = 1000;
    let Some(server) = RedisServer::start() else { return };
    if !descriptors::allow(FIBERS as u64 + 200) {
        return;
    }
    let url = server.url();
    let work = move |number| wait_in_vain(&url, number, Duration::from_secs(1));
    let fibers = Fibers::on(1).run_together(FIBERS, Duration::from_secs(2), work.clone());
    assert!(fibers.elapsed >= Duration::from_secs(1), "no fiber has waited: {fibers:?}");
    assert!(fibers.threads < 20, "fibers became threads: {fibers:?}");
    let threads = run_on_threads(FIBERS, work);
    println!("{}", Comparison { title: format!("redis, BLPOP for 1 s, {FIBERS} at once"), fibers, threads });
    assert!(threads.threads > 20, "{threads:?}");
}

#[test]
fn pipelines_of_many_fibers_keep_their_answers_apart() {
    let _turn = crate::beside_others();
    let Some(server) = RedisServer::start() else { return };
    let url = server.url();
    Fibers::on(2).run(100, move |number| pipeline(&url, number));
}

#[test]
fn every_subscriber_on_a_fiber_hears_every_message_in_order() {
    let _turn = crate::beside_others();
    const SUBSCRIBERS: usize = 100;
    const MESSAGES: usize = 50;
    let Some(server) = RedisServer::start() else { return };
    let url = server.url();
    let heard = Arc::new(Mutex::new(Vec::new()));
    let all = heard.clone();
    let subscribed = AtomicUsize::new(0);
    // The first one publishes when all others listen. All run on one worker, so each wait must let
    // the others run.
    Fibers::on(1).run(SUBSCRIBERS + 1, move |number| {
        let mut connection = connect(&url)?;
        if number == 0 {
            wait_until("all subscribers", TIMEOUT, || subscribed.load(Ordering::Relaxed) == SUBSCRIBERS);
            for message in 0..MESSAGES {
                let listeners: usize = connection.publish("news", message)?;
                assert_eq!(listeners, SUBSCRIBERS);
            }
            return Ok(());
        }
        let mut subscription = connection.as_pubsub();
        subscription.subscribe("news")?;
        subscribed.fetch_add(1, Ordering::Relaxed);
        let mut messages = Vec::new();
        for _ in 0..MESSAGES {
            messages.push(subscription.get_message()?.get_payload::<usize>()?);
        }
        all.lock().unwrap().push(messages);
        Ok(())
    });
    let expected: Vec<usize> = (0..MESSAGES).collect();
    let heard = heard.lock().unwrap();
    assert_eq!(heard.len(), SUBSCRIBERS);
    assert!(heard.iter().all(|messages| *messages == expected), "{heard:?}");
}

#[test]
fn what_one_fiber_pushes_another_that_waits_for_it_gets() {
    let _turn = crate::beside_others();
    let Some(server) = RedisServer::start() else { return };
    let url = server.url();
    Fibers::on(1).run(2, move |number| {
        let mut connection = connect(&url)?;
        if number == 0 {
            let got: Option<(String, String)> = connection.blpop("list", 30.0)?;
            assert_eq!(got, Some(("list".into(), "element".into())));
        } else {
            let _: usize = connection.rpush("list", "element")?;
        }
        Ok(())
    });
}

#[test]
fn a_read_timeout_of_the_client_expires_on_a_fiber() {
    let _turn = crate::beside_others();
    let Some(server) = RedisServer::start() else { return };
    let url = server.url();
    Fibers::on(1).run(1, move |_| {
        let mut connection = connect(&url)?;
        connection.set_read_timeout(Some(Duration::from_millis(50)))?;
        let failure = connection.blpop::<_, Option<(String, String)>>("empty", 30.0).unwrap_err();
        assert!(failure.is_timeout(), "{failure:?}");
        Ok(())
    });
}
