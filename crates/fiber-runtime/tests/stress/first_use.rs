//! Starts the first fibers of a process while its workers initialise their global state.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::common::child::{alone, child, is_child};
use crate::common::on_fibers;
use fiber_runtime::spawn;

#[test]
fn the_first_fibers_of_a_process_run_once_each() {
    // The number of processes to try. A fiber that waits inside its worker's deque makes about one
    // process in a hundred fail.
    const PROCESSES: usize = 300;

    if is_child() {
        on_fibers(2, || {
            for _ in 0..3 {
                let fibers: Vec<_> = (0..100).map(|number| spawn(move || number)).collect();
                fibers.into_iter().enumerate().for_each(|(at, fiber)| assert_eq!(fiber.join().unwrap(), at));
            }
        });
        return;
    }
    for process in 0..PROCESSES {
        let output = child().output().unwrap();
        assert!(output.status.success(), "process {process}: {}", String::from_utf8_lossy(&output.stdout));
    }
}

#[test]
fn two_fibers_may_be_the_first_of_their_worker_to_wait_for_parking_lot_while_its_table_grows() {
    // With the next thread that waits, the table of queues grows: that takes the lock of each.
    const THREADS: usize = 5;

    if !alone() {
        return;
    }
    let wait = |time| {
        let lock = parking_lot::Mutex::new(());
        assert!(parking_lot::Condvar::new().wait_for(&mut lock.lock(), time).timed_out());
    };
    on_fibers(1, move || {
        let (said, heard) = mpsc::channel();
        for _ in 0..THREADS {
            let said = said.clone();
            thread::spawn(move || {
                wait(Duration::from_millis(1));
                said.send(()).unwrap();
                thread::sleep(Duration::from_secs(60));
            });
            heard.recv().unwrap();
        }
        let hold_a_queue = move |_| {
            said.send(()).unwrap();
            thread::sleep(Duration::from_millis(100));
            parking_lot_core::DEFAULT_UNPARK_TOKEN
        };
        // SAFETY: nothing waits for the key 1, and the callback does not call `parking_lot`.
        let holder = thread::spawn(move || unsafe { parking_lot_core::unpark_one(1, hold_a_queue) });
        heard.recv().unwrap();
        let fibers = [(); 2].map(|()| spawn(move || wait(Duration::from_millis(1))));
        fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        holder.join().unwrap();
    });
}
