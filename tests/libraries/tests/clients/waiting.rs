//! Libraries with other kinds of waits: for sockets, for child processes, for a pool's connection,
//! for threads.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fiber_runtime::diagnostics::{BlockingKind, BlockingWait, blocking_waits};
use fiber_runtime::{Runtime, spawn, yield_now};
use moon_library_tests::program::TIMEOUT;
use moon_library_tests::side_by_side::Fibers;
use moon_library_tests::work::{parallel, pool, process, websocket};

#[test]
fn a_hundred_fibers_of_one_worker_wait_for_web_sockets_at_once() {
    let _turn = crate::alone();
    const FIBERS: u32 = 100;
    const DELAY: Duration = Duration::from_millis(500);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || websocket::serve(listener, DELAY));
    let figures = Fibers::on(1).run_together(FIBERS as usize, DELAY * FIBERS / 4, move |number| {
        websocket::converse(address, number)
    });
    assert!(figures.elapsed >= DELAY, "no fiber has waited: {figures:?}");
}

#[test]
fn forty_fibers_of_one_worker_wait_for_child_processes_at_once() {
    let _turn = crate::alone();
    const FIBERS: u32 = 40;
    const DELAY: Duration = Duration::from_millis(500);
    let figures = Fibers::on(1).run_together(FIBERS as usize, DELAY * FIBERS / 4, process::sleep_and_print);
    assert!(figures.elapsed >= DELAY, "no fiber has waited: {figures:?}");
}

#[test]
fn many_fibers_of_a_worker_compute_with_rayon_and_get_their_own_results() {
    let _turn = crate::beside_others();
    Fibers::on(2).run(200, parallel::sum);
    // The program says that this has blocked its workers, and what to do.
    let is_rayon = |wait: &BlockingWait| wait.kind == BlockingKind::Rayon;
    let end = Instant::now() + TIMEOUT;
    while !blocking_waits().iter().any(is_rayon) {
        assert!(Instant::now() < end, "no report: {:?}", blocking_waits());
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn fibers_on_a_thread_of_a_pool_of_rayon_compute_with_it() {
    let _turn = crate::beside_others();
    let pool = rayon_core::ThreadPoolBuilder::new().num_threads(3).build().unwrap();
    pool.install(|| {
        let runtime =
            moon_library_tests::runtime::start(Runtime::builder().workers(1).use_caller(true)).unwrap();
        runtime.block_on(|| {
            let fibers: Vec<_> = (0..20).map(|number| spawn(move || compute_in_turns(number))).collect();
            fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
            // Their own yields still lead to other fibers.
            let is_set = Arc::new(AtomicBool::new(false));
            let waits = spawn({
                let is_set = is_set.clone();
                move || {
                    while !is_set.load(Ordering::Relaxed) {
                        thread::yield_now()
                    }
                }
            });
            yield_now();
            is_set.store(true, Ordering::Relaxed);
            waits.join().unwrap();
        });
    });
}

fn compute_in_turns(number: usize) {
    for _ in 0..100 {
        parallel::sum(number).unwrap();
        yield_now();
    }
}

/// Sends back what it gets, with a thread for each connection.
fn echo_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut buffer = [0; 64];
                while let Ok(count @ 1..) = stream.read(&mut buffer) {
                    thread::sleep(Duration::from_millis(1));
                    if stream.write_all(&buffer[..count]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

#[test]
fn a_pool_with_fewer_connections_than_fibers_serves_all() {
    let _turn = crate::beside_others();
    let pool = pool::pool(echo_server(), 3).unwrap();
    // Fibers wait for connections that other fibers of their worker have.
    Fibers::on(1).run(60, move |number| pool::converse(&pool, number));
}
